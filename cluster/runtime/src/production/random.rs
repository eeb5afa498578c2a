//! Randomness from the operating system.

/// Returns an unpredictable random number. Each call is a system call, so do not use it per
/// request.
pub fn random_u64() -> u64 {
    getrandom::u64().expect("Linux has getrandom(2) since 3.17")
}
