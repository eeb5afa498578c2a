//! Divides `storage.disk_bytes_max` among the members' logs, following their live data.
//!
//! **Invariant.** A log gets a higher limit only from what the others have given up.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use std::sync::Mutex;
use std::time::Duration;

use evenkeel_engine::limits::{LOG_SEGMENT_COUNT, segment_size_for};
use evenkeel_node::node::Node;
use evenkeel_runtime::next_tick;

use super::{Member, lock};
use crate::config::members::member_dir;
use crate::config::{Config, DISK_SIZE_MIN};

const INTERVAL: Duration = Duration::from_millis(50);
/// Each log keeps one part in this many of an equal share, so that it can always take a shard and compact.
const FLOOR_PARTS: u64 = 8;

pub(super) struct DiskShares {
    /// 0 if there is none.
    limit_bytes: u64,
    floor_bytes: u64,
    segment_size: u64,
    logs: Mutex<BTreeMap<u8, Log>>,
}

#[derive(Clone, Copy)]
struct Log {
    /// Until the member runs, the size of its files.
    live_bytes: u64,
    limit_bytes: u64,
}

impl DiskShares {
    pub(super) fn new(config: &Config, numbers: &[u8]) -> DiskShares {
        let limit_bytes = config.storage.disk_bytes_max.0;
        let equal_bytes = limit_bytes / numbers.len() as u64;
        let shares = DiskShares {
            limit_bytes,
            floor_bytes: (equal_bytes / FLOOR_PARTS).max(DISK_SIZE_MIN),
            segment_size: segment_size_for(equal_bytes, LOG_SEGMENT_COUNT),
            logs: Mutex::default(),
        };

        let size_of = |number: &u8| file_bytes(&member_dir(&config.node.dir, *number));
        let sizes = Vec::from_iter(numbers.iter().map(size_of));
        for (number, live_bytes) in numbers.iter().zip(sizes.iter().copied()) {
            let limit_bytes = shares.share(live_bytes, &sizes);
            lock(&shares.logs).insert(*number, Log { live_bytes, limit_bytes });
        }
        shares
    }

    pub(super) fn release(&self, number: u8) {
        lock(&self.logs).remove(&number);
    }

    /// Returns the limit for a log with `own_bytes`, which `all_bytes` include. Half of the unused space goes to the
    /// logs in proportion to their data, which compaction needs. The other half is divided equally, so that full caches
    /// tend towards equal sizes.
    fn share(&self, own_bytes: u64, all_bytes: &[u64]) -> u64 {
        let count = all_bytes.len() as u64;
        let total_bytes: u64 = all_bytes.iter().sum();
        let divided_bytes = self.limit_bytes.saturating_sub(count * self.floor_bytes);
        let equal_bytes = divided_bytes.saturating_sub(total_bytes) / 2 / count;

        let by_data = u128::from(divided_bytes - count * equal_bytes) * u128::from(own_bytes + 1)
            / u128::from(total_bytes + count);
        self.floor_bytes + equal_bytes + by_data as u64
    }

    /// Returns the limit that a log with these live bytes should move to, and reserves any increase.
    fn plan(&self, number: u8, live_bytes: u64) -> u64 {
        let mut logs = lock(&self.logs);
        let own = logs.entry(number).or_insert(Log { live_bytes, limit_bytes: self.floor_bytes });
        own.live_bytes = live_bytes;
        let held_bytes = own.limit_bytes;

        let taken_bytes: u64 = logs.values().map(|log| log.limit_bytes).sum();
        let free_bytes = self.limit_bytes.saturating_sub(taken_bytes);
        let all_bytes = Vec::from_iter(logs.values().map(|log| log.live_bytes));
        let wanted_bytes = self.share(live_bytes, &all_bytes).min(held_bytes + free_bytes);

        logs.insert(number, Log { live_bytes, limit_bytes: held_bytes.max(wanted_bytes) });
        wanted_bytes
    }

    fn confirm(&self, number: u8, limit_bytes: u64) {
        lock(&self.logs).entry(number).and_modify(|log| log.limit_bytes = limit_bytes);
    }
}

impl Member {
    /// Gives the log of a member with siblings its first limit, if the server has one.
    pub(in crate::serve) fn share_disk(&self, options: &mut evenkeel_engine::Options) {
        let shares = &self.server.disk;
        if self.has_siblings() && shares.limit_bytes != 0 {
            let first = lock(&shares.logs).get(&self.number).map(|log| log.limit_bytes);
            options.log_size_max = first.unwrap_or(shares.floor_bytes);
            options.segment_size = shares.segment_size;
        }
    }

    /// Keeps the limit of this member's log at its share.
    pub(in crate::serve) async fn follow_disk_share(&self, node: &Node) -> ! {
        let shares = &self.server.disk;
        if !self.has_siblings() || shares.limit_bytes == 0 {
            std::future::pending().await
        }

        loop {
            let wanted_bytes = shares.plan(self.number, node.live_log_bytes());
            shares.confirm(self.number, node.move_log_limit(wanted_bytes));
            next_tick(INTERVAL).await;
        }
    }
}

/// Returns the size of the files in a directory, without its subdirectories.
fn file_bytes(dir: &Path) -> u64 {
    let entries = fs::read_dir(dir).into_iter().flatten().flatten();
    let files = entries.filter_map(|entry| entry.metadata().ok()).filter(fs::Metadata::is_file);
    files.map(|file| file.len()).sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;

    fn shares() -> DiskShares {
        let text =
            "{ node: { members: 4, dir: /dev/null/none }, storage: { disk_bytes_max: 8GiB } }";
        DiskShares::new(&Config::load(Some(("node.yaml", text)), &[]).unwrap(), &[0, 1, 2, 3])
    }

    #[test]
    fn a_log_with_most_of_the_data_gets_most_of_the_limit_once_the_others_have_released_it() {
        let shares = shares();
        assert_eq!(shares.plan(0, 6_000 * MIB), 2_048 * MIB);

        for number in [1, 2, 3, 0] {
            let live_bytes = if number == 0 { 6_000 * MIB } else { 0 };
            shares.confirm(number, shares.plan(number, live_bytes));
            let limits = lock(&shares.logs).values().map(|log| log.limit_bytes).sum::<u64>();
            assert!(limits <= 8_192 * MIB);
        }
        assert!(6_900 * MIB < shares.plan(0, 6_000 * MIB));
    }

    #[test]
    fn of_two_nearly_full_logs_the_smaller_has_more_room_to_grow() {
        let all = [5_000 * MIB, 1_000 * MIB, 500 * MIB, 500 * MIB];
        let ratio = |own: u64| shares().share(own, &all) as f64 / own as f64;
        assert!(1.0 < ratio(all[0]) && ratio(all[0]) < ratio(all[1]));
    }
}
