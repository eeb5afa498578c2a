//! Root key files. A file holds 32 bytes as 64 hexadecimal digits or as base64, with optional
//! surrounding whitespace, in UTF-8 or UTF-16.
//!
//! Invariant: a key file that other users can read is rejected.

use std::fs::{File, OpenOptions};
use std::io::{self, Read, Write};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::Path;

use base64::Engine;
use base64::engine::general_purpose::{
    GeneralPurpose, STANDARD_PAD_INDIFFERENT, URL_SAFE_PAD_INDIFFERENT,
};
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
    let mut text = Zeroizing::new([b'\n'; 2 * KEY_SIZE + 1]);
    hex::encode_to_slice(key, &mut text[..2 * KEY_SIZE]).expect("each byte takes two digits");

    let mut options = OpenOptions::new();
    let mut file =
        options.write(true).create_new(true).mode(0o600).open(path).map_err(to_failure)?;
    file.write_all(&*text).and_then(|()| file.sync_all()).map_err(to_failure)?;
    let parent = path.parent().filter(|parent| !parent.as_os_str().is_empty());
    let parent = File::open(parent.unwrap_or(Path::new("."))).map_err(to_failure)?;
    parent.sync_all().map_err(to_failure)?;
    Ok(RootKey::new(*key))
}

fn parse(text: &[u8]) -> Result<Zeroizing<[u8; KEY_SIZE]>, String> {
    if FILE_SIZE_MAX < text.len() {
        return Err(format!("it is larger than {FILE_SIZE_MAX} bytes"));
    }

    // Stored keys may be in UTF-16 without a byte order mark.
    let mut text = Zeroizing::new(input::decode(text));
    text.retain(|letter| letter != '\0');
    let text = text.as_bytes().trim_ascii();
    let mut key = Zeroizing::new([0; KEY_SIZE]);
    let is_valid = match text.len() {
        64 => hex::decode_to_slice(text, &mut *key).is_ok(),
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

/// Decodes base64 in either alphabet, with or without padding.
fn read_base64(text: &[u8], key: &mut [u8; KEY_SIZE]) -> bool {
    let decodes = |engine: &GeneralPurpose| engine.decode_slice(text, key) == Ok(KEY_SIZE);
    [STANDARD_PAD_INDIFFERENT, URL_SAFE_PAD_INDIFFERENT].iter().any(decodes)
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
