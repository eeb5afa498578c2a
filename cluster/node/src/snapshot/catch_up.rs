//! Bringing up to date who lags, while clients write on.
//!
//! ```text
//! core: CatchUp ─▶ has the log all it lacks? ──yes─▶ read some ─▶ Recalled ─▶ the core sends it, and asks
//!                              │ no                                           for more when there is room
//!                              ▼
//!                       wait for a turn ─▶ send the state (`snapshot`) ─▶ SnapshotEnded ─▶ the core asks
//!                                                                         for what was written meanwhile
//! ```
//!
//! **Invariant.** From the moment on at which a state is taken until its receiver has all that was written
//! behind it, the log gives nothing back of that, unless clients are refused for want of room.

use std::rc::Rc;
use std::time::Duration;

use evenkeel_core::consensus::{Consensus, Input, LogIndex, Payload, ReplicaId};
use evenkeel_engine::{Location, Pin};
use evenkeel_runtime as runtime;
use tokio::sync::Semaphore;

use crate::diagnostics::bugs::{Bug, planted};
use crate::encoding::entry;
use crate::replication::{Groups, LaggingFollower};
use crate::snapshot::send::SnapshotSender;
use crate::storage::{Quota, Storage};
use crate::transport::{Peers, payload_size};

/// So many states a node sends at a time. Who lost its disk lacks those of all shards: one after the other
/// each is there soon, and little is written meanwhile.
pub(crate) const SNAPSHOT_COUNT_MAX: usize = 2;

/// For so many groups a node reads entries back at a time: who was away lacks those of all shards.
pub(crate) const LOG_FETCH_COUNT_MAX: usize = 4;

/// What is read back at a time: so many entries, and so many bytes, unless one has more.
const RECALLED_COUNT_MAX: usize = 1_024;

const RECALLED_BYTES_MAX: usize = 1024 * 1024;

/// So many of them side by side: reads for clients must find the disk free.
const READS_AHEAD_MAX: usize = 16;

/// The first pause for a follower that does not accept its entries.
const PAUSE: Duration = Duration::from_millis(100);

/// The longest of the pauses for who does not take what it lacks, each twice as long as the one before.
const REFUSAL_PAUSE_MAX: Duration = Duration::from_millis(3_200);

/// After a snapshot that was not taken.
const RETRY_PAUSE: Duration = Duration::from_millis(250);

/// Brings lagging followers up to date, from the log or by a snapshot.
pub(crate) struct CatchUp {
    storage: Rc<Storage>,
    quota: Rc<Quota>,
    peers: Rc<Peers>,
    groups: Rc<Groups>,
    snapshot_sender: Rc<SnapshotSender>,
    snapshot_turns: Semaphore,
    recall_turns: Semaphore,
}

/// Keeps in the log what a laggard of one group lacks, and no more than as much again of what it has got: one pin for
/// all the time that it lags would keep everything that any shard writes meanwhile.
struct Hold<'a> {
    catch_up: &'a CatchUp,
    number: u32,
    older: Pin,
    /// Holds all entries behind `applied`.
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
            snapshot_turns: Semaphore::new(SNAPSHOT_COUNT_MAX),
            recall_turns: Semaphore::new(LOG_FETCH_COUNT_MAX),
        })
    }

    pub(crate) async fn run_catch_up(
        self: Rc<Self>,
        number: u32,
        to: ReplicaId,
        lagging_follower: Rc<LaggingFollower>,
    ) {
        let mut hold = Hold::new(&self, number);
        // Where it began to ask, and where it will go on if all that was read arrives.
        let (mut start, mut end) = (None, None);
        let (mut pause, mut is_retry) = (Duration::ZERO, false);
        while let Some(first) =
            lagging_follower.next(&self.quota, || self.awaits(number, to, end)).await
        {
            let needed = first.min(self.groups.acknowledged(number, to).unwrap_or_default().next());
            lagging_follower.hold_from(Some(needed));
            hold.move_to(needed);
            if end != Some(first) {
                // Once the network may have lost it. Twice, its log is full: others' disks must not fill up for
                // that, nor be read all the time.
                let is_refused = start.replace(first) == Some(first);
                if !is_refused {
                    pause = Duration::ZERO;
                } else if pause == Duration::ZERO {
                    pause = PAUSE;
                } else {
                    drop(hold);
                    runtime::sleep(pause).await;
                    pause = REFUSAL_PAUSE_MAX.min(2 * pause);
                    hold = Hold::new(&self, number);
                }
            }
            if self.quota.is_blocked_by_pins() {
                hold = Hold::new(&self, number); // Clients go first.
            }
            let goes_on = end == Some(first) || self.has_entries(number, first);
            if goes_on && let Some(payloads) = self.read_entries(number, first).await {
                end = Some(LogIndex(first.0 + payloads.len() as u64));
                self.groups.step(number, Input::Recalled { to, after: first.previous(), payloads });
                continue;
            }
            drop(hold); // Who waits for its turn needs nothing yet.
            lagging_follower.hold_from(None);
            let turn = self.snapshot_turns.acquire().await;
            hold = Hold::new(&self, number);
            let is_installed = !planted(Bug::StateNeverSent)
                && self.snapshot_sender.send_state(number, to, is_retry).await;
            is_retry = !is_installed;
            drop(turn);
            if !is_installed {
                drop(hold);
                runtime::sleep(RETRY_PAUSE).await;
                hold = Hold::new(&self, number);
            }
            // Whoever was elected meanwhile may have asked for what it lacked before that.
            lagging_follower.clear_request();
            self.groups.step(number, Input::SnapshotEnded { to });
        }
        drop(hold);
        self.groups.forget_lagging_follower(number, to);
    }

    /// Whether a peer has yet to vouch for entries that it was sent, up to before `end`, and it costs little to wait.
    fn awaits(&self, number: u32, peer: ReplicaId, end: Option<LogIndex>) -> bool {
        let is_behind = end.is_some_and(|end| {
            self.groups.acknowledged(number, peer).is_some_and(|has| has.next() < end)
        });
        is_behind && self.peers.is_responsive(peer) && !self.quota.is_pressed_by_pins()
    }

    /// Whether the log has all entries from a slot on. A beginning is of no use if a state has to follow; and who has
    /// given up its keys to make room for that state would get them back.
    fn has_entries(&self, number: u32, first: LogIndex) -> bool {
        let (group, engine) = (self.groups.get(number), self.storage.engine());
        let mut before = None;
        let missing = group.core().status().first.0.saturating_sub(first.0); // The core has the rest.
        let segments = group
            .entry_locations()
            .locations_from(first)
            .take(missing as usize)
            .map(|place| place.segment);
        let mut segments = segments.filter(|segment| before.replace(*segment) != Some(*segment));
        segments.all(|segment| engine.has_segment(segment)) || planted(Bug::ReplayedInVain)
    }

    /// Entries out of the log, from a slot on. `None`: the first one is not there any more.
    async fn read_entries(&self, number: u32, first: LogIndex) -> Option<Vec<Payload>> {
        let _turn = self.recall_turns.acquire().await;
        let places = {
            let (group, engine) = (self.groups.get(number), self.storage.engine());
            let places = group.entry_locations().locations_from(first).take(RECALLED_COUNT_MAX);
            to_be_read(places.take_while(|place| engine.has_segment(place.segment)))
        };
        let (mut payloads, mut bytes) = (Vec::new(), 0);
        'reading: for some in places.chunks(READS_AHEAD_MAX) {
            let reads: Vec<_> = some.iter().map(|place| self.storage.begin_read(*place)).collect();
            for read in reads {
                let record = read.await.ok().and_then(Result::ok);
                let Some(payload) = record.and_then(entry::decode) else {
                    break 'reading; // It is damaged: what comes behind it is of no use.
                };
                bytes += payload_size(&payload);
                if RECALLED_BYTES_MAX < bytes && !payloads.is_empty() {
                    break 'reading;
                }
                payloads.push(payload);
            }
        }
        Some(payloads).filter(|payloads| !payloads.is_empty())
    }
}

impl<'a> Hold<'a> {
    /// Of all that the log has now.
    fn new(catch_up: &'a CatchUp, number: u32) -> Hold<'a> {
        let applied = catch_up.groups.get(number).machine().applied;
        let mut engine = catch_up.storage.engine_mut();
        Hold { catch_up, number, older: engine.pin(), newer: engine.pin(), applied }
    }

    /// Nothing before this slot is needed any more.
    fn move_to(&mut self, first: LogIndex) {
        if self.applied < first {
            let mut next = Hold::new(self.catch_up, self.number);
            std::mem::swap(&mut next.older, &mut self.newer);
            *self = next;
        }
    }
}

impl Drop for Hold<'_> {
    fn drop(&mut self) {
        let mut engine = self.catch_up.storage.engine_mut();
        engine.unpin(self.older);
        engine.unpin(self.newer);
    }
}

/// As many as one part can hold, by what they take in the log; one at least. What is asked of the disk is read,
/// wanted or not.
fn to_be_read(places: impl Iterator<Item = Location>) -> Vec<Location> {
    let mut bytes = 0;
    let fits = |place: &Location| {
        let is_first = bytes == 0;
        bytes += place.size as usize;
        is_first || bytes <= RECALLED_BYTES_MAX
    };
    places.take_while(fits).collect()
}

#[cfg(test)]
mod tests;
