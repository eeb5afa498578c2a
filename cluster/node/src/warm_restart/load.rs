//! Reads the save file into the stores of the in-memory keyspaces.

use std::io::Read;
use std::rc::Rc;

use evenkeel_core::placement::catalog::KeyspaceId;
use evenkeel_core::placement::slots;
use evenkeel_engine::ValueType;
use evenkeel_engine::keys::Encryption;
use evenkeel_engine::limits::{KEY_SIZE_MAX, VALUE_SIZE_MAX};
use evenkeel_engine::save_file::{Reader, SaveFileError, Stamp};
use evenkeel_engine::store::{ChunkTable, Hint, Store};
use evenkeel_runtime as runtime;
use evenkeel_wire::peer::primary_replica::{Entries, Entry, TableChange};
use prost::Message as _;

use super::manifest::{Manifest, TRAILER_KIND, Trailer};
use crate::cache::LocalCache;
use crate::config::SaveFile;
use crate::memory_pool::MemoryPool;
use crate::primary_replica::TOUCH_COUNT;
use crate::state_machine::is_expired;

/// The index entries of this many keys are brought into the CPU cache together.
const PREFETCH_COUNT: usize = 64;

type FileReader = Reader<Box<dyn Read>>;

/// Stores the entries of a file's blocks.
pub(super) struct Loader {
    /// The entries of other keyspaces are skipped.
    caches: Vec<(KeyspaceId, Rc<LocalCache>)>,
    /// The latest chunk table that exceeded its store's budget.
    skipped_table: Option<u64>,
    /// Keys that have expired by this time are skipped.
    now_ms: u64,
    key_count: u64,
    trailer: Option<Trailer>,
}

/// Opens the file and reads its manifest. Returns `None` if there is no file.
pub(super) fn open(
    file: &dyn SaveFile,
    stamp: Stamp,
    encryption: Option<&Encryption>,
) -> Result<Option<(FileReader, Manifest)>, SaveFileError> {
    let Some((source, file_id)) = file.open().map_err(SaveFileError::Io)? else { return Ok(None) };
    let mut reader = Reader::open(source, Stamp { file_id, ..stamp }, encryption)?;
    let manifest = reader.next_block()?.and_then(|block| Manifest::decode(block).ok());
    Ok(Some((reader, manifest.ok_or(SaveFileError::Corrupt)?)))
}

impl Loader {
    pub(super) fn new(caches: Vec<(KeyspaceId, Rc<LocalCache>)>, now_ms: u64) -> Loader {
        Loader { caches, skipped_table: None, now_ms, key_count: 0, trailer: None }
    }

    /// Loads the blocks after the manifest. After an error, the keys before it are loaded.
    pub(super) async fn load_blocks(
        &mut self,
        reader: &mut FileReader,
        memory_pool: &MemoryPool,
    ) -> Result<(), SaveFileError> {
        while let Some(block) = reader.next_block()? {
            memory_pool.enforce();
            self.load_block(block)?;
            runtime::yield_now().await; // A stop signal ends the start.
        }
        Ok(())
    }

    /// Frees a table whose root is missing. Returns the number of loaded keys, and the trailer.
    pub(super) fn finish(self) -> (u64, Option<Trailer>) {
        for (_, cache) in &self.caches {
            let store = &mut *cache.store_mut();
            Vec::from_iter(store.open_tables()).into_iter().for_each(|id| store.remove_table(id));
        }
        (self.key_count, self.trailer)
    }

    fn load_block(&mut self, block: &[u8]) -> Result<(), SaveFileError> {
        if let [TRAILER_KIND, trailer @ ..] = block {
            self.trailer = Some(Trailer::decode(trailer).map_err(|_| SaveFileError::Corrupt)?);
            return Ok(());
        }
        let [was_read @ (0 | 1), entries @ ..] = block else { return Err(SaveFileError::Corrupt) };
        let entries: Result<Vec<(u16, Entry<'_>)>, _> = Entries::new(entries).collect();
        for batch in entries.map_err(|_| SaveFileError::Corrupt)?.chunks(PREFETCH_COUNT) {
            self.prefetch(batch);
            self.load_entries(batch, was_read * TOUCH_COUNT)?;
        }
        Ok(())
    }

    fn prefetch(&self, entries: &[(u16, Entry<'_>)]) {
        let hints = entries.iter().filter_map(|(_, entry)| match entry {
            Entry::Put { key, .. } | Entry::PutTyped { key, .. } => {
                Some(Hint::new(slots::slot(key), key))
            }
            _ => None,
        });
        let cache = self.caches.iter().find(|(id, _)| id.0 == entries[0].0);
        cache.inspect(|(_, cache)| cache.store().prefetch(hints));
    }

    /// Stores entries, and counts this many reads of each key.
    fn load_entries(
        &mut self,
        entries: &[(u16, Entry<'_>)],
        read_count: u8,
    ) -> Result<(), SaveFileError> {
        for &(keyspace, entry) in entries {
            let Some((_, cache)) = self.caches.iter().find(|(id, _)| id.0 == keyspace) else {
                continue;
            };

            let (key, value, value_type, expires_at_ms) = match entry {
                Entry::Put { key, value, expires_at_ms } => (key, value, 0, expires_at_ms),
                Entry::PutTyped { key, value, value_type, expires_at_ms } => {
                    (key, value, value_type, expires_at_ms)
                }
                Entry::Table { id, change, .. } => {
                    let store = &mut *cache.store_mut();
                    if self.skipped_table != Some(id) && !change_table(store, id, change)? {
                        self.skipped_table = Some(id);
                    }
                    continue;
                }
                _ => return Err(SaveFileError::Corrupt),
            };

            if KEY_SIZE_MAX < key.len() || VALUE_SIZE_MAX < value.len() {
                return Err(SaveFileError::Corrupt);
            }

            let slot = slots::slot(key);
            let value_type = ValueType::from_byte(value_type);
            let table = ChunkTable::id_in(value, value_type);
            let is_wanted = !is_expired(expires_at_ms, self.now_ms)
                && table.is_none_or(|id| cache.store_mut().opened_table(id).is_some())
                && has_room(&cache.store(), Store::item_size(key, value.len(), 0), expires_at_ms);
            if is_wanted && cache.put_copy(slot, key, (value, value_type), expires_at_ms) {
                self.key_count += 1;
                for _ in 0..read_count {
                    cache.store_mut().touch(slot, key);
                }
            } else if let Some(id) = table {
                cache.store_mut().remove_table(id);
            }
        }
        Ok(())
    }
}

/// Returns whether a key can be stored without evicting one of those before it, which are more useful.
fn has_room(store: &Store, size: u64, expires_at_ms: u64) -> bool {
    store.keeps(expires_at_ms) || store.bytes_used() + size <= store.memory_bytes_max()
}

/// Applies a change to an open table. Returns `false` if the table had to be dropped.
fn change_table(
    store: &mut Store,
    id: u64,
    change: TableChange<'_>,
) -> Result<bool, SaveFileError> {
    if store.table(id).is_some_and(|table| table.key().is_some()) {
        return Err(SaveFileError::Corrupt);
    }
    match change {
        TableChange::Put { number, bytes } => store.open_table(id).put(number, bytes),
        TableChange::EndCopy { version } => store.open_table(id).set_version(version),
        _ => return Err(SaveFileError::Corrupt),
    }
    // The expiry time follows with the root, so a store that spares any keys takes the table.
    let fits = store.may_fill_up() || store.bytes_used() <= store.memory_bytes_max();
    if !fits {
        store.remove_table(id);
    }
    Ok(fits)
}
