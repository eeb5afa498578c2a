//! Serves reads on a follower, with ReadIndex (Ongaro 2014, §6.4) or within a staleness bound.
//!
//! ```text
//!   read ──▶ is the state within the staleness bound? ──yes─────────────────▶ serve from it
//!                          │ no                                                  ▲
//!                          ▼                                                     │
//!             query the leader ──▶ its commit index and time ──▶ apply up to that index
//! ```
//!
//! The leader answers a query once its lease holds or a quorum has confirmed it, so the index
//! covers every write that was acknowledged before the query was sent. One query serves all reads
//! that are waiting when it is sent, and later reads wait for the next one. On any failure the read
//! falls back to the leader.
//!
//! **Invariant.** The age of the state is measured on this node's clocks from when the query was
//! *sent*, because the follower cannot know when the leader handled it.

use std::cell::Cell;
use std::pin::pin;
use std::rc::Rc;
use std::time::Duration;

use evenkeel_core::consensus::{Ballot, Input, LogIndex, ReplicaId};
use evenkeel_core::planted::PlantedBug;
use evenkeel_runtime as runtime;
use evenkeel_wire::reply::Reply;
use tokio::sync::{Notify, oneshot};

use crate::api::NodeStatus;
use crate::context::NodeContext;
use crate::diagnostics::buggify::{BuggifyPoint, buggify};
use crate::diagnostics::counters::count;
use crate::replication::evaluate::Evaluator;
use crate::replication::fetch::ValueFetcher;
use crate::replication::group::Group;
use crate::replication::groups::Groups;
use crate::request::pipeline::PipelineOrder;
use crate::state_machine::{Fetched, Moment};
use crate::task::{Request, Task};
use crate::transport::{ForwardResult, Forwarder};

/// A read that the follower cannot serve within this time falls back to the leader.
const FOLLOWER_READ_TIMEOUT: Duration = Duration::from_millis(250);

/// Maximum number of queries in flight per group. With one, a read under load would wait for up to
/// two round trips. More queries shorten the wait but add load on the leader.
const QUERY_COUNT_MAX: usize = 4;

/// Serves reads on a replica that does not lead the shard.
#[derive(evenkeel_derive::Tables)]
pub(crate) struct FollowerReads {
    context: Rc<NodeContext>,
    forwarder: Rc<Forwarder>,
    groups: Rc<Groups>,
    evaluator: Rc<Evaluator>,
    fetcher: Rc<ValueFetcher>,
    replica_reads: Cell<u64>,
    replica_reads_at_once: Cell<u64>,
    read_index_requests: Cell<u64>,
}

/// How fresh a follower's state is, and the reads that wait for it to be fresher.
#[derive(Debug, Default, evenkeel_derive::Tables)]
pub(crate) struct FollowerState {
    /// From the most recently sent query that has completed.
    freshness: Option<Freshness>,
    /// Reads that wait for the next query. Each receives the leader's time.
    waiting: Vec<oneshot::Sender<u64>>,
    /// Number of running query tasks.
    queries_in_flight: usize,
    /// A read index that this replica failed to reach in time. Until it is applied, reads go
    /// straight to the leader.
    missed_index: LogIndex,
    /// Notified when the applied index advances.
    applied_notify: Rc<Notify>,
    /// When this replica last won or lost leadership, on the monotonic clock. As leader it served
    /// reads by its own time, so the result of an earlier query could contradict those replies.
    leadership_changed_us: u64,
}

/// The result of a query: every write that was acknowledged before `sent_at` is applied here.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Freshness {
    sent_at: Moment,
    /// The leader's time in its answer. Reads judge expiry by it.
    time_ms: u64,
}

/// The leader's answer to `Task::ReadIndex`. It is sent as an array of four integers: ballot round,
/// ballot replica, commit index and time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct ReadIndex {
    pub(crate) ballot: Ballot,
    /// All entries up to this index are committed.
    pub(crate) commit: LogIndex,
    /// The time by which the leader judges expiry.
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
            read_index_requests: Cell::default(),
        })
    }

    /// Serves a read on this follower. Returns `None` if the read must go to the leader.
    ///
    /// `last_remote_reply_us` is when a leader on another node last replied to the client. The read
    /// sees no state older than that reply.
    pub(crate) async fn try_follower_read(
        self: &Rc<Self>,
        request: &Request,
        last_remote_reply_us: u64,
    ) -> Option<Reply> {
        // Leave at least half of the request timeout for the fallback to the leader.
        let timeout = FOLLOWER_READ_TIMEOUT.min(self.context.config().request_timeout / 2);
        let reading = pin!(self.read_when_fresh(request, last_remote_reply_us));
        runtime::timeout(timeout, reading).await.ok()?
    }

    /// Returns the time at which to evaluate a read if this follower may serve it without a query:
    /// the client has sent `READONLY`, and the state is within the staleness bound.
    #[cold]
    pub(crate) fn stale_read_time_ms(&self, group: &Group, order: &PipelineOrder) -> Option<u64> {
        let is_allowed = self.staleness_us_max() > 0 && order.reads_replicas();
        is_allowed.then(|| self.time_if_fresh(group, order.last_remote_reply_us())).flatten()
    }

    /// Counts a follower read that needed no query.
    #[cold]
    pub(crate) fn count_local_read(&self) {
        count(&self.replica_reads);
        count(&self.replica_reads_at_once);
    }

    /// Fills in this module's fields of the node's status.
    pub(crate) fn report(&self, status: &mut NodeStatus) {
        status.replica_reads = self.replica_reads.get();
        status.replica_reads_at_once = self.replica_reads_at_once.get();
        status.read_index_requests = self.read_index_requests.get();
    }

    async fn read_when_fresh(
        self: &Rc<Self>,
        request: &Request,
        last_remote_reply_us: u64,
    ) -> Option<Reply> {
        let fresh_time_ms =
            self.time_if_fresh(&self.groups.get(request.group), last_remote_reply_us);
        let time_ms = match fresh_time_ms {
            Some(time_ms) => time_ms,
            None if PlantedBug::ReadIndexSkipped.is_planted() => 0,
            None => self.join_next_query(request.group)?.await.ok()?,
        };

        let mut fetched = Fetched::default();
        let reply = loop {
            let missing = {
                let group = self.groups.get(request.group);
                if is_half_installed(&group) || group.is_missing_accepted_entries() {
                    return None; // The keys are being replaced, or were discarded or lost.
                }
                // Never evaluate at a time before that of an applied entry.
                let now_ms = time_ms.max(group.machine.time_ms);
                let read = || self.evaluator.read(&group, request, &fetched, now_ms);
                match self.context.long_work().run(read)? {
                    Ok(reply) => break reply?,
                    Err(missing) => missing,
                }
            };
            self.fetcher.fetch(request.group, missing, &mut fetched).await.ok()?;
        };

        self.evaluator.record_access(request, &fetched);
        if fresh_time_ms.is_some() {
            self.count_local_read();
        } else {
            count(&self.replica_reads);
        }
        Some(reply)
    }

    /// Returns the time at which to evaluate a read, or `None` if the state is not fresh enough.
    fn time_if_fresh(&self, group: &Group, last_remote_reply_us: u64) -> Option<u64> {
        match self.staleness_us_max() {
            _ if is_half_installed(group) => None,
            0 => None,
            age_us_max => {
                let time_ms = group.follower_state.time_within(
                    Moment::now(),
                    age_us_max,
                    last_remote_reply_us,
                )?;
                Some(time_ms.max(group.machine.time_ms)) // An applied entry may have a later time.
            }
        }
    }

    /// Returns the staleness bound, reduced by the maximum clock drift because the local clock may
    /// run slow.
    fn staleness_us_max(&self) -> u64 {
        let allowed_us = self.context.config().replica_staleness_max.as_micros() as u64;
        let drift_ppm = u64::from(self.context.config().timing.drift_ppm);
        allowed_us - allowed_us.saturating_mul(drift_ppm).div_ceil(1_000_000).min(allowed_us)
    }

    /// Registers a read for the next query. The receiver gets the leader's time once the read index
    /// is applied, and is closed if the query fails.
    ///
    /// Returns `None` if this replica is too far behind or knows no leader.
    fn join_next_query(self: &Rc<Self>, number: u32) -> Option<oneshot::Receiver<u64>> {
        let mut group = self.groups.get_mut(number);
        let is_behind =
            group.installing || group.machine.applied < group.follower_state.missed_index;
        if is_behind || group.leader().is_none() {
            return None;
        }
        let (sender, receiver) = oneshot::channel();
        let follower_state = &mut group.follower_state;
        follower_state.waiting.push(sender);
        if follower_state.queries_in_flight < QUERY_COUNT_MAX {
            follower_state.queries_in_flight += 1;
            drop(runtime::spawn(Rc::clone(self).run_queries(number)));
        }
        Some(receiver)
    }

    /// Sends one query after another for as long as reads are waiting.
    async fn run_queries(self: Rc<Self>, number: u32) {
        loop {
            let (leader, mut readers) = {
                let mut group = self.groups.get_mut(number);
                let mut readers = std::mem::take(&mut group.follower_state.waiting);
                readers.retain(|reader| !reader.is_closed());
                match group.leader() {
                    Some(leader) if !readers.is_empty() => (leader, readers),
                    Some(_) | None => {
                        group.follower_state.queries_in_flight -= 1;
                        return; // Dropping the senders makes the reads fall back to the leader.
                    }
                }
            };
            let sent_us = runtime::clock::monotonic_us();
            if let Some(time_ms) = self.query_leader(number, leader).await {
                if 1 < readers.len() && buggify(BuggifyPoint::FirstReaderTimesOut) {
                    readers.remove(0);
                    // Roughly the time that the dropped read needs to reach the leader.
                    let took_us = runtime::clock::monotonic_us() - sent_us;
                    runtime::sleep(Duration::from_micros(took_us + took_us / 8)).await;
                }
                for reader in readers {
                    let _gone = reader.send(time_ms);
                }
            }
        }
    }

    /// Queries the leader, waits until its read index is applied, and returns its time. Returns
    /// `None` if the query fails or either step times out.
    async fn query_leader(&self, number: u32, leader: ReplicaId) -> Option<u64> {
        count(&self.read_index_requests);
        let sent_at = Moment::now();
        let request = Request::new(number, Task::ReadIndex);
        let deadline_us = sent_at.monotonic_us + FOLLOWER_READ_TIMEOUT.as_micros() as u64;
        let ForwardResult::Reply(reply) =
            self.forwarder.forward(leader, &request, deadline_us).await
        else {
            return None;
        };
        let ReadIndex { ballot, commit: chosen, time_ms } = ReadIndex::decode(&reply)?;
        self.groups.step(number, Input::Chosen { ballot, upto: chosen });
        let applied = pin!(self.wait_for_applied(number, chosen));
        let in_time = runtime::timeout(FOLLOWER_READ_TIMEOUT, applied).await.is_ok();
        let follower_state = &mut self.groups.get_mut(number).follower_state;
        if in_time {
            follower_state.record(Freshness { sent_at, time_ms });
        } else {
            follower_state.missed_index = chosen;
        }
        in_time.then_some(time_ms)
    }

    /// Waits until this replica has applied `index`.
    async fn wait_for_applied(&self, number: u32, index: LogIndex) {
        loop {
            let applied_notify = {
                let group = self.groups.get(number);
                if index <= group.machine.applied || PlantedBug::ReplicaReadsEarly.is_planted() {
                    return;
                }
                Rc::clone(&group.follower_state.applied_notify)
            };
            applied_notify.notified().await;
        }
    }
}

impl FollowerState {
    /// Wakes the tasks that wait for the applied index to advance.
    pub(crate) fn on_applied(&self) {
        if 1 < Rc::strong_count(&self.applied_notify) {
            self.applied_notify.notify_waiters(); // Each waiting task holds a clone.
        }
    }

    /// Forgets the last query, after the replica has discarded its data.
    pub(crate) fn clear_freshness(&mut self) {
        self.freshness = None;
    }

    /// Records that this replica has won or lost leadership.
    pub(crate) fn note_leadership_change(&mut self) {
        self.leadership_changed_us = runtime::clock::monotonic_us();
    }

    /// Returns the leader's time from the last query, if that query was sent less than `age_us_max`
    /// ago, after `last_remote_reply_us` and after the last leadership change.
    fn time_within(&self, now: Moment, age_us_max: u64, last_remote_reply_us: u64) -> Option<u64> {
        let Freshness { sent_at, time_ms } = self.freshness?;
        let is_fresh =
            now.since_us(sent_at) < age_us_max || PlantedBug::ReplicaNeverStale.is_planted();
        let last_reply_us = last_remote_reply_us.max(self.leadership_changed_us);
        let predates_reply =
            sent_at.monotonic_us <= last_reply_us && !PlantedBug::ReplicaReadRegresses.is_planted();
        (is_fresh && !predates_reply).then_some(time_ms)
    }

    fn record(&mut self, freshness: Freshness) {
        let newest = self.freshness.map_or(0, |freshness| freshness.sent_at.monotonic_us);
        if newest <= freshness.sent_at.monotonic_us {
            self.freshness = Some(freshness); // Answers can arrive out of order.
        }
    }
}

impl ReadIndex {
    pub(crate) fn decode(reply: &Reply) -> Option<ReadIndex> {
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
            commit: LogIndex(chosen as u64),
            time_ms: time_ms as u64,
        })
    }

    pub(super) fn encode(self) -> Reply {
        let ReadIndex { ballot, commit: chosen, time_ms } = self;
        let numbers = [ballot.round, ballot.replica.0, chosen.0, time_ms];
        Reply::Array(numbers.into_iter().map(|number| Reply::Integer(number as i64)).collect())
    }
}

/// Whether the group's keys are being replaced, so that they are neither the old state nor the new
/// one.
fn is_half_installed(group: &Group) -> bool {
    group.installing && !PlantedBug::ReplicaHalfInstalled.is_planted()
}

#[cfg(test)]
mod tests;
