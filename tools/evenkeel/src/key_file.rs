//! Root key files. A file holds 32 bytes as 64 hexadecimal digits or as base64, with optional
//! surrounding whitespace, in UTF-8 or UTF-16.
//!
//! Invariant: a key file that other users can read is rejected.

use std::fs::{File, OpenOptions};
use std::io::{self, Read, Write};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::Path;

use evenkeel_engine::keys::{Encryption, KEY_SIZE, RootKey, Seed};
use evenkeel_runtime::random_u64;
use zeroize::Zeroizing;

use crate::failure::{Exit, Failure};
use crate::input;

/// Maximum size of a key file, in bytes.
const FILE_SIZE_MAX: usize = 1024;
/// Permission bits that must be clear: all access by others, and write access by the group. Group
/// read access is allowed because mounted secrets often need it.
const FORBIDDEN_MODE_BITS: u32 = 0o027;

/// Reads the root key from `path`.
///
/// # Errors
/// Fails if the file is missing, is accessible to other users, or does not contain a valid key.
pub(crate) fn read(path: &Path) -> Result<RootKey, Failure> {
    read_bytes(path).map(|key| RootKey::new(*key))
}

/// Like `read`, for a caller that derives its own keys.
pub(crate) fn read_bytes(path: &Path) -> Result<Zeroizing<[u8; KEY_SIZE]>, Failure> {
    let name = path.display();
    let to_failure = |error: io::Error| {
        let failure = Failure::new(Exit::Usage, format!("cannot read the key file `{name}`"));
        failure.because(&error).hint(format!("Create one with `evenkeel key new {name}`."))
    };
    let mut file = File::open(path).map_err(to_failure)?;
    let metadata = file.metadata().map_err(to_failure)?;
    if !metadata.is_file() {
        return Err(Failure::new(
            Exit::Usage,
            format!("the key file `{name}` is not a regular file"),
        ));
    }
    let mode = metadata.mode() & 0o777;
    if mode & FORBIDDEN_MODE_BITS != 0 {
        let message =
            format!("the key file `{name}` is accessible to other users (mode {mode:03o})");
        return Err(Failure::new(Exit::Usage, message).hint(format!("Run `chmod 600 {name}`.")));
    }
    let mut text = Zeroizing::new([0; FILE_SIZE_MAX + 1]);
    let mut size = 0;
    while size < text.len() {
        match file.read(&mut text[size..]).map_err(to_failure)? {
            0 => break,
            count => size += count,
        }
    }
    parse(&text[..size]).map_err(|reason| {
        Failure::new(Exit::Usage, format!("the key file `{name}` is invalid: {reason}")).hint(
            "It must contain 32 random bytes as 64 hexadecimal digits or as base64; \
             create one with `evenkeel key new FILE`.",
        )
    })
}

/// Writes a key to a new file that only its owner can read, and fsyncs the file and its directory.
///
/// # Errors
/// Fails if the file exists or cannot be written.
pub(crate) fn create(path: &Path, key: &[u8; KEY_SIZE]) -> Result<RootKey, Failure> {
    if input::is_standard_stream(path) {
        return Err(Failure::new(Exit::Usage, "a root key is never written to stdout")
            .hint("Specify a file name."));
    }
    let name = path.display();
    let to_failure = |error: io::Error| {
        let failure = Failure::new(Exit::Usage, format!("cannot create the key file `{name}`"));
        let failure = failure.because(&error);
        match error.kind() {
            io::ErrorKind::AlreadyExists => failure
                .hint("Choose another name: overwriting a key would make its data unreadable."),
            _ => failure,
        }
    };
    let mut text = Zeroizing::new(Vec::with_capacity(2 * KEY_SIZE + 1));
    for byte in key {
        text.extend([byte >> 4, byte & 15].map(|digit| b"0123456789abcdef"[usize::from(digit)]));
    }
    text.push(b'\n');
    let mut options = OpenOptions::new();
    let mut file =
        options.write(true).create_new(true).mode(0o600).open(path).map_err(to_failure)?;
    file.write_all(&text).and_then(|()| file.sync_all()).map_err(to_failure)?;
    let parent = path.parent().filter(|parent| !parent.as_os_str().is_empty());
    let parent = File::open(parent.unwrap_or(Path::new("."))).map_err(to_failure)?;
    parent.sync_all().map_err(to_failure)?;
    Ok(RootKey::new(*key))
}

fn parse(text: &[u8]) -> Result<Zeroizing<[u8; KEY_SIZE]>, String> {
    if FILE_SIZE_MAX < text.len() {
        return Err(format!("it is larger than {FILE_SIZE_MAX} bytes"));
    }
    let text = Zeroizing::new(input::decode(text));
    let text = text.as_bytes().trim_ascii();
    let mut key = Zeroizing::new([0; KEY_SIZE]);
    let is_valid = match text.len() {
        64 => read_hex(text, &mut key),
        43 | 44 => read_base64(text, &mut key),
        size => return Err(format!("it has {size} characters, not 64 or 44")),
    };
    if !is_valid {
        return Err("it is neither hexadecimal nor base64".to_owned());
    }
    if key.iter().all(|byte| *byte == key[0]) {
        return Err("all its bytes are the same, so it is not random".to_owned());
    }
    Ok(key)
}

fn read_hex(text: &[u8], key: &mut [u8; KEY_SIZE]) -> bool {
    let digit = |byte: u8| char::from(byte).to_digit(16);
    for (byte, pair) in key.iter_mut().zip(text.as_chunks::<2>().0) {
        let (Some(high), Some(low)) = (digit(pair[0]), digit(pair[1])) else { return false };
        *byte = (high << 4 | low) as u8;
    }
    true
}

/// Decodes RFC 4648 base64 in either alphabet, with or without padding. The 43 digits encode 32
/// bytes and two zero bits.
fn read_base64(text: &[u8], key: &mut [u8; KEY_SIZE]) -> bool {
    let digits = match text.strip_suffix(b"=") {
        Some(digits) if digits.len() == 43 => digits,
        None if text.len() == 43 => text,
        _ => return false,
    };
    let mut bits = 0_u32;
    let mut count = 0;
    let mut size = 0;
    for &digit in digits {
        let value = match digit {
            b'A'..=b'Z' => digit - b'A',
            b'a'..=b'z' => digit - b'a' + 26,
            b'0'..=b'9' => digit - b'0' + 52,
            b'+' | b'-' => 62,
            b'/' | b'_' => 63,
            _ => return false,
        };
        bits = (bits << 6 | u32::from(value)) & 0xffff;
        count += 6;
        if 8 <= count {
            count -= 8;
            key[size] = (bits >> count) as u8;
            size += 1;
        }
    }
    size == KEY_SIZE && bits & 3 == 0
}

/// Loads the root key from `file` and returns the engine's encryption settings.
pub(crate) fn encryption(file: &Path) -> Result<Encryption, Failure> {
    Ok(Encryption { root: read(file)?, seed: Seed::new(*random_bytes()) })
}

/// Returns one key's worth of random bytes from the operating system.
pub(crate) fn random_bytes() -> Zeroizing<[u8; KEY_SIZE]> {
    let mut bytes = Zeroizing::new([0; KEY_SIZE]);
    bytes.as_chunks_mut().0.fill_with(|| random_u64().to_le_bytes());
    bytes
}

#[cfg(test)]
mod tests;
