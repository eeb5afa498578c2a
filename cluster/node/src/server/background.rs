//! HEADER

use std::rc::Rc;
use std::time::Duration;

use evenkeel_engine::DamagedRange;
use evenkeel_runtime as runtime;

use crate::replication::{ExpiryCursor, HELD_COUNT_MAX};
use crate::server::Node;

const TASK_INTERVAL: Duration = Duration::from_millis(50);

/// Between two turns while there is more to do.
const PAUSE: Duration = Duration::from_millis(2);

/// After so many, other chores have their turn.
const TURNS_MAX: usize = 16;

impl Node {
    /// Runs for as long as the node.
    pub(crate) async fn run_periodic_tasks(self: Rc<Node>) {
        let (mut walk, mut is_more) = (ExpiryCursor::default(), false);
        loop {
            if !is_more {
                runtime::next_tick(TASK_INTERVAL).await;
            }
            if self.context.is_closing() {
                return;
            }
            self.storage.engine_mut().tick();
            self.cache.tick();
            is_more = self.expire(&mut walk).await;
            if !self.context.is_stopping() {
                (0..self.context.group_count()).for_each(|group| self.membership.reconcile(group));
                self.groups.transfer_if_reads_stall();
                self.membership.update_advertised_address();
                self.membership.exit_if_removed();
                self.replica_gc.collect_moved_shards();
                self.log_repair.query_leaders();
                self.spill.spill_if_needed();
                self.groups.limit_entry_locations(HELD_COUNT_MAX);
            }
        }
    }

    /// Many keys may be over at once: they go in small steps, with requests in between. Whether more are left.
    pub(crate) async fn expire(&self, walk: &mut ExpiryCursor) -> bool {
        for _ in 0..TURNS_MAX {
            if self.context.is_closing() {
                return false; // Nothing may be appended to a log that is being closed.
            }
            let more_in_cache = self.cache.expire_keys();
            let more_in_default = self.expiry.expire_keys(walk);
            if !more_in_cache && !more_in_default {
                return false;
            }
            runtime::sleep(PAUSE).await;
        }
        true
    }

    pub(super) fn run(self: &Rc<Node>, to_repair: Vec<DamagedRange>) {
        self.peers.start();
        self.peers.start_resolvers(self.context.config());
        drop(runtime::spawn(Rc::clone(&self.groups).run_engine()));
        drop(runtime::spawn(Rc::clone(&self.groups).run_ticks()));
        drop(runtime::spawn(Rc::clone(self).run_periodic_tasks()));
        drop(runtime::spawn(Rc::clone(self).run_upkeep(to_repair)));
    }

    /// What looks after the log begins when it is known what of it is needed.
    async fn run_upkeep(self: Rc<Node>, to_repair: Vec<DamagedRange>) {
        self.loader.load_all().await;
        if !to_repair.is_empty() {
            self.log_repair.wait_for_repair().await;
        }
        drop(runtime::spawn(Rc::clone(&self.compactor).run_compaction()));
        if !to_repair.is_empty() {
            self.log_repair.checkpoint_past_damage(&to_repair).await;
        }
        Rc::clone(&self.scrubber).run_scrub().await;
    }
}
