//! Writes the keys of stores to the save file, the most useful first, until the time is up.

use std::io::{self, Write};

use bytes::{BufMut, BytesMut};
use evenkeel_core::consensus::ReplicaId;
use evenkeel_core::placement::catalog::{KeyspaceEntry, KeyspaceId};
use evenkeel_core::placement::slots::SLOT_COUNT;
use evenkeel_core::primary_replica::SavedCopies;
use evenkeel_engine::save_file::{Stamp, Writer};
use evenkeel_engine::store::{ChunkTable, Store};
use evenkeel_runtime::{self as runtime, clock};
use evenkeel_wire::peer::primary_replica::{Entry, TableChange};
use prost::Message as _;

use super::manifest::{Manifest, TRAILER_KIND, Trailer};
use crate::config::SaveFile;
use crate::state_machine::is_expired;

/// A block ends with the entry that reaches this size, in bytes.
const BLOCK_SIZE: usize = 256 * 1024;

/// The keys of one keyspace.
pub(super) struct Source {
    id: KeyspaceId,
    store: Store,
    /// By hash slot. The keys of a slot without a role are not saved.
    roles: Vec<Option<Role>>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Role {
    /// The node is the primary, or the keyspace is local.
    Owner,
    Replica,
}

/// Where and how the file is written.
pub(super) struct Target<'a> {
    pub(super) file: &'a dyn SaveFile,
    pub(super) stamp: Stamp,
    pub(super) engine: &'a evenkeel_engine::Options,
    pub(super) deadline_us: u64,
    /// Keys that have expired by this time are left out.
    pub(super) now_ms: u64,
    /// `None` if the file gets no trailer.
    pub(super) stop_begun_us: u64,
}

/// Collects entries into blocks.
struct Blocks<'a> {
    writer: Writer<Box<dyn Write>>,
    block: BytesMut,
    /// The number of keys in `block`, and in the blocks that were written.
    key_count: u64,
    saved_count: &'a mut u64,
    deadline_us: u64,
    now_ms: u64,
}

impl Source {
    pub(super) fn local(id: KeyspaceId, store: Store) -> Source {
        Source { id, store, roles: vec![Some(Role::Owner); SLOT_COUNT.into()] }
    }

    /// Selects the keyspace's shards among `saved`.
    pub(super) fn replicated(
        entry: &KeyspaceEntry,
        store: Store,
        saved: &SavedCopies,
        me: ReplicaId,
    ) -> Source {
        let layout = saved.layout_of(entry);
        let mut roles = vec![None; SLOT_COUNT.into()];
        for (id, (primary, _)) in saved.copies.iter().filter(|(id, _)| id.keyspace == entry.id) {
            let role = if primary.node == me { Role::Owner } else { Role::Replica };
            layout.slots_of(id.shard).for_each(|slot| roles[usize::from(slot)] = Some(role));
        }
        Source { id: entry.id, store, roles }
    }

    pub(super) fn has_keys(&self) -> bool {
        self.has_keys_as(Role::Owner) || self.has_keys_as(Role::Replica)
    }

    pub(super) fn key_count(&self) -> u64 {
        let saved = (0..).zip(&self.roles).filter(|(_, role)| role.is_some());
        saved.map(|(slot, _)| self.store.len_in(slot) as u64).sum()
    }

    fn has_keys_as(&self, role: Role) -> bool {
        (0..).zip(&self.roles).any(|(slot, it)| *it == Some(role) && self.store.len_in(slot) != 0)
    }
}

/// Writes the file, and counts its keys in `saved_count`. After an error, the file has those keys.
pub(super) async fn write(
    Target { file, stamp, engine, deadline_us, now_ms, stop_begun_us }: Target<'_>,
    manifest: &Manifest,
    sources: &[Source],
    saved_count: &mut u64,
) -> io::Result<()> {
    let (target, file_id) = file.create()?;
    let stamp = Stamp { file_id, ..stamp };
    let mut writer = Writer::create(target, stamp, engine.encryption.as_ref(), engine.compress)?;
    writer.write_block(&manifest.encode_to_vec())?;
    let mut blocks =
        Blocks { writer, block: BytesMut::new(), key_count: 0, saved_count, deadline_us, now_ms };
    let written = blocks.add_all(sources).await;

    let is_writable = written.as_ref().err().is_none_or(|it| it.kind() == io::ErrorKind::TimedOut);
    let ended = if is_writable { blocks.add_trailer(stop_begun_us) } else { Ok(()) };
    let finished = blocks.writer.finish(written.is_ok() && ended.is_ok());
    written.and(ended).and(finished)
}

impl Blocks<'_> {
    /// Replicas come last, because their primaries save the same keys.
    async fn add_all(&mut self, sources: &[Source]) -> io::Result<()> {
        for role in [Role::Owner, Role::Replica] {
            for was_read in [true, false] {
                self.block.clear();
                self.block.put_u8(was_read.into());
                for source in sources.iter().filter(|it| it.has_keys_as(role)) {
                    self.add_keys(source, role, was_read).await?;
                }
                self.end_block()?;
            }
        }
        Ok(())
    }

    async fn add_keys(&mut self, source: &Source, role: Role, was_read: bool) -> io::Result<()> {
        for (slot, item, value_type) in source.store.items_by_age(was_read) {
            if source.roles[usize::from(slot)] != Some(role)
                || is_expired(item.expires_at_ms, self.now_ms)
            {
                continue;
            }
            if let Some(id) = ChunkTable::id_in(item.value, value_type) {
                let table = source.store.table(id).expect("a root has its table");
                self.add_table(source.id, id, table)?;
            }
            self.key_count += 1;
            let entry = Entry::put(item.key, item.value, value_type.to_byte(), item.expires_at_ms);
            self.add(source.id, &entry)?;
            if self.key_count == 0 {
                runtime::yield_now().await; // A second stop signal ends the process.
            }
        }
        Ok(())
    }

    fn add_table(&mut self, keyspace: KeyspaceId, id: u64, table: &ChunkTable) -> io::Result<()> {
        let chunks = table.range(0..u64::MAX);
        let puts = chunks.map(|(number, bytes)| TableChange::Put { number, bytes });
        for change in puts.chain([TableChange::EndCopy { version: table.version() }]) {
            self.add(keyspace, &Entry::Table { shard: 0, id, change })?;
        }
        Ok(())
    }

    #[inline]
    fn add(&mut self, keyspace: KeyspaceId, entry: &Entry<'_>) -> io::Result<()> {
        entry.encode(keyspace.0, &mut self.block);
        if BLOCK_SIZE <= self.block.len() { self.end_block() } else { Ok(()) }
    }

    fn add_trailer(&mut self, stop_begun_us: u64) -> io::Result<()> {
        let trailer = Trailer { elapsed_ms: (clock::monotonic_us() - stop_begun_us) / 1_000 };
        self.writer.write_block(&[&[TRAILER_KIND][..], &trailer.encode_to_vec()].concat())
    }

    fn end_block(&mut self) -> io::Result<()> {
        if self.block.len() == 1 {
            return Ok(());
        } else if self.deadline_us <= clock::monotonic_us() {
            let problem = "`node.shutdown_timeout_ms` has passed";
            return Err(io::Error::new(io::ErrorKind::TimedOut, problem));
        }
        self.writer.write_block(&self.block)?;
        self.block.truncate(1);
        *self.saved_count += std::mem::take(&mut self.key_count);
        Ok(())
    }
}
