//! Finds a value by the name of a command, ignoring case, in a few instructions.

use alloc::vec;
use alloc::vec::Vec;

/// The bytes of a name that its `Key` has.
const KEY_SIZE: usize = 16;

/// A hash table with open addressing, for names in lower case.
#[derive(Debug)]
pub struct NameTable<T> {
    /// Their number is a power of two, and at least three quarters are empty.
    buckets: Vec<Option<Bucket<T>>>,
}

#[derive(Debug, Clone, Copy)]
struct Bucket<T> {
    key: Key,
    name: &'static str,
    value: T,
}

/// The first and the last bytes of a name, in lower case. They overlap in a short one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Key {
    first: u64,
    last: u64,
    size: usize,
}

impl<T: Copy> NameTable<T> {
    /// Returns the value with this name.
    #[inline]
    pub fn get(&self, name: &[u8]) -> Option<T> {
        let key = Key::of(name);
        let mut position = key.hash();
        loop {
            let bucket = self.buckets[position & (self.buckets.len() - 1)].as_ref()?;
            if bucket.key == key
                && (name.len() <= KEY_SIZE || name.eq_ignore_ascii_case(bucket.name.as_bytes()))
            {
                return Some(bucket.value);
            }
            position += 1;
        }
    }
}

impl<T: Copy> FromIterator<(&'static str, T)> for NameTable<T> {
    fn from_iter<I: IntoIterator<Item = (&'static str, T)>>(entries: I) -> NameTable<T> {
        let entries = Vec::from_iter(entries);
        let bucket_count = (4 * entries.len()).next_power_of_two();
        let mut table = NameTable { buckets: vec![None; bucket_count] };

        for (name, value) in entries {
            assert!(table.get(name.as_bytes()).is_none(), "`{name}` is listed twice");
            let key = Key::of(name.as_bytes());
            let mut position = key.hash() % bucket_count;
            while table.buckets[position].is_some() {
                position = (position + 1) % bucket_count;
            }
            table.buckets[position] = Some(Bucket { key, name, value });
        }
        table
    }
}

impl Key {
    #[inline]
    fn of(name: &[u8]) -> Key {
        let size = name.len();
        if let Some((first, last)) = name.first_chunk().zip(name.last_chunk()) {
            let [first, last] = [*first, *last].map(u64::from_le_bytes).map(to_lower_case);
            return Key { first, last, size };
        }

        let bytes = match name.first_chunk().zip(name.last_chunk()) {
            Some((first, last)) => {
                u64::from(u32::from_le_bytes(*first)) << 32 | u64::from(u32::from_le_bytes(*last))
            }
            None => name.iter().fold(0, |bytes, byte| bytes << 8 | u64::from(*byte)),
        };
        Key { first: to_lower_case(bytes), last: 0, size }
    }

    #[inline]
    fn hash(self) -> usize {
        let mixed = (self.first ^ self.last.rotate_left(29)).wrapping_mul(0x9E37_79B9_7F4A_7C15);
        (mixed >> 48) as usize
    }
}

/// Converts eight bytes at once.
#[inline]
fn to_lower_case(bytes: u64) -> u64 {
    const ONES: u64 = u64::from_le_bytes([1; 8]);
    let low_bits = bytes & (0x7f * ONES);
    let is_from = |letter: u8| low_bits.wrapping_add(u64::from(0x80 - letter) * ONES);
    let is_upper_case = is_from(b'A') & !is_from(b'Z' + 1) & !bytes & (0x80 * ONES);
    bytes | is_upper_case >> 2
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_case_of_a_name_may_differ() {
        let names = ["az", "get", "eval_ro", "smembers", "xinfo|stream", "georadiusbymember_ro"];
        let table = NameTable::from_iter(names.into_iter().zip(0..));
        assert_eq!(table.get(b""), None);

        for (name, value) in names.into_iter().zip(0..) {
            for (at, byte) in (0..name.len()).flat_map(|at| (0..=255).map(move |byte| (at, byte))) {
                let mut other = name.as_bytes().to_vec();
                other[at] = byte;
                let expected = other.eq_ignore_ascii_case(name.as_bytes()).then_some(value);
                assert_eq!(table.get(&other), expected, "{other:?}");
            }
        }
    }
}
