//! The text of a script, with its digest and the flags of its shebang line.

use aws_lc_rs::digest::{SHA1_FOR_LEGACY_USE_ONLY, digest};
use bytes::Bytes;

/// Maximum size of a script, in bytes.
const SIZE_MAX: usize = 256 * 1024;

/// The compiler cannot be interrupted, and takes quadratic time for a chain of these words.
const BRANCH_WORDS: [&[u8]; 4] = [b"and", b"or", b"elseif", b"break"];
const BRANCH_COUNT_MAX: usize = 4096;

/// It also compares each name with every local variable in scope.
const LOOKUP_COUNT_MAX: usize = 50_000_000;
const FUNCTION_LOCAL_COUNT_MAX: usize = 200;

/// A script of this size cannot reach those limits.
const UNCHECKED_SIZE_MAX: usize = 8 * 1024;

/// The flags of Redis that have no effect here.
const IGNORED_FLAGS: [&str; 5] =
    ["", "allow-oom", "allow-stale", "no-cluster", "allow-cross-slot-keys"];

/// A script that is within the limits. It may have syntax errors.
#[derive(Debug, Clone)]
pub struct Source {
    /// The text.
    pub text: Bytes,
    /// The SHA-1 digest of the text, in lower-case hexadecimal.
    pub digest: Bytes,
    /// The script has the flag `no-writes`.
    pub is_read_only: bool,
}

impl Source {
    /// Checks the text of a script.
    ///
    /// # Errors
    /// The text of the error reply, if the script is too large or its shebang line is invalid.
    pub fn new(text: &[u8]) -> Result<Source, String> {
        check_limits(text)?;
        let is_read_only = has_no_writes(&String::from_utf8_lossy(split_shebang(text).0))?;
        let digest = sha1_hex(text).into();
        let text = Bytes::copy_from_slice(text);
        Ok(Source { text, digest, is_read_only })
    }

    /// Rebuilds a script that another node has checked.
    pub fn from_parts(text: Bytes, digest: Bytes, is_read_only: bool) -> Source {
        Source { text, digest, is_read_only }
    }

    pub(crate) fn code(&self) -> &[u8] {
        split_shebang(&self.text).1
    }
}

pub(crate) fn sha1_hex(bytes: &[u8]) -> String {
    let digest = digest(&SHA1_FOR_LEGACY_USE_ONLY, bytes);
    let digits = digest.as_ref().iter().flat_map(|byte| [byte >> 4, byte & 15]);
    let mut text = String::with_capacity(2 * digest.as_ref().len());
    text.extend(digits.map(|digit| char::from(b"0123456789abcdef"[usize::from(digit)])));
    text
}

pub(crate) fn check_limits(text: &[u8]) -> Result<(), String> {
    let size = text.len();
    if SIZE_MAX < size {
        return Err(format!("ERR the script is {size} bytes, at most {SIZE_MAX} are allowed"));
    } else if size <= UNCHECKED_SIZE_MAX {
        return Ok(());
    }
    let words = text.split(|byte| !byte.is_ascii_alphanumeric() && *byte != b'_');
    if BRANCH_COUNT_MAX < words.clone().filter(|word| BRANCH_WORDS.contains(word)).count() {
        return Err(format!(
            "ERR the script has more than {BRANCH_COUNT_MAX} of the words `and`, `or`, \
                 `elseif` and `break`"
        ));
    }
    let count = |wanted: &[u8]| words.clone().filter(|word| *word == wanted).count();
    let commas = text.iter().filter(|byte| **byte == b',').count();
    let declared = commas + count(b"local") + 4 * count(b"for") + 2 * count(b"function");
    let in_scope = declared.min(FUNCTION_LOCAL_COUNT_MAX * (1 + count(b"function")));
    if LOOKUP_COUNT_MAX < in_scope * words.filter(|word| !word.is_empty()).count() {
        return Err("ERR the script has too many names to be compiled in time: split it".to_owned());
    }
    Ok(())
}

/// Drops a byte order mark. The line ending stays with the code, which keeps the line numbers.
fn split_shebang(text: &[u8]) -> (&[u8], &[u8]) {
    let text = text.strip_prefix("\u{feff}".as_bytes()).unwrap_or(text);
    let line = text.iter().take_while(|byte| **byte != b'\n');
    text.split_at(if text.starts_with(b"#!") { line.count() } else { 0 })
}

fn has_no_writes(shebang: &str) -> Result<bool, String> {
    let mut words = shebang.split_whitespace();
    let mut found = false;
    if let Some(engine) = words.next().filter(|engine| *engine != "#!lua") {
        return Err(format!("ERR Unexpected engine in script shebang: {engine:.64}"));
    }
    for option in words {
        let unknown = || format!("ERR Unknown lua shebang option: {option:.64}");
        for flag in option.strip_prefix("flags=").ok_or_else(unknown)?.split(',') {
            if flag == "no-writes" {
                found = true;
            } else if !IGNORED_FLAGS.contains(&flag) {
                return Err(format!("ERR Unexpected flag in script shebang: {flag:.64}"));
            }
        }
    }
    Ok(found)
}
