//! SplitMix64 (Steele, Lea & Flood 2014). Its output must stay the same across platforms and releases.

const INCREMENT: u64 = 0x9e37_79b9_7f4a_7c15;

/// Advances the generator with this state, and returns its next number.
#[inline]
pub fn split_mix(state: &mut u64) -> u64 {
    *state = state.wrapping_add(INCREMENT);
    mix(*state)
}

/// Returns the first number of the generator with this seed.
pub(crate) fn scramble(mut seed: u64) -> u64 {
    split_mix(&mut seed)
}

/// The finalizer: a bijection in which each input bit affects each output bit.
#[inline]
pub fn mix(value: u64) -> u64 {
    let value = (value ^ (value >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let value = (value ^ (value >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    value ^ (value >> 31)
}
