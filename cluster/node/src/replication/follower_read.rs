//! Reads that a node answers though another one leads the shard.
//!
//! ```text
//!   read ──▶ was the state up to date lately enough? ──yes──────────────────▶ answer from it
//!                          │ no                                                  ▲
//!                          ▼                                                     │
//!            ask the leader how far it is ──▶ what is chosen, its time ──▶ apply up to there
//! ```
//!
//! The leader answers once its lease holds or a quorum has confirmed it (Ongaro 2014, §6.4): whatever anybody
//! was told before the question left is in the slots that it names. A question serves all reads that wait
//! when it leaves; who comes later waits for the next one. Whatever is in the way, the leader answers instead.
//!
//! **Invariant.** How old a state is counts from when the question *left*, on this node's own clocks: when
//! the leader looked, nobody here knows.

use std::cell::Cell;
use std::pin::pin;
use std::rc::Rc;
use std::time::Duration;

use evenkeel_core::consensus::{Ballot, Input, LogIndex, ReplicaId};
use evenkeel_runtime as runtime;
use evenkeel_wire::reply::Reply;
use tokio::sync::{Notify, oneshot};

use crate::api::NodeStatus;
use crate::command::{Request, Task};
use crate::context::NodeContext;
use crate::diagnostics::buggify::{BuggifyPoint, buggify};
use crate::diagnostics::bugs::{Bug, planted};
use crate::diagnostics::counters::count;
use crate::pipeline::PipelineOrder;
use crate::replication::evaluate::Evaluator;
use crate::replication::fetch::ValueFetcher;
use crate::replication::group::Group;
use crate::replication::groups::Groups;
use crate::state_machine::{Fetched, Moment};
use crate::transport::{Answer, Forwarder};

/// A read that could not be answered here within this asks the leader.
const PATIENCE: Duration = Duration::from_millis(250);

/// Questions to one leader at a time. With one, a read would wait for up to two answers under load; each more
/// shortens that, and makes the leader answer more often.
const QUESTION_COUNT_MAX: usize = 4;

/// Serves reads on a replica that does not lead the shard.
pub(crate) struct FollowerReads {
    context: Rc<NodeContext>,
    forwarder: Rc<Forwarder>,
    groups: Rc<Groups>,
    evaluator: Rc<Evaluator>,
    fetcher: Rc<ValueFetcher>,
    replica_reads: Cell<u64>,
    replica_reads_at_once: Cell<u64>,
    replica_questions: Cell<u64>,
}

/// How up to date a replica is, and who wants to know.
#[derive(Debug, Default)]
pub(crate) struct FollowerState {
    known: Option<Freshness>,
    /// Reads that the next question is for. They are told the leader's time.
    waiting: Vec<oneshot::Sender<u64>>,
    /// Questions under way.
    asking: usize,
    /// A read has waited in vain for this slot: while it is missing, none other does.
    missing: LogIndex,
    /// More has been applied.
    news: Rc<Notify>,
    /// When this replica last began or ceased to lead, on its monotonic clock: what it said meanwhile was by its
    /// own time.
    led_us: u64,
}

/// Everything that was acknowledged before this moment is applied here.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Freshness {
    asked: Moment,
    /// By the leader's clock it was this late then: so expiry is judged.
    time_ms: u64,
}

/// What a leader says of itself, in the integers of an array: ballot, slot, time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct ReadIndex {
    pub(crate) ballot: Ballot,
    /// Every slot up to here is chosen.
    pub(crate) chosen: LogIndex,
    /// The time by which it judges expiry.
    pub(super) time_ms: u64,
}

impl FollowerReads {
    pub(crate) fn new(
        context: &Rc<NodeContext>,
        forwarder: &Rc<Forwarder>,
        groups: &Rc<Groups>,
        evaluator: &Rc<Evaluator>,
        fetcher: &Rc<ValueFetcher>,
    ) -> Rc<FollowerReads> {
        Rc::new(FollowerReads {
            context: Rc::clone(context),
            forwarder: Rc::clone(forwarder),
            groups: Rc::clone(groups),
            evaluator: Rc::clone(evaluator),
            fetcher: Rc::clone(fetcher),
            replica_reads: Cell::default(),
            replica_reads_at_once: Cell::default(),
            replica_questions: Cell::default(),
        })
    }

    /// The time by which this replica may answer a read at once, if its client takes that.
    #[cold]
    pub(crate) fn time_as_replica(&self, group: &Group, order: &PipelineOrder) -> Option<u64> {
        let may = self.staleness_us_max() > 0 && order.reads_replicas();
        may.then(|| self.time_if_known(group, order.last_remote_reply_us())).flatten()
    }

    /// A read was answered at once.
    #[cold]
    pub(crate) fn count_local_read(&self) {
        count(&self.replica_reads);
        count(&self.replica_reads_at_once);
    }

    /// Answers a read as a replica. `last_remote_reply_us`: when its client was last answered by a leader elsewhere.
    /// `None`: something is in the way, and the leader must be asked.
    pub(crate) async fn read_as_replica(
        self: &Rc<Self>,
        request: &Request,
        last_remote_reply_us: u64,
        deadline_us: u64,
    ) -> Option<Reply> {
        // At most half of what is left: the other half is the leader's.
        let left_us = deadline_us.saturating_sub(runtime::clock::monotonic_us()) / 2;
        let reading = pin!(self.read_up_to_date(request, last_remote_reply_us));
        runtime::timeout(PATIENCE.min(Duration::from_micros(left_us)), reading).await.ok()?
    }

    async fn read_up_to_date(
        self: &Rc<Self>,
        request: &Request,
        last_remote_reply_us: u64,
    ) -> Option<Reply> {
        let known = self.time_if_known(&self.groups.get(request.group), last_remote_reply_us);
        let time_ms = match known {
            Some(time_ms) => time_ms,
            None if planted(Bug::ReplicaAsksNobody) => 0,
            None => self.next_question(request.group)?.await.ok()?,
        };
        let mut fetched = Fetched::default();
        let reply = loop {
            let missing = {
                let group = self.groups.get(request.group);
                if is_unsettled(&group) || group.is_missing_accepted_entries() {
                    return None; // What it had is gone, or will be.
                }
                // Never earlier than what is applied says that it is.
                let now_ms = time_ms.max(group.machine.time_ms);
                match self.evaluator.read(&group, request, &fetched, now_ms) {
                    Ok(reply) => break reply?,
                    Err(missing) => missing,
                }
            };
            self.fetcher.fetch(missing, &mut fetched).await.ok()?;
        };
        self.evaluator.record_access(request, &fetched);
        if known.is_some() {
            self.count_local_read();
        } else {
            count(&self.replica_reads);
        }
        Some(reply)
    }

    fn time_if_known(&self, group: &Group, last_remote_reply_us: u64) -> Option<u64> {
        match self.staleness_us_max() {
            _ if is_unsettled(group) => None,
            0 => None,
            age_us_max => {
                let time_ms =
                    group.following.time_within(Moment::now(), age_us_max, last_remote_reply_us)?;
                Some(time_ms.max(group.machine.time_ms)) // An entry may have said that it is later.
            }
        }
    }

    /// What may be so old by true time must be younger by a clock that may be slow.
    fn staleness_us_max(&self) -> u64 {
        let allowed_us = self.context.config().replica_staleness_max.as_micros() as u64;
        let drift_ppm = u64::from(self.context.config().timing.drift_ppm);
        allowed_us - allowed_us.saturating_mul(drift_ppm).div_ceil(1_000_000).min(allowed_us)
    }

    /// Has the leader asked as soon as possible. The answer is its time, once all that it had by then is
    /// applied here; there is none if something is in the way.
    fn next_question(self: &Rc<Self>, number: u32) -> Option<oneshot::Receiver<u64>> {
        let mut group = self.groups.get_mut(number);
        let is_behind = group.installing || group.machine.applied < group.following.missing;
        if is_behind || group.leader().is_none() {
            return None;
        }
        let (sender, receiver) = oneshot::channel();
        let following = &mut group.following;
        following.waiting.push(sender);
        if following.asking < QUESTION_COUNT_MAX {
            following.asking += 1;
            drop(runtime::spawn(Rc::clone(self).ask_while_wanted(number)));
        }
        Some(receiver)
    }

    /// One question after the other, for as long as there are reads that wait for one.
    async fn ask_while_wanted(self: Rc<Self>, number: u32) {
        loop {
            let (leader, mut readers) = {
                let mut group = self.groups.get_mut(number);
                let mut readers = std::mem::take(&mut group.following.waiting);
                readers.retain(|reader| !reader.is_closed());
                match group.leader() {
                    Some(leader) if !readers.is_empty() => (leader, readers),
                    Some(_) | None => {
                        group.following.asking -= 1;
                        return; // Whoever waits hears that nobody was asked.
                    }
                }
            };
            let asked_us = runtime::clock::monotonic_us();
            if let Some(time_ms) = self.catch_up(number, leader).await {
                if 1 < readers.len() && buggify(BuggifyPoint::FirstReaderTimesOut) {
                    readers.remove(0);
                    // Until it has heard from the leader, about.
                    let took_us = runtime::clock::monotonic_us() - asked_us;
                    runtime::sleep(Duration::from_micros(took_us + took_us / 8)).await;
                }
                for reader in readers {
                    let _gone = reader.send(time_ms);
                }
            }
        }
    }

    /// Asks the leader how far it is, and applies all that. `None`: it did not answer, or that took too long.
    async fn catch_up(&self, number: u32, leader: ReplicaId) -> Option<u64> {
        count(&self.replica_questions);
        let asked = Moment::now();
        let request = Request::new(number, Task::Progress);
        let deadline_us = asked.monotonic_us + PATIENCE.as_micros() as u64;
        let Answer::Reply(reply) = self.forwarder.forward(leader, &request, deadline_us).await
        else {
            return None;
        };
        let ReadIndex { ballot, chosen, time_ms } = ReadIndex::read(&reply)?;
        self.groups.step(number, Input::Chosen { ballot, upto: chosen });
        let applied = pin!(self.applied(number, chosen));
        let in_time = runtime::timeout(PATIENCE, applied).await.is_ok();
        let following = &mut self.groups.get_mut(number).following;
        if in_time {
            following.learn(Freshness { asked, time_ms });
        } else {
            following.missing = chosen;
        }
        in_time.then_some(time_ms)
    }

    /// Ends when this replica has applied what is up to there.
    async fn applied(&self, number: u32, slot: LogIndex) {
        loop {
            let news = {
                let group = self.groups.get(number);
                if slot <= group.machine.applied || planted(Bug::ReplicaReadsEarly) {
                    return;
                }
                Rc::clone(&group.following.news)
            };
            news.notified().await;
        }
    }

    /// Fills in this module's fields of the node's status.
    pub(crate) fn report(&self, status: &mut NodeStatus) {
        status.replica_reads = self.replica_reads.get();
        status.replica_reads_at_once = self.replica_reads_at_once.get();
        status.replica_questions = self.replica_questions.get();
    }
}

impl FollowerState {
    /// Something was applied.
    pub(crate) fn has_moved(&self) {
        if 1 < Rc::strong_count(&self.news) {
            self.news.notify_waiters(); // Who waits has a clone.
        }
    }

    /// What this replica had is gone.
    pub(crate) fn forget(&mut self) {
        self.known = None;
    }

    /// This replica begins or ceases to lead.
    pub(crate) fn note_leadership_change(&mut self) {
        self.led_us = runtime::clock::monotonic_us();
    }

    /// The leader's time as of the newest question that was answered, if that is less than `age_us_max` ago and
    /// later than `last_remote_reply_us`.
    fn time_within(&self, now: Moment, age_us_max: u64, last_remote_reply_us: u64) -> Option<u64> {
        let Freshness { asked, time_ms } = self.known?;
        let is_young = now.since_us(asked) < age_us_max || planted(Bug::ReplicaNeverStale);
        let said_us = last_remote_reply_us.max(self.led_us);
        let unsays = asked.monotonic_us <= said_us && !planted(Bug::ReplicaUnsays);
        (is_young && !unsays).then_some(time_ms)
    }

    fn learn(&mut self, known: Freshness) {
        let newest = self.known.map_or(0, |known| known.asked.monotonic_us);
        if newest <= known.asked.monotonic_us {
            self.known = Some(known); // Answers may overtake each other.
        }
    }
}

impl ReadIndex {
    pub(crate) fn read(reply: &Reply) -> Option<ReadIndex> {
        let Reply::Array(parts) = reply else { return None };
        let [
            Reply::Integer(round),
            Reply::Integer(replica),
            Reply::Integer(chosen),
            Reply::Integer(time_ms),
        ] = parts[..]
        else {
            return None;
        };
        Some(ReadIndex {
            ballot: Ballot { round: round as u64, replica: ReplicaId(replica as u64) },
            chosen: LogIndex(chosen as u64),
            time_ms: time_ms as u64,
        })
    }

    pub(super) fn reply(self) -> Reply {
        let ReadIndex { ballot, chosen, time_ms } = self;
        let numbers = [ballot.round, ballot.replica.0, chosen.0, time_ms];
        Reply::Array(numbers.into_iter().map(|number| Reply::Integer(number as i64)).collect())
    }
}

/// Its keys come and go: they are neither the old state nor the new one.
fn is_unsettled(group: &Group) -> bool {
    group.installing && !planted(Bug::ReplicaHalfInstalled)
}

#[cfg(test)]
mod tests;
