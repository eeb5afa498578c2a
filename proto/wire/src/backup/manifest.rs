//! Format 2, for a cluster with keyspaces besides the built-in ones: a manifest frame followed by
//! complete format-1 streams.
//!
//! ```text
//! manifest │ stream of `default` │ one stream for each keyspace with `has_keys`, in manifest order
//!
//! manifest:  a frame with version 2, kind 5 and index 0, checksummed like a header frame
//! body:      8 id, never 0; 4 keyspace_count; that many keyspaces
//! keyspace:  1 number; 1 has_keys; 1 replicas; 2 shards; 8 memory_bytes_max; 8 default_ttl_ms;
//!            name, replication, eviction, acks, conflicts and consistency, each as 1 length and
//!            printable ASCII
//! ```
//!
//! Format 3 has version 3 in that frame, and the rest of its body is the document with the accounts.
//!
//! Offsets and frame numbers restart at 0 in each stream. A stream's id is derived from the
//! manifest's, so a stream that was moved or taken from another backup is invalid. The stream of a
//! multi-master keyspace has one shard, and each of its strings is a list of `Sibling`s.

use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;

use super::{
    BODY_SIZE_MAX, Damage, Fault, Frame, HEAD_SIZE, KIND_MANIFEST, MAGIC, Reader, head_checksum,
};

/// The format version of a backup that starts with a manifest.
const MANIFEST_VERSION: u8 = 2;

/// The format version of a backup whose manifest frame also has the users, roles and API keys.
const ACCOUNTS_VERSION: u8 = 3;

const PARTITIONER_DEFAULT: &str = "slots";
/// A release without automatic shards restores such a cache with its default.
const SHARD_COUNT_WITHOUT_AUTO: u16 = 32;

/// The definition of a keyspace. The texts are those of `EVENKEEL KEYSPACE CREATE`.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Keyspace {
    /// The name.
    pub name: String,
    /// The number passed to `SELECT`.
    pub number: u8,
    /// Whether a backup holds the keyspace's keys. Only a durable keyspace has them there.
    pub has_keys: bool,
    /// The replication mode, followed by `+` and the partitioner unless that is the default, and by
    /// `+` and the split size if there is one.
    pub replication: String,
    /// The target number of copies of each shard.
    pub replicas: u8,
    /// The number of shards, or 0 if the mode has none.
    pub shards: u16,
    /// The memory budget on each node, in bytes, or 0 if the keyspace shares the node's memory.
    pub memory_bytes_max: u64,
    /// The eviction policy, followed by `+NAME=VALUE` for each further option.
    pub eviction: String,
    /// The TTL of a key that is written without one, in milliseconds, or 0 for none.
    pub default_ttl_ms: u64,
    /// When a write is acknowledged. Empty if the mode has no such setting.
    pub acks: String,
    /// How concurrent writes are resolved. Empty if the mode has no such setting.
    pub conflicts: String,
    /// The default consistency level. Empty if the mode has no such setting.
    pub consistency: String,
}

/// The list of a backup's keyspaces. A built-in one is listed only for its altered settings, without `has_keys`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Manifest {
    /// Unique id of the backup. Never 0.
    pub id: u64,
    /// The keyspaces. If there are none, the backup has format 1.
    pub keyspaces: Vec<Keyspace>,
}

impl Keyspace {
    /// Adds a partitioner to `replication`. A keyspace without shards has an empty one.
    #[must_use]
    pub fn with_partitioner(mut self, partitioner: &str) -> Keyspace {
        if !["", PARTITIONER_DEFAULT].contains(&partitioner) {
            self.replication.extend(["+", partitioner]);
        }
        self
    }

    /// Returns the replication mode.
    pub fn mode(&self) -> &str {
        self.replication.split_once('+').map_or(&self.replication, |(mode, _)| mode)
    }

    /// Returns the partitioner.
    pub fn partitioner(&self) -> &str {
        self.replication.split('+').nth(1).unwrap_or(PARTITIONER_DEFAULT)
    }

    /// Adds the split size after the range partitioner. All ranges together count as one shard.
    #[must_use]
    pub fn with_split_size(mut self, size: Option<u64>) -> Keyspace {
        if let Some(size) = size {
            self.replication += &alloc::format!("+{size}");
            self.shards = 1;
        }
        self
    }

    /// Returns the entry for the altered settings of a built-in keyspace, if it has any.
    pub fn built_in(
        name: &str,
        number: u8,
        options: &[(impl AsRef<str>, String)],
    ) -> Option<Keyspace> {
        let mut keyspace = Keyspace { name: name.into(), number, ..Keyspace::default() };
        for (option, value) in options {
            keyspace.eviction.extend(["+", option.as_ref(), "=", value]);
        }
        (!options.is_empty()).then_some(keyspace)
    }

    /// Returns whether this is an entry from `built_in`.
    pub fn is_built_in(&self) -> bool {
        self.replication.is_empty()
    }

    /// Adds these options unless they have their defaults, so that earlier releases can restore the
    /// keyspace. Call it after `with_split_size`.
    #[must_use]
    pub fn with_options(mut self, ttl_jitter_percent: u8, is_ordered: bool) -> Keyspace {
        if ttl_jitter_percent != 0 {
            self.eviction += &alloc::format!("+TTL-JITTER-PERCENT={ttl_jitter_percent}");
        }
        if is_ordered && self.split_size().is_none() {
            self.eviction += "+ORDERED=yes";
        }
        self
    }

    /// Likewise, adds `when_full`.
    #[must_use]
    pub fn with_eviction(mut self, evicts_when_full: bool) -> Keyspace {
        if evicts_when_full {
            self.eviction += "+WHEN-FULL=evict";
        }
        self
    }

    /// Likewise, adds `leaders`.
    #[must_use]
    pub fn with_leaders(mut self, setting: &str) -> Keyspace {
        if !matches!(setting, "" | "auto") {
            self.eviction.extend(["+LEADERS=", setting]);
        }
        self
    }

    /// Likewise, adds automatic shards. Their present number is no setting.
    #[must_use]
    pub fn with_auto_shards(mut self, is_auto: bool) -> Keyspace {
        if is_auto {
            self.eviction += "+SHARDS=auto";
            self.shards = SHARD_COUNT_WITHOUT_AUTO;
        }
        self
    }

    /// Returns the eviction policy alone.
    pub fn policy(&self) -> &str {
        self.eviction.split_once('+').map_or(&self.eviction, |(policy, _)| policy)
    }

    /// Returns the names and values of the further options.
    pub fn options(&self) -> impl Iterator<Item = (&str, &str)> {
        self.eviction.split('+').skip(1).filter_map(|option| option.split_once('='))
    }

    /// Returns the split size, which only the range partitioner has.
    pub fn split_size(&self) -> Option<&str> {
        self.replication.split('+').nth(2)
    }
}

impl Manifest {
    /// Returns the `Header::id` of a stream. Stream 0 is that of `default`.
    pub fn stream_id(&self, stream: usize) -> u64 {
        self.id.wrapping_add(stream as u64).max(1)
    }

    /// Iterates over the keyspaces of the streams 1, 2, …
    pub fn with_keys(&self) -> impl Iterator<Item = &Keyspace> {
        self.keyspaces.iter().filter(|keyspace| keyspace.has_keys)
    }

    /// Returns the bytes that precede the first stream. Without keyspaces there are none.
    ///
    /// # Panics
    /// If a text is longer than 255 bytes.
    pub fn encode(&self) -> Vec<u8> {
        self.encode_with_accounts(&[])
    }

    /// Like `encode`, with the document that has the users, roles and API keys, unless it is empty.
    ///
    /// # Panics
    /// Also if the frame's body exceeds `BODY_SIZE_MAX`.
    pub fn encode_with_accounts(&self, accounts: &[u8]) -> Vec<u8> {
        if self.keyspaces.is_empty() && accounts.is_empty() {
            return Vec::new();
        }
        let mut body = self.id.to_le_bytes().to_vec();
        body.extend((self.keyspaces.len() as u32).to_le_bytes());
        for keyspace in &self.keyspaces {
            body.extend([keyspace.number, keyspace.has_keys.into(), keyspace.replicas]);
            body.extend(keyspace.shards.to_le_bytes());
            body.extend(keyspace.memory_bytes_max.to_le_bytes());
            body.extend(keyspace.default_ttl_ms.to_le_bytes());
            let Keyspace { name, replication, eviction, acks, conflicts, consistency, .. } =
                keyspace;
            for text in [name, replication, eviction, acks, conflicts, consistency] {
                body.push(text.len().try_into().expect("a text has at most 255 bytes"));
                body.extend(text.bytes());
            }
        }
        body.extend(accounts);
        assert!(body.len() <= BODY_SIZE_MAX, "the manifest is too large");
        let version = if accounts.is_empty() { MANIFEST_VERSION } else { ACCOUNTS_VERSION };
        [&head(version, body.len() as u32, crc32fast::hash(&body))[..], &body].concat()
    }

    /// Decodes the manifest frame and returns a reader of what follows, or `None` if it is incomplete.
    fn decode(bytes: &[u8]) -> Result<Option<FileReader>, Fault> {
        let Some((found, rest)) = bytes.split_at_checked(HEAD_SIZE) else { return Ok(None) };
        let number = |at: usize| u32::from_le_bytes(core::array::from_fn(|i| found[at + i]));
        let size = number(8);
        let checksum = number(12);
        if found != head(found[4], size, checksum) || BODY_SIZE_MAX < size as usize {
            return Err(Fault::Head);
        }
        let Some(body) = rest.get(..size as usize) else { return Ok(None) };
        if crc32fast::hash(body) != checksum {
            return Err(Fault::Body);
        }
        let mut fields = Fields(body);
        let manifest = Some(fields.manifest().ok_or(Fault::Malformed)?);
        if fields.0.is_empty() != (found[4] == MANIFEST_VERSION) {
            return Err(Fault::Malformed);
        }
        let accounts = Arc::from(fields.0);
        let start = (HEAD_SIZE + body.len()) as u64;
        Ok(Some(FileReader { manifest, accounts, start, ..FileReader::default() }))
    }
}

fn head(version: u8, body_size: u32, body_checksum: u32) -> Vec<u8> {
    let mut head = MAGIC.to_le_bytes().to_vec();
    head.extend([version, KIND_MANIFEST, 0, 0]);
    head.extend(body_size.to_le_bytes());
    head.extend(body_checksum.to_le_bytes());
    head.extend(0_u64.to_le_bytes());
    head.extend(head_checksum(0, 0, &head).to_le_bytes());
    head
}

/// The unread bytes of a manifest's body.
struct Fields<'a>(&'a [u8]);

impl Fields<'_> {
    fn manifest(&mut self) -> Option<Manifest> {
        let id = u64::from_le_bytes(self.array()?);
        let count = u32::from_le_bytes(self.array()?);
        let keyspaces = (0..count).map(|_| self.keyspace()).collect::<Option<_>>()?;
        (id != 0).then_some(Manifest { id, keyspaces })
    }

    fn keyspace(&mut self) -> Option<Keyspace> {
        let [number, has_keys @ (0 | 1), replicas] = self.array()? else { return None };
        Some(Keyspace {
            number,
            has_keys: has_keys == 1,
            replicas,
            shards: u16::from_le_bytes(self.array()?),
            memory_bytes_max: u64::from_le_bytes(self.array()?),
            default_ttl_ms: u64::from_le_bytes(self.array()?),
            name: self.text()?,
            replication: self.text()?,
            eviction: self.text()?,
            acks: self.text()?,
            conflicts: self.text()?,
            consistency: self.text()?,
        })
    }

    fn text(&mut self) -> Option<String> {
        let [size] = self.array()?;
        let text = self.0.split_off(..usize::from(size))?;
        text.iter().map(|byte| byte.is_ascii_graphic().then_some(char::from(*byte))).collect()
    }

    fn array<const N: usize>(&mut self) -> Option<[u8; N]> {
        self.0.split_off(..N)?.try_into().ok()
    }
}

/// Reads a backup of format 1, 2 or 3. It works like `Reader`, and returns the frames of each stream
/// in turn, from `Frame::Header` to `Frame::End`.
#[derive(Debug, Clone, Default)]
pub struct FileReader {
    manifest: Option<Manifest>,
    accounts: Arc<[u8]>,
    stream: usize,
    /// File offset of the current stream.
    start: u64,
    reader: Reader,
}

impl FileReader {
    /// Returns the manifest of a format-2 backup, once the first frame has been read.
    pub fn manifest(&self) -> Option<&Manifest> {
        self.manifest.as_ref()
    }

    /// Returns the document with the users, roles and API keys, or nothing if the backup has none.
    pub fn accounts(&self) -> &[u8] {
        &self.accounts
    }

    /// Returns the file offset of the next frame.
    pub fn offset(&self) -> u64 {
        self.start + self.reader.offset()
    }

    /// See `Reader::needs`.
    pub fn needs(&self, bytes: &[u8]) -> usize {
        self.reader.needs(bytes)
    }

    /// See `Reader::next`. The size of the first frame includes the manifest.
    ///
    /// # Errors
    /// See `Fault`. The rest of the file cannot be read after an error.
    pub fn next<'a>(&mut self, bytes: &'a [u8]) -> Result<Option<(Frame<'a>, usize)>, Damage> {
        let has_manifest = bytes.starts_with(&MAGIC.to_le_bytes())
            && matches!(
                bytes.get(4..6),
                Some([MANIFEST_VERSION | ACCOUNTS_VERSION, KIND_MANIFEST])
            );
        if self.offset() != 0 || !has_manifest {
            return self.next_in_stream(bytes);
        }
        let decoded = Manifest::decode(bytes).map_err(|fault| Damage { offset: 0, fault })?;
        let Some(mut after) = decoded else { return Ok(None) };
        let skipped = after.start as usize;
        let Some((frame, size)) = after.next_in_stream(&bytes[skipped..])? else { return Ok(None) };
        *self = after;
        Ok(Some((frame, skipped + size)))
    }

    /// See `Reader::at_end`.
    ///
    /// # Errors
    /// Also `Fault::Truncated` if a whole stream is missing.
    pub fn at_end(&self, left: usize) -> Result<(), Damage> {
        self.reader.at_end(left).map_err(|damage| self.locate(damage, Fault::Truncated))
    }

    fn next_in_stream<'a>(
        &mut self,
        bytes: &'a [u8],
    ) -> Result<Option<(Frame<'a>, usize)>, Damage> {
        let next = self.reader.next(bytes).map_err(|damage| self.locate(damage, Fault::Head))?;
        match (&next, &self.manifest) {
            (Some((Frame::Header(header), _)), Some(manifest))
                if header.id != manifest.stream_id(self.stream) =>
            {
                return Err(Damage { offset: self.start, fault: Fault::Order });
            }
            (Some((Frame::End(_), _)), Some(manifest))
                if self.stream < manifest.with_keys().count() =>
            {
                (self.stream, self.start) = (self.stream + 1, self.offset());
                self.reader = Reader::new();
            }
            _ => (),
        }
        Ok(next)
    }

    /// Turns damage in the current stream into damage in the file. After a manifest, a missing
    /// header is reported as `no_header`, because the file is known to be a backup.
    fn locate(&self, damage: Damage, no_header: Fault) -> Damage {
        let is_missing = self.manifest.is_some() && damage.fault == Fault::NotABackup;
        let fault = if is_missing { no_header } else { damage.fault };
        Damage { offset: self.start + damage.offset, fault }
    }
}

#[cfg(test)]
mod tests;
