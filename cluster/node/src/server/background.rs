//! Starts the node's background tasks and runs the periodic ones.
//!
//! **Invariant.** Compaction and scrubbing start only after all shards are loaded, because the
//! index does not show which parts of the log are live until then.

use std::rc::Rc;
use std::time::Duration;

use evenkeel_core::consensus::Micros;
use evenkeel_engine::DamagedRange;
use evenkeel_runtime as runtime;

use crate::context::PLACEMENT_GROUP;
use crate::gossip;
use crate::replication::{ExpiryCursor, RETAINED_LOCATIONS_MAX};
use crate::server::Node;

/// The period of `run_periodic_tasks`.
const TASK_INTERVAL: Duration = Duration::from_millis(50);

/// The pause between two batches of expiry or eviction.
const BATCH_PAUSE: Duration = Duration::from_millis(2);

/// Maximum number of consecutive batches before the other periodic tasks run.
const BATCH_COUNT_MAX: usize = 16;

impl Node {
    /// Spawns all background tasks but that of the engine. `to_repair` lists the corrupt ranges that log repair must
    /// cover.
    pub(super) fn spawn_background_tasks(self: &Rc<Node>, to_repair: Vec<DamagedRange>) {
        self.peers.start();
        self.peers.start_resolvers(self.context.config());
        drop(runtime::spawn(Rc::clone(&self.groups).run_ticks()));
        self.primary_replica.start_tasks();
        self.memory_pool.start_task();
        drop(runtime::spawn(Rc::clone(self).run_length_reads()));
        drop(runtime::spawn(Rc::clone(self).run_gossip()));
        drop(runtime::spawn(Rc::clone(self).run_field_expiry()));
        drop(runtime::spawn(Rc::clone(self).run_periodic_tasks()));
        drop(runtime::spawn(Rc::clone(self).run_maintenance(to_repair)));
    }

    async fn run_gossip(self: Rc<Node>) {
        let tick = self.context.config().timing.scale(Micros(gossip::TICK.as_micros() as u64));
        while !self.context.is_closing() {
            runtime::next_tick(Duration::from_micros(tick.0)).await;
            self.gossip.tick(&self.placement.map());
        }
    }

    /// Runs the periodic tasks until the log is closed.
    async fn run_periodic_tasks(self: Rc<Node>) {
        let mut cursor = ExpiryCursor::default();
        let mut has_more = false;
        let mut leaders = 0;

        loop {
            if !has_more {
                runtime::next_tick(TASK_INTERVAL).await;
            }
            if self.context.is_closing() {
                return self.broker.end_length_reads();
            }

            self.storage.engine_mut().tick();
            self.cache.tick();
            self.broker.tick();
            self.move_waiters(&mut leaders);
            self.feed.follow_map();
            self.resolver.tick();
            self.record_memory_usage();
            self.leader_reports.tick();
            self.report_gossip.tick();
            self.storage.share_range_budgets();
            self.memory_pool.tick();
            has_more = self.shrink_stores().await | self.expire(&mut cursor).await;

            if self.context.awaits_raise() {
                self.membership.reconcile(PLACEMENT_GROUP);
                self.membership.exit_if_removed();
                self.log_repair.query_leaders();
            } else if !self.context.is_stopping() {
                self.paxos_keyspaces.reconcile();
                self.splitter.tick();
                self.multi_master.reconcile();
                self.client.forget_dropped();
                self.membership.manage_placement_voters();
                self.context.groups().for_each(|group| self.membership.reconcile(group));
                self.groups.transfer_if_reads_stall();
                self.membership.publish_settings();
                self.membership.exit_if_removed();
                self.replica_gc.collect_moved_shards();
                self.log_repair.query_leaders();
                self.length_recorder.tick();
                self.evictor.tick();
                self.expiry_sweep.tick();
                self.spill.spill_if_needed();
                self.groups.limit_entry_locations(RETAINED_LOCATIONS_MAX);
                self.update_redis_offer();
                self.health.tick();
                self.track_catch_up();
            }
        }
    }

    /// Frees flushed keys and evicts down to lowered memory budgets, in small batches, so that
    /// requests can run in between. Returns whether more remains.
    async fn shrink_stores(&self) -> bool {
        for _ in 0..BATCH_COUNT_MAX {
            if self.context.is_closing() {
                return false;
            }
            let has_more = self.cache.store_mut().shrink_step()
                || self.memory_keyspaces.shrink_step()
                || self.storage.stores().shrink_step();
            if !has_more {
                return false;
            }
            runtime::sleep(BATCH_PAUSE).await;
        }
        true
    }

    /// Removes expired keys in small batches, so that requests can run in between. Returns whether
    /// expired keys remain.
    pub(crate) async fn expire(&self, cursor: &mut ExpiryCursor) -> bool {
        for _ in 0..BATCH_COUNT_MAX {
            if self.context.is_closing() {
                return false; // Nothing may be appended to a log that is being closed.
            }
            let more_in_cache = !self.warm_restart.defers_expiry()
                && (self.cache.expire_keys() | self.memory_keyspaces.expire_keys());
            let more_in_default = self.expiry.expire_keys(cursor);
            if !more_in_cache && !more_in_default {
                return false;
            }
            runtime::sleep(BATCH_PAUSE).await;
        }
        true
    }

    /// Loads all shards, waits for log repair if necessary, then starts compaction and scrubbing.
    async fn run_maintenance(self: Rc<Node>, to_repair: Vec<DamagedRange>) {
        self.loader.load_all().await;
        assert!(
            self.storage.loading().count() == 0 || self.context.is_closing(),
            "maintenance starts after all shards are loaded"
        );

        if !to_repair.is_empty() {
            self.log_repair.wait_for_repair().await;
        }
        drop(runtime::spawn(Rc::clone(&self.sweeper).run()));
        drop(runtime::spawn(Rc::clone(&self.compactor).run_compaction()));
        if !to_repair.is_empty() {
            self.log_repair.checkpoint_past_damage(&to_repair).await;
        }
        Rc::clone(&self.scrubber).run_scrub().await;
    }
}

#[cfg(test)]
mod tests;
