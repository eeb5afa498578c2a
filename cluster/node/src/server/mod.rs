//! `Node`, the public interface of this crate: startup, request entry points, background tasks,
//! status and shutdown.
//!
//! This is the top layer. It connects the other modules and delegates to them.

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use evenkeel_core::consensus::Input;
use evenkeel_runtime as runtime;

use crate::cache::{LocalCache, MemoryKeyspaces};
use crate::cluster::{Admin, BackupClient, Membership, ReplicaGc, Resolver, Splitter};
use crate::context::NodeContext;
use crate::eviction::Evictor;
use crate::gossip::Gossip;
use crate::health::{Health, LeaderReports, PeerHealth, ReportGossip, SettingsReports, Summaries};
use crate::maintenance::{Checkpointer, Compactor, ExpirySweep, LengthRecorder, Scrubber};
use crate::memory_pool::MemoryPool;
use crate::multi_master::MultiMaster;
use crate::placement::{KnownMembers, Placement};
use crate::primary_replica::PrimaryReplica;
use crate::pubsub::{Broker, ChangeFeed};
use crate::rebalancer::{Rebalancer, RebalancerReports};
use crate::recovery::{Loader, LogRepair};
use crate::replication::{
    Expiry, FollowerReads, Group, Groups, Leader, PaxosKeyspaces, Sweeper, ValueFetcher,
};
use crate::router::{ForwardServer, GroupClient, ReplySizes, Router};
use crate::snapshot::{Backups, CatchUp, SnapshotReceiver, SnapshotSender};
use crate::storage::{KeySpill, Quota, Storage};
use crate::transport::{Forwarder, Peers};
use crate::warm_restart::WarmRestart;

pub use self::durable_state::{GroupState, NodeState};
pub use self::redis_nodes::{AnnouncedAddress, FailoverError, RedisNode};
pub use self::transfers::{MemoryClaim, NextStringPart, StringClient, StringPart};

mod admin;
mod background;
mod blocking;
mod commands;
mod durable_state;
mod field_expiry;
mod frames;
mod inspect;
mod items;
mod keyspaces;
mod leases;
mod multi_master;
mod old_map;
mod pauses;
mod pubsub;
mod readiness;
mod redis_nodes;
mod redis_port;
mod runs;
mod scripts;
mod siblings;
mod startup;
mod status;
mod system;
mod transactions;
mod transfers;
mod wait_queues;
mod wiring;

/// A running member of a cluster.
///
/// It holds one handle to each module and no state of its own, apart from its start time, its
/// peak memory usage and what its readiness depends on.
#[derive(evenkeel_derive::Tables)]
pub struct Node {
    pub(crate) context: Rc<NodeContext>,
    pub(crate) storage: Rc<Storage>,
    pub(crate) quota: Rc<Quota>,
    memory_pool: Rc<MemoryPool>,
    pub(crate) spill: Rc<KeySpill>,
    pub(crate) peers: Rc<Peers>,
    pub(crate) forwarder: Rc<Forwarder>,
    gossip: Rc<Gossip>,
    pub(crate) placement: Rc<Placement>,
    pub(crate) members: Rc<KnownMembers>,
    broker: Rc<Broker>,
    feed: Rc<ChangeFeed>,
    pub(crate) cache: Rc<LocalCache>,
    pub(crate) memory_keyspaces: Rc<MemoryKeyspaces>,
    pub(crate) groups: Rc<Groups>,
    pub(crate) paxos_keyspaces: Rc<PaxosKeyspaces>,
    pub(crate) leader: Rc<Leader>,
    pub(crate) fetcher: Rc<ValueFetcher>,
    pub(crate) follower_reads: Rc<FollowerReads>,
    pub(crate) expiry: Rc<Expiry>,
    sweeper: Rc<Sweeper>,
    pub(crate) snapshot_sender: Rc<SnapshotSender>,
    pub(crate) snapshot_receiver: Rc<SnapshotReceiver>,
    pub(crate) catch_up: Rc<CatchUp>,
    pub(crate) backups: Rc<Backups>,
    pub(crate) checkpointer: Rc<Checkpointer>,
    length_recorder: Rc<LengthRecorder>,
    pub(crate) compactor: Rc<Compactor>,
    pub(crate) scrubber: Rc<Scrubber>,
    pub(crate) evictor: Rc<Evictor>,
    pub(crate) expiry_sweep: Rc<ExpirySweep>,

    pub(crate) reply_sizes: Rc<ReplySizes>,
    pub(crate) forward_server: Rc<ForwardServer>,
    pub(crate) client: Rc<GroupClient>,
    pub(crate) router: Rc<Router>,
    pub(crate) primary_replica: Rc<PrimaryReplica>,
    warm_restart: Rc<WarmRestart>,
    runs: runs::Runs,
    /// The number of further small writes that leave the peak of the memory usage as it is.
    unrecorded_write_count: Cell<u8>,
    /// Held during a `DUMP` or `RESTORE` in parts, which bounds their memory.
    transfer_turn: tokio::sync::Mutex<()>,
    pub(crate) multi_master: Rc<MultiMaster>,
    pub(crate) loader: Rc<Loader>,
    pub(crate) log_repair: Rc<LogRepair>,
    pub(crate) admin: Rc<Admin>,
    pub(crate) membership: Rc<Membership>,
    pub(crate) replica_gc: Rc<ReplicaGc>,
    pub(crate) backup_client: Rc<BackupClient>,
    leader_reports: Rc<LeaderReports>,
    settings_reports: Rc<SettingsReports>,
    report_gossip: ReportGossip,
    summaries: Rc<Summaries>,
    peer_health: Rc<PeerHealth>,
    health: Rc<Health>,
    rebalancer_reports: Rc<RebalancerReports>,
    rebalancer: Rc<Rebalancer>,
    splitter: Rc<Splitter>,
    resolver: Rc<Resolver>,
    memory_bytes_peak: Cell<u64>,
    /// By keyspace number; see `record_memory_growth`.
    recorded_memory_bytes: Box<[Cell<u64>]>,
    started_us: u64,
    is_new: Cell<bool>,
    has_caught_up: Cell<bool>,
    is_leaving: Cell<bool>,
    quorum_since_us: Cell<Option<u64>>,
    /// Masks the versions of local keyspaces. It is drawn at its first use.
    version_salt: std::cell::OnceCell<u64>,
}

impl Node {
    /// Makes the node unready ahead of a shutdown, so that clients move to other nodes. It keeps serving.
    pub fn announce_stop(&self) {
        self.is_leaving.set(true);
        if self.update_redis_offer() {
            self.health.tick();
        }
    }

    /// Begins shutdown and hands this node's leaderships and primaries to other nodes. Returns when
    /// that is done, or after `limit`. The limit restarts while cache shards are being copied to other
    /// nodes, up to four times `limit` in all.
    pub async fn drain(self: &Rc<Node>, limit: Duration) {
        self.announce_stop();
        self.context.begin_stop();
        let will_save = self.warm_restart.begin_stop();
        if self.is_only_server() {
            return;
        }

        self.primary_replica.host.begin_stop(will_save);
        let after = |time: Duration| runtime::clock::monotonic_us() + time.as_micros() as u64;
        let mut deadline = after(limit);
        let deadline_max = after(4 * limit);

        while runtime::clock::monotonic_us() < deadline {
            if self.primary_replica.host.is_refilling() {
                deadline = deadline_max.min(after(limit));
            }
            let led: Vec<u32> = self
                .groups
                .iter()
                .filter(|group| group.is_leader() && self.has_other_voter(group))
                .map(|group| group.number())
                .collect();
            if led.is_empty() && !self.primary_replica.host.is_needed() {
                return tracing::info!("handed over all shards that another node can take");
            }
            for group in led {
                self.groups.step(group, Input::Transfer(None));
            }
            runtime::sleep(Duration::from_millis(20)).await;
        }

        if self.primary_replica.host.is_needed() {
            tracing::warn!("stopping before all cache shards were handed over; keys may be lost");
        }
    }

    /// Returns whether another node could lead a group. That of a multi-master keyspace has no other.
    fn has_other_voter(&self, group: &Group) -> bool {
        group.core().configuration().voters.iter().any(|voter| !self.context.is_self(*voter))
    }

    /// Returns once commands in local keyspaces would find the keys that the node has loaded. That
    /// needs a quorum.
    pub async fn wait_for_saved_keys(&self) {
        self.warm_restart.wait_for_confirmation().await;
    }

    /// Flushes the log and marks it as cleanly closed. The process must exit afterwards.
    ///
    /// Returns `false` if the disk did not respond in time. Waiting for the disk may then block
    /// forever.
    pub async fn stop(self: &Rc<Node>) -> bool {
        self.context.begin_stop();
        self.warm_restart.begin_stop();
        self.primary_replica.coordinator.stop().await;
        self.peers.stop();
        if self.warm_restart.has_keys_to_save() {
            // They are loaded before the node has a quorum, and need their keyspaces and budgets.
            self.groups.append_placement_commit();
        }
        self.length_recorder.store_changes();
        let closed = self.storage.close();
        let in_time = runtime::timeout(Duration::from_secs(5), closed).await.is_ok();
        self.cache.close().await;
        if in_time {
            self.warm_restart.save().await;
        }
        in_time
    }
}
