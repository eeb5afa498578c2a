//! The background work of a keyspace: anti-entropy, the end of moves, the handover of shards that have
//! moved away, and the purge of tombstones.
//!
//! **Invariant.** A deleted or expired key is removed only when the floor of every replica contains its
//! causal context. The floors then reject any replaced version that arrives late.

use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use evenkeel_core::consensus::ReplicaId;
use evenkeel_core::placement::catalog::{CatalogCommand, Change, Consistency, KeyspaceId, ShardId};
use evenkeel_engine::version::{VersionSet, VersionVector};
use evenkeel_runtime as runtime;
use evenkeel_wire::error::{ErrorKind, RequestError};
use evenkeel_wire::peer::multi_master::{Operation, Response};

use super::layout::Layout;
use super::replica::{Replica, positions};
use super::{MultiMaster, Result, join_all, malformed};
use crate::api::RepairReport;
use crate::command::Task;
use crate::context::{PLACEMENT_GROUP, now};

/// The pause between two rounds over all shards, in heartbeat intervals.
const ROUND_HEARTBEATS: u32 = 40;
/// Maximum number of dead keys of a shard that a round examines.
const EXAMINED_COUNT_MAX: usize = 65_536;
/// Number of keys that are removed at one time.
const WINDOW: usize = 256;
/// How long an operator's request waits for the repair of a shard.
const REPAIR_TIMEOUT: Duration = Duration::from_secs(3_600);

/// The result of one exchange with each other replica of a shard.
#[derive(Default)]
struct Pass {
    report: RepairReport,
    /// The replicas that took part, including this node, and those of them that have lost no data.
    reached: Vec<ReplicaId>,
    complete: Vec<ReplicaId>,
    error: Option<RequestError>,
}

impl MultiMaster {
    /// Repairs a shard now, on one of its replicas.
    pub(crate) async fn repair_shard(
        self: &Rc<Self>,
        keyspace: KeyspaceId,
        shard: u16,
    ) -> Result<RepairReport> {
        let layout = Layout::of(&self.placement.map(), ShardId { keyspace, shard });
        let layout = layout
            .ok_or_else(|| ErrorKind::Rejected.error(format_args!("there is no shard {shard}")))?;
        let deadline_us = now().0 + REPAIR_TIMEOUT.as_micros() as u64;
        let (_, response) = self.call_any(&layout, &Operation::Repair(()), deadline_us).await?;
        let [keys_sent, keys_received, bytes] = response.numbers[..] else {
            return Err(malformed());
        };
        Ok(RepairReport { keys_sent, keys_received, bytes })
    }

    /// Serves `Operation::Repair`. The second pass spreads what the first has collected.
    pub(super) async fn repair(
        self: &Rc<Self>,
        replica: &Replica,
        layout: &Layout,
    ) -> Result<Response> {
        let mut numbers = vec![0; 3];
        for _ in 0..2 {
            let Pass { report, error, .. } = self.run_pass(replica, layout).await;
            if let Some(error) = error {
                let detail = error.detail();
                return Err(
                    ErrorKind::Rejected.error(format_args!("the repair is incomplete: {detail}"))
                );
            }
            let RepairReport { keys_sent, keys_received, bytes } = report;
            numbers
                .iter_mut()
                .zip([keys_sent, keys_received, bytes])
                .for_each(|(sum, it)| *sum += it);
        }
        Ok(Response { numbers, ..Response::default() })
    }

    pub(super) fn heartbeats(&self, count: u32) -> Duration {
        Duration::from_micros(self.context.config().timing.heartbeat.0) * count
    }

    /// Runs until the keyspace is closed.
    pub(super) async fn maintain(self: Rc<Self>, replica: Rc<Replica>) {
        while replica.store.is_open() {
            if !replica.has_tree.get() && replica.load().await.is_err() {
                runtime::sleep(self.heartbeats(1)).await;
                continue;
            }
            let mut moved = Vec::new();
            for shard in 0..replica.shards.len() as u16 {
                let id = ShardId { keyspace: replica.id, shard };
                let Some(layout) = Layout::of(&self.placement.map(), id) else { break };
                match self.maintain_shard(&replica, &layout).await {
                    Ok(has_moved) => moved.extend(has_moved.then_some(layout)),
                    Err(error) => {
                        tracing::debug!(%error, shard, "cannot maintain a multi-master shard")
                    }
                }
            }
            self.finish_moves(moved).await;
            runtime::sleep(self.heartbeats(ROUND_HEARTBEATS)).await;
        }
    }

    /// Returns whether the shard is moving and its new replicas now have the data.
    async fn maintain_shard(
        self: &Rc<Self>,
        replica: &Rc<Replica>,
        layout: &Layout,
    ) -> Result<bool> {
        if !layout.is_member(self.context.replica()) {
            return self.hand_over(replica, layout).await.map(|()| false);
        }
        let pass = self.run_pass(replica, layout).await;
        if layout.is_moving {
            let is_collected = layout.has_previous_writes(&pass.complete);
            return Ok(is_collected
                && layout
                    .has_new(Consistency::Quorum, &self.run_pass(replica, layout).await.reached));
        }
        self.purge(replica, layout).await.map(|()| false)
    }

    async fn run_pass(self: &Rc<Self>, replica: &Replica, layout: &Layout) -> Pass {
        let (shard, own) =
            (&replica.shards[usize::from(layout.shard.shard)], self.context.replica());
        let (actor, mut pass) = (shard.stored().actor, Pass::default());
        for peer in layout.members().into_iter().filter(|peer| *peer != own) {
            match self.exchange(layout, peer).await {
                Ok(exchanged) => {
                    pass.report.keys_sent += exchanged.report.keys_sent;
                    pass.report.keys_received += exchanged.report.keys_received;
                    pass.report.bytes += exchanged.report.bytes;
                    pass.reached.push(peer);
                    pass.complete.extend(exchanged.is_complete.then_some(peer));
                    shard.peer_floors.borrow_mut().insert(peer, exchanged.floor);
                }
                Err(error) => pass.error = Some(error),
            }
        }
        if pass.error.is_none() {
            let refilled = shard.update(&replica.store, |it| it.is_incomplete &= it.actor != actor);
            pass.error = refilled.await.err();
        }
        if shard.stored().actor != actor {
            let error = ErrorKind::TryAgain.error("a replica has lost data during the repair");
            return Pass { error: Some(error), ..Pass::default() };
        }
        pass.reached.push(own);
        pass.complete.extend((!shard.stored().is_incomplete).then_some(own));
        pass
    }

    async fn finish_moves(&self, mut layouts: Vec<Layout>) {
        layouts.retain(|layout| self.is_current(layout));
        if layouts.is_empty() {
            return;
        }
        let change = Change::FinishMoves(layouts.iter().map(|layout| layout.shard).collect());
        let command = CatalogCommand { at_epoch: self.placement.map().epoch(), change };
        // If this fails, the next round tries again.
        self.client.call(PLACEMENT_GROUP, Task::ChangePlacement(command.encode().into())).await;
    }

    /// Deletes the keys of a shard that has moved away, once all of its replicas have them.
    async fn hand_over(self: &Rc<Self>, replica: &Rc<Replica>, layout: &Layout) -> Result<()> {
        let (shard, all) =
            (&replica.shards[usize::from(layout.shard.shard)], positions(&layout.slots));
        shard.fence(&replica.store, 0).await?;
        if replica.keys(all.clone(), 1).0.is_empty() {
            return Ok(());
        }
        if let Some(error) = self.run_pass(replica, layout).await.error {
            return Err(error);
        }
        if self.is_current(layout) {
            shard.reset(&replica.store, false).await?;
        }
        let mut start = all.start;
        while start < all.end && self.is_current(layout) {
            let keys;
            (keys, start) = replica.keys(start..all.end, WINDOW);
            self.remove(replica, layout, keys, None).await?;
        }
        Ok(())
    }

    async fn purge(self: &Rc<Self>, replica: &Rc<Replica>, layout: &Layout) -> Result<()> {
        let shard = &replica.shards[usize::from(layout.shard.shard)];
        let mut stable = shard.floor();
        for peer in layout.members().into_iter().filter(|peer| !self.context.is_self(*peer)) {
            stable = shard
                .peer_floors
                .borrow()
                .get(&peer)
                .map(|it| it.meet(&stable))
                .unwrap_or_default();
        }
        let keys: Vec<Bytes> = {
            let dead = shard.dead.borrow();
            let due = dead.range(..(self.now_ms() + 1, Bytes::new())).take(EXAMINED_COUNT_MAX);
            due.filter(|(_, context)| stable.covers(context))
                .map(|((_, key), _)| key.clone())
                .collect()
        };
        for keys in keys.chunks(WINDOW) {
            self.remove(replica, layout, keys.to_vec(), Some(stable.clone())).await?;
        }
        Ok(())
    }

    /// Removes keys while the layout is current. With `stable`, removes only those that are dead and
    /// whose causal context it contains.
    async fn remove(
        self: &Rc<Self>,
        replica: &Rc<Replica>,
        layout: &Layout,
        keys: Vec<Bytes>,
        stable: Option<VersionVector>,
    ) -> Result<()> {
        let shared = Rc::new((Rc::clone(self), Rc::clone(replica), layout.clone(), stable));
        let remove = |key: Bytes| {
            let shared = Rc::clone(&shared);
            async move {
                let (this, replica, layout, stable) = &*shared;
                let mut locked = replica.lock(&key).await?;
                let is_purged = stable.as_ref().map(|stable| {
                    // The context of `locked` also contains the current floor, which keeps growing.
                    let dead = replica.shards[usize::from(layout.shard.shard)].dead.borrow();
                    let due =
                        replica.dead_from_ms(&locked.versions).filter(|ms| *ms <= this.now_ms());
                    due.and_then(|ms| dead.get(&(ms, key.clone())))
                        .is_some_and(|it| stable.covers(it))
                });
                if is_purged != Some(false) && this.is_current(layout) {
                    locked.store(VersionSet::default()).await?;
                    this.count(|it| it.tombstones_purged += u64::from(is_purged.is_some()));
                }
                Ok(())
            }
        };
        join_all(keys.into_iter().map(remove)).await.into_iter().collect()
    }
}
