//! Black-box tests of the `evenkeel` binary. See `tests/black_box/main.rs`.
