//! Tells replicas which keys are read, so that they do not evict the primary's hot keys.
//!
//! Only writes cause evictions, so reads are reported in proportion to them: at most `TOUCH_COUNT`
//! for each key in a *period*, during which a fixed share of the budget is written.

use evenkeel_core::placement::catalog::ShardId;
use evenkeel_core::primary_replica::{Input, Serving};
use evenkeel_engine::store::{ChunkTable, Eviction, Store, Value};
use evenkeel_wire::peer::primary_replica::{Entry, TableChange};

use super::host::Host;
use super::keyspace::Keyspace;
use super::refill::WINDOW_BYTES;
use crate::context::now;

/// S3-FIFO keeps a new key if it is read this often.
pub(crate) const TOUCH_COUNT: u8 = 2;
/// A new key stays in the small queue of S3-FIFO for about three periods.
const PERIODS_PER_BUDGET: u64 = 32;
/// A hot key's value is sent again once in this many periods, because a replica may have evicted it.
const PERIODS_PER_RESEND: u64 = 32;
/// The number of counters is the budget divided by this, within the two limits.
const BYTES_PER_COUNTER: u64 = 512;
const COUNTER_COUNT_MIN: u64 = 1 << 10;
const COUNTER_COUNT_MAX: u64 = 1 << 24;

/// Counts the reads that were reported in this period. Keys share counters by a hash that changes
/// with the period.
#[derive(Default, evenkeel_derive::Tables)]
pub(super) struct ReportedReads {
    counters: Vec<u8>,
    period: u64,
    written_bytes: u64,
}

#[derive(Debug, PartialEq, Eq)]
enum Report {
    Touch,
    Resend,
}

impl ReportedReads {
    #[inline]
    pub(super) fn record_write(&mut self, key: &[u8], value: &[u8]) {
        self.written_bytes += Store::item_size_max(key.len(), value.len());
    }

    #[inline]
    pub(super) fn record_change(&mut self, change: TableChange<'_>) {
        if let TableChange::Put { bytes, .. } | TableChange::Splice { bytes, .. } = change {
            self.written_bytes += bytes.len() as u64;
        }
    }

    fn record_read(&mut self, key_hash: u64, budget: u64) -> Option<Report> {
        if self.counters.is_empty() || budget / PERIODS_PER_BUDGET <= self.written_bytes {
            let count = (budget / BYTES_PER_COUNTER).clamp(COUNTER_COUNT_MIN, COUNTER_COUNT_MAX);
            self.counters = vec![0; count as usize];
            (self.period, self.written_bytes) = (self.period + 1, 0);
        }
        let multiplier = (2 * self.period + 1).wrapping_mul(0x9e37_79b9_7f4a_7c15);
        let index = ((key_hash.wrapping_mul(multiplier) >> 32) * self.counters.len() as u64) >> 32;
        let counter = Some(&mut self.counters[index as usize]).filter(|it| **it < TOUCH_COUNT)?;
        *counter += 1;
        let is_due = key_hash.wrapping_add(self.period).is_multiple_of(PERIODS_PER_RESEND);
        Some(if is_due && *counter == TOUCH_COUNT { Report::Resend } else { Report::Touch })
    }
}

impl Host {
    /// Reports a read of a key to the shard's replicas, unless the keyspace is far from evicting.
    #[inline]
    pub(super) fn report_read(&self, keyspace: &Keyspace, shard: &Serving, slot: u16, key: &[u8]) {
        let store = keyspace.cache().store();
        let may_evict = store.eviction() != Eviction::None
            && (store.memory_bytes_max() / 4 <= store.bytes_used()
                || keyspace.cache().is_pool_short());
        drop(store);
        if may_evict && shard.has_followers && shard.accepts_writes {
            self.add_touch(keyspace, keyspace.shard_of(slot), slot, key);
        }
    }

    /// Makes the next round send the `Touch` entries that no write has carried.
    pub(super) fn send_touches(&self) {
        let nodes = self.outbox.borrow().with_unsent_entries();
        nodes.into_iter().for_each(|node| _ = self.step(Input::Copied(node)));
    }

    fn add_touch(&self, keyspace: &Keyspace, id: ShardId, slot: u16, key: &[u8]) {
        let store = keyspace.cache().store();
        let Some(found) = store.peek(slot, key) else { return };
        let hash = u64::from(slot) << 32 ^ u64::from(store.rank(key).number());
        let report = keyspace.reported_reads().record_read(hash, store.memory_bytes_max());
        if report.is_none() || self.has_backlog(id, WINDOW_BYTES) {
            return;
        }

        if let (Some(Report::Resend), Value::Memory(value)) = (report, found.value) {
            let value_type = store.value_type(slot, key);
            // A replica that lacks the table asks for a copy.
            if let Some(table) = ChunkTable::id_in(value, value_type)
                && let Some(version) = store.table(table).map(ChunkTable::version)
            {
                self.replicate(
                    id,
                    &Entry::Table {
                        shard: id.shard,
                        id: table,
                        change: TableChange::Open { version },
                    },
                );
            }
            self.replicate(id, &Entry::put(key, value, value_type.to_byte(), found.expires_at_ms));
            // As a write, so that a handover waits for it and it cannot arrive after a newer value.
            self.step_at(now(), Input::Wrote(id));
            self.replicate(id, &Entry::Touch { key });
            self.wakeup.wake();
        }

        self.replicate(id, &Entry::Touch { key });
        if self.outbox.borrow().is_full() {
            self.send_touches();
            self.wakeup.wake();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reports_are_in_proportion_to_the_writes() {
        let mut reads = ReportedReads::default();
        let mut reports = Vec::new();
        for _ in 0..PERIODS_PER_RESEND {
            reports
                .extend((0..100).filter_map(|_| reads.record_read(7, PERIODS_PER_BUDGET * 1000)));
            reads.record_write(b"key", &[0; 1000]);
        }
        assert_eq!(reports.len() as u64, 2 * PERIODS_PER_RESEND);
        assert_eq!(reports.iter().filter(|it| **it == Report::Resend).count(), 1);
    }
}
