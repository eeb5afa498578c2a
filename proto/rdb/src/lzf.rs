//! LZF decompression, and compression of zeros. The `lzf` crate is deprecated and allocates the claimed size in advance.
//!
//! | Bits | Meaning |
//! | --- | --- |
//! | `000LLLLL` | L + 1 literal bytes follow |
//! | `LLLDDDDD DDDDDDDD` | copy L + 2 bytes from D + 1 bytes back |
//! | `111DDDDD LLLLLLLL DDDDDDDD` | copy L + 9 bytes from D + 1 bytes back |

use crate::cursor::Cursor;
use crate::error::{Result, check};
use crate::input::RESERVED_BYTES_MAX;

const LITERAL_LEN_MAX: usize = 32;
const COPY_LEN_MAX: usize = 264;

pub(crate) fn decompress(compressed: &[u8], size: usize) -> Result<Vec<u8>> {
    let mut cursor = Cursor(compressed);
    let mut output = Vec::with_capacity(size.min(RESERVED_BYTES_MAX));
    while !cursor.0.is_empty() && output.len() < size {
        let control = cursor.unsigned(1)?;
        let length = match control >> 5 {
            0 => {
                output.extend_from_slice(cursor.take(control + 1)?);
                continue;
            }
            7 => cursor.unsigned(1)? + 9,
            short => short + 2,
        };
        let distance = ((control & 0x1f) << 8 | cursor.unsigned(1)?) + 1;
        check(distance <= output.len(), "an LZF reference points before the string's start")?;
        let start = output.len() - distance;
        let end = output.len() + length;
        // A copy that is longer than its distance repeats its own output.
        while output.len() < end {
            let step = (end - output.len()).min(output.len() - start);
            output.extend_from_within(start..start + step);
        }
    }
    check(cursor.0.is_empty() && output.len() == size, "an LZF string has the wrong size")?;
    Ok(output)
}

/// Appends `bytes` with their long runs of zeros compressed. Such outputs can be concatenated.
pub(crate) fn compress_zeros(mut bytes: &[u8], target: &mut Vec<u8>) {
    const ZEROS: [u8; COPY_LEN_MAX] = [0; COPY_LEN_MAX];
    while !bytes.is_empty() {
        let (literal, rest) = bytes.split_at(LITERAL_LEN_MAX.min(bytes.len()));
        target.push(literal.len() as u8 - 1);
        target.extend_from_slice(literal);
        bytes = rest;
        while literal.ends_with(&[0])
            && let Some(rest) = bytes.strip_prefix(&ZEROS)
        {
            target.extend([0xe0, 0xff, 0]);
            bytes = rest;
        }
    }
}
