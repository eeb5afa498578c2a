//! Authenticated encryption of a backup, as a stream of chunks around the unchanged backup format.
//!
//! ```text
//! header   4 magic "EKEB" | 4 version | 8 root key ID | 32 salt | 4 checksum of the preceding bytes
//! chunk    8 number | 4 size | 4 is_last | `size` bytes of ciphertext | 16 tag
//! ```
//!
//! The file's key is derived from the root key and the header with HKDF-SHA256. A chunk is encrypted
//! with AES-256-GCM. Its nonce is its number, and its associated data are its first 16 bytes and the
//! tag of the preceding chunk, so a chunk is valid only after the chunks that it was written after.
//!
//! **Invariant: no nonce is used twice with one key.** Every file has a random salt, and a chunk
//! number is not used again even if `Encryptor::roll_back` discards the chunk.

use std::io::{self, Read};
use std::path::Path;

use aws_lc_rs::aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use aws_lc_rs::hkdf::{HKDF_SHA256, Salt};
use evenkeel_engine::keys::{KEY_SIZE, KeyId, RootKey};
use zeroize::Zeroizing;

use crate::failure::Failure;
use crate::key_file;

pub(super) const MAGIC: [u8; 4] = *b"EKEB";
const VERSION: u32 = 1;
/// Sizes in bytes.
pub(super) const HEADER_SIZE: usize = 52;
const CHUNK_HEAD_SIZE: usize = 16;
const TAG_SIZE: usize = 16;
/// Plaintext bytes in every chunk except the last, which has fewer.
const CHUNK_SIZE: usize = 64 * 1024;

type Header = [u8; HEADER_SIZE];
type ChunkHead = [u8; CHUNK_HEAD_SIZE];
type Tag = [u8; TAG_SIZE];

/// The root key of a backup. It is zeroed on drop.
pub(crate) struct BackupKey(Zeroizing<[u8; KEY_SIZE]>);

/// The reason why an encrypted backup cannot be read.
#[derive(Debug, thiserror::Error)]
pub(super) enum DecryptError {
    #[error("it is encrypted with root key {0}, and no key was given")]
    KeyMissing(KeyId),
    #[error("it is encrypted with root key {needed}, not with root key {given}")]
    KeyWrong { needed: KeyId, given: KeyId },
    #[error("it is encrypted in format {0}, and this release reads format {VERSION}")]
    Newer(u32),
    #[error("at byte 0: the encryption header is corrupt")]
    Header,
    #[error("at byte {0}: an encrypted chunk is corrupt, modified or out of place")]
    Chunk(u64),
    #[error("at byte {0}: the file is truncated")]
    Truncated(u64),
    #[error("at byte {0}: data follows the last chunk")]
    Trailing(u64),
    #[error(transparent)]
    Io(#[from] io::Error),
}

impl BackupKey {
    /// Reads the key file of `--backup-key-file`, if the option was given.
    pub(crate) fn read(file: Option<&Path>) -> Result<Option<BackupKey>, Failure> {
        file.map(|file| key_file::read_bytes(file).map(BackupKey)).transpose()
    }

    pub(crate) fn id(&self) -> KeyId {
        RootKey::new(*self.0).id()
    }

    fn file_key(&self, header: &Header) -> LessSafeKey {
        let secret = Salt::new(HKDF_SHA256, &header[16..48]).extract(&*self.0);
        let purpose: [&[u8]; 2] = [b"evenkeel backup key 1", header];
        let key = secret.expand(&purpose, &AES_256_GCM).expect("a key is within the HKDF limit");
        LessSafeKey::new(UnboundKey::from(key))
    }
}

/// Encrypts one backup.
pub(super) struct Encryptor {
    key: LessSafeKey,
    next_number: u64,
    current: Position,
    committed: Position,
}

/// What the next chunk continues.
#[derive(Clone, Default)]
struct Position {
    previous: Tag,
    /// Plaintext that does not fill a chunk yet.
    pending: Vec<u8>,
}

impl Encryptor {
    /// Appends the header to `output`.
    pub(super) fn begin(root: &BackupKey, output: &mut Vec<u8>) -> Encryptor {
        let mut header = [0; HEADER_SIZE];
        header[..4].copy_from_slice(&MAGIC);
        header[4..8].copy_from_slice(&VERSION.to_le_bytes());
        header[8..16].copy_from_slice(&root.id().0);
        header[16..48].copy_from_slice(&*key_file::random_bytes());
        let checksum = crc32fast::hash(&header[..48]);
        header[48..].copy_from_slice(&checksum.to_le_bytes());
        output.extend_from_slice(&header);
        let (current, committed) = Default::default();
        Encryptor { key: root.file_key(&header), next_number: 0, current, committed }
    }

    /// Takes plaintext, and appends the chunks that it completes to `output`.
    pub(super) fn write(&mut self, mut bytes: &[u8], output: &mut Vec<u8>) {
        while let Some((taken, rest)) =
            bytes.split_at_checked(CHUNK_SIZE - self.current.pending.len())
        {
            self.current.pending.extend_from_slice(taken);
            self.seal(false, output);
            bytes = rest;
        }
        self.current.pending.extend_from_slice(bytes);
    }

    /// Sets the position to which `roll_back` returns.
    pub(super) fn commit(&mut self) {
        self.committed.clone_from(&self.current);
    }

    /// Forgets what was written since `commit`. The caller discards the chunks.
    pub(super) fn roll_back(&mut self) {
        self.current.clone_from(&self.committed);
    }

    /// Appends the last chunk to `output`.
    pub(super) fn finish(mut self, output: &mut Vec<u8>) {
        self.seal(true, output);
    }

    fn seal(&mut self, is_last: bool, output: &mut Vec<u8>) {
        let Position { previous, pending } = &mut self.current;
        let mut head = [0; CHUNK_HEAD_SIZE];
        head[..8].copy_from_slice(&self.next_number.to_le_bytes());
        head[8..12].copy_from_slice(&(pending.len() as u32).to_le_bytes());
        head[12] = u8::from(is_last);
        self.next_number += 1;
        let tag = self
            .key
            .seal_in_place_separate_tag(nonce(&head), context(&head, previous), pending)
            .expect("a chunk is within the GCM length limit");
        previous.copy_from_slice(tag.as_ref());
        output.extend_from_slice(&head);
        output.append(pending);
        output.extend_from_slice(previous);
    }
}

/// Decrypts one backup. It returns only plaintext that it has authenticated.
pub(super) struct Decryptor {
    key: LessSafeKey,
    previous: Tag,
    /// Number of bytes of the file that have been authenticated.
    offset: u64,
    has_ended: bool,
    chunk: Vec<u8>,
}

impl Decryptor {
    /// Checks `start`: the first `HEADER_SIZE` bytes of the file, or the whole file if it is shorter.
    pub(super) fn begin(start: &[u8], root: Option<&BackupKey>) -> Result<Decryptor, DecryptError> {
        let header: &Header =
            start.try_into().map_err(|_| DecryptError::Truncated(start.len() as u64))?;
        if crc32fast::hash(&header[..48]) != u32::from_le_bytes(field(header, 48)) {
            return Err(DecryptError::Header);
        }
        let version = u32::from_le_bytes(field(header, 4));
        let needed = KeyId(field(header, 8));
        if version != VERSION {
            return Err(DecryptError::Newer(version));
        }
        let root = root.ok_or(DecryptError::KeyMissing(needed))?;
        if root.id() != needed {
            return Err(DecryptError::KeyWrong { needed, given: root.id() });
        }
        let key = root.file_key(header);
        let offset = HEADER_SIZE as u64;
        Ok(Decryptor { key, previous: Tag::default(), offset, has_ended: false, chunk: Vec::new() })
    }

    pub(super) fn offset(&self) -> u64 {
        self.offset
    }

    /// Appends the plaintext of the next chunk to `output`. Returns `false` if the last chunk has
    /// already been read.
    pub(super) fn read(
        &mut self,
        input: &mut impl Read,
        output: &mut Vec<u8>,
    ) -> Result<bool, DecryptError> {
        if self.has_ended {
            return match input.take(1).read_to_end(&mut Vec::new())? {
                0 => Ok(false),
                _ => Err(DecryptError::Trailing(self.offset)),
            };
        }
        let offset = self.offset;
        let mut read_exact = |buffer: &mut [u8]| match input.read_exact(buffer) {
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => {
                Err(DecryptError::Truncated(offset))
            }
            result => Ok(result?),
        };
        let mut head = [0; CHUNK_HEAD_SIZE];
        read_exact(&mut head)?;
        let size = u32::from_le_bytes(field(&head, 8)) as usize;
        if CHUNK_SIZE < size {
            return Err(DecryptError::Chunk(offset));
        }
        self.chunk.resize(size + TAG_SIZE, 0);
        read_exact(&mut self.chunk)?;
        let context = context(&head, &self.previous);
        self.previous = field(&self.chunk, size);
        let opened = self.key.open_in_place(nonce(&head), context, &mut self.chunk);
        output.extend_from_slice(opened.map_err(|_| DecryptError::Chunk(offset))?);
        self.offset += (CHUNK_HEAD_SIZE + size + TAG_SIZE) as u64;
        self.has_ended = head[12] == 1;
        Ok(true)
    }
}

fn nonce(head: &ChunkHead) -> Nonce {
    let mut nonce = [0; NONCE_LEN];
    nonce[..8].copy_from_slice(&head[..8]);
    Nonce::assume_unique_for_key(nonce)
}

fn context(head: &ChunkHead, previous: &Tag) -> Aad<Vec<u8>> {
    Aad::from([&head[..], previous].concat())
}

fn field<const SIZE: usize>(bytes: &[u8], offset: usize) -> [u8; SIZE] {
    *bytes[offset..].first_chunk().expect("the field is within the bytes")
}

#[cfg(test)]
mod tests;
