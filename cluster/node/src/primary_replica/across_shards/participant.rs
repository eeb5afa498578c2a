//! The transactions that hold locks on this node, and what becomes of them when a coordinator or a shard is
//! lost.

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use evenkeel_core::consensus::ReplicaId;
use evenkeel_core::placement::catalog::ShardId;
use evenkeel_core::primary_replica::Input;
use evenkeel_wire::error::ErrorKind;
use evenkeel_wire::reply::Reply;

use super::step::{Action, LockAll, ParticipantStep, Read, ShardWrites, Verdict};
use crate::api::TransactionStatus;
use crate::diagnostics::counters::count;
use crate::encoding::transaction::TransactionId;
use crate::primary_replica::host::Host;
use crate::primary_replica::keyspace::Keyspace;
use crate::primary_replica::locks::KeyId;
use crate::primary_replica::uncommitted::SharedRecipient;
use crate::primary_replica::waiting::NotExecuted;
use crate::primary_replica::work::Work;
use crate::task::step::conflict;

/// A coordinator counts as lost after this many ticks without a step. A relay begins sooner.
pub(super) const IDLE_TICKS_MAX: u32 = 30;

/// Executes the steps of coordinators.
#[derive(evenkeel_derive::Tables)]
pub(crate) struct Participant {
    pub(super) host: Rc<Host>,
    /// The transactions whose keys this node has deleted.
    in_doubt_count: Cell<u64>,
    /// The transactions whose outcome this node has learned from their deciders.
    resolved_count: Cell<u64>,
}

/// The state for one keyspace.
#[derive(Default, evenkeel_derive::Tables)]
pub(crate) struct Participations {
    all: BTreeMap<TransactionId, Participation>,
    /// One of them has an outcome that a shard could not take yet.
    has_unfinished: bool,
}

#[derive(Default)]
pub(super) struct Participation {
    pub(super) id: TransactionId,
    pub(super) coordinator: u64,
    /// The wall time of its first lock. No later expiry removes a key.
    pub(super) locked_ms: u64,
    idle_ticks: u32,
    pub(super) keys: Vec<KeyId>,
    /// See `Action::LockAll`.
    pub(super) holds_all: bool,
    /// The shards of `keys`.
    pub(super) shards: BTreeSet<u16>,
    /// The writes that are not applied yet.
    pub(super) parts: BTreeMap<u16, ShardWrites>,
    pub(super) state: State,
}

#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum State {
    #[default]
    Locked,
    /// Its only part is that of the decider.
    Prepared,
    Committed,
    Aborted,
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

    /// Returns one locked key of each prepared transaction that has not yet written to a shard.
    pub(crate) fn first_keys(&self, shard: u16) -> impl Iterator<Item = KeyId> {
        let prepared = self.all.values().filter(|it| it.state == State::Prepared);
        let writing = prepared.filter(move |it| it.parts.contains_key(&shard));
        writing.filter_map(|it| it.keys.first().copied())
    }

    /// Removes and returns a transaction that this shard may commit.
    pub(super) fn take_decider(&mut self, id: TransactionId, shard: u16) -> Option<Participation> {
        let own = self.all.get(&id)?;
        let may_commit = own.state == State::Prepared && own.parts.contains_key(&shard);
        may_commit.then(|| self.all.remove(&id))?
    }

    fn take_if(&mut self, is_taken: impl Fn(&Participation) -> bool) -> Vec<Participation> {
        self.all.extract_if(.., |_, own| is_taken(own)).map(|(_, own)| own).collect()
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

impl Participant {
    pub(in crate::primary_replica) fn new(host: &Rc<Host>) -> Participant {
        Participant {
            host: Rc::clone(host),
            in_doubt_count: Cell::default(),
            resolved_count: Cell::default(),
        }
    }

    pub(in crate::primary_replica) fn report(&self, status: &mut TransactionStatus) {
        status.in_doubt = self.in_doubt_count.get();
        status.resolved += self.resolved_count.get();
        for keyspace in self.host.keyspaces.borrow().values() {
            let participations = keyspace.participations();
            let prepared = participations.all.values().filter(|own| own.state != State::Locked);
            status.intents += (prepared.count() + keyspace.intents().held_count()) as u64;
            status.decisions += keyspace.decisions().count(|it| keyspace.is_primary_of(it)) as u64;
        }
    }

    /// Applies the outcome that a transaction's decider has reported.
    pub(super) fn resolve(&self, keyspace: &Keyspace, id: TransactionId, verdict: Verdict) {
        if !keyspace.intents().set_verdict(id, verdict) {
            return;
        } else if verdict == Verdict::Lost {
            tracing::warn!(
                keyspace = keyspace.cache().name(),
                "deleting the keys of a transaction whose deciding shard has lost all copies"
            );
            count(&self.in_doubt_count);
        } else {
            count(&self.resolved_count);
        }
        self.host.wakeup.wake();
    }

    /// Ends a transaction that has not committed, and releases the locks outside its intents.
    pub(super) fn abort(&self, keyspace: &Keyspace, id: TransactionId) {
        let open = keyspace.participations().take_if(|it| it.id == id && it.is_open());
        for mut own in open {
            own.abort();
            self.advance(keyspace, own);
        }
    }

    /// The reply is sent once `recipient` has no other holder.
    pub(in crate::primary_replica) fn execute_step(
        &self,
        keyspace: &Keyspace,
        &ParticipantStep { id, ref action }: &ParticipantStep,
        recipient: &SharedRecipient,
    ) -> Result<Reply, NotExecuted> {
        match action {
            Some(Action::Renew(())) => keyspace.intents().renew(id),
            Some(Action::Finish(false)) => {
                keyspace.intents().set_verdict(id, Verdict::Aborted);
                self.continue_intents(keyspace);
            }
            _ => (),
        }
        let known = keyspace.participations().all.remove(&id);
        let mut own = match (known, action) {
            (Some(known), _) => Participation { idle_ticks: 0, ..known },
            (
                None,
                Some(
                    Action::Read(Read { coordinator: Some(coordinator), .. })
                    | Action::LockAll(LockAll { coordinator: Some(coordinator), .. }),
                ),
            ) => Participation {
                id,
                coordinator: *coordinator,
                locked_ms: self.host.context.wall_ms(),
                ..Participation::default()
            },
            (None, Some(Action::Finish(false))) => {
                self.host.end_waiting(
                    keyspace,
                    |it| matches!(&it.work, Work::Step(step) if step.id == id),
                );
                return Ok(Reply::OK);
            }
            (None, _) => return Ok(conflict()),
        };
        let result = match (action, own.state) {
            (Some(Action::Read(read)), State::Locked) => {
                self.lock_and_read(keyspace, &mut own, read)
            }
            (Some(Action::LockAll(lock)), State::Locked) => {
                Ok(self.lock_all(keyspace, &mut own, lock))
            }
            (Some(Action::Query(query)), State::Locked) => self.query(keyspace, &own, query),
            (Some(Action::Stage(writes)), State::Locked) => {
                own.stage(writes);
                Ok(Reply::OK)
            }
            (Some(Action::Prepare(writes)), State::Locked) => {
                self.prepare(keyspace, &mut own, writes, recipient)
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
        self.advance(keyspace, own);
        result
    }

    /// Applies the outcomes for which a shard was not ready.
    pub(in crate::primary_replica) fn continue_participations(&self, keyspace: &Keyspace) {
        if std::mem::take(&mut keyspace.participations().has_unfinished) {
            let ended = keyspace.participations().take_if(|it| !it.is_open());
            ended.into_iter().for_each(|own| self.advance(keyspace, own));
        }
        self.continue_intents(keyspace);
    }

    /// Ends the transactions of lost coordinators. Must be called at each tick.
    pub(in crate::primary_replica) fn expire_participations(&self, keyspace: &Keyspace) {
        keyspace.participations().all.values_mut().for_each(|it| it.idle_ticks += 1);
        let lost =
            keyspace.participations().take_if(|it| it.is_open() && IDLE_TICKS_MAX < it.idle_ticks);
        for mut own in lost {
            own.abort();
            self.advance(keyspace, own);
        }
        limit_expiry(keyspace);
    }

    /// Applies as much of an outcome as possible. Then releases the locks, or stores the transaction.
    pub(super) fn advance(&self, keyspace: &Keyspace, mut own: Participation) {
        let id = own.id;

        if !own.is_open() {
            self.abort_parts(keyspace, &mut own);
        }
        if own.is_open() && (own.holds_all || !own.keys.is_empty()) || !own.parts.is_empty() {
            let mut participations = keyspace.participations();
            participations.has_unfinished |= !own.is_open();
            let other = participations.all.insert(id, own);
            assert!(other.is_none(), "a transaction has one state on a participant");
            if participations.all.len() == 1 {
                drop(participations);
                limit_expiry(keyspace);
            }
            return;
        }

        assert!(
            own.state == State::Aborted
                || own.keys.iter().all(|key| keyspace.locks().holder(*key) == Some(id)),
            "a transaction holds its locks until it commits"
        );

        if own.holds_all {
            self.host.step(Input::AllKeysLocked(keyspace.id(), false));
        }
        let frees_all = own.holds_all && keyspace.locks().unlock_all(id);
        if keyspace.locks().unlock(&own.keys, id) || frees_all {
            self.host.wakeup.wake();
        }
    }
}

/// Keeps the keys that a transaction may be renewing from expiring.
fn limit_expiry(keyspace: &Keyspace) {
    let locked_ms = keyspace.participations().all.values().map(|it| it.locked_ms).min();
    keyspace
        .cache()
        .limit_expiry(locked_ms.into_iter().chain(keyspace.intents().locked_ms()).min());
}

/// Removes a shard from all transactions, because it was flushed or has another primary. A
/// transaction with an intent there counts as having come first.
pub(in crate::primary_replica) fn leave_transactions(host: &Host, shard: ShardId, is_flush: bool) {
    let Some(keyspace) = host.keyspaces.borrow().get(&shard.keyspace).cloned() else { return };
    host.end_waiting(&keyspace, |it| it.shard == shard);
    let intents = keyspace.intents().remove_all(shard.shard);
    for (id, intent) in intents {
        keyspace.locks().unlock(&intent.keys, id);
        if is_flush {
            host.step(Input::TransactionEnded(shard));
        }
        host.wakeup.wake();
    }
    let affected = keyspace.participations().take_if(|it| it.shards.contains(&shard.shard));
    for mut own in affected {
        // The next primary may give the locks in this shard to another transaction.
        let is_decider = own.state != State::Locked && own.parts.remove(&shard.shard).is_some();
        if is_decider && is_flush {
            host.step(Input::TransactionEnded(shard));
        }
        own.abort();
        // Another of its shards may be about to be removed too, so nothing is applied yet.
        let mut participations = keyspace.participations();
        participations.has_unfinished = true;
        participations.all.insert(own.id, own);
        host.wakeup.wake();
    }
}
