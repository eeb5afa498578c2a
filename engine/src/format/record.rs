//! The format of a record within a chunk.
//!
//! ```text
//! offset  size  field
//!      0     4  checksum        CRC-32 of the writer's incarnation (8 bytes), the segment (4), this
//!                               record's offset in it (4), and bytes 4 to the end of the record
//!      4     1  kind            1 entry, 2 state, 3 item, 4 moved, 5 page; and, since format 3,
//!                               64 for a compressed payload, 128 for an encrypted one
//!      5     …  sequence_delta  varint: this record's sequence minus its chunk's first
//!      …     …  stream          varint, fits 32 bits
//!      …     …  position        varint
//!      …     …  stamp           two varints
//!      …     …  commit          varint
//!      …     …  payload_size    varint, 0..=RECORD_PAYLOAD_SIZE_MAX: as stored
//!      –, …  …  plain_size      varint, ..=RECORD_PAYLOAD_SIZE_MAX, only if compressed
//!      …     …  payload         LZ4 (block format) if compressed; that, or the payload, encrypted
//!      –, … 16  tag             only if encrypted
//! ```
//!
//! A varint is LEB128 in its shortest form, at most ten bytes. The checksum covers the record's
//! address, so a misdirected record or one left from an earlier use of the file is rejected.
//!
//! Encryption is AES-256-GCM with the key and nonce described in `keys`. The nonce is the segment
//! (4 bytes), the offset (4) and zeros (4). The associated data is the incarnation (8), the segment
//! (4), the offset (4) and the record from `kind` up to the payload. The checksum covers the stored
//! bytes, so it can be verified without a key.

use std::borrow::Cow;

use bytes::Bytes;

use super::pack::{EXPANSION_MAX, Packer, expand};
use super::{DiskAddress, array_at, checksum_matches, put, varint};
use crate::bugs::{Bug, planted};
use crate::keys::DataKey;
use crate::limits::{
    COMPRESSED_SIZE_MIN, RECORD_OVERHEAD_MAX, RECORD_PAYLOAD_SIZE_MAX, SEAL_TAG_SIZE,
};
use crate::record::{Record, RecordKind};

const CHECKSUM_SIZE: usize = 4;
const COMPRESSED: u8 = 64;
const ENCRYPTED: u8 = 128;

const _: () = assert!(CHECKSUM_SIZE + 1 + 2 * 5 + 5 * 10 - 1 <= RECORD_OVERHEAD_MAX);
// `plain_size` is stored only if compression saved more bytes than the field takes.
const _: () = assert!(5 < COMPRESSED_SIZE_MIN / 8);

/// The bytes are not a valid record for this address.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(crate) enum RecordError {
    /// The record is truncated, or the named field has an invalid value.
    #[error("field `{0}` is out of range")]
    Field(&'static str),
    /// The fields are plausible, but the checksum does not match.
    #[error("checksum does not match")]
    Checksum {
        /// The size that the record's unverified header claims.
        size: usize,
    },
}

/// A record has a valid checksum but cannot be decrypted or decompressed. This is treated as
/// corruption.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(crate) enum OpenError {
    /// Authentication failed: the record was not encrypted for this address with this directory's
    /// key.
    #[error("authentication with this directory's key failed")]
    Sealed,
    /// The directory is encrypted and the record is not, or vice versa.
    #[error("the record's encryption does not match the directory's")]
    Mixed,
    /// The payload is marked as compressed but does not decompress.
    #[error("the payload cannot be decompressed")]
    Compressed,
}

/// A record in its stored form, with a verified checksum.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Frame<'a> {
    /// The record with its payload as stored.
    stored: Record<'a>,
    address: DiskAddress,
    /// The encoded header from `kind` up to the payload.
    fields: &'a [u8],
    /// Uncompressed payload size in bytes, if the payload is compressed.
    pub(crate) plain_size: Option<usize>,
    /// The authentication tag, if the payload is encrypted.
    tag: Option<&'a [u8]>,
    /// The record's sequence minus the first sequence of its chunk.
    pub(crate) sequence_delta: u32,
    /// Total size in bytes, including checksum and header.
    pub(crate) size: usize,
}

/// A decrypted and decompressed record.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Decoded<'a> {
    frame: Frame<'a>,
    payload: Cow<'a, [u8]>,
}

/// A payload read from the log and not yet decompressed, so it uses no more memory than it does
/// disk space. Encrypted payloads are decompressed at once.
#[derive(Debug, Clone)]
pub struct StoredPayload {
    stored: Bytes,
    /// Uncompressed size in bytes, if `stored` is compressed.
    plain_size: Option<usize>,
}

impl From<Bytes> for StoredPayload {
    /// Wraps an uncompressed payload.
    fn from(stored: Bytes) -> StoredPayload {
        StoredPayload { stored, plain_size: None }
    }
}

impl StoredPayload {
    /// Returns the original payload, or `None` if decompression fails.
    pub fn open(self) -> Option<Bytes> {
        match self.plain_size {
            Some(size) => expand(&self.stored, size).map(Bytes::from),
            None => Some(self.stored),
        }
    }
}

/// Returns the maximum number of bytes that `encode` appends.
pub(crate) fn size_max(payload_size: usize, packer: &Packer) -> usize {
    payload_size + RECORD_OVERHEAD_MAX + packer.tag_size()
}

/// Appends the record to `target` and returns its encoded size.
pub(crate) fn encode(
    record: &Record<'_>,
    sequence_delta: u32,
    address: DiskAddress,
    packer: &mut Packer,
    target: &mut Vec<u8>,
) -> usize {
    assert!(record.payload.len() <= RECORD_PAYLOAD_SIZE_MAX, "the caller checked the payload size");

    let start = target.len();
    let size_max = size_max(record.payload.len(), packer);
    let encrypted = if packer.key().is_some() { ENCRYPTED } else { 0 };
    let packed = packer.compress(record);
    let compressed = if packed.is_some() { COMPRESSED } else { 0 };
    let stored = packed.unwrap_or(record.payload);

    target.extend_from_slice(&[0; CHECKSUM_SIZE]);
    target.push(record.kind as u8 | compressed | encrypted);
    varint::write(u64::from(sequence_delta), target);
    varint::write(u64::from(record.stream), target);
    varint::write(record.position, target);
    varint::write(record.stamp[0], target);
    varint::write(record.stamp[1], target);
    varint::write(record.commit, target);
    varint::write(stored.len() as u64, target);
    if packed.is_some() {
        varint::write(record.payload.len() as u64, target);
    }

    let payload_start = target.len();
    target.extend_from_slice(stored);
    if let Some(key) = packer.key() {
        let (head, payload) = target.split_at_mut(payload_start);
        let tag = key.seal(address, &head[start + CHECKSUM_SIZE..], payload);
        target.extend_from_slice(&tag);
    }

    let checksum = checksum(address, &target[start + CHECKSUM_SIZE..]);
    target[start..start + CHECKSUM_SIZE].copy_from_slice(&checksum.to_le_bytes());
    let size = target.len() - start;
    assert!(size <= size_max, "the record overhead is within its limit");
    size
}

/// Decodes and verifies the record at the start of `source`, without decrypting it.
pub(crate) fn decode(source: &[u8], address: DiskAddress) -> Result<Frame<'_>, RecordError> {
    if source.len() <= CHECKSUM_SIZE {
        return Err(RecordError::Field("size"));
    }

    let stored = u32::from_le_bytes(array_at(source, 0));
    let mut rest = &source[CHECKSUM_SIZE + 1..];
    let flags = source[CHECKSUM_SIZE] & (COMPRESSED | ENCRYPTED);
    let kind = match source[CHECKSUM_SIZE] & !(COMPRESSED | ENCRYPTED) {
        1 => RecordKind::Entry,
        2 => RecordKind::State,
        3 => RecordKind::Item,
        4 => RecordKind::Moved,
        5 => RecordKind::Page,
        _ => return Err(RecordError::Field("kind")),
    };

    let sequence_delta = number(&mut rest, "sequence_delta")?;
    let stream = number(&mut rest, "stream")?;
    let position = varint::read(&mut rest).ok_or(RecordError::Field("position"))?;
    let round = varint::read(&mut rest).ok_or(RecordError::Field("stamp"))?;
    let replica = varint::read(&mut rest).ok_or(RecordError::Field("stamp"))?;
    let commit = varint::read(&mut rest).ok_or(RecordError::Field("commit"))?;
    let payload_size = number(&mut rest, "payload_size")? as usize;
    let plain_size = match flags & COMPRESSED {
        0 => None,
        _ => Some(number(&mut rest, "plain_size")? as usize),
    };

    let tag_size = if flags & ENCRYPTED == 0 { 0 } else { SEAL_TAG_SIZE };
    if RECORD_PAYLOAD_SIZE_MAX < payload_size || rest.len() < payload_size + tag_size {
        return Err(RecordError::Field("payload_size"));
    }
    if plain_size.is_some_and(|plain_size| !is_expansion(payload_size, plain_size)) {
        return Err(RecordError::Field("plain_size"));
    }

    let fields = &source[CHECKSUM_SIZE..source.len() - rest.len()];
    let (payload, rest) = rest.split_at(payload_size);
    let (tag, rest) = rest.split_at(tag_size);
    let size = source.len() - rest.len();
    if !checksum_matches(stored, checksum(address, &source[CHECKSUM_SIZE..size])) {
        return Err(RecordError::Checksum { size });
    }

    let stamp = [round, replica];
    let stored = Record { kind, stream, position, stamp, commit, payload };
    let tag = Some(tag).filter(|tag| !tag.is_empty());
    Ok(Frame { stored, address, fields, plain_size, tag, sequence_delta, size })
}

/// Returns whether `packed_size` bytes can decompress to `plain_size`. This avoids allocating for
/// an impossible size.
fn is_expansion(packed_size: usize, plain_size: usize) -> bool {
    let possible = packed_size.saturating_mul(EXPANSION_MAX);
    packed_size < plain_size && plain_size <= possible.min(RECORD_PAYLOAD_SIZE_MAX)
}

impl<'a> Frame<'a> {
    /// Returns the record as stored; its payload may be compressed and encrypted.
    pub(crate) fn stored(&self) -> &Record<'a> {
        &self.stored
    }

    /// Returns whether the payload is encrypted.
    pub(crate) fn is_encrypted(&self) -> bool {
        self.tag.is_some()
    }

    /// Decrypts and decompresses the record. In an encrypted directory, `key` is the writer's data
    /// key.
    pub(crate) fn open(self, key: Option<&DataKey>) -> Result<Decoded<'a>, OpenError> {
        let payload = match (key, self.tag) {
            (None, None) => Cow::Borrowed(self.stored.payload),
            (Some(key), Some(tag)) => {
                let opened = key.open(self.address, self.fields, self.stored.payload, tag);
                Cow::Owned(opened.ok_or(OpenError::Sealed)?)
            }
            (Some(_), None) | (None, Some(_)) => return Err(OpenError::Mixed),
        };
        let payload = match self.plain_size {
            Some(size) => Cow::Owned(expand(&payload, size).ok_or(OpenError::Compressed)?),
            None => payload,
        };
        Ok(Decoded { frame: self, payload })
    }

    /// Like `open`, but leaves an unencrypted payload compressed. `source` is the buffer that the
    /// record was decoded from.
    pub(crate) fn into_stored(
        self,
        key: Option<&DataKey>,
        source: &Bytes,
    ) -> Result<StoredPayload, OpenError> {
        if key.is_none() && self.tag.is_none() {
            let stored = source.slice_ref(self.stored.payload);
            return Ok(StoredPayload { stored, plain_size: self.plain_size });
        }
        let stored = self.open(key)?.into_bytes();
        Ok(StoredPayload { stored, plain_size: None })
    }
}

impl<'a> Decoded<'a> {
    /// Returns the record as it was appended.
    pub(crate) fn record(&self) -> Record<'_> {
        Record { payload: &self.payload, ..self.frame.stored }
    }

    /// Returns the payload.
    pub(crate) fn into_bytes(self) -> Bytes {
        match self.payload {
            Cow::Borrowed(bytes) => Bytes::copy_from_slice(bytes),
            Cow::Owned(bytes) => Bytes::from(bytes),
        }
    }
}

fn number(source: &mut &[u8], field: &'static str) -> Result<u32, RecordError> {
    let value = varint::read(source).ok_or(RecordError::Field(field))?;
    u32::try_from(value).map_err(|_| RecordError::Field(field))
}

fn checksum(address: DiskAddress, body: &[u8]) -> u32 {
    let mut hasher = crc32fast::Hasher::new();
    if !planted(Bug::StaleBlockAccepted) {
        let offset = if planted(Bug::MisdirectedWriteAccepted) { 0 } else { address.offset };
        let mut bytes = [0; 16];
        put(&mut bytes, 0, &address.incarnation.to_le_bytes());
        put(&mut bytes, 8, &address.segment.to_le_bytes());
        put(&mut bytes, 12, &offset.to_le_bytes());
        hasher.update(&bytes);
    }
    hasher.update(body);
    hasher.finalize()
}
