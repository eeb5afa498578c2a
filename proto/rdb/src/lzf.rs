//! LZF decompression. The `lzf` crate is deprecated and allocates the claimed size in advance.
//!
//! | Bits | Meaning |
//! | --- | --- |
//! | `000LLLLL` | L + 1 literal bytes follow |
//! | `LLLDDDDD DDDDDDDD` | copy L + 2 bytes from D + 1 bytes back |
//! | `111DDDDD LLLLLLLL DDDDDDDD` | copy L + 9 bytes from D + 1 bytes back |

use crate::cursor::Cursor;
use crate::error::{Result, check};
use crate::input::RESERVED_BYTES_MAX;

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
        let (start, end) = (output.len() - distance, output.len() + length);
        // A copy that is longer than its distance repeats its own output.
        while output.len() < end {
            let step = (end - output.len()).min(output.len() - start);
            output.extend_from_within(start..start + step);
        }
    }
    check(cursor.0.is_empty() && output.len() == size, "an LZF string has the wrong size")?;
    Ok(output)
}
