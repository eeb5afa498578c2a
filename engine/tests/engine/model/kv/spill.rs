//! Checks of key spilling in a constantly compacted log.

use evenkeel_engine::batch::{Batch, Operation};
use evenkeel_engine::disk::memory::MemoryDisk;
use evenkeel_engine::store::{Rank, Spilled};
use evenkeel_engine::{Event, ReadTicket};

use super::{Journal, KvModel, SHARDS, expected, slot_of};
use crate::model::{Encoding, Random};

/// Checks that a spilled key is reloaded correctly, from its record with one read or from its
/// bucket's pages, despite writes, compaction and checkpoints, and that spilling does not affect
/// recovery. Returns the number of reloaded keys.
pub(crate) fn check_spill(encoding: Encoding, seed: u64) -> Result<u64, String> {
    let mut random = Random::new(seed);
    let mut disk = MemoryDisk::new();
    let mut journal = Journal::default();
    let mut count = 0;
    for run in 0..6 {
        let fail = |error: String| format!("{encoding:?}, seed {seed}, run {run}: {error}");
        let mut kv = KvModel::open(encoding, &disk, journal).map_err(fail)?.ok_or("no power")?;
        for _ in 0..20 {
            kv.step(&mut random, 20).map_err(fail)?;
            kv.spill();
            for slot in 0..100 {
                match random.below(40) {
                    0 => count += kv.reload_by_pages(slot).map_err(fail)?,
                    1..10 => count += kv.reload_by_records(slot).map_err(fail)?,
                    _ => (),
                }
            }
            kv.check_keys().map_err(fail)?;
        }
        journal = kv.journal;
        disk = disk.power_cut(|_, _| random.one_in(2));
    }
    Ok(count)
}

impl KvModel {
    fn spill(&mut self) {
        let budget = self.store.memory_bytes_max();
        let live = self.store.live().clone();
        self.store.set_memory_bytes_max(0);
        self.store.set_memory_bytes_max(budget);
        self.store.spill(usize::MAX, |_| false);
        assert_eq!(&live, self.store.live(), "spilling does not change the live data");
    }

    pub(super) fn reload_bases(&mut self) -> Result<(), String> {
        while let Some(slot) = self.store.base_needing_reload(&(0..100)) {
            self.reload_by_pages(slot)?;
        }
        Ok(())
    }

    fn reload_by_pages(&mut self, slot: u16) -> Result<u64, String> {
        let count = self.store.spilled_in_bucket(slot);
        for page in self.store.bucket_pages(slot) {
            let ticket = self.engine.read(page);
            let Event::Read { result, .. } = self.wait_for(ticket)? else {
                return Err("no page".into());
            };
            self.store.reload_page(&result.map_err(|error| error.to_string())?).ok_or("no page")?;
        }
        match self.store.spilled_in_bucket(slot) {
            0 => Ok(count as u64),
            left => Err(format!("{left} of {count} keys are in no page")),
        }
    }

    fn reload_by_records(&mut self, slot: u16) -> Result<u64, String> {
        let all = self.store.all_from(slot, Rank::default());
        let spilled: Vec<Spilled> = all.filter_map(|(_, known)| known.err()).collect();
        for it in &spilled {
            let reads = self.engine.status().device_reads;
            let ticket = self.engine.locate(it.vicinity);
            let Event::Located { result, .. } = self.wait_for(ticket)? else {
                return Err("no record".into());
            };
            let record = result.map_err(|error| error.to_string())?;
            let batch = Batch::decode(&record.payload).map_err(|error| error.to_string())?;
            let Some(Operation::Put { key, value, .. }) = batch.operation(it.operation) else {
                return Err(format!("{it:?} is not a put"));
            };
            let pointer = (record.location, it.operation);
            if !self.store.reload(slot, key, value.len(), record.position, pointer)
                || reads + 1 < self.engine.status().device_reads
                || (it.value_size_max as usize) < value.len()
            {
                return Err(format!("{it:?} does not match the record at {pointer:?}"));
            }
        }
        Ok(spilled.len() as u64)
    }

    fn wait_for(&mut self, expected_ticket: ReadTicket) -> Result<Event, String> {
        let is_match = |event: &Event| matches!(event, Event::Read { ticket, .. } | Event::Located { ticket, .. } if *ticket == expected_ticket);
        self.settle()?.into_iter().find(is_match).ok_or_else(|| "no power".to_owned())
    }

    /// Checks that each key in the journal is correct or may be spilled, and that there are no
    /// others.
    fn check_keys(&self) -> Result<(), String> {
        let all: Vec<_> =
            (0..SHARDS.len()).flat_map(|it| expected(&self.journal.writes[it])).collect();
        for (key, (version, value, expires_at_ms)) in &all {
            let found = self.store.peek_unspilled(slot_of(key), key);
            let found =
                found.map(|found| (found.version, found.size as usize, found.expires_at_ms));
            let is_spilled = *expires_at_ms == 0 && self.store.may_be_spilled(slot_of(key), key);
            if found.map_or(!is_spilled, |found| found != (*version, value.len(), *expires_at_ms)) {
                return Err(format!("{key:?} is {found:?}, not version {version}"));
            }
        }
        let count = self.store.len();
        let wanted = all.len();
        if count == wanted {
            Ok(())
        } else {
            Err(format!("the store has {count} keys, expected {wanted}"))
        }
    }
}
