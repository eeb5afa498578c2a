//! Builds every module from the bottom up and hands each one its dependencies.

use std::cell::Cell;
use std::rc::Rc;

use evenkeel_core::consensus::Input;
use evenkeel_core::placement::PlacementMap;
use evenkeel_engine::store::Store;
use evenkeel_runtime as runtime;

use crate::cache::{LocalCache, MemoryKeyspaces};
use crate::cluster::{Admin, BackupClient, Membership, ReplicaGc, Resolver, Splitter};
use crate::config::{NodeConfig, NodeProfile};
use crate::context::{NodeContext, PLACEMENT_GROUP};
use crate::eviction::Evictor;
use crate::gossip::Gossip;
use crate::health::{
    ClockChecks, ClusterChecks, Health, LeaderReports, PeerHealth, ReportGossip, SettingsReports,
    StorageChecks, Summaries,
};
use crate::maintenance::{Checkpointer, Compactor, ExpirySweep, LengthRecorder, Scrubber};
use crate::memory_pool::MemoryPool;
use crate::multi_master::MultiMaster;
use crate::placement::{KnownMembers, Placement};
use crate::primary_replica::PrimaryReplica;
use crate::pubsub::{Broker, ChangeFeed};
use crate::rebalancer::{Loads, Rebalancer, RebalancerReports};
use crate::recovery::{Loader, LogRepair, PendingShards, restore_groups};
use crate::replication::{
    Evaluator, Expiry, FollowerReads, Groups, Leader, PaxosKeyspaces, Sweeper, ValueFetcher,
};
use crate::router::{ForwardServer, GroupClient, LocalExecutor, ReplySizes, Router};
use crate::server::Node;
use crate::server::startup::StartupState;
use crate::snapshot::{Backups, CatchUp, SnapshotReceiver, SnapshotSender};
use crate::storage::{KeySpill, Loading, Quota, Storage};
use crate::transport::{Forwarder, NodeIdentity, Peers, Security};
use crate::warm_restart::WarmRestart;

/// Builds a node from what its data directory holds. Nothing runs yet.
#[expect(clippy::too_many_lines, reason = "one statement for each module")]
pub(super) fn assemble(
    config: NodeConfig,
    startup_state: StartupState,
    store: Store,
    security: &Security,
    profile: NodeProfile,
    pool_bytes: Option<u64>,
) -> Rc<Node> {
    let StartupState {
        engine,
        replica,
        is_initial_member,
        bootstrap_map,
        map,
        known_members,
        peer_lengths,
        mut recovered,
        keyspace_stores,
        page_segments,
        ..
    } = startup_state;

    let context = NodeContext::new(config, replica, pool_bytes);
    let shards = recovered.keys().copied().filter(|number| *number != PLACEMENT_GROUP);
    let loading = Loading::new(shards.collect());
    let storage = Storage::new(&context, engine, store, loading);
    for (id, (shards, store)) in keyspace_stores {
        let entry = map.catalog().get(id.keyspace).expect("replay discards dropped keyspaces");
        context.set_keyspace(entry, shards);
        storage.add_store(entry, id, store);
    }

    let quota = Quota::new(&context, &storage);
    let spill = KeySpill::new(&context, &storage);

    let peers = peers(&context, &map, security);
    peers.set_durable(storage.engine().durable().0);
    // With that setting, the operator has accepted the loss of acknowledged writes.
    if !context.config().engine.serve_with_holes {
        peers.rollback_guard.restore(&peer_lengths);
    }
    let gossip = Gossip::new(&peers);
    let placement =
        Placement::new(&context, &peers, &gossip, map, bootstrap_map, is_initial_member);
    storage.apply_settings();
    let members = KnownMembers::new(&context, &storage, &peers, known_members);

    let broker = Broker::new(&context, &peers, &placement);
    let feed = ChangeFeed::new(&broker);
    let cache = LocalCache::new(&context, &feed);
    let memory_keyspaces = MemoryKeyspaces::new(&context, &placement, &feed, &cache);
    let memory_pool = MemoryPool::new(&context, &storage, &memory_keyspaces);
    memory_pool.divide_evenly();

    let groups = restore_groups(&context, &storage, &placement, &mut recovered);
    let forwarder = Forwarder::new(&peers, &context.config().timing);
    let groups = Groups::new(
        &context, &storage, &quota, &spill, &peers, &forwarder, &placement, &feed, groups,
    );
    let paxos_keyspaces = PaxosKeyspaces::new(&context, &storage, &quota, &placement, &groups);
    let evaluator = Evaluator::new(&context, &storage, &quota, &feed);
    let leader = Leader::new(&context, &storage, &quota, &placement, &groups, &evaluator);
    let fetcher =
        ValueFetcher::new(&context, &storage, &quota, &spill, &forwarder, &placement, &groups);
    let follower_reads = FollowerReads::new(&context, &forwarder, &groups, &evaluator, &fetcher);
    let expiry = Expiry::new(&context, &storage, &quota, &groups, &leader);
    let sweeper = Sweeper::new(&context, &storage, &quota, &groups, &leader, &fetcher);

    let snapshot_sender = SnapshotSender::new(
        &context, &storage, &quota, &spill, &peers, &placement, &groups, &fetcher,
    );
    let snapshot_receiver =
        SnapshotReceiver::new(&context, &storage, &quota, &spill, &peers, &placement, &groups);
    let catch_up = CatchUp::new(&storage, &quota, &peers, &groups, &snapshot_sender);
    let backups = Backups::new(&context, &storage, &quota, &groups, &leader, &fetcher);

    let length_recorder = LengthRecorder::new(&context, &storage, &quota, &peers, &placement);
    let checkpointer = Checkpointer::new(
        &context,
        &storage,
        &quota,
        &spill,
        &placement,
        &members,
        &groups,
        &paxos_keyspaces,
        &snapshot_receiver,
        &length_recorder,
    );
    let compactor = Compactor::new(&context, &storage, &quota, &snapshot_receiver, &checkpointer);
    let scrubber = Scrubber::new(&context, &storage, &spill, &fetcher);

    let local = LocalExecutor::new(&context, &storage, &groups, &leader, &fetcher, &backups);
    let reply_sizes = ReplySizes::new(&context, &storage, &placement, &groups, &cache);
    let forward_server = ForwardServer::new(&context, &peers, &groups, &local, &reply_sizes);
    let client = GroupClient::new(
        &context,
        &storage,
        &forwarder,
        &placement,
        &groups,
        &follower_reads,
        &local,
    );
    let router = Router::new(
        &context,
        &storage,
        &placement,
        &cache,
        &groups,
        &leader,
        &follower_reads,
        &reply_sizes,
        &client,
    );

    let primary_replica = PrimaryReplica::new(
        &context,
        &peers,
        &placement,
        &cache,
        &memory_keyspaces,
        &groups,
        &router,
    );
    let warm_restart = WarmRestart::new(
        &context,
        &storage,
        &placement,
        &memory_keyspaces,
        &memory_pool,
        &primary_replica,
    );
    let multi_master =
        MultiMaster::new(&context, &storage, &quota, &spill, &peers, &placement, &groups, &client);

    let pending_shards = PendingShards::new(recovered, page_segments);
    let loader =
        Loader::new(&context, &storage, &quota, &spill, &placement, &groups, pending_shards);
    let log_repair = LogRepair::new(
        &context,
        &storage,
        &quota,
        &placement,
        &groups,
        &snapshot_receiver,
        &client,
        &loader,
    );

    let admin = Admin::new(&context, &peers, &placement, &groups, &client);
    let membership =
        Membership::new(&context, &peers, &placement, &members, &groups, &client, profile);
    let replica_gc = ReplicaGc::new(&context, &placement, &groups, &snapshot_receiver, &admin);
    let backup_client =
        BackupClient::new(&context, &forwarder, &placement, &local, &client, &router);

    let leader_reports = LeaderReports::new(&context, &peers, &placement, &groups);
    let summaries = Summaries::new(&peers, &placement);
    let peer_health = PeerHealth::new(&storage, &groups);
    let settings_reports = SettingsReports::new(
        &context,
        &peers,
        &placement,
        &leader_reports,
        &summaries,
        &peer_health,
    );
    let health = Health::new(
        ClusterChecks::new(
            &context,
            &peers,
            security.refusals(),
            &placement,
            &membership,
            &leader_reports,
        ),
        ClockChecks::new(&context, &peers, &groups),
        StorageChecks::new(&context, &storage, &quota, &groups, &scrubber, &log_repair),
        &settings_reports,
    );
    let rebalancer_reports = RebalancerReports::new(
        &context,
        &storage,
        &peers,
        &placement,
        &membership,
        &leader_reports,
        &health,
        Loads::new(&context, &placement, &memory_keyspaces, &peer_health),
    );

    let rebalancer =
        Rebalancer::new(&context, &placement, &admin, &leader_reports, &rebalancer_reports);
    let splitter = Splitter::new(&storage, &quota, &placement, &groups, &client, &admin);
    let evictor = Evictor::new(
        &context,
        &storage,
        &quota,
        &placement,
        &groups,
        &snapshot_receiver,
        &client,
        &peer_health,
    );

    connect_callbacks(&spill, &groups, &catch_up);
    Rc::new(Node {
        version_salt: Default::default(),
        report_gossip: ReportGossip::new(&peers, &placement, &leader_reports, &settings_reports),
        expiry_sweep: ExpirySweep::new(&context, &storage, &groups),
        resolver: Resolver::new(&context, &groups, &client),
        context,
        storage,
        quota,
        memory_pool,
        spill,
        peers,
        forwarder,
        gossip,
        placement,
        members,
        broker,
        feed,
        cache,
        memory_keyspaces,
        groups,
        paxos_keyspaces,
        leader,
        fetcher,
        follower_reads,
        expiry,
        sweeper,
        evictor,
        snapshot_sender,
        snapshot_receiver,
        catch_up,
        backups,
        checkpointer,
        length_recorder,
        compactor,
        scrubber,
        reply_sizes,
        forward_server,
        client,
        router,
        primary_replica,
        warm_restart,
        runs: Default::default(),
        unrecorded_write_count: Default::default(),
        transfer_turn: Default::default(),
        multi_master,
        loader,
        log_repair,
        admin,
        membership,
        replica_gc,
        backup_client,
        leader_reports,
        settings_reports,
        summaries,
        peer_health,
        is_new: Cell::default(),
        has_caught_up: Cell::default(),
        is_leaving: Cell::default(),
        quorum_since_us: Cell::default(),
        health,
        rebalancer_reports,
        rebalancer,
        splitter,
        memory_bytes_peak: Cell::default(),
        recorded_memory_bytes: (0..=u8::MAX).map(|_| Cell::default()).collect(),
        started_us: runtime::clock::monotonic_us(),
    })
}

/// Registers the two calls that go from a lower module to a higher one. They hold weak references,
/// so that dropping the node drops its disk.
fn connect_callbacks(spill: &KeySpill, groups: &Rc<Groups>, catch_up: &Rc<CatchUp>) {
    let weak_groups = Rc::downgrade(groups);
    spill.on_unreadable(move |number| {
        if let Some(groups) = weak_groups.upgrade() {
            groups.step(number, Input::Transfer(None));
        }
    });
    let catch_up = Rc::downgrade(catch_up);
    groups.on_lagging_follower(move |number, follower, lagging_follower| {
        if let Some(catch_up) = catch_up.upgrade() {
            drop(runtime::spawn(catch_up.run_catch_up(number, follower, lagging_follower)));
        }
    });
}

fn peers(context: &NodeContext, map: &PlacementMap, security: &Security) -> Rc<Peers> {
    let config = context.config();
    let replica = context.replica();
    let me = NodeIdentity { cluster: config.cluster.id, replica, name: config.name.clone() };
    let peers = Peers::new(me, &config.cluster.members);
    let peers = Rc::new(peers.with_security(security.clone()).with_clock(context.clock()));
    peers.update(map);
    peers
}
