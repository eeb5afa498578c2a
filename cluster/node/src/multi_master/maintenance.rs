//! The background work of a keyspace: anti-entropy, the end of moves, and the handover of shards that
//! have moved away.

use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use evenkeel_core::placement::catalog::{CatalogCommand, Change, KeyspaceId, ShardId};
use evenkeel_core::probes::Probe;
use evenkeel_runtime as runtime;
use evenkeel_wire::error::ErrorKind;
use evenkeel_wire::peer::multi_master::{Operation, Response};

use super::anti_entropy::Pass;
use super::layout::Layout;
use super::purge::Purger;
use super::replica::{Replica, positions};
use super::{MultiMaster, Result, dropped, join_all, malformed};
use crate::api::RepairReport;
use crate::context::PLACEMENT_GROUP;
use crate::diagnostics::buggify::batch_limit;
use crate::task::Task;

/// The pause between two rounds over all shards, in heartbeat intervals.
const ROUND_HEARTBEATS: u32 = 40;
/// Number of shards that are maintained at one time. Under load, each step waits behind the clients.
const SHARD_WINDOW: usize = 4;
/// Number of keys that are removed at one time.
const WINDOW: usize = 256;
/// How long an operator's request waits for the repair of a shard.
const REPAIR_TIMEOUT: Duration = Duration::from_secs(3_600);

impl MultiMaster {
    /// Returns whether this node's replica of a shard needs no filling by a move or a repair.
    pub(crate) fn is_complete(&self, id: ShardId) -> bool {
        let layout = Layout::of(&self.placement.map(), id);
        layout.is_some_and(|layout| layout.has_data(self.context.replica()))
            && self.replica(id.keyspace).is_some_and(|replica| {
                replica.has_tree.get()
                    && !replica.shards[usize::from(id.shard)].stored().is_incomplete
            })
    }

    /// Repairs a shard now, on one of its replicas.
    pub(crate) async fn repair_shard(
        self: &Rc<Self>,
        keyspace: KeyspaceId,
        shard: u16,
    ) -> Result<RepairReport> {
        let layout = Layout::of(&self.placement.map(), ShardId { keyspace, shard });
        let layout = layout
            .ok_or_else(|| ErrorKind::Rejected.error(format_args!("there is no shard {shard}")))?;
        let deadline = self.context.timeouts().after(REPAIR_TIMEOUT);
        let (_, response) =
            self.call_any(&layout, &Operation::Repair(()).into(), deadline, false).await?;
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
        let purger = Rc::new(Purger::new(&self, &replica));
        while replica.store.is_open() {
            if !replica.has_tree.get() && replica.load().await.is_err() {
                runtime::sleep(self.heartbeats(1)).await;
                continue;
            }
            let maintain = |&shard: &u16| {
                let this = Rc::clone(&self);
                let replica = Rc::clone(&replica);
                let purger = Rc::clone(&purger);
                async move {
                    let id = ShardId { keyspace: replica.id, shard };
                    let layout = Layout::of(&this.placement.map(), id).ok_or_else(dropped)?;
                    let has_moved = this.maintain_shard(&replica, &layout, &purger).await;
                    has_moved.map(|it| it.then_some(layout)).inspect_err(|error| {
                        tracing::debug!(%error, shard, "cannot maintain a multi-master shard")
                    })
                }
            };
            let mut moved = Vec::new();
            for shards in Vec::from_iter(0..replica.shards.len() as u16).chunks(SHARD_WINDOW) {
                moved.extend(
                    join_all(shards.iter().map(maintain)).await.into_iter().flatten().flatten(),
                );
            }
            self.finish_moves(moved).await;
            runtime::sleep(self.heartbeats(ROUND_HEARTBEATS)).await;
            self.last_projection.clear();
        }
    }

    /// Returns whether the shard is moving and its new replicas now have the data.
    async fn maintain_shard(
        self: &Rc<Self>,
        replica: &Rc<Replica>,
        layout: &Layout,
        purger: &Purger,
    ) -> Result<bool> {
        if !layout.is_member(self.context.replica()) {
            return self.hand_over(replica, layout).await.map(|()| false);
        }
        let pass = self.run_pass(replica, layout).await;
        if layout.is_moving {
            Probe::MoveFilling.reach();
            // The rebalancer replaces an added replica that fails. Without it, the move must end.
            let awaits_added = self.placement.map().catalog().rebalancing().is_enabled;
            return Ok(layout.has_previous_writes(&pass.complete)
                && layout.is_filled(&self.run_pass(replica, layout).await.reached, awaits_added));
        }
        purger.run(layout, &pass).await.map(|()| false)
    }

    async fn run_pass(self: &Rc<Self>, replica: &Replica, layout: &Layout) -> Pass {
        let shard = &replica.shards[usize::from(layout.shard.shard)];
        let own = self.context.replica();
        let actor = shard.stored().actor;
        let mut pass = Pass { began_ms: self.now_ms(), ..Pass::default() };
        for peer in layout.members().into_iter().filter(|peer| *peer != own) {
            match self.exchange(layout, peer).await {
                Ok(exchanged) => {
                    pass.report.keys_sent += exchanged.report.keys_sent;
                    pass.report.keys_received += exchanged.report.keys_received;
                    pass.report.bytes += exchanged.report.bytes;
                    pass.reached.push(peer);
                    pass.complete.extend(exchanged.is_complete.then_some(peer));
                    pass.floors.insert(exchanged.actor, exchanged.floor);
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
        pass.floors.insert(actor, shard.floor());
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
        let shard = &replica.shards[usize::from(layout.shard.shard)];
        let all = positions(&layout.slots);
        shard.fence(&replica.store, 0).await?;
        if replica.keys(all.clone(), 1).await?.0.is_empty() {
            return Ok(());
        }
        if let Some(error) = self.run_pass(replica, layout).await.error {
            return Err(error);
        }
        if self.is_current(layout) {
            shard.reset(&replica.store, false).await?;
        }
        Probe::KeysHandedOver.reach();
        let mut start = all.start;
        while start < all.end && self.is_current(layout) {
            let keys;
            (keys, start) =
                replica.keys(start..all.end, batch_limit(WINDOW, "maintenance-window")).await?;
            let remove = |key: Bytes| {
                let this = Rc::clone(self);
                let replica = Rc::clone(replica);
                let layout = layout.clone();
                async move {
                    let mut locked = replica.lock_root(&key).await?;
                    if this.is_current(&layout) { locked.remove().await } else { Ok(()) }
                }
            };
            join_all(keys.into_iter().map(remove)).await.into_iter().collect::<Result<()>>()?;
        }
        Ok(())
    }
}
