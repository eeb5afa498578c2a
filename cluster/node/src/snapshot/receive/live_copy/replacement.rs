//! Stores a live copy in place of a replica's discarded data.
//!
//! Each arriving key goes into the index. So the keys are spilled, compacted and deleted like any others, and the copy
//! needs no more disk space or memory than the shard does.
//!
//! **Invariant.** Until the copy is complete, each checkpoint records the replica as empty.

use std::rc::Rc;

use evenkeel_core::consensus::LogIndex;
use evenkeel_engine::Sequence;
use evenkeel_runtime::clock::monotonic_us;
use evenkeel_wire::peer::messages::SnapshotItem;

use super::{Frames, Refusal, STOPPING, Transfer, steps};
use crate::context::keyspace_of;
use crate::replication::CompleteCopy;

/// The copy is given up if compaction frees no space for this long.
const SPACE_WAIT_US_MAX: u64 = 10_000_000;
/// The copy waits this long for keys to be spilled. If they are not, it next waits once they have grown by one part in
/// `GROWTH_PARTS`.
const MEMORY_WAIT_US_MAX: u64 = 2_000_000;
const GROWTH_PARTS: u64 = 4;

impl Transfer {
    /// A majority must have committed an entry after `last` without this replica. Leaves the group installing.
    pub(super) async fn replace_keys(
        self: &Rc<Self>,
        last: LogIndex,
        frames: Frames,
    ) -> Result<CompleteCopy, Refusal> {
        let receiver = &self.receiver;
        if !receiver.discard_replica(self.number, last).await {
            return Err("the replica is in use");
        }
        receiver.groups.get_mut(self.number).begin_copy();

        let mut tolerated_bytes = 0;
        let store_chunk = async |items: Vec<SnapshotItem>| {
            let mut last_written = Sequence(0);
            for items in steps(&items) {
                self.wait_for_memory(&mut tolerated_bytes).await?;
                self.wait_for_space().await?;
                let _hold = self.reload(items).await?;
                for item in items {
                    let appended = self.append(item);
                    self.put_or_delete(item, appended.map(|(_, location)| location));
                    last_written = appended.map_or(last_written, |(sequence, _)| sequence);
                }
            }
            Ok(last_written)
        };
        let copy = self.take_chunks(frames, store_chunk).await;

        receiver.groups.get_mut(self.number).begin_install();
        if copy.is_err() {
            receiver.clear_shard(self.number).await.ok_or(STOPPING)?;
            receiver.groups.get_mut(self.number).abandon_copy();
        }
        copy
    }

    /// Waits while compaction is behind. Once it can free no more, the copy may use the space that deletes may.
    async fn wait_for_space(&self) -> Result<(), Refusal> {
        let quota = &self.receiver.quota;
        let must_wait = || {
            self.receiver.storage.is_backlogged()
                || quota.is_out_of_space()
                || !quota.has_space_for_put() && !quota.is_exhausted()
        };

        let since_us = monotonic_us();
        while must_wait() {
            if since_us + SPACE_WAIT_US_MAX < monotonic_us() {
                return Err(self.report_lack_of_space());
            }

            quota.count_deferred(1);
            self.pause().await?;
        }
        Ok(())
    }

    /// Waits while keys must be spilled, which needs a checkpoint that lists them in its index pages. Does not wait
    /// while the keyspace uses less than `tolerated_bytes`.
    async fn wait_for_memory(&self, tolerated_bytes: &mut u64) -> Result<(), Refusal> {
        let storage = &self.receiver.storage;
        let keyspace = keyspace_of(self.number);
        let used_bytes = || storage.memory_use(keyspace).0;
        let must_wait = || {
            storage.store_of(self.number).wants_pages()
                || self.receiver.quota.is_memory_full(keyspace)
        };

        let since_us = monotonic_us();
        while *tolerated_bytes <= used_bytes() && must_wait() {
            if since_us + MEMORY_WAIT_US_MAX < monotonic_us() {
                *tolerated_bytes = used_bytes() + used_bytes() / GROWTH_PARTS;
                break;
            }

            self.receiver.spill.spill_if_needed();
            self.pause().await?;
        }
        Ok(())
    }
}
