//! Randomness from the operating system.

use std::cell::RefCell;

/// One system call fetches this many numbers.
const BATCH_COUNT: usize = 32;

thread_local! {
    static UNUSED: RefCell<Vec<[u8; 8]>> = const { RefCell::new(Vec::new()) };
}

/// Returns an unpredictable random number.
pub fn random_u64() -> u64 {
    UNUSED.with_borrow_mut(|unused| {
        if unused.is_empty() {
            unused.resize(BATCH_COUNT, [0; 8]);
            getrandom::fill(unused.as_flattened_mut()).expect("Linux has getrandom(2) since 3.17");
        }
        u64::from_le_bytes(unused.pop().expect("it was just filled"))
    })
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn no_number_is_used_twice() {
        let count = 3 * BATCH_COUNT;
        assert_eq!(BTreeSet::from_iter((0..count).map(|_| random_u64())).len(), count);
    }
}
