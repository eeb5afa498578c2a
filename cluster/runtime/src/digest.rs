//! A fast non-cryptographic hash that the simulator's oracles use to compare data.

/// Hashes `bytes`, continuing from the earlier digest `state`.
///
/// Accidental collisions are unlikely, but deliberate ones are possible. It multiplies and folds as
/// wyhash does, in two independent lanes.
pub fn digest(state: u64, bytes: &[u8]) -> u64 {
    const SECRETS: [u64; 2] = [0x9e37_79b9_7f4a_7c15, 0xda94_2042_e4dd_58b5];
    let mix = |lane: u64, left: u64, right: u64| {
        let product = u128::from(left ^ lane ^ SECRETS[0]) * u128::from(right ^ SECRETS[1]);
        lane.rotate_left(23) ^ (product >> 64) as u64 ^ product as u64
    };
    let add = |[first, second]: [u64; 2], chunk: &[u8; 32]| {
        let (words, _) = chunk.as_chunks();
        let word = |index: usize| u64::from_le_bytes(words[index]);
        [mix(first, word(0), word(1)), mix(second, word(2), word(3))]
    };
    let lanes = bytes.as_chunks().0.iter().fold([state, bytes.len() as u64], add);
    // The last chunk overlaps the previous one, because padding with zeros would cost more than the
    // rest of the hash.
    let [first, second] = match bytes.last_chunk() {
        Some(last) => add(lanes, last),
        None => {
            let mut all = [0; 32];
            all[..bytes.len()].copy_from_slice(bytes);
            add(lanes, &all)
        }
    };
    mix(first, second, 0)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::digest;

    /// Flips every bit, and truncates and extends the input. All digests must differ.
    #[test]
    fn digest_depends_on_every_bit_length_and_state() {
        let bytes: Vec<u8> = (0..=80).collect();
        let mut digests = BTreeSet::from([digest(0, &bytes), digest(1, &bytes)]);
        for bit in 0..bytes.len() * 8 {
            let mut other = bytes.clone();
            other[bit / 8] ^= 1 << (bit % 8);
            digests.insert(digest(0, &other));
        }
        for len in 0..bytes.len() {
            digests.insert(digest(0, &bytes[..len]));
            digests.insert(digest(0, &[&bytes[..], &vec![0; len + 1]].concat()));
        }
        assert_eq!(digests.len(), 2 + bytes.len() * (8 + 2));
    }
}
