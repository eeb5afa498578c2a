//! Executes the steps that decide a transaction in one shard, or bring the decision to another.
//!
//! **Invariant.** A decider reports a commit only once all of its in-sync copies have the decision. After it has
//! reported an abort, the transaction cannot commit.

use evenkeel_core::consensus::Micros;
use evenkeel_core::placement::catalog::ShardId;
use evenkeel_core::planted::PlantedBug;
use evenkeel_core::primary_replica::Serving;
use evenkeel_wire::error::ErrorKind;
use evenkeel_wire::peer::primary_replica::Entry;
use evenkeel_wire::reply::Reply;

use super::intents::Intent;
use super::participant::{Participant, State};
use super::step::{ShardAction, ShardStep, Verdict};
use crate::context::now;
use crate::encoding::transaction::TransactionId;
use crate::primary_replica::keyspace::Keyspace;
use crate::primary_replica::receipts::Origin;
use crate::primary_replica::replies::Executed;
use crate::primary_replica::waiting::NotExecuted::{self, Unavailable};
use crate::protocol_events::Subject;

impl Participant {
    pub(in crate::primary_replica) fn execute_shard_step(
        &self,
        keyspace: &Keyspace,
        shard: ShardId,
        &ShardStep { id, ref action }: &ShardStep,
        origin: Option<&Origin>,
        now: Micros,
    ) -> Result<Executed, NotExecuted> {
        self.ready_for_outcome(shard, now).ok_or(Unavailable)?;
        match action {
            Some(ShardAction::Commit(others)) => {
                let others =
                    Vec::from_iter(others.shards.iter().map(|it| (*it as u16).to_le_bytes()));
                Ok(self.commit(keyspace, (id, shard), &others, origin, now))
            }
            Some(ShardAction::Ask(_)) if keyspace.decisions().has(shard.shard, id) => {
                Ok(Executed::once_committed(&self.served_at(shard, now)))
            }
            Some(ShardAction::Ask(epoch)) => {
                if !PlantedBug::CommitAfterAbort.is_planted() {
                    self.abort(keyspace, id);
                }
                let is_known = keyspace.has_history_since(shard.shard, *epoch);
                Ok(Executed::at_once(
                    if is_known { Verdict::Aborted } else { Verdict::Lost }.encode(),
                ))
            }
            Some(ShardAction::Apply(())) => {
                let intent = keyspace.intents().remove(id, shard.shard);
                if let Some(intent) = intent {
                    assert!(
                        intent.verdict != Some(Verdict::Aborted),
                        "a transaction has one outcome"
                    );
                    self.finish_intent(keyspace, (id, shard), intent, Verdict::Committed, now);
                }
                Ok(Executed::once_committed(&self.served_at(shard, now)))
            }
            Some(ShardAction::Forget(())) => {
                // The copies of a handover must stay equal.
                self.host.serving(shard, true, now).ok_or(Unavailable)?;
                keyspace.decisions().set(shard.shard, id, &[]);
                let entry = Entry::Decision { shard: shard.shard, transaction: id, shards: &[] };
                self.host.replicate(shard, &entry);
                self.host.end_write(shard, now);
                Ok(Executed::at_once(Reply::OK))
            }
            None => Ok(Executed::at_once(
                ErrorKind::Rejected
                    .reply("the primary does not support this step of a transaction"),
            )),
        }
    }

    /// Applies the outcome of each intent that has one, if its shard can take it.
    pub(super) fn continue_intents(&self, keyspace: &Keyspace) {
        while keyspace.intents().has_unfinished() {
            let now = now();
            let is_ready = |shard| self.ready_for_outcome(keyspace.shard(shard), now).is_some();
            let Some((id, shard, intent)) = keyspace.intents().take_finished(is_ready) else {
                return;
            };
            let verdict = intent.verdict.expect("it has an outcome");
            self.finish_intent(keyspace, (id, keyspace.shard(shard)), intent, verdict, now);
        }
    }

    /// Applies the decider's writes, in one write with the decision and the receipt.
    fn commit(
        &self,
        keyspace: &Keyspace,
        (id, shard): (TransactionId, ShardId),
        others: &[[u8; 2]],
        origin: Option<&Origin>,
        now: Micros,
    ) -> Executed {
        let Some(mut own) = keyspace.participations().take_decider(id, shard.shard) else {
            return Executed::at_once(Verdict::Aborted.encode());
        };
        if !others.is_empty() {
            keyspace.decisions().set(shard.shard, id, others);
            let entry = Entry::Decision { shard: shard.shard, transaction: id, shards: others };
            self.host.write_entries.borrow_mut().add(shard, &entry);
        }
        self.host.observe_change(shard, Subject::Outcome(id));
        let reply = Verdict::Committed.encode();
        self.host.add_receipt(keyspace, shard, origin, &reply);
        let mut part = own.parts.remove(&shard.shard).expect("a decider has writes");
        assert!(own.parts.is_empty(), "the writes of other shards are in intents");
        self.finish_part(keyspace, shard, &mut part, Verdict::Committed, now);
        own.state = State::Committed;
        self.advance(keyspace, own);
        let Serving { committed, written, .. } = self.served_at(shard, now);
        let must_wait = committed < written && (keyspace.is_sync() || !others.is_empty());
        Executed { reply, awaits: must_wait.then_some(written), is_write: true }
    }

    fn finish_intent(
        &self,
        keyspace: &Keyspace,
        (id, shard): (TransactionId, ShardId),
        mut intent: Intent,
        verdict: Verdict,
        now: Micros,
    ) {
        let entry = Entry::EndIntent { shard: shard.shard, transaction: id };
        self.host.write_entries.borrow_mut().add(shard, &entry);
        self.host.observe_change(shard, Subject::Outcome(id));
        self.finish_part(keyspace, shard, &mut intent.writes.part, verdict, now);
        if keyspace.locks().unlock(&intent.keys, id) {
            self.host.wakeup.wake();
        }
    }
}
