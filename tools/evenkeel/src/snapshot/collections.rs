//! Restores collections, streams and strings with chunks.
//!
//! A backup has the root and the chunks of a large collection in no particular order. They wait in a
//! temporary file until their keyspace has been read. Its encryption key exists only in memory.

use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;

use aws_lc_rs::aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use evenkeel_engine::ValueType;
use evenkeel_node::command::STRING_SIZE_MAX;
use evenkeel_node::command::restore::{Parts, StringParts, large_string};
use evenkeel_wire::backup::Entry;
use evenkeel_wire::command::OwnedCommand;
use evenkeel_wire::reply::Reply;

use super::spool;
use super::writer::{Item, Outcome, Restorable, RestoreClient};
use crate::failure::Failure;

/// Number of collections with chunks that are written together.
const BATCH_COUNT: usize = 32;
/// Approximate size of the strings that are written together, in bytes.
const BATCH_BYTES: usize = 1024 * 1024;

/// The values with chunks of one keyspace.
#[derive(Default)]
pub(super) struct Deferred {
    values: Values,
    /// The key, the type and the expiry time of each root.
    roots: Vec<(Vec<u8>, ValueType, u64)>,
}

#[derive(Default)]
pub(super) struct Values {
    file: Option<(File, LessSafeKey)>,
    size: u64,
    /// The offset and the size of each key's value.
    index: BTreeMap<Box<[u8]>, (u64, usize)>,
}

/// A collection that is being restored.
pub(super) struct CollectionItem<'a> {
    parts: Parts,
    command: OwnedCommand,
    /// `None` if it has no chunks.
    values: Option<&'a Values>,
}

/// A sparse string that is being restored.
struct StringItem {
    parts: StringParts,
    command: OwnedCommand,
}

impl Deferred {
    /// Takes a root or a hidden key.
    pub(super) fn add(&mut self, entry: &Entry<'_>, value_type: ValueType) -> Result<(), Failure> {
        self.roots.extend(
            value_type.has_chunks().then(|| (entry.key.to_vec(), value_type, entry.expires_at_ms)),
        );
        self.values.write(entry)
    }

    pub(super) async fn write(
        self,
        client: &mut RestoreClient,
        if_absent: bool,
    ) -> Result<Vec<Outcome>, Failure> {
        let values = &self.values;
        let mut roots = self.roots.iter();
        let mut outcomes = Vec::new();
        while roots.len() != 0 {
            let mut strings = Vec::new();
            let mut collections = Vec::new();
            let mut bytes = 0;
            let mut sparse = Vec::new();
            while bytes < BATCH_BYTES
                && collections.len() < BATCH_COUNT
                && let Some(&(ref key, value_type, expires_at_ms)) = roots.next()
            {
                let root =
                    Entry { key, value: &values.read(key).unwrap_or_default(), expires_at_ms };
                let taken = match value_type.with_chunks(false) {
                    ValueType::STRING => {
                        large_string(&root, &|key| values.read(key)).map(|value| {
                            bytes += value.len();
                            if STRING_SIZE_MAX < value.len() {
                                let mut parts =
                                    StringParts::new(key, value, expires_at_ms, if_absent);
                                let command = parts.next().expect("a string has a part");
                                return sparse.push(StringItem { parts, command });
                            }
                            strings.push(Item::of(
                                &Entry { value: &value, ..root },
                                client.has_default_ttl(),
                            ));
                        })
                    }
                    _ => CollectionItem::of(&root, value_type, Some(values), if_absent)
                        .map(|it| collections.push(it)),
                };
                taken.unwrap_or_else(|| outcomes.push(Outcome::malformed(key)));
            }
            outcomes.extend(client.write(strings, if_absent).await?);
            outcomes.extend(client.write(sparse, if_absent).await?);
            outcomes.extend(client.write(collections, if_absent).await?);
        }
        Ok(outcomes)
    }
}

impl Values {
    fn read(&self, key: &[u8]) -> Option<Vec<u8>> {
        let ((file, cipher), &(offset, size)) = self.file.as_ref().zip(self.index.get(key))?;
        let mut value = vec![0; size];
        file.read_exact_at(&mut value, offset).ok()?;
        Some(cipher.open_in_place(nonce(offset), Aad::empty(), &mut value).ok()?.to_vec())
    }

    fn write(&mut self, entry: &Entry<'_>) -> Result<(), Failure> {
        let failure = |error| spool::failure(&io::Error::other(error));
        let (file, cipher) = match &mut self.file {
            Some(open) => open,
            absent => {
                let mut secret = [0; 32];
                let key = aws_lc_rs::rand::fill(&mut secret)
                    .and_then(|()| UnboundKey::new(&AES_256_GCM, &secret));
                absent.insert((spool::create()?, LessSafeKey::new(key.map_err(failure)?)))
            }
        };
        let offset = self.size;
        let mut value = entry.value.to_vec();
        cipher
            .seal_in_place_append_tag(nonce(offset), Aad::empty(), &mut value)
            .map_err(failure)?;
        self.size += value.len() as u64;
        self.index.insert(entry.key.into(), (offset, value.len()));
        file.write_all_at(&value, offset).map_err(|error| spool::failure(&error))
    }
}

impl<'a> CollectionItem<'a> {
    pub(super) fn of(
        entry: &Entry<'_>,
        value_type: ValueType,
        values: Option<&'a Values>,
        if_absent: bool,
    ) -> Option<CollectionItem<'a>> {
        let mut parts = Parts::of(entry, value_type)?;
        Some(CollectionItem {
            command: parts.next(if_absent, &|key| values?.read(key))?,
            parts,
            values,
        })
    }
}

impl Restorable for CollectionItem<'_> {
    fn key(&self) -> &[u8] {
        &self.command.arguments[1]
    }

    /// The node decides, because it must remove the parts that it has.
    fn is_expired(&self, _now_ms: u64) -> bool {
        false
    }

    fn work(&self) -> usize {
        self.parts.remaining() + 1
    }

    fn command(&self, _if_absent: bool) -> Vec<&[u8]> {
        self.command.arguments.iter().map(|it| &it[..]).collect()
    }

    fn advance(&mut self, reply: &Reply, if_absent: bool) -> Option<Outcome> {
        match Outcome::of_part(reply) {
            Outcome::Restored if self.parts.remaining() != 0 => (),
            outcome => return Some(outcome),
        }
        let Some(next) = self.parts.next(if_absent, &|key| self.values?.read(key)) else {
            return Some(Outcome::malformed(self.key()));
        };
        self.command = next;
        None
    }
}

impl Restorable for StringItem {
    fn key(&self) -> &[u8] {
        &self.command.arguments[1]
    }

    /// The node decides, because it must remove the parts that it has.
    fn is_expired(&self, _now_ms: u64) -> bool {
        false
    }

    fn work(&self) -> usize {
        self.parts.remaining() + 1
    }

    fn command(&self, _if_absent: bool) -> Vec<&[u8]> {
        self.command.arguments.iter().map(|it| &it[..]).collect()
    }

    fn advance(&mut self, reply: &Reply, _if_absent: bool) -> Option<Outcome> {
        match (Outcome::of_part(reply), self.parts.next()) {
            (Outcome::Restored, Some(next)) => self.command = next,
            (outcome, _) => return Some(outcome),
        }
        None
    }
}

fn nonce(offset: u64) -> Nonce {
    let mut bytes = [0; NONCE_LEN];
    bytes[..size_of::<u64>()].copy_from_slice(&offset.to_le_bytes());
    Nonce::assume_unique_for_key(bytes)
}
