//! The format of the save file, in which a stopping node keeps its in-memory keys: a header, and
//! blocks whose content is the caller's.
//!
//! ```text
//! offset  size  header field
//!      0     4  checksum     CRC-32 of bytes 4..72
//!      4     8  magic        "EKSAVED1"
//!     12     1  cipher       0 none, 1 AES-256-GCM
//!     13    11  zeros
//!     24    32  stamp        cluster, node, log generation, file id
//!     56    16  salt         from which the key is derived; zeros if unencrypted
//!
//! offset  size  block field
//!      0     4  checksum     CRC-32 of the header's checksum (4), the block number (4), and the rest
//!      4     4  stored_size  less than `size` if the content is compressed with LZ4
//!      8     4  size         0 in the block that ends a complete file
//!     12    16  tag          if encrypted, else zeros
//!     28     …  content      encrypted if the file is
//! ```
//!
//! Each block is verified by itself, so the blocks before a corruption or an early end are usable.
//! Every file has its own key, and a block's number is its nonce.

use std::io::{self, Read, Write};

use lz4_flex::block::{compress_into, decompress_into, get_maximum_output_size};

use crate::format::{DiskAddress, array_at, put, u32_at};
use crate::keys::{DataKey, Encryption, SALT_SIZE, Salt};
use crate::limits::{SEAL_TAG_SIZE, VALUE_SIZE_MAX};

#[cfg(test)]
mod tests;

/// Maximum size of a block's content, in bytes.
pub(crate) const BLOCK_SIZE_MAX: usize = 4 * VALUE_SIZE_MAX;

/// After a block that compression has shrunk by less than a quarter, this many are stored as they are.
const UNCOMPRESSED_COUNT: u32 = 15;
/// A smaller block says nothing about the next ones.
const SAMPLE_SIZE_MIN: usize = 64 * 1024;

const MAGIC: [u8; 8] = *b"EKSAVED1";
const CIPHER_AT: usize = 12;
const STAMP_AT: usize = 24;
const SALT_AT: usize = 56;
const HEADER_SIZE: usize = SALT_AT + SALT_SIZE;
const TAG_AT: usize = 12;
const BLOCK_HEADER_SIZE: usize = TAG_AT + SEAL_TAG_SIZE;

/// Says which start of which node may use a file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Stamp {
    pub cluster: u64,
    pub node: u64,
    /// `Engine::generation` of the closed log. It must equal `Engine::stop_generation`, so at most one
    /// process serves the file's keys, even if an earlier release runs in between.
    pub generation: u64,
    /// A number that the file system gives to this file, and not to a copy of it.
    pub file_id: u64,
}

/// Why a file, or the rest of it, cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum SaveFileError {
    #[error("the file cannot be read: {0}")]
    Io(io::Error),
    #[error("the file ends early")]
    Incomplete,
    #[error("the file is corrupt")]
    Corrupt,
    #[error("the file belongs to another node")]
    Foreign,
    #[error("the data directory was opened after the file was written")]
    Outdated,
    #[error("the file is a copy, so its keys may have changed since")]
    Copied,
}

/// Writes a save file.
pub struct Writer<W> {
    target: W,
    cursor: Cursor,
    /// The number of the next block to compress, if any.
    next_compressed: Option<u32>,
    stored: Vec<u8>,
}

/// Reads a save file.
pub struct Reader<R> {
    source: R,
    cursor: Cursor,
    stored: Vec<u8>,
    content: Vec<u8>,
}

/// Binds the next block to its file and its position.
struct Cursor {
    header_checksum: u32,
    number: u32,
    key: Option<DataKey>,
}

impl<W: Write> Writer<W> {
    /// Writes the header. With encryption, a process must create one file at most per generation.
    ///
    /// # Errors
    /// Those of `target`.
    pub fn create(
        mut target: W,
        stamp: Stamp,
        encryption: Option<&Encryption>,
        compresses: bool,
    ) -> io::Result<Writer<W>> {
        let salt: Option<Salt> =
            encryption.map(|it| it.seed.draw("save file salt", stamp.generation, stamp.file_id));
        let mut header = [0; HEADER_SIZE];
        put(&mut header, 4, &MAGIC);
        header[CIPHER_AT] = salt.is_some().into();
        let numbers = [stamp.cluster, stamp.node, stamp.generation, stamp.file_id];
        put(&mut header, STAMP_AT, numbers.map(u64::to_le_bytes).as_flattened());
        put(&mut header, SALT_AT, &salt.unwrap_or_default());
        let checksum = crc32fast::hash(&header[4..]);
        put(&mut header, 0, &checksum.to_le_bytes());
        target.write_all(&header)?;
        let cursor = Cursor::new(&header, encryption);
        Ok(Writer { target, cursor, next_compressed: compresses.then_some(0), stored: Vec::new() })
    }

    /// Appends a block.
    ///
    /// # Errors
    /// Those of the target. No further block may be written.
    ///
    /// # Panics
    /// If `content` is empty or exceeds `BLOCK_SIZE_MAX`.
    pub fn write_block(&mut self, content: &[u8]) -> io::Result<()> {
        assert!((1..=BLOCK_SIZE_MAX).contains(&content.len()), "a block has a valid size");
        self.append(content)
    }

    /// Marks the file as complete if it is, and flushes the target.
    ///
    /// # Errors
    /// Those of the target.
    pub fn finish(mut self, is_complete: bool) -> io::Result<()> {
        if is_complete {
            self.append(&[])?;
        }
        self.target.flush()
    }

    fn append(&mut self, content: &[u8]) -> io::Result<()> {
        let capacity = BLOCK_HEADER_SIZE + get_maximum_output_size(content.len());
        if self.stored.len() < capacity {
            self.stored.resize(capacity, 0);
        }
        let (header, body) = self.stored.split_at_mut(BLOCK_HEADER_SIZE);
        let number = self.cursor.number;
        let is_due = self.next_compressed.is_some_and(|next| next <= number);
        let compressed = is_due.then(|| compress_into(content, body).ok()).flatten();
        if SAMPLE_SIZE_MIN <= content.len()
            && compressed.is_some_and(|size| content.len() / 4 * 3 < size)
        {
            self.next_compressed = Some(number.saturating_add(1 + UNCOMPRESSED_COUNT));
        }
        let stored_size = compressed.filter(|size| *size < content.len()).unwrap_or_else(|| {
            put(body, 0, content);
            content.len()
        });
        put(header, 4, &(stored_size as u32).to_le_bytes());
        put(header, 8, &(content.len() as u32).to_le_bytes());
        let body = &mut body[..stored_size];
        if let Some(key) = &self.cursor.key {
            let tag = key.seal(self.cursor.address(), &header[4..TAG_AT], body);
            put(header, TAG_AT, &tag);
        }
        let checksum = self.cursor.checksum(header, body);
        put(header, 0, &checksum.to_le_bytes());
        self.cursor.advance();
        self.target.write_all(&self.stored[..BLOCK_HEADER_SIZE + stored_size])
    }
}

impl<R: Read> Reader<R> {
    /// Reads the header, and checks that it has this stamp.
    ///
    /// # Errors
    /// Any `SaveFileError`.
    pub fn open(
        mut source: R,
        stamp: Stamp,
        encryption: Option<&Encryption>,
    ) -> Result<Reader<R>, SaveFileError> {
        let mut header = [0; HEADER_SIZE];
        read_exact(&mut source, &mut header)?;
        if u32_at(&header, 0) != crc32fast::hash(&header[4..]) || header[4..CIPHER_AT] != MAGIC {
            return Err(SaveFileError::Corrupt);
        }
        let [cluster, node, generation, file_id] =
            [0, 8, 16, 24].map(|at| u64::from_le_bytes(array_at(&header, STAMP_AT + at)));
        let has_same_cipher = header[CIPHER_AT] == u8::from(encryption.is_some());
        if (cluster, node) != (stamp.cluster, stamp.node) || !has_same_cipher {
            return Err(SaveFileError::Foreign);
        } else if generation != stamp.generation {
            return Err(SaveFileError::Outdated);
        } else if file_id != stamp.file_id {
            return Err(SaveFileError::Copied);
        }
        let cursor = Cursor::new(&header, encryption);
        Ok(Reader { source, cursor, stored: Vec::new(), content: Vec::new() })
    }

    /// Returns the content of the next block, or `None` at the end of a complete file.
    ///
    /// # Errors
    /// `Io`, `Incomplete`, `Corrupt`.
    pub fn next_block(&mut self) -> Result<Option<&[u8]>, SaveFileError> {
        let mut header = [0; BLOCK_HEADER_SIZE];
        read_exact(&mut self.source, &mut header)?;
        let stored_size = u32_at(&header, 4) as usize;
        let size = u32_at(&header, 8) as usize;
        if BLOCK_SIZE_MAX < size || size < stored_size {
            return Err(SaveFileError::Corrupt);
        }
        self.stored.resize(stored_size, 0);
        read_exact(&mut self.source, &mut self.stored)?;
        if u32_at(&header, 0) != self.cursor.checksum(&header, &self.stored) {
            return Err(SaveFileError::Corrupt);
        }
        if let Some(key) = &self.cursor.key {
            let (fields, tag) = header[4..].split_at(TAG_AT - 4);
            let plain = key.open(self.cursor.address(), fields, &self.stored, tag);
            self.stored = plain.ok_or(SaveFileError::Corrupt)?;
        }
        self.cursor.advance();
        if stored_size == size {
            return Ok((size != 0).then_some(&self.stored));
        }
        self.content.resize(size, 0);
        match decompress_into(&self.stored, &mut self.content) {
            Ok(written) if written == size => Ok(Some(&self.content)),
            Ok(_) | Err(_) => Err(SaveFileError::Corrupt),
        }
    }
}

impl Cursor {
    fn new(header: &[u8; HEADER_SIZE], encryption: Option<&Encryption>) -> Cursor {
        let key = encryption.map(|it| it.root.save_file_key(&array_at(header, SALT_AT)));
        Cursor { header_checksum: u32_at(header, 0), number: 0, key }
    }

    fn advance(&mut self) {
        self.number = self.number.checked_add(1).expect("no node has that many blocks in memory");
    }

    fn address(&self) -> DiskAddress {
        DiskAddress { incarnation: self.header_checksum.into(), segment: self.number, offset: 0 }
    }

    fn checksum(&self, header: &[u8], body: &[u8]) -> u32 {
        let mut hasher = crc32fast::Hasher::new();
        hasher.update(&self.header_checksum.to_le_bytes());
        hasher.update(&self.number.to_le_bytes());
        hasher.update(&header[4..]);
        hasher.update(body);
        hasher.finalize()
    }
}

fn read_exact(source: &mut impl Read, target: &mut [u8]) -> Result<(), SaveFileError> {
    source.read_exact(target).map_err(|error| match error.kind() {
        io::ErrorKind::UnexpectedEof => SaveFileError::Incomplete,
        _ => SaveFileError::Io(error),
    })
}
