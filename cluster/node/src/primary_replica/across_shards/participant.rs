//! The transactions that hold locks on this node, and what becomes of them when a coordinator or a shard is
//! lost.

use std::collections::{BTreeMap, BTreeSet};

use evenkeel_core::consensus::ReplicaId;
use evenkeel_core::placement::catalog::ShardId;
use evenkeel_core::planted::PlantedBug;
use evenkeel_core::primary_replica::{Input, Process};
use evenkeel_core::probes::Probe;
use evenkeel_runtime::clock::wall_ms;
use evenkeel_wire::error::ErrorKind;
use evenkeel_wire::peer::primary_replica::Entry;
use evenkeel_wire::reply::Reply;

use super::step::{Action, Part, Step};
use crate::api::TransactionStatus;
use crate::context::now;
use crate::diagnostics::counters::count;
use crate::encoding::transaction::TransactionId;
use crate::primary_replica::PrimaryReplica;
use crate::primary_replica::keyspace::Keyspace;
use crate::primary_replica::locks::KeyId;
use crate::primary_replica::primary::unanswered;
use crate::primary_replica::uncommitted::{Recipient, SharedRecipient};
use crate::primary_replica::waiting::Refusal;
use crate::primary_replica::work::Work;
use crate::task::step::conflict;

/// A coordinator counts as lost after this many ticks without a step. A relay begins sooner.
const IDLE_TICKS_MAX: u32 = 30;
/// The same if keys are marked and the coordinator is running. It repeats an outcome for as long.
pub(super) const MARKED_TICKS_MAX: u32 = 300;

/// The state for one keyspace.
#[derive(Default, evenkeel_derive::Tables)]
pub(crate) struct Participations {
    all: BTreeMap<TransactionId, Participation>,
    /// One of them has an outcome that a shard could not take yet.
    has_unfinished: bool,
}

#[derive(Default)]
pub(super) struct Participation {
    coordinator: u64,
    run_id: u64,
    /// The wall time of its first lock. No later expiry removes a key.
    locked_ms: u64,
    idle_ticks: u32,
    pub(super) keys: Vec<KeyId>,
    /// The shards of those keys.
    pub(super) shards: BTreeSet<u16>,
    /// The writes that are not applied yet.
    pub(super) parts: BTreeMap<u16, Part>,
    pub(super) state: State,
    pub(super) has_marks: bool,
    /// A prepared shard has got another primary.
    has_lost_part: bool,
    /// Waits for the commit.
    pub(super) recipient: Option<SharedRecipient>,
}

#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum State {
    #[default]
    Locked,
    Prepared,
    Committed,
    Aborted,
    /// The outcome is unknown, so the written keys are deleted.
    InDoubt,
}

impl Participations {
    pub(crate) fn has_unfinished(&self) -> bool {
        self.has_unfinished
    }

    /// Gives a coordinator that has been computing more time.
    pub(crate) fn excuse(&mut self, node: ReplicaId) {
        self.all
            .values_mut()
            .filter(|it| it.coordinator == node.0)
            .for_each(|it| it.idle_ticks = 0);
    }

    /// Returns the marks that a new copy of a shard needs.
    pub(crate) fn marks(&self, shard: u16) -> impl Iterator<Item = Entry<'_>> {
        self.all.iter().filter(|(_, it)| it.has_marks).flat_map(move |(&transaction, it)| {
            let keys = it.parts.get(&shard).into_iter().flat_map(Part::keys);
            keys.map(move |key| Entry::Mark { key, transaction })
        })
    }

    pub(crate) fn add_to(&self, status: &mut TransactionStatus) {
        status.intents += self.all.values().filter(|it| it.state != State::Locked).count() as u64;
    }

    fn take_if(
        &mut self,
        is_taken: impl Fn(&Participation) -> bool,
    ) -> Vec<(TransactionId, Participation)> {
        self.all.extract_if(.., |_, it| is_taken(it)).collect()
    }
}

impl Participation {
    fn is_open(&self) -> bool {
        matches!(self.state, State::Locked | State::Prepared)
    }

    pub(super) fn abort(&mut self) {
        if self.state == State::Locked {
            self.parts.clear();
        }
        self.state = State::Aborted;
    }
}

impl PrimaryReplica {
    /// The reply is sent once `recipient` has no other holder.
    pub(in crate::primary_replica) fn execute_step(
        &self,
        keyspace: &Keyspace,
        &Step { id, ref action }: &Step,
        recipient: &SharedRecipient,
    ) -> Result<Reply, Refusal> {
        let known = keyspace.participations().all.remove(&id);
        let mut own = match (known, action) {
            (Some(known), _) => Participation { idle_ticks: 0, ..known },
            (None, Some(Action::Read(read))) if let Some(coordinator) = read.coordinator => {
                Participation {
                    coordinator,
                    run_id: read.run_id,
                    locked_ms: wall_ms(),
                    ..Participation::default()
                }
            }
            (None, Some(Action::Finish(false))) => {
                self.end_waiting(
                    keyspace,
                    |it| matches!(&it.work, Work::Step(step) if step.id == id),
                );
                return Ok(Reply::OK);
            }
            (None, _) => return Ok(conflict()),
        };
        let result = match (action, own.state) {
            (Some(Action::Read(read)), State::Locked) => {
                self.lock_and_read(keyspace, (id, &mut own), read)
            }
            (Some(Action::Stage(writes)), State::Locked) => {
                own.stage(writes);
                Ok(Reply::OK)
            }
            (Some(Action::Prepare(writes)), State::Locked) => {
                self.prepare(keyspace, (id, &mut own), writes, recipient)
            }
            (Some(Action::Finish(true)), State::Prepared) => {
                (own.state, own.recipient) = (State::Committed, Some(recipient.clone()));
                Ok(if own.has_lost_part { unanswered(true) } else { Reply::OK })
            }
            (Some(Action::Finish(false)), State::Locked | State::Prepared) => {
                own.abort();
                Ok(Reply::OK)
            }
            (Some(Action::Renew(())), _) => Ok(Reply::OK),
            (Some(_), _) => Ok(conflict()),
            (None, _) => Ok(ErrorKind::Rejected
                .reply("the primary does not support this step of a transaction")),
        };
        self.advance(keyspace, id, own);
        result
    }

    /// Applies the outcomes for which a shard was not ready.
    pub(in crate::primary_replica) fn continue_participations(&self, keyspace: &Keyspace) {
        if std::mem::take(&mut keyspace.participations().has_unfinished) {
            let ended = keyspace.participations().take_if(|it| !it.is_open());
            ended.into_iter().for_each(|(id, own)| self.advance(keyspace, id, own));
        }
    }

    /// Counts a tick, and ends the transactions of lost coordinators.
    pub(in crate::primary_replica) fn expire_participations(&self, keyspace: &Keyspace) {
        keyspace.participations().all.values_mut().for_each(|it| it.idle_ticks += 1);
        let is_awaited = |it: &Participation| {
            let coordinator = Process { node: ReplicaId(it.coordinator), run_id: it.run_id };
            it.has_marks
                && it.idle_ticks <= MARKED_TICKS_MAX
                && self.is_reachable(coordinator, now())
        };
        let lost = keyspace
            .participations()
            .take_if(|it| it.is_open() && IDLE_TICKS_MAX < it.idle_ticks && !is_awaited(it));
        for (id, mut own) in lost {
            if own.has_marks && !PlantedBug::DoubtfulKeysKept.is_planted() {
                Probe::CoordinatorLost.reach();
                tracing::warn!(
                    keyspace = keyspace.cache().name(),
                    coordinator = self.placement.name_of(ReplicaId(own.coordinator)),
                    "deleting the keys of a transaction whose coordinator failed during the commit"
                );
                count(&self.coordination.in_doubt_count);
                own.state = State::InDoubt;
            } else {
                own.abort();
            }
            self.advance(keyspace, id, own);
        }
        keyspace
            .cache()
            .limit_expiry(keyspace.participations().all.values().map(|it| it.locked_ms).min());
    }

    /// Removes a shard from all transactions, because it was flushed or has another primary. A prepared
    /// transaction counts as having come first.
    pub(in crate::primary_replica) fn leave_transactions(&self, shard: ShardId, is_flush: bool) {
        let Some(keyspace) = self.keyspaces.borrow().get(&shard.keyspace).cloned() else { return };
        self.end_waiting(&keyspace, |it| it.shard == shard);
        let affected = keyspace.participations().take_if(|it| it.shards.contains(&shard.shard));
        for (id, mut own) in affected {
            if own.state == State::Locked {
                own.abort();
            } else if own.parts.remove(&shard.shard).is_some() {
                own.has_lost_part |= !is_flush;
                if is_flush {
                    self.step(Input::TransactionEnded(shard));
                }
            }
            // Another of its shards may be about to be removed too, so nothing is applied yet.
            let mut participations = keyspace.participations();
            participations.has_unfinished = true;
            participations.all.insert(id, own);
            self.wake();
        }
    }

    /// Applies as much of an outcome as possible. Then releases the locks, or stores the transaction.
    fn advance(&self, keyspace: &Keyspace, id: TransactionId, mut own: Participation) {
        assert!(!own.has_marks || own.state != State::Locked, "keys are marked only by a prepare");
        assert!(
            own.recipient.is_none() || own.state == State::Committed,
            "a committed transaction keeps its outcome"
        );
        if !own.is_open() {
            self.finish_parts(keyspace, (id, &mut own));
        }
        if own.is_open() && !own.keys.is_empty() || !own.parts.is_empty() {
            let mut participations = keyspace.participations();
            participations.has_unfinished |= !own.is_open();
            if participations.all.is_empty() {
                keyspace.cache().limit_expiry(Some(own.locked_ms));
            }
            let other = participations.all.insert(id, own);
            assert!(other.is_none(), "a transaction has one state on a participant");
            return;
        }
        assert!(
            own.keys.iter().all(|key| keyspace.locks().holder(*key) == Some(id)),
            "a transaction holds its locks until it ends"
        );
        if keyspace.locks().unlock(&own.keys) {
            self.wake();
        }
        if let Some(recipient) = own.recipient {
            self.deliver(
                Recipient::Shared(recipient),
                if own.has_lost_part { unanswered(true) } else { Reply::OK },
            );
        }
    }
}
