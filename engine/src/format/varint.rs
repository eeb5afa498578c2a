//! LEB128 varints: seven bits per byte, least significant first, high bit set if more follow. Only
//! the shortest form is accepted, so equal records have equal encodings.

use bytes::Buf;

/// Maximum encoded size of a `u64`.
pub(crate) const VARINT_SIZE_MAX: usize = 10;

/// Appends a number.
#[inline]
pub fn write(mut value: u64, target: &mut Vec<u8>) {
    while value >= 0x80 {
        target.push(value as u8 | 0x80);
        value >>= 7;
    }
    target.push(value as u8);
}

/// Reads one varint from the front of `source`. Returns `None` if it is truncated, not in its
/// shortest form, or overflows.
pub(crate) fn read(source: &mut &[u8]) -> Option<u64> {
    let mut value = 0_u64;
    for (index, &byte) in source.iter().enumerate().take(VARINT_SIZE_MAX) {
        let bits = u64::from(byte & 0x7f);
        if index == VARINT_SIZE_MAX - 1 && bits > 1 {
            return None;
        }
        value |= bits << (7 * index);
        if byte & 0x80 == 0 {
            let shortest = byte != 0 || index == 0;
            *source = &source[index + 1..];
            return shortest.then_some(value);
        }
    }
    None
}

/// Like `read`, from any buffer.
#[inline]
pub(crate) fn take(source: &mut impl Buf) -> Option<u64> {
    let mut rest = source.chunk();
    if let Some(value) = read(&mut rest) {
        source.advance(source.chunk().len() - rest.len());
        return Some(value);
    }

    // It may continue in the next chunk.
    let mut bytes = Vec::new();
    while bytes.len() < VARINT_SIZE_MAX && bytes.last().is_none_or(|byte| 0x80 <= *byte) {
        bytes.push(source.try_get_u8().ok()?);
    }
    read(&mut &bytes[..])
}
