//! Keys whose names leave memory, in a log that is compacted all the time.

use evenkeel_engine::batch::{Batch, Operation};
use evenkeel_engine::disk::memory::MemoryDisk;
use evenkeel_engine::store::{Rank, Shelved};
use evenkeel_engine::{Event, ReadTicket};

use super::{Journal, Keeper, SHARDS, expected, slot_of};
use crate::model::{Dress, Random};

/// Goal: a name comes back as it was, from its record with one read and from its bucket's pages, whatever was written,
/// moved and checkpointed meanwhile; and a restart finds what it would have found. Returns how many came back.
pub(crate) fn check_shelves(dress: Dress, seed: u64) -> Result<u64, String> {
    let (mut random, mut disk) = (Random::new(seed), MemoryDisk::new());
    let (mut journal, mut count) = (Journal::default(), 0);
    for life in 0..6 {
        let fail = |error: String| format!("{dress:?}, seed {seed}, life {life}: {error}");
        let mut keeper = Keeper::open(dress, &disk, journal).map_err(fail)?.ok_or("no power")?;
        for _ in 0..20 {
            keeper.live(&mut random, 20).map_err(fail)?;
            keeper.shelve();
            for slot in 0..100 {
                match random.below(40) {
                    0 => count += keeper.unshelve_by_pages(slot).map_err(fail)?,
                    1..10 => count += keeper.unshelve_by_records(slot).map_err(fail)?,
                    _ => (),
                }
            }
            keeper.check_names().map_err(fail)?;
        }
        journal = keeper.journal;
        disk = disk.power_cut(|_, _| random.one_in(2));
    }
    Ok(count)
}

impl Keeper {
    fn shelve(&mut self) {
        let (budget, live) = (self.store.memory_bytes_max(), self.store.live().clone());
        self.store.set_memory_bytes_max(0);
        self.store.set_memory_bytes_max(budget);
        self.store.shelve(usize::MAX, |_| false);
        assert_eq!(&live, self.store.live(), "the log is needed as it was");
    }

    pub(super) fn unshelve_bases(&mut self) -> Result<(), String> {
        while let Some(slot) = self.store.nameless_base(&(0..100)) {
            self.unshelve_by_pages(slot)?;
        }
        Ok(())
    }

    fn unshelve_by_pages(&mut self, slot: u16) -> Result<u64, String> {
        let count = self.store.shelved_around(slot);
        for page in self.store.pages_around(slot) {
            let ticket = self.engine.read(page);
            let Event::Read { result, .. } = self.answer(ticket)? else {
                return Err("no page".into());
            };
            self.store
                .unshelve_page(&result.map_err(|error| error.to_string())?)
                .ok_or("no page")?;
        }
        match self.store.shelved_around(slot) {
            0 => Ok(count as u64),
            left => Err(format!("{left} of {count} names are in no page")),
        }
    }

    fn unshelve_by_records(&mut self, slot: u16) -> Result<u64, String> {
        let all = self.store.all_from(slot, Rank::default());
        let shelved: Vec<Shelved> = all.filter_map(|(_, known)| known.err()).collect();
        for it in &shelved {
            let reads = self.engine.status().device_reads;
            let ticket = self.engine.locate(it.vicinity);
            let Event::Located { result, .. } = self.answer(ticket)? else {
                return Err("no record".into());
            };
            let record = result.map_err(|error| error.to_string())?;
            let batch = Batch::decode(&record.payload).map_err(|error| error.to_string())?;
            let Some(Operation::Put { key, value, .. }) = batch.operation(it.operation) else {
                return Err(format!("{it:?} is no value"));
            };
            let home = (record.location, it.operation);
            if !self.store.unshelve(slot, key, value.len(), record.position, home)
                || reads + 1 < self.engine.status().device_reads
                || (it.value_size_max as usize) < value.len()
            {
                return Err(format!("{it:?} is not what one read finds at {home:?}"));
            }
        }
        Ok(shelved.len() as u64)
    }

    fn answer(&mut self, asked: ReadTicket) -> Result<Event, String> {
        let is_it = |event: &Event| matches!(event, Event::Read { ticket, .. } | Event::Located { ticket, .. } if *ticket == asked);
        self.settle()?.into_iter().find(is_it).ok_or_else(|| "there is power".to_owned())
    }

    /// Each key of the journal is as it says, or may be shelved; and there are no others.
    fn check_names(&self) -> Result<(), String> {
        let all: Vec<_> =
            (0..SHARDS.len()).flat_map(|it| expected(&self.journal.writes[it])).collect();
        for (key, (version, value, expires_at_ms)) in &all {
            let found = self.store.peek_named(slot_of(key), key);
            let found =
                found.map(|found| (found.version, found.size as usize, found.expires_at_ms));
            let is_shelved = *expires_at_ms == 0 && self.store.may_be_shelved(slot_of(key), key);
            if found.map_or(!is_shelved, |found| found != (*version, value.len(), *expires_at_ms)) {
                return Err(format!("{key:?} is {found:?}, not version {version}"));
            }
        }
        let (count, wanted) = (self.store.len(), all.len());
        if count == wanted { Ok(()) } else { Err(format!("{count} keys are there, not {wanted}")) }
    }
}
