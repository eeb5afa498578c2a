//! Reads a backup frame by frame. A frame is returned only after it has been validated.

use alloc::borrow::ToOwned;

use crc32fast::Hasher;

use super::{
    BODY_SIZE_MAX, End, Entries, HEAD_SIZE, Header, KIND_END, KIND_HEADER, KIND_PART,
    KIND_SHARD_END, MAGIC, SHARD_COUNT_MAX, SOFTWARE_SIZE_MAX, ShardEnd, Size, TYPES_VERSION,
    VERSION, entries, head_checksum,
};

/// The location and kind of an error in a backup file.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("at byte {offset}: {fault}")]
pub struct Damage {
    /// File offset of the invalid or missing frame.
    pub offset: u64,
    /// The kind of error.
    pub fault: Fault,
}

/// The reason why a backup file is invalid or unreadable.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Fault {
    /// The file is not a backup, or its first bytes are corrupt.
    #[error("this is not a backup created by Evenkeel, or its header is corrupt")]
    NotABackup,
    /// The file has a newer format version. It is not corrupt, and a newer release can read it.
    #[error(
        "the backup has format version {0}, which this reader does not support: \
         use the release that wrote it"
    )]
    Newer(u8),
    /// The file ends before the last frame is complete.
    #[error("unexpected end of file: the backup is truncated")]
    Truncated,
    /// There are bytes after the last frame.
    #[error("unexpected data after the end of the backup")]
    Trailing,
    /// The frame head is corrupt, or the frame belongs to another offset or another file.
    #[error("the frame header is corrupt, or belongs to another offset or file")]
    Head,
    /// The body checksum does not match.
    #[error("the frame body is corrupt: its checksum does not match")]
    Body,
    /// A frame is missing, duplicated or out of order.
    #[error("a frame is missing, duplicated or out of order")]
    Order,
    /// The checksums match, but the frame cannot be decoded.
    #[error("the frame is malformed")]
    Malformed,
    /// The totals recorded for a shard or for the file differ from the parts that were read.
    #[error("the recorded totals do not match the contents of the file")]
    Counts,
    /// Every frame is valid, but the checksum over the whole file does not match.
    #[error("the checksum over the whole file does not match")]
    Digest,
}

/// A decoded frame.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Frame<'a> {
    /// The first frame.
    Header(Header),
    /// A shard number and some of that shard's entries.
    Part(u32, Entries<'a>),
    /// The end of a shard.
    ShardEnd(ShardEnd),
    /// The last frame.
    End(End),
}

/// Tracks the read position in a backup file and the frames that may come next.
#[derive(Debug, Clone, Default)]
pub struct Reader {
    header: Option<Header>,
    has_ended: bool,
    offset: u64,
    index: u64,
    /// The shard currently being read.
    shard: u32,
    shard_total: Size,
    file_total: Size,
    digest: Hasher,
}

impl Reader {
    /// Creates a reader positioned at the start of a file.
    pub fn new() -> Reader {
        Reader::default()
    }

    /// Returns the file offset of the next frame.
    pub fn offset(&self) -> u64 {
        self.offset
    }

    /// Decodes the next frame and returns it with its size in bytes. `bytes` must start at
    /// `offset`. Returns `None` if the frame is incomplete; `needs` gives the required length.
    ///
    /// # Errors
    /// See `Fault`. The rest of the file cannot be read after an error.
    pub fn next<'a>(&mut self, bytes: &'a [u8]) -> Result<Option<(Frame<'a>, usize)>, Damage> {
        let offset = self.offset;
        self.frame(bytes).map_err(|fault| Damage { offset, fault })
    }

    /// Returns the number of bytes, counted from `offset`, that `next` needs to decode a frame.
    /// This is a lower bound until `bytes` includes the frame's size field.
    pub fn needs(&self, bytes: &[u8]) -> usize {
        match bytes.get(8..12).and_then(<[u8]>::first_chunk) {
            Some(size) => HEAD_SIZE + (u32::from_le_bytes(*size) as usize).min(BODY_SIZE_MAX),
            None => HEAD_SIZE,
        }
    }

    /// Checks for a clean end of file, given that `left` bytes remain after `offset`.
    ///
    /// # Errors
    /// `Fault::Truncated` if frames are missing, `Fault::Trailing` if bytes follow the last frame,
    /// and `Fault::NotABackup` if the file is empty.
    pub fn at_end(&self, left: usize) -> Result<(), Damage> {
        let fault = match (self.has_ended, left, self.header.is_some()) {
            (true, 0, _) => return Ok(()),
            (true, ..) => Fault::Trailing,
            (false, 0, false) => Fault::NotABackup,
            (false, ..) => Fault::Truncated,
        };
        Err(Damage { offset: self.offset, fault })
    }

    fn frame<'a>(&mut self, bytes: &'a [u8]) -> Result<Option<(Frame<'a>, usize)>, Fault> {
        let has_magic =
            MAGIC.to_le_bytes().iter().zip(bytes).all(|(expected, byte)| expected == byte);
        if self.has_ended {
            return if bytes.is_empty() { Ok(None) } else { Err(Fault::Trailing) };
        }
        if !has_magic {
            return Err(if self.header.is_none() { Fault::NotABackup } else { Fault::Head });
        }
        let Some((head, rest)) = bytes.split_first_chunk::<HEAD_SIZE>() else { return Ok(None) };
        let (kind, body_size, body_checksum) = self.check_head(head)?;
        let Some((body, _)) = rest.split_at_checked(body_size) else { return Ok(None) };
        if crc32fast::hash(body) != body_checksum {
            return Err(Fault::Body);
        }
        let frame = self.body(kind, body)?;
        let size = HEAD_SIZE + body_size;
        self.digest.update(&bytes[..size]);
        self.offset += size as u64;
        self.index += 1;
        Ok(Some((frame, size)))
    }

    fn check_head(&self, head: &[u8; HEAD_SIZE]) -> Result<(u8, usize, u32), Fault> {
        let number = |at: usize| {
            let bytes = head[at..].first_chunk().expect("the field lies within the head");
            u32::from_le_bytes(*bytes)
        };
        let id = self.header.as_ref().map_or(0, |header| header.id);
        if number(24) != head_checksum(id, self.offset, &head[..24]) {
            return Err(Fault::Head);
        }
        let version = head[4];
        let kind = head[5];
        let size = number(8) as usize;
        if VERSION < version && (version, kind) != (TYPES_VERSION, KIND_PART) {
            return Err(Fault::Newer(version));
        }
        let index = u64::from(number(16)) | u64::from(number(20)) << 32;
        if index != self.index || (kind == KIND_HEADER) != self.header.is_none() {
            return Err(Fault::Order);
        }
        if version == 0 || head[6..8] != [0, 0] || BODY_SIZE_MAX < size {
            return Err(Fault::Malformed);
        }
        Ok((kind, size, number(12)))
    }

    fn body<'a>(&mut self, kind: u8, body: &'a [u8]) -> Result<Frame<'a>, Fault> {
        match kind {
            KIND_HEADER => {
                let header = header(body).ok_or(Fault::Malformed)?;
                self.header = Some(header.clone());
                Ok(Frame::Header(header))
            }
            KIND_PART => {
                let (shard, entries) = entries::part(body).ok_or(Fault::Malformed)?;
                self.expect_shard(shard)?;
                let key_count = entries.key_count();
                self.shard_total.add(key_count, entries.size());
                self.file_total.add(key_count, entries.size());
                Ok(Frame::Part(shard, entries))
            }
            KIND_SHARD_END => {
                let end = shard_end(body).ok_or(Fault::Malformed)?;
                self.expect_shard(end.shard)?;
                if end.size != self.shard_total {
                    return Err(Fault::Counts);
                }
                self.shard += 1;
                self.shard_total = Size::default();
                Ok(Frame::ShardEnd(end))
            }
            KIND_END => {
                let (end, digest) = file_end(body).ok_or(Fault::Malformed)?;
                if self.header.as_ref().is_some_and(|header| header.shard_count != self.shard) {
                    return Err(Fault::Order);
                }
                if end.size != self.file_total {
                    return Err(Fault::Counts);
                }
                if digest != self.digest.clone().finalize() {
                    return Err(Fault::Digest);
                }
                self.has_ended = true;
                Ok(Frame::End(end))
            }
            _ => Err(Fault::Malformed),
        }
    }

    fn expect_shard(&self, shard: u32) -> Result<(), Fault> {
        let count = self.header.as_ref().map_or(0, |header| header.shard_count);
        if shard == self.shard && shard < count { Ok(()) } else { Err(Fault::Order) }
    }
}

fn header(body: &[u8]) -> Option<Header> {
    let (id, rest) = read_u64(body)?;
    let (cluster, rest) = read_u64(rest)?;
    let (epoch, rest) = read_u64(rest)?;
    let (started_ms, rest) = read_u64(rest)?;
    let (shard_count, rest) = read_u32(rest)?;
    let (size, software) = read_u32(rest)?;
    let software = core::str::from_utf8(software).ok()?.to_owned();
    let fits = size as usize == software.len() && software.len() <= SOFTWARE_SIZE_MAX;
    let header = Header { id, cluster, epoch, started_ms, shard_count, software };
    (fits && id != 0 && shard_count <= SHARD_COUNT_MAX).then_some(header)
}

fn shard_end(body: &[u8]) -> Option<ShardEnd> {
    let (shard, rest) = read_u32(body)?;
    let (position, rest) = read_u64(rest)?;
    let (taken_ms, rest) = read_u64(rest)?;
    let (size, rest) = size(rest)?;
    rest.is_empty().then_some(ShardEnd { shard, position, taken_ms, size })
}

fn file_end(body: &[u8]) -> Option<(End, u32)> {
    let (finished_ms, rest) = read_u64(body)?;
    let (size, rest) = size(rest)?;
    let (digest, rest) = read_u32(rest)?;
    rest.is_empty().then_some((End { finished_ms, size }, digest))
}

fn size(bytes: &[u8]) -> Option<(Size, &[u8])> {
    let (key_count, rest) = read_u64(bytes)?;
    let (part_count, rest) = read_u64(rest)?;
    let (entry_bytes, rest) = read_u64(rest)?;
    Some((Size { key_count, part_count, entry_bytes }, rest))
}

fn read_u64(bytes: &[u8]) -> Option<(u64, &[u8])> {
    let (number, rest) = bytes.split_first_chunk()?;
    Some((u64::from_le_bytes(*number), rest))
}

fn read_u32(bytes: &[u8]) -> Option<(u32, &[u8])> {
    let (number, rest) = bytes.split_first_chunk()?;
    Some((u32::from_le_bytes(*number), rest))
}
