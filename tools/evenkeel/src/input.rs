//! Parsers for what a user types or saves, shared by the configuration and the command line.
//!
//! **Invariant.** A parser returns the value that the user meant, or a message that names the
//! cause. It does not guess between two meanings.

use std::fs::File;
use std::io::{self, Read};
use std::net::{SocketAddr, ToSocketAddrs};
use std::path::{Path, PathBuf};
use std::time::Duration;

use evenkeel_node::config::Endpoint;
use zeroize::Zeroizing;

pub(crate) use self::size::ByteSize;

mod size;

/// The unit of a duration that is written as a plain number.
#[derive(Debug, Clone, Copy)]
pub(crate) struct TimeUnit {
    length: Duration,
    name: &'static str,
}

pub(crate) const MILLISECONDS: TimeUnit =
    TimeUnit { length: Duration::from_millis(1), name: "milliseconds" };
pub(crate) const SECONDS: TimeUnit = TimeUnit { length: Duration::from_secs(1), name: "seconds" };
pub(crate) const HOURS: TimeUnit = TimeUnit { length: Duration::from_secs(3600), name: "hours" };

/// Parses a plain number of `unit`, or a duration such as `5s` or `1h 30m`, into a number of `unit`.
pub(crate) fn duration(text: &str, unit: TimeUnit) -> Result<u64, String> {
    if let Some(count) = integer(text) {
        return Ok(count);
    }
    let name = unit.name;
    // In lower case, because `humantime` reads `M` as months.
    let nanoseconds = humantime::parse_duration(&text.trim().to_lowercase())
        .map_err(|_| {
            format!("expected a whole number of {name}, or a duration such as 500ms, 5s or 24h")
        })?
        .as_nanos();
    if !nanoseconds.is_multiple_of(unit.length.as_nanos()) {
        return Err(format!("the duration is not a whole number of {name}"));
    }
    u64::try_from(nanoseconds / unit.length.as_nanos())
        .map_err(|_| "the duration is too long".to_owned())
}

/// Parses a non-negative decimal integer, which may contain underscores.
pub(crate) fn integer(text: &str) -> Option<u64> {
    text.trim().replace('_', "").parse().ok()
}

/// Parses `ip:port`, or resolves `host:port`. Prefers IPv4, because `localhost` often has both
/// kinds of address and nodes listen on IPv4 by default. Blocks during the lookup.
pub(crate) fn address(text: &str) -> Result<SocketAddr, String> {
    let (host, port) = match text.trim().parse()? {
        Endpoint::Address(address) => return Ok(address),
        Endpoint::Name { host, port } => (host, port),
    };
    (host.as_str(), port)
        .to_socket_addrs()
        .map_err(|error| format!("cannot resolve `{host}`: {error}"))?
        .min_by_key(SocketAddr::is_ipv6)
        .ok_or_else(|| format!("`{host}` has no address"))
}

/// Replaces a leading `~` with the home directory, and rejects other prefixes that only a shell
/// can expand. A path that exists as written is kept, so that the data in it stays in use.
pub(crate) fn path(path: PathBuf) -> Result<PathBuf, String> {
    let first = path.as_os_str().as_encoded_bytes().first();
    if !matches!(first, Some(b'~' | b'$')) || path.exists() {
        return Ok(path);
    }
    let Ok(rest) = path.strip_prefix("~") else {
        return Err("variables and `~user` are not expanded: write the full path".to_owned());
    };
    let home = std::env::home_dir().filter(|home| home.is_absolute());
    let home = home.ok_or("the home directory is unknown: set HOME, or write the full path")?;
    Ok(home.join(rest))
}

/// Returns whether a file argument is `-`, which stands for stdin or stdout.
pub(crate) fn is_standard_stream(path: &Path) -> bool {
    path.as_os_str() == "-"
}

/// Reads and decodes a text file or a pipe of at most `size_max` bytes.
pub(crate) fn read_text(input: impl Read, size_max: u64) -> io::Result<String> {
    read_bytes(input, size_max).map(|bytes| decode(&bytes))
}

/// Like `read_text`, for a caller that also needs the bytes before `decode`.
pub(crate) fn read_bytes(input: impl Read, size_max: u64) -> io::Result<Zeroizing<Vec<u8>>> {
    // A secret fits without reallocation, which would leave copies in memory.
    let mut bytes = Zeroizing::new(Vec::with_capacity(64 * 1024));
    if size_max < input.take(size_max + 1).read_to_end(&mut bytes)? as u64 {
        return Err(io::Error::other(format!("it is larger than {} MiB", size_max >> 20)));
    }
    Ok(bytes)
}

/// Opens a file that is read again later. Opening a named pipe would block.
pub(crate) fn open_regular(path: &Path) -> io::Result<File> {
    if path.metadata()?.is_file() {
        File::open(path)
    } else {
        Err(io::Error::other("it is not a regular file"))
    }
}

/// Decodes a text file in UTF-8, or in UTF-16 with a byte order mark. Invalid sequences become
/// U+FFFD, so that a comment in a legacy code page does not make the file unreadable.
pub(crate) fn decode(bytes: &[u8]) -> String {
    let mut text = encoding_rs::UTF_8.decode(bytes).0.into_owned();
    // Concatenated files have a byte order mark in the middle, and DOS tools append Ctrl-Z.
    text.retain(|letter| !matches!(letter, '\u{feff}' | '\u{1a}'));
    text
}

#[cfg(test)]
mod tests;
