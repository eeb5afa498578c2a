//! Brings a lagging follower up to date while clients continue to write.
//!
//! ```text
//! Effect::CatchUp ─▶ entries still in the log? ──yes──▶ read a batch ──▶ Input::LogFetched
//!                              │ no
//!                              ▼
//!                     wait for a permit ──▶ send a snapshot ──▶ Input::SnapshotEnded
//! ```
//!
//! After either input the core sends the follower what it can, and emits another `Effect::CatchUp`
//! if the follower still needs entries that are not in memory.
//!
//! **Invariant.** From when a snapshot is taken until the follower has the entries after it, those
//! entries stay pinned in the log. Otherwise, under a steady write load, each snapshot would be
//! followed by another. The pins are released early if they block client writes or the follower
//! stops making progress.

use std::rc::Rc;
use std::time::Duration;

use evenkeel_core::consensus::{Input, LogIndex, Payload, ReplicaId};
use evenkeel_core::planted::PlantedBug;
use evenkeel_core::raft::Terms;
use evenkeel_engine::{Location, Pin};
use evenkeel_runtime as runtime;
use tokio::sync::Semaphore;

use crate::encoding::entry;
use crate::replication::{Groups, LaggingFollower};
use crate::snapshot::send::{POLL_INTERVAL, SnapshotSender};
use crate::storage::{Quota, Storage};
use crate::transport::{Peers, payload_size};

/// Maximum number of snapshots that a node sends at once. A node that lost its disk needs all
/// shards. With few transfers at a time each finishes quickly, and few entries accumulate during
/// it.
const SNAPSHOT_COUNT_MAX: usize = 2;

/// Maximum number of concurrent log fetches. A node that was away lags in all shards at once.
const LOG_FETCH_COUNT_MAX: usize = 4;

/// Maximum number of entries in one log fetch.
const FETCH_ENTRY_COUNT_MAX: usize = 1_024;

/// Maximum size of one log fetch, unless its first entry is larger.
const FETCH_BYTES_MAX: usize = 1024 * 1024;

/// Maximum number of concurrent reads in one log fetch. It is low to leave the disk free for client
/// reads.
const READS_AHEAD_MAX: usize = 16;

/// Initial backoff for a follower that does not accept its entries. It doubles each time.
const BACKOFF_MIN: Duration = Duration::from_millis(100);

/// Maximum backoff for such a follower.
const BACKOFF_MAX: Duration = Duration::from_millis(3_200);

/// Delay after a snapshot that was not installed.
const SNAPSHOT_RETRY_DELAY: Duration = Duration::from_millis(250);

/// Brings lagging followers up to date, from the log or by a snapshot.
#[derive(evenkeel_derive::Tables)]
pub(crate) struct CatchUp {
    storage: Rc<Storage>,
    quota: Rc<Quota>,
    peers: Rc<Peers>,
    groups: Rc<Groups>,
    snapshot_sender: Rc<SnapshotSender>,
    snapshot_permits: Semaphore,
    fetch_permits: Semaphore,
}

/// Two pins that advance with a lagging follower. They keep the entries that it still needs, and at
/// most as many again that it already has. A single pin for the whole catch-up would keep
/// everything that any shard writes meanwhile.
struct LogPins<'a> {
    catch_up: &'a CatchUp,
    number: u32,
    /// Keeps the needed entries up to `applied`.
    older: Pin,
    /// Keeps all entries after `applied`.
    newer: Pin,
    applied: LogIndex,
}

impl CatchUp {
    pub(crate) fn new(
        storage: &Rc<Storage>,
        quota: &Rc<Quota>,
        peers: &Rc<Peers>,
        groups: &Rc<Groups>,
        snapshot_sender: &Rc<SnapshotSender>,
    ) -> Rc<CatchUp> {
        Rc::new(CatchUp {
            storage: Rc::clone(storage),
            quota: Rc::clone(quota),
            peers: Rc::clone(peers),
            groups: Rc::clone(groups),
            snapshot_sender: Rc::clone(snapshot_sender),
            snapshot_permits: Semaphore::new(SNAPSHOT_COUNT_MAX),
            fetch_permits: Semaphore::new(LOG_FETCH_COUNT_MAX),
        })
    }

    /// Serves the core's requests for one follower until it has caught up or is gone.
    pub(crate) async fn run_catch_up(
        self: Rc<Self>,
        number: u32,
        to: ReplicaId,
        lagging_follower: Rc<LaggingFollower>,
    ) {
        let mut pins = LogPins::new(&self, number);
        // `start` is the first index of the current run of consecutive fetches. `end` is the index
        // that the core requests next if all fetched entries arrive.
        let mut start = None;
        let mut end = None;
        let mut backoff = Duration::ZERO;
        let mut is_retry = false;
        let mut has_failed = false;

        while let Some(first) = lagging_follower
            .next_request(&self.quota, || self.is_ack_outstanding(number, to, end))
            .await
        {
            let needed = first.min(self.groups.match_index(number, to).unwrap_or_default().next());
            lagging_follower.retain_from(Some(needed));
            pins.advance_to(needed);

            if end != Some(first) {
                // One restart from the same index may be packet loss. A second suggests that the
                // follower's log is full. Then unpin and back off, so that this node's disk is
                // neither filled nor read continuously.
                let is_refused = start.replace(first) == Some(first);
                if !is_refused {
                    backoff = Duration::ZERO;
                } else if backoff == Duration::ZERO {
                    backoff = BACKOFF_MIN;
                } else {
                    drop(pins);
                    runtime::sleep(backoff).await;
                    backoff = BACKOFF_MAX.min(2 * backoff);
                    pins = LogPins::new(&self, number);
                }
            }

            if self.quota.is_blocked_by_pins() {
                pins = LogPins::new(&self, number); // Free the pinned space for clients.
            }
            let is_in_log = end == Some(first) || self.has_entries(number, first);
            if is_in_log && let Some((payloads, term)) = self.read_entries(number, first).await {
                end = Some(LogIndex(first.0 + payloads.len() as u64));
                let input = Input::LogFetched { to, after: first.previous(), payloads };
                self.groups.step_with(number, input, Terms::Entries { previous: 0, term });
                continue;
            }

            drop(pins); // Nothing has to be kept until the snapshot is taken.
            lagging_follower.retain_from(None);
            let permit = self.snapshot_permits.acquire().await;
            let can_send = !PlantedBug::SnapshotNeverSent.is_planted()
                && self.snapshot_sender.can_send(number, to);
            let installed = match can_send {
                true => self.send_snapshot(number, to, is_retry, has_failed).await,
                false => None,
            };

            is_retry = installed.is_none();
            has_failed = is_retry && (can_send || has_failed);
            drop(permit);
            if is_retry {
                runtime::sleep(SNAPSHOT_RETRY_DELAY).await;
            }
            pins = installed.unwrap_or_else(|| LogPins::new(&self, number));
            // If this node was re-elected during the transfer, the core may have requested entries
            // that the snapshot covers.
            lagging_follower.clear_request();
            self.groups.step(number, Input::SnapshotEnded { to });
        }

        drop(pins);
        self.groups.end_catch_up(number, to);
    }

    /// Returns the pins on the entries after the snapshot if it was installed. `has_failed` means that the previous
    /// one was begun, but not installed.
    async fn send_snapshot(
        &self,
        number: u32,
        to: ReplicaId,
        is_retry: bool,
        has_failed: bool,
    ) -> Option<LogPins<'_>> {
        let sender = &self.snapshot_sender;
        if sender.prefers_live_copy(number, has_failed) {
            let copy = sender.send_live_copy(number, to).await?;
            return self.pin_until(number, copy.wait_until_installed()).await;
        }

        let pins = LogPins::new(self, number);
        sender.transfer_snapshot(number, to, is_retry).await.then_some(pins)
    }

    /// Pins the log while a live copy is installed. The pins give way to clients, and the copy goes on, because the
    /// newest entries are seldom the next to be compacted.
    async fn pin_until(
        &self,
        number: u32,
        is_installed: impl Future<Output = bool>,
    ) -> Option<LogPins<'_>> {
        let mut is_installed = std::pin::pin!(is_installed);
        let mut pins = LogPins::new(self, number);
        loop {
            match runtime::timeout(POLL_INTERVAL, is_installed.as_mut()).await {
                Ok(is_installed) => return is_installed.then_some(pins),
                Err(_) if self.quota.is_blocked_by_pins() => pins = LogPins::new(self, number),
                Err(_) => (),
            }
        }
    }

    /// Whether to keep waiting for `peer` to acknowledge the entries before `end`: it has not yet,
    /// it is responsive, and the pins hold no space that the log needs.
    fn is_ack_outstanding(&self, number: u32, peer: ReplicaId, end: Option<LogIndex>) -> bool {
        let is_behind = end.is_some_and(|end| {
            self.groups.match_index(number, peer).is_some_and(|matched| matched.next() < end)
        });
        is_behind && self.peers.is_responsive(peer) && !self.quota.is_pressed_by_pins()
    }

    /// Whether no segment with an entry from `first` on has been released. Sending only a prefix is
    /// useless if a snapshot must follow.
    fn has_entries(&self, number: u32, first: LogIndex) -> bool {
        let group = self.groups.get(number);
        let engine = self.storage.engine();
        let mut before = None;
        // Entries from the core's first index on are in memory.
        let missing = group.core().status().first.0.saturating_sub(first.0);
        let segments = group
            .entry_locations()
            .locations_from(first)
            .take(missing as usize)
            .map(|location| location.segment);
        let mut segments = segments.filter(|segment| before.replace(*segment) != Some(*segment));
        segments.all(|segment| engine.has_segment(segment))
    }

    /// Reads a batch of consecutive entries from the log, starting at `first`. Returns `None` if
    /// that entry is no longer available or is corrupt. The entries have one Raft term, which is returned too.
    async fn read_entries(&self, number: u32, first: LogIndex) -> Option<(Vec<Payload>, u64)> {
        let _permit = self.fetch_permits.acquire().await;
        let (term, count) = self.groups.get(number).entry_locations().term_from(first);

        let locations = {
            let group = self.groups.get(number);
            let engine = self.storage.engine();
            let locations = group
                .entry_locations()
                .locations_from(first)
                .take(count.min(FETCH_ENTRY_COUNT_MAX));
            limit_to_fetch_size(
                locations.take_while(|location| engine.has_segment(location.segment)),
            )
        };

        let mut payloads = Vec::new();
        let mut bytes = 0;
        'reading: for batch in locations.chunks(READS_AHEAD_MAX) {
            let reads: Vec<_> =
                batch.iter().map(|location| self.storage.begin_read(*location)).collect();
            for read in reads {
                let record = read.await.ok().and_then(Result::ok);
                let Some(payload) = record.and_then(entry::decode) else {
                    break 'reading; // The entries after a corrupt one are unusable.
                };
                bytes += payload_size(&payload);
                if FETCH_BYTES_MAX < bytes && !payloads.is_empty() {
                    break 'reading;
                }
                payloads.push(payload);
            }
        }

        (!payloads.is_empty()).then_some((payloads, term))
    }
}

impl<'a> LogPins<'a> {
    /// Pins everything that the log has now.
    fn new(catch_up: &'a CatchUp, number: u32) -> LogPins<'a> {
        let applied = catch_up.groups.get(number).machine().applied;
        let mut engine = catch_up.storage.engine_mut();
        LogPins { catch_up, number, older: engine.pin(), newer: engine.pin(), applied }
    }

    /// Records that the entries before `first` are no longer needed. Once `newer` covers all the
    /// rest, it becomes `older` and a new pin is taken.
    fn advance_to(&mut self, first: LogIndex) {
        if self.applied < first {
            let mut next = LogPins::new(self.catch_up, self.number);
            std::mem::swap(&mut next.older, &mut self.newer);
            *self = next;
        }
    }
}

impl Drop for LogPins<'_> {
    fn drop(&mut self) {
        let mut engine = self.catch_up.storage.engine_mut();
        engine.unpin(self.older);
        engine.unpin(self.newer);
    }
}

/// Returns the locations that fit in one log fetch by their size on disk, and at least one. The
/// limit is applied first because an issued read cannot be cancelled.
fn limit_to_fetch_size(locations: impl Iterator<Item = Location>) -> Vec<Location> {
    let mut bytes = 0;
    let fits = |location: &Location| {
        let is_first = bytes == 0;
        bytes += location.size as usize;
        is_first || bytes <= FETCH_BYTES_MAX
    };
    locations.take_while(fits).collect()
}

#[cfg(test)]
mod tests;
