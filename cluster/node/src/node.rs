//! The node: one engine, one replica of each group, links to the other members.
//!
//! Everything runs on one thread. `RefCell`s are borrowed between awaits only, and always in this order:
//! a group, then the store or the engine.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Range;
use std::rc::Rc;
use std::time::Duration;

use evenkeel_core::consensus::{
    Configuration, Consensus, Effect, Entry, Input, Micros, Recovered, ReplicaId, Slot,
};
use evenkeel_core::paxos::Paxos;
use evenkeel_core::paxos::timing::Limits;
use evenkeel_core::placement::{PlacementMap, slots};
use evenkeel_engine::disk::Disk;
use evenkeel_engine::flash::Flash;
use evenkeel_engine::store::{Store, StoreOptions, Tier};
use evenkeel_engine::{
    DamagedRange, Engine, EngineError, Identity, Piece, ReadTicket, ScanTicket, Sequence,
};
use evenkeel_runtime as runtime;
use evenkeel_runtime::net::TcpListener;
use tokio::sync::{Semaphore, oneshot};

use crate::admission::Queue;
use crate::amnesia;
use crate::backup::Backup;
use crate::birthmarks;
use crate::bugs::{Bug, planted};
use crate::checkpoint::track_changes;
use crate::config::{CacheDisk, NodeConfig};
use crate::crowding::Crowding;
use crate::driver::{Unflushed, now, state_record};
use crate::entry;
use crate::error::NodeError;
use crate::forward::PendingForward;
use crate::genesis::{Birth, be_born, founding_map};
use crate::group::{Group, PLACEMENT_GROUP, slots_of};
use crate::history::History;
use crate::inbound::{Door, Phase, run_listener};
use crate::laggard::{RECALL_COUNT_MAX, SNAPSHOT_COUNT_MAX};
use crate::machine::Machine;
use crate::metrics::Metrics;
use crate::observe::{Fact, digest, observe};
use crate::origin::Origin;
use crate::overflow::Overflow;
use crate::peers::{Introduction, Peers};
use crate::recovery::{RecoveredGroup, Recovery};
use crate::salvage;
use crate::scrub::Scrub;
use crate::shelving::Shelving;
use crate::snapshot::{Inbound, Outbound};
use crate::space::Shortage;
use crate::state::{self, State};
use crate::unapplied::{Unapplied, UnappliedBytes};
use crate::values::ReadSender;
use crate::waking::{Sleepers, first_voters};
use crate::whims::{Whim, whim};

/// How much of its log a group keeps in memory for followers a little behind, in bytes.
pub(crate) const RETAINED_BYTES_MAX: u64 = 512 * 1024;
/// And all shards together, however many there are.
const RETAINED_BYTES_TOTAL_MAX: u64 = 32 * 1024 * 1024;

/// One member of a cluster, running.
pub struct Node {
    pub(crate) config: NodeConfig,
    pub(crate) replica: ReplicaId,
    pub(crate) engine: RefCell<Engine>,
    pub(crate) groups: Vec<RefCell<Group>>,
    /// The keyspace `default`.
    pub(crate) store: RefCell<Store>,
    /// The keyspace `cache`.
    pub(crate) cache: RefCell<Store>,
    pub(crate) cache_versions: Cell<u64>,
    /// What of it may be on an SSD.
    pub(crate) overflow: Rc<Overflow>,
    pub(crate) map: RefCell<PlacementMap>,
    /// Lives of members that have been seen, this node's own excepted.
    pub(crate) met: RefCell<Vec<(String, ReplicaId)>>,
    /// Those whose record is not durable yet.
    pub(crate) meeting: RefCell<Vec<(String, ReplicaId)>>,
    pub(crate) peers: Rc<Peers>,
    /// Empty between two steps; its memory is used again.
    pub(crate) scratch: Cell<(Vec<Effect>, VecDeque<Input>)>,
    pub(crate) unflushed: RefCell<VecDeque<Unflushed>>,
    /// What will be so once they are flushed, if anybody observes.
    pub(crate) unflushed_facts: RefCell<VecDeque<Fact>>,
    /// When the disk last reported that anything is written.
    pub(crate) disk_reported: Cell<Micros>,
    pub(crate) durable_waiters: RefCell<Vec<(Sequence, oneshot::Sender<()>)>>,
    /// When a read last ended.
    pub(crate) disk_read: Cell<Micros>,
    /// Who waits for them, and since when.
    pub(crate) disk_reads: RefCell<BTreeMap<ReadTicket, (ReadSender, Micros)>>,
    pub(crate) forwards: RefCell<BTreeMap<u64, PendingForward>>,
    pub(crate) next_forward: Cell<u64>,
    /// Requests of other nodes being served, or held back.
    pub(crate) served: Cell<usize>,
    /// Those that are held back.
    pub(crate) held: RefCell<BTreeMap<ReplicaId, Queue>>,
    pub(crate) origins: RefCell<Vec<Origin>>,
    pub(crate) outbound: RefCell<BTreeMap<u64, Rc<Outbound>>>,
    pub(crate) snapshot_turns: Semaphore,
    /// The same for entries that are read back from the log.
    pub(crate) recall_turns: Semaphore,
    pub(crate) inbound: RefCell<BTreeMap<u32, Inbound>>,
    /// A checkpoint waits for those that arrive: no more may begin.
    pub(crate) awaits_snapshots: Cell<bool>,
    pub(crate) crowding: Crowding,
    pub(crate) shortage: Shortage,
    /// Snapshots of shards that clients fetch from this replica, by their numbers.
    pub(crate) backups: RefCell<BTreeMap<u64, Rc<Backup>>>,
    pub(crate) scans: RefCell<BTreeMap<ScanTicket, oneshot::Sender<Piece>>>,
    pub(crate) scrub: Scrub,
    pub(crate) shelving: Shelving,
    /// Shards whose keys are not in memory yet.
    pub(crate) sleepers: Sleepers,
    /// What all groups have in the log and not applied yet.
    pub(crate) unapplied_bytes: UnappliedBytes,
    /// Between a checkpoint's mark and its commit.
    pub(crate) checkpointing: Cell<bool>,
    /// Whether this node is a founder, and the map it began with.
    pub(crate) founder: bool,
    pub(crate) genesis: PlacementMap,
    /// Somebody is being put into the map.
    pub(crate) admits: Cell<bool>,
    /// Shards that have moved away are being looked at, or were just now.
    pub(crate) clears_out: Cell<bool>,
    /// Since when the map has this replica no more.
    pub(crate) removed_us: Cell<Option<u64>>,
    /// The engine has been asked to end: nothing may be appended any more.
    pub(crate) closing: Cell<bool>,
    pub(crate) closed: RefCell<Option<oneshot::Sender<()>>>,
    pub(crate) metrics: Metrics,
    pub(crate) started_us: u64,
    pub(crate) stopping: Cell<bool>,
}

/// What a node has before it runs: an engine, and what the engine remembered.
struct Foundation {
    engine: Engine,
    replica: ReplicaId,
    founder: bool,
    /// The map the node began with, and the one it has now.
    genesis: PlacementMap,
    map: PlacementMap,
    met: Vec<(String, ReplicaId)>,
    recovered: BTreeMap<u32, RecoveredGroup>,
    page_segments: BTreeSet<u32>,
    /// Where the log has holes.
    damaged: Vec<DamagedRange>,
}

impl Node {
    /// Recovers what the disk holds (or finds out who this node is, if it holds nothing), and runs.
    ///
    /// Returns when peers can connect; the cluster may need longer until it serves.
    ///
    /// # Errors
    /// See `NodeError`.
    pub async fn start(config: NodeConfig, disk: Box<dyn Disk>) -> Result<Rc<Node>, NodeError> {
        Node::start_with(config, disk, None).await
    }

    /// As `start`; the keyspace `cache` overflows to a disk, if one is given.
    ///
    /// # Errors
    /// See `NodeError`.
    pub async fn start_with(
        config: NodeConfig,
        mut disk: Box<dyn Disk>,
        cache_disk: Option<CacheDisk>,
    ) -> Result<Rc<Node>, NodeError> {
        check(&config)?;
        let listener = TcpListener::bind(config.listen_peer)
            .await
            .map_err(|source| NodeError::Listen { address: config.listen_peer, source })?;
        let cluster = config.cluster.id;
        let me = Introduction { cluster, replica: ReplicaId(0), name: config.name.clone() };
        let door = Rc::new(Door::new(me));
        drop(runtime::spawn(run_listener(Rc::clone(&door), listener)));

        let mut store = Store::new(StoreOptions {
            tier: Tier::BackedByLog,
            memory_bytes_max: config.default_memory_bytes,
            eviction: config.default_eviction,
            slot_of: slots::slot,
        });
        if config.default_ordered {
            store.keep_order(); // Before recovery brings the first keys.
        }
        track_changes(&mut store, config.cluster.shard_count);
        let areas = disk.areas().map_err(|source| NodeError::Config {
            problem: format!("the data directory cannot be listed: {source}"),
        })?;
        let mut foundation = if areas.is_empty() {
            let founding = founding_map(&config.cluster)?.encode().into();
            *door.phase.borrow_mut() = Phase::Forming(founding);
            found(&config, disk, be_born(&config).await?).await?
        } else {
            recover(&config, disk, &mut store).await?
        };
        let damaged = std::mem::take(&mut foundation.damaged);
        let node = assemble(config, foundation, store);
        if node.engine.borrow().room() != u64::MAX {
            // Before all keys are there, nobody knows what may still be written.
            node.wake_all_alone().await;
        }
        if let Some(CacheDisk { disk, options }) = cache_disk {
            // Before anybody can change a value: from here on no other process finds what was there.
            let taken = Flash::take(disk, options).await.map_err(NodeError::CacheDisk)?;
            let overflow = Rc::clone(&node.overflow);
            overflow.expect();
            node.cache.borrow_mut().set_overflow(Box::new(move |evicted| overflow.admit(evicted)));
            drop(runtime::spawn(Rc::clone(&node).run_overflow(taken)));
        }
        *door.phase.borrow_mut() = Phase::Running(Rc::clone(&node));
        if node.config.engine.serve_with_holes {
            node.run(Vec::new());
            node.do_without(&damaged).await;
        } else {
            node.run(damaged);
        }
        Ok(node)
    }

    fn run(self: &Rc<Node>, to_repair: Vec<DamagedRange>) {
        self.peers.start();
        self.peers.follow_names(&self.config);
        drop(runtime::spawn(Rc::clone(self).run_engine()));
        drop(runtime::spawn(Rc::clone(self).run_ticks()));
        drop(runtime::spawn(Rc::clone(self).run_chores()));
        drop(runtime::spawn(Rc::clone(self).run_upkeep(to_repair)));
    }

    /// What looks after the log begins when it is known what of it is needed.
    async fn run_upkeep(self: Rc<Node>, to_repair: Vec<DamagedRange>) {
        self.wake_all().await;
        if !to_repair.is_empty() {
            self.wait_for_repair().await;
        }
        drop(runtime::spawn(Rc::clone(&self).run_compaction()));
        if !to_repair.is_empty() {
            self.leave_holes_behind(&to_repair).await;
        }
        self.run_scrub().await;
    }

    /// Hands leadership over, as far as there is somebody to take it. Ends within `limit`.
    pub async fn drain(self: &Rc<Node>, limit: Duration) {
        self.stopping.set(true);
        if self.map.borrow().nodes().len() == 1 {
            return;
        }
        let deadline = runtime::clock::monotonic_us() + limit.as_micros() as u64;
        while runtime::clock::monotonic_us() < deadline {
            let led: Vec<u32> = (0..self.groups.len())
                .filter(|group| self.groups[*group].borrow().is_leader())
                .map(|group| group as u32)
                .collect();
            if led.is_empty() {
                return;
            }
            for group in led {
                self.step(group, Input::Transfer(None));
            }
            runtime::sleep(Duration::from_millis(20)).await;
        }
    }

    /// Waits until everything appended is durable and the log says that it ends there. The process ends
    /// after this. `false`: the disk did not answer in time, and whoever waits for it may wait for ever.
    pub async fn stop(self: &Rc<Node>) -> bool {
        self.stopping.set(true);
        self.peers.stop();
        let (sender, receiver) = oneshot::channel();
        *self.closed.borrow_mut() = Some(sender);
        self.closing.set(true);
        self.engine.borrow_mut().begin_close();
        let in_time = runtime::timeout(Duration::from_secs(5), receiver).await.is_ok();
        self.overflow.close().await;
        in_time
    }

    /// The hash slots of a shard's group.
    pub(crate) fn slots_of(&self, group: u32) -> Range<u16> {
        slots_of(group, self.config.cluster.shard_count)
    }
}

/// Begins a life on an empty disk.
async fn found(
    config: &NodeConfig,
    disk: Box<dyn Disk>,
    birth: Birth,
) -> Result<Foundation, NodeError> {
    let Birth { replica, founder, map, met } = birth;
    let identity =
        Identity { cluster: config.cluster.id, node: replica.0, name: config.name.clone() };
    let mut engine = Engine::create(disk, config.engine.clone(), identity).await?;
    let known = met.iter().cloned().map(|(name, replica)| State::Met { name, replica });
    // The map comes last: without it the node was never born, and asks again.
    let states = known.chain([State::Genesis { founder, map: map.encode() }]);
    let part_size = state::part_size(engine.segment_size());
    let mut sequence = engine.durable();
    for payload in states.flat_map(|state| state.payloads(part_size)) {
        sequence = engine.append(&state_record(PLACEMENT_GROUP, Slot(0), &payload))?.0;
    }
    let mut events = Vec::new();
    while engine.durable() < sequence {
        std::future::poll_fn(|context| engine.poll(context, &mut events)).await?;
    }
    let (recovered, page_segments, genesis) = (BTreeMap::new(), BTreeSet::new(), map.clone());
    let damaged = Vec::new();
    Ok(Foundation {
        engine,
        replica,
        founder,
        genesis,
        map,
        met,
        recovered,
        page_segments,
        damaged,
    })
}

/// Takes up a life where the disk left it.
async fn recover(
    config: &NodeConfig,
    disk: Box<dyn Disk>,
    store: &mut Store,
) -> Result<Foundation, NodeError> {
    let mut recovery = Recovery::new(store, config.cluster.shard_count, config.history_max);
    recovery.repairs = !config.engine.serve_with_holes;
    let begun_us = runtime::clock::monotonic_us();
    let owner = Some((config.cluster.id, config.name.clone()));
    let owner = owner.filter(|_| !planted(Bug::StrangersFolderOpened));
    let options = evenkeel_engine::Options { owner, ..config.engine.clone() };
    let opened = Engine::open(disk, options, &mut recovery).await;
    let (engine, opened) = opened.map_err(|error| refused(config, error))?;
    if let Some(count) = recovery.other_shard_count() {
        let configured = config.cluster.shard_count;
        let problem = format!(
            "the cluster has {count} shards, the configuration says {configured} (`cluster.shards`): the number is fixed"
        );
        return Err(NodeError::Config { problem });
    }
    if let Some(location) = recovery.foreign {
        let (segment, offset) = (location.segment, location.offset);
        return Err(NodeError::Foreign { segment, offset });
    }
    tracing::info!(
        records = opened.records,
        clean = opened.clean,
        torn = opened.torn,
        ms = (runtime::clock::monotonic_us() - begun_us) / 1_000,
        "the log has been read"
    );
    let replica = ReplicaId(opened.identity.node);
    let damaged = opened.damaged;
    if !damaged.is_empty() {
        observe(replica, PLACEMENT_GROUP, || Fact::LogDamaged);
        let take_stock = if recovery.repairs { amnesia::take_stock } else { salvage::take_stock };
        take_stock(&mut recovery, &damaged);
    }
    let Recovery { groups: recovered, genesis, map, met, page_segments, lacks_shards, .. } =
        recovery;
    let page_segments = match lacks_shards {
        true => engine.segments().map(|(segment, _)| segment).chain(page_segments).collect(),
        false => page_segments,
    };
    // It comes with the first records of every log; without it the node died before it was born.
    let unborn = || if damaged.is_empty() { abandoned() } else { NodeError::MapLost };
    let (founder, genesis) = genesis.ok_or_else(unborn)?;
    let map = map.unwrap_or_else(|| genesis.clone());
    Ok(Foundation {
        engine,
        replica,
        founder,
        genesis,
        map,
        met,
        recovered,
        page_segments,
        damaged,
    })
}

fn abandoned() -> NodeError {
    let problem = "the data directory (`node.dir`) was abandoned while it was being set up, and nothing is in it \
                   yet: empty it";
    NodeError::Config { problem: problem.to_owned() }
}

/// Whose folder it is means little without whose it should be.
fn refused(config: &NodeConfig, error: EngineError) -> NodeError {
    let found = match error {
        EngineError::Strange { found } => found,
        EngineError::Empty => return abandoned(),
        error => return NodeError::Engine(error),
    };
    let words = |name: &str, cluster: u64| format!("node `{name}` of cluster {cluster}");
    NodeError::Identity {
        found: words(&found.name, found.cluster),
        wanted: words(&config.name, config.cluster.id),
    }
}

/// The keyspace `cache`.
fn cache(config: &NodeConfig) -> Store {
    let mut store = Store::new(StoreOptions {
        tier: Tier::MemoryOnly,
        memory_bytes_max: config.cache_memory_bytes,
        eviction: config.cache_eviction,
        slot_of: slots::slot,
    });
    if config.cache_ordered {
        store.keep_order();
    }
    store
}

fn peers(config: &NodeConfig, replica: ReplicaId, map: &PlacementMap) -> Rc<Peers> {
    let me = Introduction { cluster: config.cluster.id, replica, name: config.name.clone() };
    let peers = Rc::new(Peers::new(me, &config.cluster.members));
    peers.update(map);
    peers
}

fn assemble(config: NodeConfig, foundation: Foundation, store: Store) -> Rc<Node> {
    let Foundation {
        engine, replica, founder, genesis, map, met, recovered, page_segments, ..
    } = foundation;
    let mut sleeping = recovered;
    let group_count = config.cluster.shard_count + 1;
    let mut groups = Vec::new();
    let unapplied_bytes = UnappliedBytes::default();
    for number in 0..group_count {
        let voters = first_voters(&genesis, founder, replica, number);
        let recovered = if number == PLACEMENT_GROUP { sleeping.remove(&number) } else { None };
        let total = Rc::clone(&unapplied_bytes);
        let group = match sleeping.contains_key(&number) {
            true => Group::asleep(number, core_of(replica, voters, &config, 0, None), total),
            false => revive(number, replica, voters, &config, recovered, total),
        };
        groups.push(RefCell::new(group));
    }
    let peers = peers(&config, replica, &map);
    peers.durable.set(engine.durable().0);
    peers.birthmarks.replace(birthmarks::among(&met));
    Rc::new(Node {
        replica,
        engine: RefCell::new(engine),
        groups,
        store: RefCell::new(store),
        cache: RefCell::new(cache(&config)),
        overflow: Rc::default(),
        cache_versions: Cell::new(0),
        map: RefCell::new(map),
        met: RefCell::new(met),
        meeting: RefCell::default(),
        peers,
        scratch: Cell::default(),
        unflushed: RefCell::default(),
        unflushed_facts: RefCell::default(),
        disk_reported: Cell::default(),
        durable_waiters: RefCell::default(),
        disk_read: Cell::default(),
        disk_reads: RefCell::default(),
        forwards: RefCell::default(),
        // Not from 1: an answer to this node's last life must not pass for one to this life.
        next_forward: Cell::new(runtime::random_u64()),
        served: Cell::new(0),
        held: RefCell::default(),
        origins: RefCell::new((0..group_count).map(|_| Origin::default()).collect()),
        outbound: RefCell::default(),
        snapshot_turns: Semaphore::new(SNAPSHOT_COUNT_MAX),
        recall_turns: Semaphore::new(RECALL_COUNT_MAX),
        inbound: RefCell::default(),
        crowding: Crowding::default(),
        shortage: Shortage::default(),
        awaits_snapshots: Cell::new(false),
        backups: RefCell::default(),
        scans: RefCell::default(),
        scrub: Scrub::default(),
        shelving: Shelving::default(),
        sleepers: Sleepers::new(sleeping, page_segments),
        unapplied_bytes,
        checkpointing: Cell::new(false),
        founder,
        genesis,
        admits: Cell::new(false),
        clears_out: Cell::new(false),
        removed_us: Cell::new(None),
        closing: Cell::new(false),
        closed: RefCell::default(),
        metrics: Metrics::default(),
        started_us: runtime::clock::monotonic_us(),
        stopping: Cell::new(false),
        config,
    })
}

/// A group's core, within the bounds that this node has for it.
pub(crate) fn core_of(
    replica: ReplicaId,
    voters: Configuration,
    config: &NodeConfig,
    seed: u64,
    recovered: Option<Recovered>,
) -> Paxos {
    let share = RETAINED_BYTES_TOTAL_MAX / u64::from(config.cluster.shard_count);
    let retained_count_max = match config.retained_max {
        _ if planted(Bug::TailKeptForEver) => u64::MAX,
        max if whim(Whim::ShortTail) => max.min(64),
        max => max,
    };
    let limits = Limits {
        retained_count_max,
        retained_bytes_max: share.min(RETAINED_BYTES_MAX),
        ..Limits::default()
    };
    Paxos::new(replica, voters, config.timing, seed, recovered, now()).with_limits(limits)
}

/// A group as the log has it, or one that never was.
pub(crate) fn revive(
    number: u32,
    replica: ReplicaId,
    voters: Configuration,
    config: &NodeConfig,
    recovered: Option<RecoveredGroup>,
    unapplied_bytes: UnappliedBytes,
) -> Group {
    let seed = replica.0 ^ (u64::from(number) << 32) ^ runtime::random_u64();
    let mut history = History::default();
    let (recovered, machine, places) = match recovered {
        Some(mut group) => {
            history = std::mem::take(&mut group.history);
            let (recovered, machine, places) = group.into_core(&voters);
            (Some(recovered), machine, places)
        }
        None => (None, Machine::default(), BTreeMap::new()),
    };
    let mut core = core_of(replica, voters, config, seed, recovered);
    let applied = machine.applied;
    let mut effects = Vec::new();
    core.step(now(), Input::Applied(applied), &mut effects);
    assert!(effects.is_empty(), "a replica does nothing before it is asked to");
    let promised = core.status().promised;
    if machine.given_up == amnesia::UNKNOWN {
        observe(replica, number, || Fact::Forgot);
    }
    observe(replica, number, || Fact::Restarted { applied, state: machine.digest, promised });
    observe(replica, number, || {
        let slots = applied.next().0..=core.status().last.0;
        let entries = slots.filter_map(|slot| core.entry(Slot(slot)));
        let digest = |entry: &Entry| digest(0, &entry::encode(&entry.payload));
        Fact::Recovered(entries.map(|entry| (entry.slot, entry.ballot, digest(entry))).collect())
    });
    let unapplied = Unapplied::new(places, unapplied_bytes);
    Group { history, ..Group::new(number, core, machine, unapplied) }
}

fn check(config: &NodeConfig) -> Result<(), NodeError> {
    let problem = if config.cluster.member(&config.name).is_none() {
        Some(format!("the node's name `{}` is not among the cluster's members", config.name))
    } else if crate::config::NODE_COUNT_MAX < config.cluster.members.len() {
        Some(format!(
            "{} members are more than the {} that one cluster may have",
            config.cluster.members.len(),
            crate::config::NODE_COUNT_MAX
        ))
    } else if !(1..=crate::config::SHARD_COUNT_MAX).contains(&config.cluster.shard_count) {
        Some(format!(
            "{} shards: there must be 1 to {}",
            config.cluster.shard_count,
            crate::config::SHARD_COUNT_MAX
        ))
    } else {
        config.timing.problem().map(str::to_string)
    };
    problem.map_or(Ok(()), |problem| Err(NodeError::Config { problem }))
}
