//! Evenkeel's log and index in this process, with the same disk backend as a node (io_uring,
//! `O_DIRECT`).
//!
//! There is no compaction here. The `node` engine includes it.

use std::path::{Path, PathBuf};
use std::task::{Context, Poll, Waker};
use std::thread;

use evenkeel_engine::batch::{Batch, BatchBuilder, Operation};
use evenkeel_engine::disk::open_disk;
use evenkeel_engine::store::{Eviction, Store, StoreOptions, Tier, Value};
use evenkeel_engine::{
    Engine, EngineError, Event, Identity, Options, Record, RecordKind, Sequence,
};

use super::DEPTH;
use crate::block::{TempDir, block_on, waker};
use crate::error::BenchError;
use crate::load::Verb;
use crate::workload;

pub(super) struct Log {
    engine: Engine,
    store: Store,
    version: u64,
    events: Vec<Event>,
    waker: Waker,
    data_dir: TempDir,
}

fn broken(error: EngineError) -> BenchError {
    BenchError::Broken(format!("evenkeel engine: {error}"))
}

/// Hashes keys to hash slots as evenly as a node does.
fn slot_of(key: &[u8]) -> u16 {
    let mixed = key.iter().fold(0_u32, |hash, byte| {
        (hash ^ u32::from(*byte)).wrapping_mul(0x0100_0193) // FNV-1a
    });
    (mixed ^ (mixed >> 16)) as u16 % evenkeel_engine::store::SLOT_COUNT
}

impl Log {
    pub(super) fn open(dir: PathBuf) -> Result<Log, BenchError> {
        let disk = open_disk(&dir).map_err(broken)?;
        let options = Options { compress: false, ..Options::default() };
        let identity = Identity { cluster: 1, node: 1, name: "bench".to_owned() };
        let engine = block_on(Engine::create(disk, options, identity)).map_err(broken)?;
        // With no memory for values, every read goes to the device.
        let store = Store::new(StoreOptions {
            tier: Tier::BackedByLog,
            memory_bytes_max: 0,
            eviction: Eviction::Fifo,
            slot_of,
        });
        let events = Vec::new();
        let data_dir = TempDir(dir);
        Ok(Log { engine, store, version: 0, events, waker: waker(), data_dir })
    }

    /// Polls the engine until it makes progress.
    fn wait(&mut self) -> Result<(), BenchError> {
        let mut context = Context::from_waker(&self.waker);
        loop {
            match self.engine.poll(&mut context, &mut self.events) {
                Poll::Ready(result) => return result.map_err(broken),
                Poll::Pending => thread::park(),
            }
        }
    }

    fn put(&mut self, key: u64, value: &[u8]) -> Result<Sequence, BenchError> {
        let key = workload::key(Verb::Set, key);
        let mut batch = BatchBuilder::with_capacity(&[], value.len() + 64);
        batch.put(&key, value, 0);
        self.version += 1;
        let record = Record {
            kind: RecordKind::Entry,
            stream: 1,
            position: self.version,
            stamp: [1, 1],
            commit: self.version - 1,
            payload: &batch.finish(),
        };
        let (sequence, location) = self.engine.append(&record).map_err(broken)?;
        self.store.put(slot_of(&key), &key, value, self.version, 0, Some((location, 0)));
        Ok(sequence)
    }
}

impl super::Engine for Log {
    fn commit(&mut self, keys: &[u64], value: &[u8]) -> Result<(), BenchError> {
        let mut last = Sequence(0);
        for &key in keys {
            last = self.put(key, value)?;
        }
        while self.engine.durable() < last {
            self.wait()?;
            self.events.clear();
        }
        Ok(())
    }

    fn read(&mut self, keys: &[u64]) -> Result<usize, BenchError> {
        let mut keys = keys.iter();
        let mut in_flight = 0;
        let mut found = 0;
        loop {
            while in_flight < DEPTH
                && let Some(&key) = keys.next()
            {
                let key = workload::key(Verb::Get, key);
                if let Some(known) = self.store.get(slot_of(&key), &key)
                    && let Value::Log(location, _) = known.value
                {
                    self.engine.read(location);
                    in_flight += 1;
                }
            }
            if in_flight == 0 {
                return Ok(found);
            }
            self.wait()?;
            for event in self.events.drain(..) {
                if let Event::Read { result, .. } = event {
                    in_flight -= 1;
                    found += usize::from(result.is_ok_and(|payload| has_value(&payload)));
                }
            }
        }
    }

    fn data_dir(&self) -> &Path {
        &self.data_dir.0
    }
}

fn has_value(payload: &[u8]) -> bool {
    let batch = Batch::decode(payload).ok();
    matches!(batch.and_then(|batch| batch.operation(0)), Some(Operation::Put { .. }))
}
