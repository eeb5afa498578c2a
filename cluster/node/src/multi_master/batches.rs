//! Joins the small `SET`s of one round that have the same replicas, so that each of their steps is one request.
//!
//! **Invariant.** A batch gives a write back, to run alone, only if no replica has stored it.

use std::cell::RefCell;
use std::rc::Rc;

use bytes::Bytes;
use evenkeel_core::consensus::ReplicaId;
use evenkeel_core::placement::catalog::{Consistency, ShardId};
use evenkeel_core::placement::slots;
use evenkeel_core::probes::Probe;
use evenkeel_engine::version::VersionSet;
use evenkeel_runtime as runtime;
use evenkeel_wire::error::{ErrorKind, Outcome, RequestError};
use evenkeel_wire::peer::multi_master::{
    Batch, Merge, Operation, Request, Response, TypedOperation, Write,
};
use futures_util::future::join_all;
use smallvec::SmallVec;
use tokio::sync::oneshot;

use super::admission::REQUEST_BYTES_MIN;
use super::coordinator::{Call, not_applied, unknown};
use super::layout::{Layout, Nodes};
use super::replacement::Replacement;
use super::rpc::{Action, request_to};
use super::{MultiMaster, Result, decode_set};
use crate::diagnostics::buggify::{BuggifyPoint, buggify_at};
use crate::protocol_events::{has_listener, stall_at};

/// Maximum number of writes in a batch.
const COUNT_MAX: usize = 64;
/// Maximum size of a write's arguments, in bytes.
pub(super) const WRITE_SIZE_MAX: usize = 4 * 1024;
/// Maximum size of the versions in a message, in bytes. A small value may replace a large one, and leave its resets.
const VERSIONS_SIZE_MAX: usize = 1024 * 1024;

/// The batches that start at the end of this round.
#[derive(Default, evenkeel_derive::Tables)]
pub(super) struct Batches(RefCell<Vec<(Call, Vec<Member>)>>);

/// A write in a batch. Dropping it gives the write back.
struct Member {
    layout: Layout,
    slot: u16,
    write: Write,
    sender: oneshot::Sender<Result<()>>,
}

impl MultiMaster {
    /// Sets a key, whatever it holds. Returns `None` if nothing was done, and the command must run alone.
    pub(super) async fn write_in_batch(
        self: &Rc<Self>,
        call: Call,
        write: Write,
    ) -> Option<Result<()>> {
        let slot = slots::slot(&write.key);
        let layout = self.layout_of(call, slot).ok()?;
        if layout.is_moving || !layout.is_member(self.context.replica()) {
            return None;
        }
        let (sender, receiver) = oneshot::channel();
        self.join_batch(call, Member { layout, slot, write, sender });
        receiver.await.ok()
    }

    /// Serves the requests of a batch. `Response::sets` has the versions of each, and `Response::keys` its error.
    /// Only writes, which this node sends to itself, fail one by one.
    pub(super) async fn serve_batch(
        self: &Rc<Self>,
        batch: Batch,
        is_remote: bool,
    ) -> Result<Response> {
        let is_write = matches!(first_operation(&batch), Some(Operation::Write(_)));
        let requests =
            batch.requests.into_iter().map(|request| self.serve(request, None, is_remote));
        let mut all = Response::default();
        for result in join_all(requests).await {
            let response = match result {
                Ok(response) => response,
                Err(error) if is_write => {
                    Response { error: error.to_string(), ..Response::default() }
                }
                Err(error) => return Err(ErrorKind::NoReplicas.error(error.detail())),
            };
            all.is_incomplete |= response.is_incomplete;
            all.keys.extend(is_write.then(|| response.error.into()));
            all.sets.push(response.versions);
        }
        if is_remote && VERSIONS_SIZE_MAX < all.sets.iter().map(Bytes::len).sum() {
            return Err(ErrorKind::NoReplicas.error("the values of a batch are too large"));
        }
        Ok(all)
    }

    /// Keeps the merges of a batch that a replica has missed.
    pub(super) fn add_hints(self: &Rc<Self>, call: Call, node: ReplicaId, batch: &Batch) {
        for request in &batch.requests {
            if let Some(Operation::Merge(merge)) = &request.operation {
                let shard = ShardId { keyspace: call.keyspace, shard: request.shard as u16 };
                self.add_hint(node, shard, merge.clone());
            }
        }
    }

    fn join_batch(self: &Rc<Self>, call: Call, member: Member) {
        let mut open = self.batches.0.borrow_mut();
        if open.is_empty() {
            // A new task runs after the connections that are ready now.
            drop(runtime::spawn(Rc::clone(self).start_batches()));
        }
        let suitable = open.iter_mut().rev().find(|(other, members)| {
            (other.keyspace, other.level) == (call.keyspace, call.level)
                && members[0].layout.replicas == member.layout.replicas
        });
        match suitable.filter(|(_, members)| members.len() < COUNT_MAX) {
            // Each further write to a hash slot would make the whole batch wait for another flush.
            Some((_, members)) if members.iter().any(|other| other.slot == member.slot) => (),
            Some((_, members)) => members.push(member),
            None => open.push((call, vec![member])),
        }
    }

    async fn start_batches(self: Rc<Self>) {
        let mut all = self.batches.0.take();
        all.retain(|(_, members)| {
            1 < members.len() || buggify_at(BuggifyPoint::KeyByKey, "batch-of-one")
        });
        let start = |(call, members): (Call, Vec<Member>)| {
            let slot = members[0].slot;
            let size = members.len() * REQUEST_BYTES_MIN;
            Rc::clone(&self.admission).run(
                slot,
                size,
                Box::pin(Rc::clone(&self).run_batch(call, members)),
            )
        };
        join_all(all.into_iter().map(start)).await;
    }

    async fn run_batch(self: Rc<Self>, call: Call, mut members: Vec<Member>) -> Result<()> {
        let layout = members[0].layout.clone();
        assert!(
            members.iter().all(|member| member.layout.shard.keyspace == layout.shard.keyspace),
            "a batch is for one keyspace"
        );
        assert!(
            members.iter().all(|it| !it.layout.is_moving && it.layout.replicas == layout.replicas),
            "the same replicas meet the level for each write of a batch"
        );

        members.retain(|member| !member.sender.is_closed());
        let members =
            self.read_batch(Call { deadline: self.deadline(), ..call }, &layout, members).await;
        if members.is_empty() {
            return Ok(());
        }

        let call = Call { deadline: self.deadline(), ..call };
        let own = self.context.replica();
        let writes = batch_of(members.iter().map(|it| (it, Operation::Write(it.write.clone()))));
        let result = self.call(own, &layout, writes, call.deadline).await;

        let mut stored = Vec::with_capacity(members.len());
        for (index, member) in members.into_iter().enumerate() {
            let error = match &result {
                Ok(response) if response.keys[index].is_empty() => {
                    let key = member.write.key.clone();
                    let versions = response.sets[index].clone();
                    stored.push((member, Merge { key, versions, returns_newer: false }));
                    continue;
                }
                Ok(response) => {
                    RequestError::decode(String::from_utf8_lossy(&response.keys[index]))
                }
                Err(error) => error.clone(),
            };
            if error.kind().outcome() != Outcome::NotApplied {
                let _disconnected =
                    member.sender.send(Err(unknown(&layout.describe_shortage(call.level, 0))));
            }
        }

        if !stored.is_empty() {
            self.replicate_batch(call, &layout, stored).await;
        }
        Ok(())
    }

    /// Adds to each write what it replaces. Returns those that can go on.
    async fn read_batch(
        self: &Rc<Self>,
        call: Call,
        layout: &Layout,
        mut members: Vec<Member>,
    ) -> Vec<Member> {
        let mut answers = Vec::new();
        if call.level != Consistency::One {
            let reads =
                batch_of(members.iter().map(|it| (it, Operation::Read(it.write.key.clone()))));
            let mut nodes = Nodes::new();
            answers = self.call_all(call, layout, &reads, &mut nodes).await.0;
            if !layout.is_satisfied(call.level, &nodes) {
                for member in members.into_iter().filter(|_| self.has_passed(call.deadline)) {
                    let _disconnected =
                        member.sender.send(Err(not_applied(layout, call.level, nodes.len())));
                }
                return Vec::new();
            }
        }
        let mut reads = (0..).map(|index| {
            let mut copies =
                answers.iter().map(|(_, answer)| decode_set(answer.sets.get(index)?).ok());
            let mut read = copies.next().unwrap_or(Some(VersionSet::default()))?;
            for copy in copies {
                read.merge(&copy?);
            }
            (!read.is_abridged()).then_some(read)
        });
        members.retain_mut(|member| {
            let Some(read) = reads.next().flatten() else { return false };
            let Write { key, value, expires_at_ms, .. } = std::mem::take(&mut member.write);
            member.write = Replacement::of(key, &read, value, expires_at_ms).write;
            true
        });
        members
    }

    async fn replicate_batch(
        self: &Rc<Self>,
        call: Call,
        layout: &Layout,
        stored: Vec<(Member, Merge)>,
    ) {
        stall_at(Probe::WriteOnOneReplica).await;
        let mut done: Nodes = SmallVec::inline([self.context.replica()]);
        let size: usize = stored.iter().map(|(_, merge)| merge.versions.len()).sum();
        let fits = size <= VERSIONS_SIZE_MAX;
        if fits {
            let merges = batch_of(
                stored.iter().map(|(member, merge)| (member, Operation::Merge(merge.clone()))),
            );
            self.call_all(call, layout, &merges, &mut done).await;
        }
        let acknowledge = |member: Member, merge: Merge| {
            self.observe_answer(
                call,
                has_listener().then_some((member.layout, merge.key, merge.versions)),
            );
            let _disconnected = member.sender.send(Ok(()));
        };
        if fits && layout.is_satisfied(call.level, &done) {
            return stored.into_iter().for_each(|(member, merge)| acknowledge(member, merge));
        }
        let alone = async |(member, merge): (Member, Merge)| {
            let action = Operation::Merge(merge.clone()).into();
            match self.replicate(call, member.layout.clone(), action, done.clone()).await {
                Ok(()) => acknowledge(member, merge),
                Err(shortage) => drop(member.sender.send(Err(unknown(&shortage)))),
            }
        };
        join_all(stored.into_iter().map(alone)).await;
    }
}

/// All requests of a batch have the same kind of operation.
pub(super) fn first_operation(batch: &Batch) -> Option<&Operation> {
    batch.requests.first()?.operation.as_ref()
}

fn batch_of<'a>(operations: impl Iterator<Item = (&'a Member, Operation)>) -> Action {
    let requests: Vec<Request> =
        operations.map(|(member, operation)| request_to(&member.layout, Some(operation))).collect();
    Action::Typed(TypedOperation::Batch(Batch { requests }))
}
