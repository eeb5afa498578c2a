//! Bounds-checked reads from a string that is already in memory.

use crate::error::{Cause, Result};

#[derive(Clone)]
pub(crate) struct Cursor<'a>(pub(crate) &'a [u8]);

impl<'a> Cursor<'a> {
    pub(crate) fn byte(&mut self) -> Result<u8> {
        Ok(self.take(1)?[0])
    }

    /// Reads a little-endian integer of 1 to 8 bytes.
    pub(crate) fn signed(&mut self, width: usize) -> Result<i64> {
        let mut bytes = [0; 8];
        bytes[8 - width..].copy_from_slice(self.take(width)?);
        Ok(i64::from_le_bytes(bytes) >> (64 - 8 * width))
    }

    /// Reads a little-endian integer of 1 to 4 bytes.
    pub(crate) fn unsigned(&mut self, width: usize) -> Result<usize> {
        Ok(self.take(width)?.iter().rfold(0, |value, byte| value << 8 | usize::from(*byte)))
    }

    pub(crate) fn take(&mut self, size: usize) -> Result<&'a [u8]> {
        self.0.split_off(..size).ok_or(Cause::Corrupt("a packed or compressed string ends early"))
    }
}

/// Decodes a big-endian integer of up to 8 bytes.
pub(crate) fn big_endian(bytes: &[u8]) -> u64 {
    bytes.iter().fold(0, |value, byte| value << 8 | u64::from(*byte))
}
