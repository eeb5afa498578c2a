//! What a node does for its log, without the node: it puts and deletes keys as far as there is room for
//! that, empties segments, and takes checkpoints.

use std::collections::BTreeSet;

use evenkeel_engine::batch::BatchBuilder;
use evenkeel_engine::compaction::{self, Plan, Planner, Room};
use evenkeel_engine::disk::memory::MemoryDisk;
use evenkeel_engine::store::{Eviction, Store, StoreOptions, Tier};
use evenkeel_engine::{Checkpoint, Engine, Event, Options, Piece, Record, RecordKind, Sequence};

use super::{drive, identity, settle};

/// So few that a bucket of the index has about as many keys as it has on a node with a million.
pub(crate) const SLOT_COUNT: u16 = 1024;
/// Whoever is refused tries so many times again, with a cycle in between.
const PATIENCE: usize = 40;

pub(crate) struct Upkeep {
    pub(crate) disk: MemoryDisk,
    pub(crate) engine: Engine,
    pub(crate) store: Store,
    planner: Planner,
    slot_of: fn(&[u8]) -> u16,
    versions: u64,
    /// Bytes of records that clients caused.
    pub(crate) written: u64,
    pub(crate) pages: u64,
    pub(crate) moved: u64,
    /// The most that the log ever had of the disk.
    pub(crate) taken_max: u64,
}

impl Upkeep {
    pub(crate) fn new(
        segment_size: u64,
        log_size_max: u64,
        compress: bool,
        slot_of: fn(&[u8]) -> u16,
    ) -> Upkeep {
        let chunk_size = 128 * 1024;
        let options =
            Options { segment_size, chunk_size, log_size_max, compress, ..Options::default() };
        let disk = MemoryDisk::new();
        let created = drive(Engine::create(Box::new(disk.clone()), options, identity()));
        let engine = created.expect("there is power").expect("an empty disk");
        let mut store = Store::new(StoreOptions {
            tier: Tier::BackedByLog,
            memory_bytes_max: 0,
            eviction: Eviction::Fifo,
            slot_of,
        });
        store.track_changes(&[0..SLOT_COUNT / 2, SLOT_COUNT / 2..SLOT_COUNT]);
        Upkeep {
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

    /// Whether there was room for it, now or soon.
    pub(crate) fn put(&mut self, key: &[u8], value_size: usize) -> bool {
        if !self.waits_for_room(compaction::ROOM_PUT_SEGMENTS, |room| room.to_put) {
            return false;
        }
        let mut batch = BatchBuilder::new(&[]);
        let value = vec![key[0]; value_size];
        batch.put(key, &value, 0);
        let home = self.append(&batch.finish());
        self.store.put((self.slot_of)(key), key, &value, self.versions, 0, Some((home, 0)));
        true
    }

    /// The same.
    pub(crate) fn delete(&mut self, key: &[u8]) -> bool {
        if !self.waits_for_room(compaction::ROOM_DELETE_SEGMENTS, |room| room.to_move) {
            return false;
        }
        let mut batch = BatchBuilder::new(&[]);
        batch.delete(key);
        self.append(&batch.finish());
        self.store.remove((self.slot_of)(key), key)
    }

    /// What there is to know when it goes no further.
    pub(crate) fn state(&self) -> String {
        let (engine, store) = (&self.engine, &self.store);
        let segment = engine.segment_size();
        let segments: Vec<String> = engine
            .segments()
            .map(|(number, size)| {
                let live = store.live().get(&number).copied().unwrap_or_default();
                let aside = if engine.is_aside(number) { "a" } else { "" };
                format!(
                    "{number}{aside}:{}+{}",
                    live.bytes * 100 / size,
                    live.index_bytes * 100 / size
                )
            })
            .collect();
        format!(
            "{:?}, granted {}, {} keys, room {} of {:?}, bucket {}, changes {}, stale {:?}, start {}, {:?}; live percent {}",
            self.planner.clone().plan(engine, store, &BTreeSet::new(), 0),
            engine.room_granted(),
            store.len(),
            engine.room() / segment,
            Room::of(engine, store, 0),
            store.bucket_bytes_max(),
            store.change_bytes(),
            store.stale_pages(u64::MAX),
            engine.start_segment(),
            engine.status(),
            segments.join(" ")
        )
    }

    fn waits_for_room(&mut self, segments: u64, of: fn(Room) -> u64) -> bool {
        (0..PATIENCE).any(|_| {
            let room = of(Room::of(&self.engine, &self.store, 0));
            let has_room = segments * self.engine.segment_size() <= room;
            if !has_room {
                self.rest();
            }
            has_room
        })
    }

    fn append(&mut self, payload: &[u8]) -> evenkeel_engine::Location {
        self.versions += 1;
        let position = self.versions;
        let record = Record { position, stamp: [1, 1], ..record(RecordKind::Entry, payload) };
        let (_, location) = self.engine.append(&record).expect("there is room");
        self.written += u64::from(location.size);
        location
    }

    /// What happens between writes: the disk works, and a cycle of compaction runs if there is reason.
    pub(crate) fn rest(&mut self) {
        settle(&mut self.engine).expect("a sound disk");
        self.taken_max = self.taken_max.max(self.engine.status().segment_bytes);
        let plan = self.planner.plan(&self.engine, &self.store, &BTreeSet::new(), 0);
        let Some(plan) = plan else { return };
        if plan.grant != 0 {
            self.engine.grant_room(plan.grant);
        }
        for &victim in &plan.victims {
            if !self.empty(victim) {
                break;
            }
        }
        self.checkpoint(plan);
    }

    fn empty(&mut self, victim: u32) -> bool {
        let mut next = Some(0);
        while let Some(offset) = next {
            self.engine.scan(victim, offset);
            let events = settle(&mut self.engine).expect("a sound disk");
            let piece = events.into_iter().find_map(|event| match event {
                Event::Scanned { piece, .. } => Some(piece),
                _ => None,
            });
            let piece = piece.expect("scans end");
            let least = compaction::ROOM_MOVE_SEGMENTS * self.engine.segment_size();
            if Room::of(&self.engine, &self.store, 0).to_move < least {
                return false;
            }
            self.relocate(&piece);
            next = piece.next;
        }
        true
    }

    fn relocate(&mut self, piece: &Piece) {
        let (engine, store, slot_of) = (&mut self.engine, &mut self.store, self.slot_of);
        let slots = 0..SLOT_COUNT;
        piece.records(|record, location| {
            let bytes = compaction::relocate(engine, store, record, location, &slots, slot_of);
            self.moved += bytes.expect("there is room");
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
                settle(engine).expect("a sound disk");
            }
            engine.append_aside(&record(RecordKind::Page, page)).map(|(_, location)| location)
        };
        let pages = self.store.write_pages(&(0..SLOT_COUNT), 0, &mut append);
        self.pages += pages.expect("there is room");
        let list = self.store.page_list(&(0..SLOT_COUNT));
        let mut upto = Sequence(0);
        for part in list.chunks(16 * 1024) {
            upto = engine.append(&record(RecordKind::State, part)).expect("there is room").0;
        }
        let aside_upto = engine.aside_appended();
        engine.commit_checkpoint(Checkpoint { start, upto, aside_upto, victims });
        settle(engine).expect("a sound disk");
        assert!(!engine.is_committing(), "a checkpoint takes effect");
    }
}

fn record(kind: RecordKind, payload: &[u8]) -> Record<'_> {
    Record { kind, stream: 0, position: 0, stamp: [0, 0], commit: 0, payload }
}
