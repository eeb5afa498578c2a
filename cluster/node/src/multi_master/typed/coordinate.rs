//! Has one replica evaluate commands on a key, and sends its change to the others.
//!
//! **Invariant.** Commands go to another replica only after an error which shows that they had no effect, so an
//! increment gets at most one dot.

use std::rc::Rc;

use bytes::Bytes;
use evenkeel_core::consensus::ReplicaId;
use evenkeel_core::placement::catalog::Consistency;
use evenkeel_core::placement::slots;
use evenkeel_core::probes::Probe;
use evenkeel_runtime as runtime;
use evenkeel_wire::error::ErrorKind;
use evenkeel_wire::peer::multi_master::{
    Command, Evaluate, Evaluated, Merge, Operation, Response, TypedOperation,
};
use evenkeel_wire::reply::Reply;
use smallvec::SmallVec;

use super::evaluate::too_large;
use super::plan::{Effect, Plan};
use crate::api::keyspace_limits::MULTI_MASTER_COLLECTION_SIZE_MAX;
use crate::command::OwnedInvocation;
use crate::context::Deadline;
use crate::encoding;
use crate::multi_master::commands::check;
use crate::multi_master::coordinator::{Call, unknown};
use crate::multi_master::layout::{Layout, Nodes};
use crate::multi_master::rpc::{Action, RETRY_PAUSE};
use crate::multi_master::{MultiMaster, Result, decode_set, digest, malformed};
use crate::protocol_events::{has_listener, stall_at};

impl MultiMaster {
    /// Runs a command that has a `Plan`.
    pub(in crate::multi_master) async fn run_on_replica(
        self: &Rc<Self>,
        call: Call,
        command: OwnedInvocation,
    ) -> Result<Reply> {
        let borrowed = command.borrowed();
        let size: usize = borrowed.arguments.skip(2).iter().map(<[u8]>::len).sum();
        let adds = Plan::of(&borrowed).is_some_and(|plan| plan.effect == Effect::Assign);
        if adds && MULTI_MASTER_COLLECTION_SIZE_MAX < size {
            return Err(too_large(size, MULTI_MASTER_COLLECTION_SIZE_MAX));
        }
        let key = command.share(borrowed.keys().next().expect("the command has one key"));
        self.run_all_on_replica(call, key, vec![command]).await?.pop().ok_or_else(malformed)
    }

    /// Like `run_on_replica`. Fails with `Conflict` if the commands must run alone.
    pub(in crate::multi_master) async fn run_all_on_replica(
        self: &Rc<Self>,
        call: Call,
        key: Bytes,
        commands: Vec<OwnedInvocation>,
    ) -> Result<Vec<Reply>> {
        check(&key, 0)?;
        match commands.iter().any(|command| command.borrowed().is_write()) {
            true => self.enqueue(call, key, commands).await,
            false => self.admit_and_evaluate(call, key, commands).await,
        }
    }

    pub(super) async fn admit_and_evaluate(
        self: &Rc<Self>,
        call: Call,
        key: Bytes,
        commands: Vec<OwnedInvocation>,
    ) -> Result<Vec<Reply>> {
        let this = Rc::clone(self);
        let slot = slots::slot(&key);
        let count = commands.len();
        let size = commands.iter().flat_map(OwnedInvocation::arguments).map(Bytes::len).sum();
        let read_count = commands.iter().filter(|command| !command.borrowed().is_write()).count();
        let evaluation = Box::pin(async move { this.evaluate(call, key, &commands).await });
        let evaluated = Rc::clone(&self.admission).run(slot, size, evaluation).await?;
        if evaluated.replies.len() != count {
            return Err(malformed());
        }
        if let Some(replica) = self.replica(call.keyspace) {
            (0..read_count)
                .for_each(|index| replica.count_read(index < evaluated.hit_count as usize));
        }
        Ok(evaluated.replies.iter().map(|reply| encoding::reply::decode(reply)).collect())
    }

    /// Above `one`, the replica first merges what enough others have, and enough have its result in the end.
    pub(in crate::multi_master) async fn evaluate(
        self: &Rc<Self>,
        call: Call,
        key: Bytes,
        commands: &[OwnedInvocation],
    ) -> Result<Evaluated> {
        let call = Call { deadline: self.deadline(), ..call };
        let slot = slots::slot(&key);
        let is_write = commands.iter().any(|command| command.borrowed().is_write());
        let to_wire =
            |command: &OwnedInvocation| Command { arguments: command.arguments().to_vec() };
        for read in [Operation::Read(key.clone()).into(), Action::read_whole(&key)] {
            let (generation, answers) = match call.level {
                Consistency::One => (0, Vec::new()),
                _ => self
                    .query(call, slot, read)
                    .await
                    .map(|(layout, all)| (layout.generation, all))?,
            };
            let mut seen =
                Vec::from_iter(answers.iter().map(|(_, answer)| answer.versions.clone()));
            seen.dedup();
            let commands = commands.iter().map(to_wire).collect();
            let request = TypedOperation::Evaluate(Evaluate { key: key.clone(), seen, commands });
            let (layout, source, response) =
                self.call_first(call, slot, &Action::Typed(request), is_write).await?;
            let evaluated = Evaluated::from_response(response).ok_or_else(malformed)?;
            if evaluated.is_behind {
                continue;
            }
            let mut done: Nodes = SmallVec::inline([source]);
            if evaluated.is_changed {
                stall_at(Probe::WriteOnOneReplica).await;
            } else if generation == layout.generation {
                for (node, answer) in answers.iter().filter(|(node, _)| *node != source) {
                    let is_equal = digest(&key, &decode_set(&answer.versions)?) == evaluated.digest;
                    done.extend(is_equal.then_some(*node));
                }
            }
            let versions = evaluated.versions.clone();
            let answer = has_listener().then(|| (layout.clone(), key.clone(), versions.clone()));
            if evaluated.is_changed || !layout.is_satisfied(call.level, &done) {
                let merge = Merge { key, versions, returns_newer: false };
                let action = match evaluated.is_delta {
                    true => Action::Delta { merge, source },
                    false => Operation::Merge(merge).into(),
                };
                match self.replicate(call, layout, action, done).await {
                    Err(shortage) if evaluated.is_changed => return Err(unknown(&shortage)),
                    Err(shortage) => return Err(ErrorKind::NoReplicas.error(shortage)),
                    Ok(()) => (),
                }
            }
            self.observe_answer(call, answer);
            return Ok(evaluated);
        }
        Err(malformed()) // Every replica accepts whole sets.
    }

    /// Sends a delta. If the replica has missed an earlier one, it gets the whole key from `source` instead.
    pub(in crate::multi_master) async fn send_delta(
        self: &Rc<Self>,
        (source, node): (ReplicaId, ReplicaId),
        layout: &Layout,
        delta: &Merge,
        deadline: Deadline,
    ) -> Result<Response> {
        // One copy of the key is enough for all the deltas that are in flight.
        let _copying = loop {
            match self.call(node, layout, Operation::Merge(delta.clone()), deadline).await {
                Err(error) if error.kind() == ErrorKind::Conflict => (),
                result => return result,
            }
            if let Some(copying) = self.queues.begin_copy(node, &delta.key) {
                break copying;
            } else if self.has_passed(deadline) {
                return Err(self.not_reachable(node));
            }
            runtime::sleep(RETRY_PAUSE).await;
        };
        let whole = self.call(source, layout, Action::read_whole(&delta.key), deadline).await?;
        let merge = Merge { versions: whole.versions, ..delta.clone() };
        self.call(node, layout, Operation::Merge(merge), deadline).await?;
        // The source may have lost the key meanwhile, so only the delta itself shows that it has arrived.
        self.call(node, layout, Operation::Merge(delta.clone()), deadline).await
    }
}
