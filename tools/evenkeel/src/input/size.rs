//! Byte sizes: a plain number, or a number with a unit such as `64 MiB`, `512mb` or `1.5Gi`.
//!
//! Units have the meaning that they have in `redis.conf` and Kubernetes, in any letter case: `k` is
//! 1,000 bytes, and `kb`, `Ki` and `KiB` are 1,024.

use std::fmt;

/// A number of bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct ByteSize(pub u64);

/// Unit prefixes in increasing order, starting with the first power.
const PREFIXES: [char; 5] = ['K', 'M', 'G', 'T', 'P'];

impl ByteSize {
    /// Converts to `usize`, saturating at `usize::MAX`.
    pub(crate) fn as_usize(self) -> usize {
        usize::try_from(self.0).unwrap_or(usize::MAX)
    }

    /// Parses a size and rounds it down to whole bytes. Returns `None` for other input and on
    /// overflow.
    pub(crate) fn parse(text: &str) -> Option<ByteSize> {
        let text = text.trim().to_ascii_uppercase().replace('_', "");
        let unit = text.trim_start_matches(|letter: char| letter.is_ascii_digit() || letter == '.');
        let number = &text[..text.len() - unit.len()];
        let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
        let digits: u128 = format!("{whole}{fraction}").parse().ok()?;
        let divisor = 10_u128.checked_pow(fraction.len().try_into().ok()?)?;
        let unit = unit_size(unit.trim_start())?;
        // A fraction of a byte is a forgotten unit or a thousands separator.
        if unit == 1 && !fraction.is_empty() {
            return None;
        }
        (digits.checked_mul(unit)? / divisor).try_into().ok().map(ByteSize)
    }
}

/// Returns the number of bytes in a unit, which is given in upper case.
fn unit_size(unit: &str) -> Option<u128> {
    if matches!(unit, "" | "B" | "BYTES") {
        return Some(1);
    }
    (1..).zip(PREFIXES).find_map(|(power, prefix)| match unit.strip_prefix(prefix)? {
        "" => Some(1000_u128.pow(power)),
        "B" | "I" | "IB" => Some(1024_u128.pow(power)),
        _ => None,
    })
}

/// Uses the largest binary unit that represents the size exactly.
impl fmt::Display for ByteSize {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let ByteSize(bytes) = *self;
        match (bytes.trailing_zeros() as usize / 10).min(PREFIXES.len()) {
            power if power == 0 || bytes == 0 => write!(formatter, "{bytes} B"),
            power => write!(formatter, "{} {}iB", bytes >> (10 * power), PREFIXES[power - 1]),
        }
    }
}
