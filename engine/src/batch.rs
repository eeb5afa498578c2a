//! The encoding of a batch: the puts and deletes that one log entry applies atomically.
//!
//! ```text
//! offset  size  field
//!      0     1  format         1
//!      1     …  context_size   varint, 0..=CONTEXT_SIZE_MAX
//!      …     …  context        opaque to the engine: request ID, time, conditions
//!      …     …  operations     one after another, to the end of the payload
//!
//! an operation:
//!      0     1  tag            0 delete, 1 put, 2 put with a deadline; a put with a type adds 4
//!      1     …  key_size       varint, 0..=KEY_SIZE_MAX
//!      …     …  key
//!      …     1  value_type     tags 5 and 6 only: never 0
//!      …     8  expires_at_ms  tags 2 and 6 only: Unix milliseconds, little-endian, never 0
//!      …     …  value_size     varint, 0..=VALUE_SIZE_MAX; puts only
//!      …     …  value
//! ```
//!
//! A varint is LEB128 (seven bits per byte, least significant first, high bit set if more follow)
//! in its shortest form. Operations carry no version, because a key's version is the position of
//! the enclosing record. That record also holds the size and the checksum. Decoding validates the
//! whole payload once, and the decoded operations borrow from it.

use std::iter::FusedIterator;

use bytes::Bytes;

use crate::ValueType;
use crate::format::varint;

/// Maximum key size, in bytes. The empty key is valid.
pub const KEY_SIZE_MAX: usize = 64 * 1024;
/// Maximum value size, in bytes.
pub const VALUE_SIZE_MAX: usize = 16 * 1024 * 1024;
/// Maximum context size, in bytes.
pub(crate) const CONTEXT_SIZE_MAX: usize = 16 * 1024 * 1024;
/// Maximum number of operations in a batch.
pub const OPERATION_COUNT_MAX: usize = 1 << 20;

const FORMAT: u8 = 1;
const TAG_DELETE: u8 = 0;
const TAG_PUT: u8 = 1;
const TAG_PUT_EXPIRING: u8 = 2;
const FLAG_TYPED: u8 = 4;
/// Large enough to encode each of the limits above.
const VARINT_SIZE_MAX: usize = 5;

const _: () = {
    assert!(KEY_SIZE_MAX <= u32::MAX as usize);
    assert!(VALUE_SIZE_MAX <= u32::MAX as usize);
    assert!(CONTEXT_SIZE_MAX <= u32::MAX as usize);
    assert!(OPERATION_COUNT_MAX <= u32::MAX as usize);
};

/// A payload is not a valid batch. The record's checksum matched, so the cause is a different
/// release or a bug.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum BatchError {
    /// The payload ends in the middle of a field.
    #[error("batch is truncated")]
    Torn,
    /// The payload was written by a newer release or is not a batch.
    #[error("batch has format {0}, this release reads format {FORMAT}")]
    Format(u8),
    /// The named field has a value that is invalid in this format.
    #[error("batch field `{0}` is out of range")]
    Field(&'static str),
}

/// A change to one key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Operation<'a> {
    /// Sets the key's value and expiry time, replacing any previous ones.
    Put {
        /// At most `KEY_SIZE_MAX` bytes.
        key: &'a [u8],
        /// At most `VALUE_SIZE_MAX` bytes.
        value: &'a [u8],
        /// Expiry time in Unix milliseconds, or 0 for none.
        expires_at_ms: u64,
    },
    /// Deletes the key if it exists.
    Delete {
        /// At most `KEY_SIZE_MAX` bytes.
        key: &'a [u8],
    },
}

/// Encodes a batch into a single allocation.
#[derive(Debug)]
pub struct BatchBuilder {
    bytes: Vec<u8>,
    operation_count: usize,
}

impl BatchBuilder {
    /// Creates an empty batch with capacity for a few small operations. See `with_capacity`.
    ///
    /// # Panics
    /// If `context` is larger than `CONTEXT_SIZE_MAX`.
    pub fn new(context: &[u8]) -> BatchBuilder {
        BatchBuilder::with_capacity(context, 128)
    }

    /// Creates an empty batch with capacity for `operations_size` bytes of operations. Sum
    /// `operation_size_max` to compute that size.
    ///
    /// # Panics
    /// If `context` is larger than `CONTEXT_SIZE_MAX`.
    pub fn with_capacity(context: &[u8], operations_size: usize) -> BatchBuilder {
        assert!(context.len() <= CONTEXT_SIZE_MAX, "the context is within its size limit");
        let mut bytes = Vec::with_capacity(1 + VARINT_SIZE_MAX + context.len() + operations_size);
        bytes.push(FORMAT);
        push_sized(&mut bytes, context);
        BatchBuilder { bytes, operation_count: 0 }
    }

    /// Adds a put. `expires_at_ms` is in Unix milliseconds, or 0 for no expiry.
    ///
    /// # Panics
    /// If the key, the value or the batch exceeds its limit. The front end rejects such commands
    /// earlier.
    pub fn put(&mut self, key: &[u8], value: &[u8], expires_at_ms: u64) {
        self.put_typed(key, (value, ValueType::STRING), expires_at_ms);
    }

    /// Like `put`, for a value of any type.
    pub fn put_typed(
        &mut self,
        key: &[u8],
        (value, value_type): (&[u8], ValueType),
        expires_at_ms: u64,
    ) {
        assert!(value.len() <= VALUE_SIZE_MAX, "the front end rejects oversized values");
        let tag = if expires_at_ms == 0 { TAG_PUT } else { TAG_PUT_EXPIRING };
        self.bytes.reserve(operation_size_max(key.len(), value.len()));
        if value_type == ValueType::STRING {
            self.start(tag, key);
        } else {
            self.start(tag | FLAG_TYPED, key);
            self.bytes.push(value_type.to_byte());
        }
        if expires_at_ms != 0 {
            self.bytes.extend_from_slice(&expires_at_ms.to_le_bytes());
        }
        push_sized(&mut self.bytes, value);
    }

    /// Adds a delete.
    ///
    /// # Panics
    /// If the key or the batch exceeds its limit. The front end rejects such commands earlier.
    pub fn delete(&mut self, key: &[u8]) {
        self.start(TAG_DELETE, key);
    }

    /// Returns the number of operations added.
    pub fn operation_count(&self) -> usize {
        self.operation_count
    }

    /// Returns the current payload size in bytes.
    pub fn size(&self) -> usize {
        self.bytes.len()
    }

    /// Returns the encoded payload.
    pub fn finish(self) -> Bytes {
        Bytes::from(self.bytes)
    }

    fn start(&mut self, tag: u8, key: &[u8]) {
        assert!(key.len() <= KEY_SIZE_MAX, "the front end rejects oversized keys");
        assert!(
            self.operation_count < OPERATION_COUNT_MAX,
            "the front end rejects oversized batches"
        );
        self.operation_count += 1;
        self.bytes.push(tag);
        push_sized(&mut self.bytes, key);
    }
}

/// Returns an upper bound on the encoded size of a put with these key and value sizes, in bytes. A
/// delete is smaller.
pub fn operation_size_max(key_size: usize, value_size: usize) -> usize {
    // No key size needs a whole varint, which leaves a byte for the type.
    1 + VARINT_SIZE_MAX + key_size + 8 + VARINT_SIZE_MAX + value_size
}

/// A validated batch that borrows from its payload.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Batch<'a> {
    context: &'a [u8],
    /// The encoded operations, known to decode without error.
    operations: &'a [u8],
    operation_count: usize,
}

impl<'a> Batch<'a> {
    /// Validates every field. Takes a few nanoseconds per operation and does not allocate.
    ///
    /// # Errors
    /// If the payload is not a batch in this format.
    pub fn decode(payload: &'a [u8]) -> Result<Batch<'a>, BatchError> {
        let (&format, mut rest) = payload.split_first().ok_or(BatchError::Torn)?;
        if format != FORMAT {
            return Err(BatchError::Format(format));
        }
        let context = take_sized(&mut rest, "context_size", CONTEXT_SIZE_MAX)?;
        let operations = rest;
        let mut operation_count = 0;
        while !rest.is_empty() {
            if operation_count == OPERATION_COUNT_MAX {
                return Err(BatchError::Field("operations"));
            }
            take_operation(&mut rest)?;
            operation_count += 1;
        }
        Ok(Batch { context, operations, operation_count })
    }

    /// Returns the caller-defined context.
    pub fn context(&self) -> &'a [u8] {
        self.context
    }

    /// Returns the number of operations.
    pub fn operation_count(&self) -> usize {
        self.operation_count
    }

    /// Returns the operations in the order in which they apply.
    pub fn operations(&self) -> Operations<'a> {
        Operations { rest: self.operations, left: self.operation_count }
    }

    /// Like `operations`, with the type of each value.
    pub fn typed_operations(&self) -> impl Iterator<Item = (Operation<'a>, ValueType)> + use<'a> {
        let mut operations = self.operations();
        std::iter::from_fn(move || operations.next_typed())
    }

    /// Returns the operation at the zero-based `index`, in linear time.
    pub fn operation(&self, index: u32) -> Option<Operation<'a>> {
        self.operations().nth(index as usize)
    }
}

/// Iterator over the operations of a batch.
#[derive(Debug, Clone)]
pub struct Operations<'a> {
    rest: &'a [u8],
    left: usize,
}

impl<'a> Operations<'a> {
    #[inline]
    fn next_typed(&mut self) -> Option<(Operation<'a>, ValueType)> {
        self.left = self.left.checked_sub(1)?;
        Some(take_operation(&mut self.rest).expect("`Batch::decode` validated the payload"))
    }
}

impl<'a> Iterator for Operations<'a> {
    type Item = Operation<'a>;

    fn next(&mut self) -> Option<Operation<'a>> {
        self.next_typed().map(|(operation, _)| operation)
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        (self.left, Some(self.left))
    }
}

impl ExactSizeIterator for Operations<'_> {}
impl FusedIterator for Operations<'_> {}

#[inline]
fn take_operation<'a>(rest: &mut &'a [u8]) -> Result<(Operation<'a>, ValueType), BatchError> {
    let [tag] = *take(rest, 1)? else { unreachable!("took one byte") };
    let is_typed = tag & FLAG_TYPED != 0;
    let tag = tag & !FLAG_TYPED;
    if TAG_PUT_EXPIRING < tag || is_typed && tag == TAG_DELETE {
        return Err(BatchError::Field("tag"));
    }
    let key = take_sized(rest, "key_size", KEY_SIZE_MAX)?;
    if tag == TAG_DELETE {
        return Ok((Operation::Delete { key }, ValueType::STRING));
    }
    let value_type = ValueType::from_byte(if is_typed { take(rest, 1)?[0] } else { 0 });
    if is_typed && value_type == ValueType::STRING {
        return Err(BatchError::Field("value_type"));
    }
    let mut expires_at_ms = 0;
    if tag == TAG_PUT_EXPIRING {
        let bytes = take(rest, 8)?.first_chunk().expect("took eight bytes");
        expires_at_ms = u64::from_le_bytes(*bytes);
        if expires_at_ms == 0 {
            return Err(BatchError::Field("expires_at_ms"));
        }
    }
    let value = take_sized(rest, "value_size", VALUE_SIZE_MAX)?;
    Ok((Operation::Put { key, value, expires_at_ms }, value_type))
}

#[inline(always)]
fn take_sized<'a>(
    rest: &mut &'a [u8],
    field: &'static str,
    size_max: usize,
) -> Result<&'a [u8], BatchError> {
    let size = match **rest {
        [size @ 0..0x80, ref after @ ..] => {
            *rest = after;
            size.into()
        }
        _ => take_varint(rest, field)?,
    };
    if size_max < size {
        return Err(BatchError::Field(field));
    }
    take(rest, size)
}

fn take_varint(rest: &mut &[u8], field: &'static str) -> Result<usize, BatchError> {
    let is_torn = rest.len() < VARINT_SIZE_MAX && rest.iter().all(|byte| 0x80 <= *byte);
    if is_torn {
        return Err(BatchError::Torn);
    }
    varint::read(rest).and_then(|size| size.try_into().ok()).ok_or(BatchError::Field(field))
}

#[inline(always)]
fn take<'a>(rest: &mut &'a [u8], size: usize) -> Result<&'a [u8], BatchError> {
    let (taken, after) = rest.split_at_checked(size).ok_or(BatchError::Torn)?;
    *rest = after;
    Ok(taken)
}

fn push_sized(bytes: &mut Vec<u8>, content: &[u8]) {
    varint::write(content.len() as u64, bytes);
    bytes.extend_from_slice(content);
}

#[cfg(test)]
mod tests;
