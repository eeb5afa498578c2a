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

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;

use evenkeel_core::consensus::{Consensus, Input, Payload, ReplicaId, Slot};
use evenkeel_engine::{Location, Pin};
use evenkeel_runtime as runtime;
use tokio::sync::Notify;

use crate::bugs::{Bug, planted};
use crate::entry;
use crate::group::Group;
use crate::node::Node;
use crate::outbox::payload_size;

/// So many states a node sends at a time. Who lost its disk lacks those of all shards: one after the other
/// each is there soon, and little is written meanwhile.
pub(crate) const SNAPSHOT_COUNT_MAX: usize = 2;
/// For so many groups a node reads entries back at a time: who was away lacks those of all shards.
pub(crate) const RECALL_COUNT_MAX: usize = 4;
/// What is read back at a time: so many entries, and so many bytes, unless one has more.
const RECALLED_COUNT_MAX: usize = 1_024;
const RECALLED_BYTES_MAX: usize = 1024 * 1024;
/// So many of them side by side: reads for clients must find the disk free.
const READS_AHEAD_MAX: usize = 16;
/// Who has lacked nothing for so long has caught up, or has gone.
const IDLE_MAX: Duration = Duration::from_secs(1);
/// Who has not said yet that it has what it was sent is waited for so long: the core asks for nothing more until then.
const SILENCE_MAX: Duration = Duration::from_secs(30);
/// How often it is looked whether the log can afford to hold back what is lacking.
const PAUSE: Duration = Duration::from_millis(100);
/// The longest of the pauses for who does not take what it lacks, each twice as long as the one before.
const REFUSAL_PAUSE_MAX: Duration = Duration::from_millis(3_200);
/// After a snapshot that was not taken.
const RETRY_PAUSE: Duration = Duration::from_millis(250);

/// A peer that lacks what the core has no more.
#[derive(Default)]
pub(crate) struct Laggard {
    /// The first slot that it lacks, until somebody sees to it.
    first: Cell<Option<Slot>>,
    /// From this slot on it will need all entries.
    held: Cell<Option<Slot>>,
    news: Notify,
}

impl Laggard {
    fn lacks(&self, first: Slot) {
        self.first.set(Some(first));
        // What was sent may be lost, and is asked for once more.
        self.held.set(Some(self.held.get().map_or(first, |held| held.min(first))));
        self.news.notify_one();
    }

    /// It is being sent what was there at a slot.
    pub(crate) fn takes_state(&self, slot: Slot) {
        self.held.set(Some(slot.next()));
    }

    pub(crate) fn held(&self) -> Option<Slot> {
        self.held.get().filter(|_| !planted(Bug::StateIsNeverEnough))
    }

    /// What it lacks next. `None`: nothing for a while, or nobody can afford to wait for it.
    async fn next(&self, node: &Node, is_behind: impl Fn() -> bool) -> Option<Slot> {
        let mut idle = Duration::ZERO;
        let is_patient = |idle| idle < IDLE_MAX || idle < SILENCE_MAX && is_behind();
        while self.first.get().is_none() && is_patient(idle) && !node.is_starved() {
            let news = runtime::timeout(PAUSE, self.news.notified()).await;
            idle += if news.is_ok() { Duration::ZERO } else { PAUSE };
        }
        self.first.take()
    }
}

/// Keeps in the log what a laggard of one group lacks, and no more than as much again of what it has got: one pin for
/// all the time that it lags would keep everything that any shard writes meanwhile.
struct Hold<'a> {
    node: &'a Node,
    number: u32,
    older: Pin,
    /// Holds all entries behind `applied`.
    newer: Pin,
    applied: Slot,
}

impl<'a> Hold<'a> {
    /// Of all that the log has now.
    fn new(node: &'a Node, number: u32) -> Hold<'a> {
        let applied = node.groups[number as usize].borrow().machine.applied;
        let mut engine = node.engine.borrow_mut();
        Hold { node, number, older: engine.pin(), newer: engine.pin(), applied }
    }

    /// Nothing before this slot is needed any more.
    fn move_to(&mut self, first: Slot) {
        if self.applied < first {
            let mut next = Hold::new(self.node, self.number);
            std::mem::swap(&mut next.older, &mut self.newer);
            *self = next;
        }
    }
}

impl Drop for Hold<'_> {
    fn drop(&mut self) {
        let mut engine = self.node.engine.borrow_mut();
        engine.unpin(self.older);
        engine.unpin(self.newer);
    }
}

impl Node {
    /// The core has no more what this peer lacks, from a slot on.
    pub(crate) fn help_laggard(self: &Rc<Node>, group: &mut Group, to: ReplicaId, first: Slot) {
        if let Some(laggard) = group.laggards.get(&to) {
            return laggard.lacks(first);
        }
        let laggard = Rc::new(Laggard::default());
        laggard.lacks(first);
        group.laggards.insert(to, Rc::clone(&laggard));
        drop(runtime::spawn(Rc::clone(self).bring_up_to_date(group.number, to, laggard)));
    }

    async fn bring_up_to_date(self: Rc<Node>, number: u32, to: ReplicaId, laggard: Rc<Laggard>) {
        let mut hold = Hold::new(&self, number);
        // Where it began to ask, and where it will go on if all that was read arrives.
        let (mut start, mut end) = (None, None);
        let (mut pause, mut is_retry) = (Duration::ZERO, false);
        while let Some(first) = laggard.next(&self, || self.awaits(number, to, end)).await {
            let needed = first.min(self.vouched(number, to).unwrap_or_default().next());
            laggard.held.set(Some(needed));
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
            if self.is_starved() {
                hold = Hold::new(&self, number); // Clients go first.
            }
            let goes_on = end == Some(first) || self.has_entries(number, first);
            if goes_on && let Some(payloads) = self.read_entries(number, first).await {
                end = Some(Slot(first.0 + payloads.len() as u64));
                self.step(number, Input::Recalled { to, after: first.previous(), payloads });
                continue;
            }
            drop(hold); // Who waits for its turn needs nothing yet.
            laggard.held.set(None);
            let turn = self.snapshot_turns.acquire().await;
            hold = Hold::new(&self, number);
            let is_installed =
                !planted(Bug::StateNeverSent) && self.hand_over_state(number, to, is_retry).await;
            is_retry = !is_installed;
            drop(turn);
            if !is_installed {
                drop(hold);
                runtime::sleep(RETRY_PAUSE).await;
                hold = Hold::new(&self, number);
            }
            // Whoever was elected meanwhile may have asked for what it lacked before that.
            laggard.first.set(None);
            self.step(number, Input::SnapshotEnded { to });
        }
        drop(hold);
        let mut group = self.groups[number as usize].borrow_mut();
        group.laggards.remove(&to);
        if group.laggards.is_empty() {
            group.history.release(self.history_max());
        }
    }

    /// Whether a peer has yet to vouch for entries that it was sent, up to before `end`, and it costs little to wait.
    fn awaits(&self, number: u32, peer: ReplicaId, end: Option<Slot>) -> bool {
        let is_behind =
            end.is_some_and(|end| self.vouched(number, peer).is_some_and(|has| has.next() < end));
        is_behind && self.peers.is_heard(peer) && !self.is_held_up()
    }

    /// Up to where a peer's disk has all entries of a group that this node leads. `None`: it leads nobody of that name.
    fn vouched(&self, number: u32, peer: ReplicaId) -> Option<Slot> {
        let progress = self.groups[number as usize].borrow().core.status().progress;
        let vouched = progress.into_iter().find(|(replica, _)| *replica == peer);
        vouched.map(|(_, vouched)| vouched)
    }

    /// If the histories of all groups with laggards have more than so many places, the longest is given up: without its
    /// beginning none of it is of use.
    pub(crate) fn bound_histories(&self, count_max: usize) {
        let lagging = || self.groups.iter().filter(|group| !group.borrow().laggards.is_empty());
        let len = |group: &&RefCell<Group>| group.borrow().history.len();
        if count_max < lagging().map(|group| len(&group)).sum() {
            let mut group = lagging().max_by_key(len).expect("one has places").borrow_mut();
            group.laggards.values().for_each(|laggard| laggard.held.set(None));
            group.history.release(self.history_max());
        }
    }

    /// Of so many entries of each group it is remembered where they are.
    pub(crate) fn history_max(&self) -> usize {
        self.config.history_max / self.groups.len()
    }

    /// Whether the log has all entries from a slot on. A beginning is of no use if a state has to follow; and who has
    /// given up its keys to make room for that state would get them back.
    fn has_entries(&self, number: u32, first: Slot) -> bool {
        let (group, engine) = (self.groups[number as usize].borrow(), self.engine.borrow());
        let mut before = None;
        let lacking = group.core.status().first.0.saturating_sub(first.0); // The core has the rest.
        let segments =
            group.history.places_from(first).take(lacking as usize).map(|place| place.segment);
        let mut segments = segments.filter(|segment| before.replace(*segment) != Some(*segment));
        segments.all(|segment| engine.has_segment(segment)) || planted(Bug::ReplayedInVain)
    }

    /// Entries out of the log, from a slot on. `None`: the first one is not there any more.
    async fn read_entries(&self, number: u32, first: Slot) -> Option<Vec<Payload>> {
        let _turn = self.recall_turns.acquire().await;
        let places = {
            let (group, engine) = (self.groups[number as usize].borrow(), self.engine.borrow());
            let places = group.history.places_from(first).take(RECALLED_COUNT_MAX);
            to_be_read(places.take_while(|place| engine.has_segment(place.segment)))
        };
        let (mut payloads, mut bytes) = (Vec::new(), 0);
        'reading: for some in places.chunks(READS_AHEAD_MAX) {
            let reads: Vec<_> = some.iter().map(|place| self.begin_read(*place)).collect();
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
mod tests {
    use evenkeel_core::placement::slots;
    use evenkeel_engine::disk::memory::MemoryDisk;
    use evenkeel_wire::reply::Reply;

    use super::*;
    use crate::common;

    #[test]
    fn no_more_is_read_than_a_part_holds() {
        let count =
            |size| to_be_read([Location { segment: 1, offset: 0, size }; 16].into_iter()).len();
        assert_eq!([100, 300_000, 1 << 20, 2 << 20].map(count), [16, 3, 1, 1]);
    }
    use crate::config::NodeConfig;

    /// Goal: what a node holds for laggards does not grow with the number of its groups, and no more of them pay for that
    /// than must. Method: two shards with somebody who needs everything.
    #[test]
    fn the_longest_history_is_given_up() {
        runtime::block_on(async {
            let config = NodeConfig { history_max: 0, ..common::config(&common::cluster(1, 2), 0) };
            let node = Node::start(config, Box::new(MemoryDisk::new())).await.unwrap();
            common::serving(&[&node]).await;
            let set = async |number: u32, count| {
                let mut keys = (0..).map(|key| format!("{key}"));
                let key = keys.find(|key| node.group_of(slots::slot(key.as_bytes())) == number);
                for _ in 0..count {
                    common::run(&node, &["SET", key.as_ref().unwrap(), "v"]).await;
                }
            };
            for (number, count) in [(1, 10), (2, 20)] {
                set(number, 1).await; // Its session is open.
                let laggard = Rc::new(Laggard::default());
                laggard.takes_state(node.groups[number as usize].borrow().machine.applied);
                node.groups[number as usize].borrow_mut().laggards.insert(ReplicaId(9), laggard);
                set(number, count).await;
            }
            let lens = || [1, 2].map(|number| node.groups[number].borrow().history.len());
            node.bound_histories(30);
            assert_eq!(lens(), [10, 20]);
            node.bound_histories(29);
            set(2, 5).await;
            assert_eq!(lens(), [10, 0]);
        });
    }

    /// Goal: who lags all the time holds back what it lacks, and not all that was written since it began to. Method: one
    /// key is written over and over, by rounds that end with a checkpoint; the laggard is one round behind.
    #[test]
    fn what_a_laggard_has_got_is_given_back() {
        runtime::block_on(async {
            let mut config = common::config(&common::cluster(1, 1), 0);
            config.engine.segment_size = 64 << 10;
            let node = Node::start(config, Box::new(MemoryDisk::new())).await.unwrap();
            common::serving(&[&node]).await;
            let (mut hold, value) = (Hold::new(&node, 1), "v".repeat(40 << 10));
            let next = || node.groups[1].borrow().machine.applied.next();
            let mut held_max = 0;
            for _ in 0..12 {
                let first = next();
                // Each takes a segment; eight of them are a reason to give some back.
                while next().0 < first.0 + 12 || 8 <= node.engine.borrow().segments().count() {
                    assert_eq!(common::run(&node, &["SET", "key", &value]).await, Reply::OK);
                    runtime::sleep(Duration::from_millis(10)).await;
                    assert!(next().0 < 2_000, "nothing is given up");
                }
                hold.move_to(first);
                assert!(node.read_entries(1, first).await.is_some(), "it lacks this");
                held_max = held_max.max(node.engine.borrow().leaving_count() as u64);
            }
            assert!((1..next().0 / 2).contains(&held_max), "{held_max} segments of {:?}", next());
        });
    }
}
