//! Writes that take effect together, and the commands of single writes.

use std::time::Duration;

use bytes::Bytes;
use evenkeel_node::command::{OwnedInvocation, STRING_SIZE_MAX, Statement};
use evenkeel_wire::limits::KEY_SIZE_MAX;

use crate::{Error, Result};

/// The limit of a transaction across shards, in which each key counts `OPERATION_SIZE` more.
const SIZE_MAX: usize = 30 << 20;
const OPERATION_SIZE: usize = 100;
/// The keys of chunks start with this. The node would refuse such a key, but apply the rest of its batch.
const RESERVED_PREFIX: &[u8] = b"\xff\x00\xc7\x1e\x93\xb5\x68\xd2";
/// A thousand years. The same holds for a TTL that overflows.
const TTL_MAX: Duration = Duration::from_secs(1000 * 365 * 24 * 3600);

/// Puts and deletes that [`Db::write`](crate::Db::write) applies atomically, in their order.
///
/// It holds up to 30 MiB of keys and values, counting 100 bytes more for each operation. If an operation is invalid,
/// the write of the batch fails.
#[derive(Debug, Clone, Default)]
pub struct Batch {
    statements: Vec<Statement>,
    size: usize,
    /// Why the first invalid operation was refused.
    error: Option<Error>,
}

impl Batch {
    /// Returns an empty batch.
    pub fn new() -> Batch {
        Batch::default()
    }

    /// Adds a write of a value without a TTL.
    pub fn put(&mut self, key: impl AsRef<[u8]>, value: impl AsRef<[u8]>) -> &mut Batch {
        let key = key.as_ref();
        let value = value.as_ref();
        self.add(key.len() + value.len(), || set(key, value, None, &[]))
    }

    /// Adds a write of a value that expires.
    pub fn put_with_ttl(
        &mut self,
        key: impl AsRef<[u8]>,
        value: impl AsRef<[u8]>,
        ttl: Duration,
    ) -> &mut Batch {
        let key = key.as_ref();
        let value = value.as_ref();
        self.add(key.len() + value.len(), || set(key, value, Some(ttl), &[]))
    }

    /// Adds the deletion of a key.
    pub fn delete(&mut self, key: impl AsRef<[u8]>) -> &mut Batch {
        self.add(key.as_ref().len(), || command("DEL", key.as_ref(), &[]))
    }

    /// Returns the statements and their size.
    pub(crate) fn statements(&self) -> Result<(Vec<Statement>, usize)> {
        self.error.clone().map_or_else(|| Ok((self.statements.clone(), self.size)), Err)
    }

    fn add(&mut self, size: usize, build: impl FnOnce() -> Result<OwnedInvocation>) -> &mut Batch {
        if self.error.is_none() {
            self.size += size + OPERATION_SIZE;
            match build() {
                Ok(_) if SIZE_MAX < self.size => {
                    self.error =
                        Some(Error::invalid(format!("the batch has more than {SIZE_MAX} bytes")));
                }
                Ok(command) => self.statements.push(Statement::Command(command)),
                Err(error) => self.error = Some(error),
            }
        }
        self
    }
}

/// Returns a command on one key.
pub(crate) fn command(name: &'static str, key: &[u8], rest: &[&[u8]]) -> Result<OwnedInvocation> {
    check_size("key", key, KEY_SIZE_MAX)?;
    if key.starts_with(RESERVED_PREFIX) {
        return Err(Error::invalid(format!(
            "keys that start with {} are reserved",
            RESERVED_PREFIX.escape_ascii()
        )));
    }
    rest.iter().try_for_each(|value| check_size("value", value, STRING_SIZE_MAX))?;
    let arguments = [name.as_bytes(), key].into_iter().chain(rest.iter().copied());
    OwnedInvocation::parse(arguments.map(Bytes::copy_from_slice).collect())
        .map_err(|error| Error::of_request(&error))
}

pub(crate) fn set(
    key: &[u8],
    value: &[u8],
    ttl: Option<Duration>,
    condition: &[&[u8]],
) -> Result<OwnedInvocation> {
    let ms = ttl.map(milliseconds).transpose()?;
    let mut rest = [&[value], condition].concat();
    rest.extend(ms.iter().flat_map(|ms| [&b"PX"[..], ms.as_bytes()]));
    command("SET", key, &rest)
}

/// Returns a TTL as an argument. It is rounded up.
pub(crate) fn milliseconds(ttl: Duration) -> Result<String> {
    if ttl.is_zero() || TTL_MAX < ttl {
        return Err(Error::invalid(format!(
            "the TTL is {ttl:?}, but must be more than 0 and at most 1,000 years"
        )));
    }
    Ok(ttl.as_nanos().div_ceil(1_000_000).to_string())
}

fn check_size(what: &str, bytes: &[u8], size_max: usize) -> Result<()> {
    match bytes.len() {
        size if size_max < size => {
            Err(Error::invalid(format!("the {what} has {size} bytes, but the limit is {size_max}")))
        }
        _ => Ok(()),
    }
}
