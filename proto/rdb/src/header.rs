//! The first nine bytes of a file: `REDIS` and four digits, or `VALKEY` and three digits.

use crate::encoding::Dialect;
use crate::error::{Cause, Result};
use crate::input::Input;

const HEADER_BYTES: usize = 9;
const REDIS_VERSION_MAX: u16 = 15;
pub(crate) const VALKEY_VERSION: u16 = 80;

/// Returns the file's dialect and version.
pub(crate) fn read(input: &mut Input<'_>) -> Result<(Dialect, u16)> {
    let header = input.bytes_up_to(HEADER_BYTES as u64)?;
    let (dialect, digits, oldest, newest) = if let Some(digits) = header.strip_prefix(b"REDIS") {
        (Dialect::Redis, digits, 1, REDIS_VERSION_MAX)
    } else if let Some(digits) = header.strip_prefix(b"VALKEY") {
        (Dialect::Valkey, digits, VALKEY_VERSION, VALKEY_VERSION)
    } else {
        return Err(identify(&header));
    };
    if header.len() < HEADER_BYTES {
        return Err(Cause::Truncated);
    }
    match String::from_utf8_lossy(digits).parse() {
        Ok(version) if version > newest => Err(Cause::TooNew { version, newest }),
        Ok(version) if version >= oldest => Ok((dialect, version)),
        _ => Err(Cause::NotRdb("its header has no valid version")),
    }
}

/// Returns whether the bytes start with a command or a timestamp of an append-only file.
pub(crate) fn is_aof(start: &[u8]) -> bool {
    matches!(start, [b'*', b'1'..=b'9', b'0'..=b'9' | b'\r', ..]) || start.starts_with(b"#TS:")
}

fn identify(start: &[u8]) -> Cause {
    if start.is_empty() {
        Cause::Empty
    } else if b"REDIS".starts_with(start) || b"VALKEY".starts_with(start) {
        Cause::Truncated
    } else if start.starts_with(b"\x1f\x8b") {
        Cause::NotRdb("it is compressed with gzip; decompress it first")
    } else if is_aof(start) {
        Cause::NotRdb("it looks like an append-only file (AOF); load it into Redis and run SAVE")
    } else if start.starts_with(b"file ") {
        Cause::NotRdb("it looks like an AOF manifest; load the AOF into Redis and run SAVE")
    } else {
        Cause::NotRdb("it starts with neither REDIS nor VALKEY")
    }
}
