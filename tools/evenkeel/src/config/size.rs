//! Byte sizes in the configuration: a plain number, or a number with a unit such as `64 MiB`.

use serde::de::{Deserialize, Deserializer, Error};
use serde_yaml_ng::Value;

/// A number of bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct ByteSize(pub u64);

const UNITS: [(&str, u32); 5] = [("", 0), ("B", 0), ("KiB", 10), ("MiB", 20), ("GiB", 30)];

impl ByteSize {
    /// Converts to `usize`, saturating at `usize::MAX`.
    pub(crate) fn as_usize(self) -> usize {
        usize::try_from(self.0).unwrap_or(usize::MAX)
    }

    /// Parses `67108864`, `64MiB` or `64 MiB`. Returns `None` for other input and on overflow.
    pub(crate) fn parse(text: &str) -> Option<ByteSize> {
        let text = text.trim();
        let digits =
            text.len() - text.trim_start_matches(|letter: char| letter.is_ascii_digit()).len();
        let (number, unit) = text.split_at(digits);
        let unit = unit.trim_start();
        let (_, shift) = UNITS.iter().find(|(name, _)| name.eq_ignore_ascii_case(unit))?;
        number.parse::<u64>().ok()?.checked_mul(1 << shift).map(ByteSize)
    }
}

impl<'de> Deserialize<'de> for ByteSize {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<ByteSize, D::Error> {
        let size = match Value::deserialize(deserializer)? {
            Value::Number(number) => number.as_u64().map(ByteSize),
            Value::String(text) => ByteSize::parse(&text),
            _ => None,
        };
        size.ok_or_else(|| D::Error::custom("expected a size such as 256 MiB, 2 GiB or 1048576"))
    }
}
