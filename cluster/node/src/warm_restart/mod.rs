//! Saves the in-memory keyspaces at a clean stop, and loads them at the next start.
//!
//! The first block of the save file is a `Manifest`. Each further block has one byte, which is 1 if
//! its keys have been read, and then replication entries. `cache` has the keyspace id 0.
//! Except in a file of release 0.4.0, the last block has the byte 2 and a `Trailer`.
//!
//! **Invariant.** No client sees a saved value that was replaced while the node was down:
//!
//! - Only the next process that serves can use the file; see `Stamp`.
//! - A primary-replica shard is served only if the confirmed map counts the copy; see the core.
//! - Only `FLUSHALL` can change a local keyspace meanwhile. Its keys are *unconfirmed* until the map
//!   shows that there was none, and a command that arrives earlier discards them. The disk tier of
//!   `cache` serves no key until then, also after a crash.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;

use evenkeel_core::placement::catalog::KeyspaceId;
use evenkeel_core::planted::PlantedBug;
use evenkeel_core::primary_replica::SavedCopies;
use evenkeel_engine::save_file::Stamp;
use evenkeel_runtime as runtime;
use evenkeel_runtime::clock::monotonic_us;

use self::load::Loader;
use self::manifest::Manifest;
use self::save::Source;
use crate::api::WarmStart;
use crate::cache::{LocalCache, MemoryKeyspaces};
use crate::config::{SaveFile, WarmRestartOptions};
use crate::context::NodeContext;
use crate::memory_pool::MemoryPool;
use crate::placement::Placement;
use crate::primary_replica::PrimaryReplica;
use crate::storage::Storage;

mod load;
mod manifest;
mod save;

/// The id of `cache` in the file. It is that of `default`, which is never saved.
const CACHE_ID: KeyspaceId = KeyspaceId(0);

/// How often the unconfirmed keys look for the confirmed map.
const CONFIRMATION_INTERVAL: Duration = Duration::from_millis(5);
/// How often a starting node looks whether the save file is durably invalid.
const INVALIDATION_INTERVAL: Duration = Duration::from_millis(1);

#[derive(evenkeel_derive::Tables)]
pub(crate) struct WarmRestart {
    context: Rc<NodeContext>,
    storage: Rc<Storage>,
    placement: Rc<Placement>,
    stores: Rc<MemoryKeyspaces>,
    memory_pool: Rc<MemoryPool>,
    primary_replica: Rc<PrimaryReplica>,
    /// `Some` from the start until the save.
    options: RefCell<Option<WarmRestartOptions>>,
    is_enabled: Cell<bool>,
    /// `cache` is on disk anyway, so it is saved whatever the setting.
    has_disk_tier: Cell<bool>,
    /// `None` if the node has found no save file.
    start: Cell<Option<WarmStart>>,
    stop_begun_us: Cell<Option<u64>>,
}

impl WarmRestart {
    pub(crate) fn new(
        context: &Rc<NodeContext>,
        storage: &Rc<Storage>,
        placement: &Rc<Placement>,
        stores: &Rc<MemoryKeyspaces>,
        memory_pool: &Rc<MemoryPool>,
        primary_replica: &Rc<PrimaryReplica>,
    ) -> Rc<WarmRestart> {
        Rc::new(WarmRestart {
            context: Rc::clone(context),
            storage: Rc::clone(storage),
            placement: Rc::clone(placement),
            stores: Rc::clone(stores),
            memory_pool: Rc::clone(memory_pool),
            primary_replica: Rc::clone(primary_replica),
            options: RefCell::default(),
            is_enabled: Cell::default(),
            has_disk_tier: Cell::default(),
            start: Cell::default(),
            stop_begun_us: Cell::default(),
        })
    }

    /// Loads the save file and removes it. Must be called before the node has tasks or clients.
    pub(crate) async fn load(self: &Rc<Self>, options: WarmRestartOptions) {
        self.is_enabled.set(options.is_enabled);
        self.has_disk_tier.set(self.stores.all().iter().any(|(_, cache)| cache.has_disk_tier()));
        if options.is_enabled || self.has_disk_tier.get() {
            self.load_file(&*options.file).await;
        }
        if !PlantedBug::SaveFileReused.is_planted()
            && let Err(error) = options.file.remove()
        {
            tracing::warn!(%error, "cannot remove the save file; no later start will use it");
        }
        self.options.replace(Some(options));
    }

    /// Makes the save file durably invalid. Must precede the first write to a keyspace, and needs the
    /// engine's task.
    pub(crate) async fn invalidate_file(&self) {
        while !self.storage.engine_mut().forget_stop() {
            runtime::sleep(INVALIDATION_INTERVAL).await;
        }
    }

    /// Keeps the disk tier of `cache` from serving until the map shows whether it was flushed after `flush_count`.
    pub(crate) fn withhold_disk_tier(self: &Rc<Self>, cache: &Rc<LocalCache>, flush_count: u64) {
        if self.placement.map().nodes().len() == 1 || PlantedBug::DiskTierMissesFlush.is_planted() {
            return;
        }

        cache.withhold_disk_tier();
        let this = Rc::clone(self);
        let cache = Rc::clone(cache);
        drop(runtime::spawn(async move {
            // A stopping node serves no key, and the next process withholds the tier again.
            this.wait_for_confirmed_map().await;
            cache.release_disk_tier(this.placement.map().catalog().flush_count() != flush_count);
        }));
    }

    pub(crate) fn start(&self) -> Option<WarmStart> {
        self.start.get()
    }

    /// Returns once no restored key waits for the confirmed map.
    pub(crate) async fn wait_for_confirmation(&self) {
        while self.stores.all().iter().any(|(_, cache)| cache.is_unconfirmed()) {
            runtime::sleep(CONFIRMATION_INTERVAL).await;
        }
    }

    /// Returns whether expired keys must stay in memory, because they were loaded and this node's clock
    /// may be ahead.
    pub(crate) fn defers_expiry(&self) -> bool {
        self.start.get().is_some_and(|start| start.loaded_keys != 0) && !self.is_clock_trusted()
    }

    /// Starts the shutdown timeout, unless it has started. Returns whether the node will save its shards.
    pub(crate) fn begin_stop(&self) -> bool {
        self.stop_begun_us.update(|begun_us| begun_us.or_else(|| Some(monotonic_us())));
        self.is_enabled.get()
    }

    pub(crate) fn has_keys_to_save(&self) -> bool {
        !self.caches_to_save().is_empty()
    }

    /// Takes the keys out of the in-memory keyspaces and saves them. The log must be closed.
    pub(crate) async fn save(&self) {
        assert!(self.context.is_closing(), "a node that saves acknowledges no further write");
        let Some(options) = self.options.take().filter(|_| self.has_keys_to_save()) else { return };
        let (manifest, sources) = self.take_keys();
        if sources.is_empty() {
            return;
        }

        let started_us = monotonic_us();
        let timeout_us = options.shutdown_timeout.as_micros() as u64;
        let stop_begun_us = self.stop_begun_us.get().unwrap_or(started_us);
        let deadline_us = stop_begun_us + timeout_us;
        let stamp = self.stamp(self.storage.engine().generation());
        let engine = &self.context.config().engine;

        let mut keys = 0;
        let now_ms = self.trusted_time_ms();
        let target = save::Target {
            file: &*options.file,
            stamp,
            engine,
            deadline_us,
            now_ms,
            stop_begun_us,
        };
        let result = save::write(target, &manifest, &sources, &mut keys).await;

        let ms = (monotonic_us() - started_us) / 1_000;
        match result {
            Ok(()) => tracing::info!(keys, ms, "saved the in-memory keyspaces"),
            Err(error) => tracing::warn!(
                keys, ms, %error,
                "could not save all in-memory keys; the next start will lack the others"
            ),
        }
    }

    fn is_clock_trusted(&self) -> bool {
        self.context.clock().is_checked() || self.placement.map().servers().count() == 1
    }

    /// Returns a time by which keys have certainly expired.
    fn trusted_time_ms(&self) -> u64 {
        if self.is_clock_trusted() { self.context.wall_ms() } else { 0 }
    }

    fn caches(&self) -> impl Iterator<Item = (KeyspaceId, Rc<LocalCache>)> {
        self.stores.all().into_iter().map(|(id, cache)| (id.unwrap_or(CACHE_ID), cache))
    }

    fn caches_to_save(&self) -> Vec<(KeyspaceId, Rc<LocalCache>)> {
        let has_cleared_cache = self.primary_replica.flush_all.has_cleared_cache();
        let is_saved = |id: KeyspaceId| match id {
            CACHE_ID => has_cleared_cache && (self.is_enabled.get() || self.has_disk_tier.get()),
            _ => self.is_enabled.get(),
        };
        self.caches().filter(|(id, cache)| is_saved(*id) && !cache.store().is_empty()).collect()
    }

    async fn load_file(self: &Rc<Self>, file: &dyn SaveFile) {
        let started_us = monotonic_us();
        let stamp = self.stamp(self.storage.engine().stop_generation());
        let encryption = self.context.config().engine.encryption.as_ref();

        let (mut reader, manifest) = match load::open(file, stamp, encryption) {
            Ok(Some(opened)) => opened,
            Ok(None) => return,
            Err(error) => {
                self.start.set(Some(WarmStart::default()));
                return tracing::warn!(%error, "ignoring the save file; its keys are not loaded");
            }
        };

        let caches = self.caches_for(&manifest);
        let mut loader = Loader::new(caches.clone(), self.trusted_time_ms());
        let result = loader.load_blocks(&mut reader, &self.memory_pool).await;
        let (keys, trailer) = loader.finish();

        let mut copies = manifest.saved_copies();
        copies.copies.retain(|shard, _| caches.iter().any(|(id, _)| *id == shard.keyspace));
        copies.is_partial |= result.is_err() || copies.copies.len() < manifest.copy_count();
        if !copies.copies.is_empty() {
            self.primary_replica.host.restore_copies(&copies);
        }
        self.await_confirmed_map(&manifest, caches);

        let ms = (monotonic_us() - started_us) / 1_000;
        self.start.set(Some(WarmStart {
            is_complete: result.is_ok(),
            keys_at_stop: manifest.key_count,
            loaded_keys: keys,
            save_ms: trailer.map(|trailer| trailer.elapsed_ms),
            load_ms: ms,
        }));
        match result {
            Ok(()) => tracing::info!(keys, ms, "loaded the saved in-memory keyspaces"),
            Err(error) => {
                tracing::warn!(keys, ms, %error, "loaded only a part of the saved in-memory keys");
            }
        }
    }

    /// Returns the keyspaces whose saved keys may still count.
    fn caches_for(&self, manifest: &Manifest) -> Vec<(KeyspaceId, Rc<LocalCache>)> {
        let host = &self.primary_replica.host;
        let is_flushed = self.placement.map().catalog().flush_count() != manifest.flush_count;
        let is_wanted = |id: KeyspaceId| self.is_enabled.get() || id == CACHE_ID;
        self.caches()
            .filter(|(id, _)| is_wanted(*id) && (host.replicates(*id) || !is_flushed))
            .collect()
    }

    /// Makes the keys of the local keyspaces unconfirmed, unless no other node can have changed the map.
    fn await_confirmed_map(
        self: &Rc<Self>,
        manifest: &Manifest,
        mut caches: Vec<(KeyspaceId, Rc<LocalCache>)>,
    ) {
        let host = &self.primary_replica.host;
        caches.retain(|(id, cache)| !host.replicates(*id) && !cache.store().is_empty());
        if caches.is_empty() || manifest.is_only_node || PlantedBug::MissedFlushIgnored.is_planted()
        {
            return;
        }
        caches.iter().for_each(|(_, cache)| cache.set_unconfirmed(true));
        let this = Rc::clone(self);
        let flush_count = manifest.flush_count;
        drop(runtime::spawn(async move {
            if !this.wait_for_confirmed_map().await {
                return;
            }
            let is_flushed = this.placement.map().catalog().flush_count() != flush_count;
            for (_, cache) in caches {
                if is_flushed {
                    cache.discard_unconfirmed();
                }
                cache.set_unconfirmed(false);
            }
        }));
    }

    /// Returns `false` if the node stops first.
    async fn wait_for_confirmed_map(&self) -> bool {
        while !self.primary_replica.host.has_confirmed_map() {
            if self.context.is_closing() {
                return false;
            }
            runtime::sleep(CONFIRMATION_INTERVAL).await;
        }
        true
    }

    /// Takes the stores that have keys, all in one instant, so that no transaction is saved in part.
    fn take_keys(&self) -> (Manifest, Vec<Source>) {
        let host = &self.primary_replica.host;
        let copies =
            if self.is_enabled.get() { host.prepare_save() } else { SavedCopies::default() };
        let map = self.placement.map().clone();
        let mut sources = Vec::new();
        for (id, cache) in self.caches_to_save() {
            let source = match map.catalog().get(id).filter(|_| host.replicates(id)) {
                Some(entry) => {
                    Source::replicated(entry, cache.take_store(), &copies, self.context.replica())
                }
                None => Source::local(id, cache.take_store()),
            };
            sources.extend(source.has_keys().then_some(source));
        }
        let key_count = sources.iter().map(Source::key_count).sum();
        (Manifest::new(&map, &copies, key_count), sources)
    }

    /// Returns the stamp of a file, without its id.
    fn stamp(&self, generation: u64) -> Stamp {
        let generation = if PlantedBug::SaveFileReused.is_planted() { 0 } else { generation };
        let cluster = self.context.config().cluster.id;
        let node = self.context.replica().0;
        Stamp { cluster, node, generation, file_id: 0 }
    }
}
