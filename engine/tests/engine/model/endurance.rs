//! Checks that a size-limited log recovers from being full, repeatedly.

use super::Random;
use super::managed_log::{ManagedLog, SLOT_COUNT};

const SEGMENT_SIZE: u64 = 256 * 1024;

/// A workload that fills a log.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Workload {
    segments: u64,
    key_size: usize,
    value_size: usize,
    /// All keys share a hash slot, so the index is a single bucket.
    has_one_tag: bool,
    compress: bool,
}

fn any_slot(key: &[u8]) -> u16 {
    u16::from_le_bytes([key[0], key[1]]) % SLOT_COUNT
}

fn one_slot(_: &[u8]) -> u16 {
    77
}

impl Workload {
    fn key(self, number: u32) -> Vec<u8> {
        let mut key = vec![b'k'; self.key_size];
        key[..4].copy_from_slice(&number.wrapping_mul(0x9e37_79b9).to_le_bytes());
        key
    }

    /// Returns whether the index pages are about as large as the data.
    pub(crate) fn is_all_index(self) -> bool {
        1_000 < self.key_size && !self.compress
    }

    /// Checks that a full log still accepts deletes, and accepts puts again afterwards. Each of two
    /// rounds fills the log, deletes half of the keys, and overwrites the rest until the whole log
    /// was rewritten. Returns the percentage of the log that keys and values filled.
    pub(crate) fn run(self) -> Result<u64, String> {
        self.run_on(None)
    }

    /// Like `run`, on a disk that holds only this many segments, whatever the log's limit.
    pub(crate) fn run_on(self, disk_segments: Option<u64>) -> Result<u64, String> {
        let limit = self.segments * SEGMENT_SIZE;
        let slot_of = if self.has_one_tag { one_slot } else { any_slot };
        let mut log = ManagedLog::new(SEGMENT_SIZE, limit, self.compress, slot_of);
        let capacity = |segments| segments * SEGMENT_SIZE + 8 * 1024; // Plus the superblock.
        log.disk.limit_space(disk_segments.map(capacity));
        let mut random = Random::new(self.key_size as u64);
        let mut present = Vec::new();
        let mut next = 0;
        let mut filled = 100;
        for round in 0..2 {
            while log.put(&self.key(next), self.value_size) {
                present.push(next);
                next += 1;
                if random.one_in(20) {
                    log.maintain();
                }
            }
            filled = filled
                .min(present.len() * (self.key_size + self.value_size) * 100 / limit as usize);
            for _ in 0..present.len() / 2 {
                let gone = present.swap_remove(random.below(present.len() as u64) as usize);
                if !log.delete(&self.key(gone)) {
                    return Err(format!(
                        "{self:?}, round {round}: deletes are refused: {}",
                        log.state()
                    ));
                }
            }
            for _ in 0..present.len() * 4 {
                let number = present[random.below(present.len() as u64) as usize];
                if !log.put(&self.key(number), self.value_size) {
                    return Err(format!(
                        "{self:?}, round {round}: half empty but puts are refused: {}",
                        log.state()
                    ));
                }
                if random.one_in(20) {
                    log.maintain();
                }
            }
        }
        let index = log.store.live_total().index_bytes;
        let beyond = log.taken_max.saturating_sub(limit);
        if 2 * index + 4 * SEGMENT_SIZE < beyond || limit < log.engine.status().segment_bytes {
            return Err(format!("{self:?} took {beyond} bytes beyond its limit: {}", log.state()));
        }
        Ok(filled as u64)
    }
}

/// Returns workloads with long keys, with tiny values and with ordinary sizes, spread over all hash
/// slots or in one.
pub(crate) fn workloads() -> impl Iterator<Item = Workload> {
    let spread = false;
    let one = true;
    let workloads = [
        (16, 4_000, 10, spread, false),
        (16, 4_000, 10, one, false),
        (40, 4_000, 10, spread, false),
        (40, 4_000, 10, one, false),
        (14, 16, 10, spread, false),
        (20, 30, 200, spread, false),
        (40, 30, 200, spread, false),
        (20, 30, 200, one, false),
        (40, 30, 3_000, spread, false),
        // These compress to a fiftieth.
        (14, 4_000, 10, spread, true),
        (14, 4_000, 10, one, true),
    ];
    workloads.into_iter().map(|(segments, key_size, value_size, has_one_tag, compress)| Workload {
        segments,
        key_size,
        value_size,
        has_one_tag,
        compress,
    })
}
