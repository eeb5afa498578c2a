//! A minimal stand-in for a node's space management: admits puts and deletes by headroom, compacts
//! segments and takes checkpoints.

use std::collections::BTreeSet;

use evenkeel_engine::batch::BatchBuilder;
use evenkeel_engine::compaction::{self, Headroom, Plan, Planner};
use evenkeel_engine::disk::memory::MemoryDisk;
use evenkeel_engine::store::{Eviction, Store, StoreOptions, Tier};
use evenkeel_engine::{Checkpoint, Engine, Event, Options, Piece, Record, RecordKind, Sequence};

use super::{drive, identity, settle};

/// Few enough slots that a bucket holds about as many keys as on a node with a million keys.
pub(crate) const SLOT_COUNT: u16 = 1024;
/// Number of attempts for a refused write, with a compaction cycle after each.
const ATTEMPTS_MAX: usize = 40;

pub(crate) struct ManagedLog {
    pub(crate) disk: MemoryDisk,
    pub(crate) engine: Engine,
    pub(crate) store: Store,
    planner: Planner,
    slot_of: fn(&[u8]) -> u16,
    versions: u64,
    /// Bytes of records written by clients.
    pub(crate) written: u64,
    pub(crate) pages: u64,
    pub(crate) moved: u64,
    /// The log's peak disk usage.
    pub(crate) taken_max: u64,
}

impl ManagedLog {
    pub(crate) fn new(
        segment_size: u64,
        log_size_max: u64,
        compress: bool,
        slot_of: fn(&[u8]) -> u16,
    ) -> ManagedLog {
        let chunk_size = 128 * 1024;
        let options =
            Options { segment_size, chunk_size, log_size_max, compress, ..Options::default() };
        let disk = MemoryDisk::new();
        let created = drive(Engine::create(Box::new(disk.clone()), options, identity()));
        let engine = created.expect("the disk has power").expect("an empty disk");
        let mut store = Store::new(StoreOptions {
            tier: Tier::BackedByLog,
            memory_bytes_max: 0,
            eviction: Eviction::Fifo,
            slot_of,
        });
        store.track_changes(&[0..SLOT_COUNT / 2, SLOT_COUNT / 2..SLOT_COUNT]);
        ManagedLog {
            disk,
            engine,
            store,
            planner: Planner::default(),
            slot_of,
            versions: 0,
            written: 0,
            pages: 0,
            moved: 0,
            taken_max: 0,
        }
    }

    /// Puts a key. Returns `false` if there was no headroom within `ATTEMPTS_MAX` cycles.
    pub(crate) fn put(&mut self, key: &[u8], value_size: usize) -> bool {
        if !self.wait_for_headroom(compaction::HEADROOM_PUT_SEGMENTS, |headroom| headroom.to_put) {
            return false;
        }
        let mut batch = BatchBuilder::new(&[]);
        let value = vec![key[0]; value_size];
        batch.put(key, &value, 0);
        let pointer = self.append(&batch.finish());
        self.store.put((self.slot_of)(key), key, &value, self.versions, 0, Some((pointer, 0)));
        true
    }

    /// Deletes a key. Returns `false` if there was no headroom or the key was absent.
    pub(crate) fn delete(&mut self, key: &[u8]) -> bool {
        if !self
            .wait_for_headroom(compaction::HEADROOM_DELETE_SEGMENTS, |headroom| headroom.to_move)
        {
            return false;
        }
        let mut batch = BatchBuilder::new(&[]);
        batch.delete(key);
        self.append(&batch.finish());
        self.store.remove((self.slot_of)(key), key)
    }

    /// Returns a description of the log's state, for failure messages.
    pub(crate) fn state(&self) -> String {
        let engine = &self.engine;
        let store = &self.store;
        let segment = engine.segment_size();
        let segments: Vec<String> = engine
            .segments()
            .map(|(number, size)| {
                let live = store.live().get(&number).copied().unwrap_or_default();
                let cold = if engine.is_cold(number) { "c" } else { "" };
                format!(
                    "{number}{cold}:{}+{}",
                    live.bytes * 100 / size,
                    live.index_bytes * 100 / size
                )
            })
            .collect();
        format!(
            "{:?}, granted {}, {} keys, free {} of {:?}, bucket {}, changes {}, stale {:?}, start {}, {:?}; live percent {}",
            self.planner.clone().plan(engine, store, &BTreeSet::new(), 0),
            engine.granted_space(),
            store.len(),
            engine.free_space() / segment,
            Headroom::of(engine, store, 0),
            store.bucket_bytes_max(),
            store.change_bytes(),
            store.stale_pages(u64::MAX),
            engine.start_segment(),
            engine.status(),
            segments.join(" ")
        )
    }

    fn wait_for_headroom(&mut self, segments: u64, of: fn(Headroom) -> u64) -> bool {
        (0..ATTEMPTS_MAX).any(|_| {
            let headroom = of(Headroom::of(&self.engine, &self.store, 0));
            let has_headroom = segments * self.engine.segment_size() <= headroom;
            if !has_headroom {
                self.maintain();
            }
            has_headroom
        })
    }

    fn append(&mut self, payload: &[u8]) -> evenkeel_engine::Location {
        self.versions += 1;
        let position = self.versions;
        let record = Record { position, stamp: [1, 1], ..record(RecordKind::Entry, payload) };
        let (_, location) = self.engine.append(&record).expect("free space");
        self.written += u64::from(location.size);
        location
    }

    /// Runs the disk until it is idle, then a compaction cycle if one is due.
    pub(crate) fn maintain(&mut self) {
        settle(&mut self.engine).expect("no disk faults");
        self.taken_max = self.taken_max.max(self.engine.status().segment_bytes);
        let plan = self.planner.plan(&self.engine, &self.store, &BTreeSet::new(), 0);
        let Some(plan) = plan else { return };
        if plan.grant != 0 {
            self.engine.grant_space(plan.grant);
        }
        for &victim in &plan.victims {
            if !self.compact(victim) {
                break;
            }
        }
        self.checkpoint(plan);
    }

    fn compact(&mut self, victim: u32) -> bool {
        let mut next = Some(0);
        while let Some(offset) = next {
            self.engine.scan(victim, offset);
            let events = settle(&mut self.engine).expect("no disk faults");
            let piece = events.into_iter().find_map(|event| match event {
                Event::Scanned { piece, .. } => Some(piece),
                _ => None,
            });
            let piece = piece.expect("scans end");
            let least = compaction::HEADROOM_MOVE_SEGMENTS * self.engine.segment_size();
            if Headroom::of(&self.engine, &self.store, 0).to_move < least {
                return false;
            }
            self.relocate(&piece);
            next = piece.next;
        }
        true
    }

    fn relocate(&mut self, piece: &Piece) {
        let engine = &mut self.engine;
        let store = &mut self.store;
        let slot_of = self.slot_of;
        let slots = 0..SLOT_COUNT;
        piece.records(|record, location| {
            let bytes = compaction::relocate(engine, store, record, location, &slots, slot_of);
            self.moved += bytes.expect("free space");
        });
    }

    fn checkpoint(&mut self, plan: Plan) {
        let mut victims = plan.victims.clone();
        let start = self.engine.mark();
        victims.retain(|victim| !self.store.live().contains_key(victim));
        let engine = &mut self.engine;
        let allowance = compaction::allowance(engine, &self.store, 0, &plan);
        self.store.choose_bases(allowance);
        let mut append = |page: &[u8]| {
            if engine.status().pending_bytes > 3 << 20 {
                settle(engine).expect("no disk faults");
            }
            engine.append_cold(&record(RecordKind::Page, page)).map(|(_, location)| location)
        };
        let pages = self.store.write_pages(&(0..SLOT_COUNT), 0, &mut append);
        self.pages += pages.expect("free space");
        let list = self.store.page_list(&(0..SLOT_COUNT));
        let mut upto = Sequence(0);
        for part in list.chunks(16 * 1024) {
            upto = engine.append(&record(RecordKind::State, part)).expect("free space").0;
        }
        let cold_upto = engine.cold_appended();
        engine.commit_checkpoint(Checkpoint { start, upto, cold_upto, victims });
        settle(engine).expect("no disk faults");
        assert!(!engine.is_committing(), "the checkpoint took effect");
    }
}

fn record(kind: RecordKind, payload: &[u8]) -> Record<'_> {
    Record { kind, stream: 0, position: 0, stamp: [0, 0], commit: 0, payload }
}
