//! What the simulator's oracles compare data by.

/// A digest of `bytes`, and of everything that `state` is a digest of. Two that differ are of different data; two that
/// are the same, of the same, unless somebody wanted them to look it: multiply and fold, as in wyhash, in two
/// lanes that do not wait for each other.
pub fn digest(state: u64, bytes: &[u8]) -> u64 {
    const SECRETS: [u64; 2] = [0x9e37_79b9_7f4a_7c15, 0xda94_2042_e4dd_58b5];
    let mix = |lane: u64, left: u64, right: u64| {
        let product = u128::from(left ^ lane ^ SECRETS[0]) * u128::from(right ^ SECRETS[1]);
        lane.rotate_left(23) ^ (product >> 64) as u64 ^ product as u64
    };
    let add = |[first, second]: [u64; 2], piece: &[u8; 32]| {
        let (words, _) = piece.as_chunks();
        let [a, b, c, d] = [0, 1, 2, 3].map(|word: usize| u64::from_le_bytes(words[word]));
        [mix(first, a, b), mix(second, c, d)]
    };
    let lanes = bytes.as_chunks().0.iter().fold([state, bytes.len() as u64], add);
    // The last piece overlaps those before: to fill one up with zeros would take longer than all the rest.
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

    /// Goal: every bit counts, and so do the length and what came before. Method: turn each over; cut and
    /// lengthen.
    #[test]
    fn no_two_are_taken_for_the_same() {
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
