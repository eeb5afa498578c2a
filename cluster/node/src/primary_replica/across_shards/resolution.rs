//! Commits a prepared transaction through its decider. Any node can finish what a lost coordinator has left: the
//! primary of an intent asks the decider, and the decider tells the other shards.
//!
//! **Invariant.** A decision is dropped only after every other shard has confirmed that its intent is gone.

use std::rc::Rc;

use evenkeel_core::placement::catalog::ShardId;
use evenkeel_core::planted::PlantedBug;
use evenkeel_core::probes::Probe;
use evenkeel_runtime as runtime;
use evenkeel_wire::error::ErrorKind;
use evenkeel_wire::reply::Reply;
use futures_util::future::join_all;

use super::coordinator::CacheCoordinator;
use super::decisions::OverdueDecision;
use super::intents::OverdueIntent;
use super::participant::IDLE_TICKS_MAX;
use super::step::{ShardAction, ShardStep, Shards, Verdict};
use crate::encoding::transaction::TransactionId;
use crate::primary_replica::call::{PrimaryCall, ShardWork};
use crate::primary_replica::keyspace::{Keyspace, Target};
use crate::primary_replica::work::Work;
use crate::protocol_events::stall_at;
use crate::request::pipeline::PipelineOrder;

/// The shards that a prepared transaction writes.
pub(super) struct Written {
    pub(super) decider: Target,
    pub(super) others: Vec<u16>,
}

impl CacheCoordinator {
    /// Returns whether the transaction has committed. `Err` is the reply if that is unknown.
    pub(super) async fn commit_prepared(
        &self,
        id: TransactionId,
        written: &Written,
        order: &PipelineOrder,
    ) -> Result<bool, Reply> {
        let shards = Shards { shards: written.others.iter().copied().map(u32::from).collect() };
        stall_at(Probe::CommitSent).await;
        let reply = self.call(written.decider, id, ShardAction::Commit(shards), Some(order)).await;
        match Verdict::decode(&reply) {
            Some(Verdict::Committed) => (),
            Some(Verdict::Aborted) => return Ok(false),
            _ if reply.error_kind() == Some(ErrorKind::NoLeader) => return Ok(false),
            _ => return Err(reply),
        }
        if !written.others.is_empty() {
            stall_at(Probe::CommitDecided).await;
            self.apply_intents(id, written, Some(order)).await;
        }
        Ok(true)
    }

    /// Takes the place of coordinators that have gone silent. Must be called at each tick.
    pub(in crate::primary_replica) fn resolve_overdue(self: &Rc<Self>, keyspace: &Rc<Keyspace>) {
        let intents = keyspace.intents().tick();
        for intent in intents {
            drop(runtime::spawn(Rc::clone(self).resolve_intent(Rc::clone(keyspace), intent)));
        }
        let decisions = keyspace.decisions().tick(|shard| keyspace.is_primary_of(shard));
        for OverdueDecision { id, decider, shards } in decisions {
            let written =
                Written { decider: keyspace.target(keyspace.shard(decider)), others: shards };
            drop(runtime::spawn(Rc::clone(self).resolve_decision(id, written)));
        }
    }

    async fn resolve_intent(self: Rc<Self>, keyspace: Rc<Keyspace>, intent: OverdueIntent) {
        let OverdueIntent { id, decider } = intent;
        Probe::CoordinatorLost.reach();
        let verdict = if PlantedBug::DoubtfulKeysKept.is_planted() {
            Some(Verdict::Aborted)
        } else {
            let target = keyspace.target(keyspace.shard(decider.shard as u16));
            Verdict::decode(&self.call(target, id, ShardAction::Ask(decider.epoch), None).await)
        };
        if let Some(verdict) = verdict {
            self.executor.participant.resolve(&keyspace, id, verdict);
        }
    }

    async fn resolve_decision(self: Rc<Self>, id: TransactionId, written: Written) {
        // The decision may not have reached the replicas yet.
        let reply = self.call(written.decider, id, ShardAction::Ask(0), None).await;
        if Verdict::decode(&reply) == Some(Verdict::Committed) {
            self.apply_intents(id, &written, None).await;
        }
    }

    /// Tells the other shards of a commit. If one does not confirm it, the decider tries again later.
    async fn apply_intents(
        &self,
        id: TransactionId,
        written: &Written,
        order: Option<&PipelineOrder>,
    ) {
        assert!(
            !written.others.contains(&written.decider.shard.shard),
            "a decision waits for the other shards, and the decider has no intent"
        );

        let calls = written.others.iter().map(|&shard| {
            // In another layout no intent is left, so any shard can confirm that.
            let shard = ShardId { shard, ..written.decider.shard };
            self.call(Target { shard, ..written.decider }, id, ShardAction::Apply(()), order)
        });
        if join_all(calls).await.iter().all(|reply| *reply == Reply::OK) {
            drop(runtime::spawn(self.call(written.decider, id, ShardAction::Forget(()), None)));
        }
    }

    /// Without a client, the step is given up when the next tick would find its transaction overdue again.
    fn call(
        &self,
        target: Target,
        id: TransactionId,
        action: ShardAction,
        order: Option<&PipelineOrder>,
    ) -> impl Future<Output = Reply> + use<> {
        let timeouts = self.host.context.timeouts();
        let deadline = match order {
            Some(_) => timeouts.start(),
            None => timeouts.after(self.host.tick_interval() * IDLE_TICKS_MAX),
        };
        let step = ShardStep { id, action: Some(action) };
        let is_repeatable = !step.is_commit();
        let work = ShardWork { target, work: Work::ShardStep(step), is_repeatable, slot: None };
        Box::pin(PrimaryCall::new(&self.calls, work, order.cloned(), None).run(deadline))
    }
}
