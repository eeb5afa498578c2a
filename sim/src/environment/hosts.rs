//! The simulated machines: the node process that runs on each, and the supervisor that restarts it.

use std::fmt;
use std::io;
use std::net::SocketAddr;
use std::rc::Rc;
use std::time::Duration;

use evenkeel_core::consensus::Micros;
use evenkeel_core::paxos::timing::Timing;
use evenkeel_engine::EngineError;
use evenkeel_engine::disk::Area;
use evenkeel_engine::keys::{Encryption, KEY_SIZE, RootKey, Seed};
use evenkeel_engine::store::Eviction;
use evenkeel_gateway::gateway::{Gateway, GatewayConfig};
use evenkeel_gateway::http::HttpOptions;
use evenkeel_node::config::{ClusterConfig, ClusterMode, Endpoint, Member, NodeConfig};
use evenkeel_node::error::{FatalError, NodeError};
use evenkeel_node::node::Node;
use evenkeel_runtime as runtime;
use evenkeel_runtime::simulated::record::{CompactDetail, record_compact};
use evenkeel_runtime::simulated::{self, clocks, network};

use super::disk::DiskFaults;
use super::disk::image::Tearing;
use super::fault::script::FaultScript;
use super::fault::{Fault, KillMode, LinkFaults, NodeIndex, node_name};
use super::process_memory::SimulatedProcess;
use super::{active_faults, injector, save_file, servers};
use crate::checkers::audit::tables;
use crate::random::Random;
use crate::reports::coverage::Kind;
use crate::scenarios::plan::{Knobs, NamedWorkload, Planned, Setting};
use crate::simulation::{CLIENT_PORT, HTTP_PORT, PEER_PORT, World, address, world};
use crate::workloads::cache;
use crate::workloads::keyspaces::zones;
use crate::workloads::typed;
use crate::workloads::{named, redis_port, sentinel};

/// How often the supervisor checks the hosts.
const SUPERVISOR_INTERVAL: Duration = Duration::from_millis(10);
/// Delay before a process that exited by itself is restarted.
const RESTART_AFTER: Duration = Duration::from_millis(300);
/// Time that a node has to hand over leadership during a graceful shutdown.
const DRAIN_MAX: Duration = Duration::from_secs(2);
/// Time that a node with saved keys waits for a quorum before it accepts clients.
const CONFIRMATION_WAIT_MAX: Duration = Duration::from_millis(500);

const EVICTION_POLICIES: [Eviction; 5] =
    [Eviction::S3Fifo, Eviction::Lru, Eviction::Lfu, Eviction::Fifo, Eviction::Auto];

/// Creates all hosts, starts their nodes, and restarts them when they are down.
pub(crate) fn start_all(world: &Rc<World>) {
    network::set_framed(PEER_PORT);
    network::set_default_link(baseline_link(world));
    for (index, host) in world.hosts.iter().enumerate() {
        let id = simulated::create_node(&node_name(index), address(index), move || process(index));
        host.id.set(id).expect("each host is created once");
        let (offset_ms, drift_ppm) = world.plan.clocks[index];
        if (offset_ms, drift_ppm) != (0, 0) {
            clocks::set_offset_ms(id, offset_ms);
            clocks::set_drift_ppm(id, drift_ppm);
        }
        active_faults::set_disks(world, index);
        for (drive, kind) in [(&host.drive, "disk"), (&host.cache_drive, "cache disk")] {
            drive.listen(Box::new(move |what, area, succeeded, took| {
                let completion = completion(what, area, succeeded, took);
                record_compact(kind, id, completion);
                if kind == "disk" && what != "read" {
                    self::world().note_disk(index, completion);
                }
            }));
        }
    }
    drop(runtime::spawn(supervise(Rc::clone(world))));
    drop(runtime::spawn(handle_exits(Rc::clone(world))));
}

/// Converts a link fault profile to the runtime's link parameters.
pub(crate) fn link(faults: &LinkFaults) -> network::Link {
    let default_link = network::Link::default();
    network::Link {
        latency_us: faults.latency_us.max(20),
        jitter_us: faults.latency_us / 2 + 20,
        tail_ppm: faults.tail_ppm,
        tail_us: faults.tail_us,
        loss_ppm: faults.loss_ppm,
        fragment_ppm: faults.fragment_ppm,
        reset_ppm: faults.reset_ppm,
        duplicate_ppm: faults.duplicate_ppm,
        corrupt_ppm: faults.corrupt_ppm,
        bytes_per_second: faults.bytes_per_second,
        window_bytes: match faults.window_bytes {
            0 => default_link.window_bytes,
            bytes => bytes as usize,
        },
        ..default_link
    }
}

/// Returns the link parameters without any active fault: the plan's baseline, or the default once
/// the cluster is healed.
pub(crate) fn baseline_link(world: &World) -> network::Link {
    match world.is_healed.get() {
        true => network::Link::default(),
        false => link(&world.plan.knobs.link),
    }
}

/// Returns the disk profile without any active fault; see [`baseline_link`].
pub(crate) fn baseline_disk(world: &World) -> DiskFaults {
    if world.is_healed.get() {
        return DiskFaults::default();
    }
    let Knobs { disk_slowness, disk_bytes_per_second, .. } = world.plan.knobs;
    let bytes_per_second = disk_bytes_per_second;
    DiskFaults { slowness: disk_slowness, bytes_per_second, ..DiskFaults::default() }
}

/// The main function of one process run of a node.
async fn process(index: NodeIndex) {
    let world = world();
    let host = &world.hosts[index];
    servers::wait_for_admission(&world, index).await;
    let disk = Box::new(world.disks_in(index).drive.open());
    // A start that failed on a read error may have left a gap for the next start to find, so keep
    // the count from before that start.
    if !host.is_starting.replace(true) {
        host.read_errors_at_start.set(host.drive.read_errors());
    }
    let mut config = reconfigured(&world, index);
    let mut options = zones::start_options(&world, index, &config);
    servers::configure(&world, index, &mut config, &mut options);
    options.needs_data = 0 < host.starts_on_this_disk.get();
    options.without_rebalancer = !world.plan.knobs.has_workload(NamedWorkload::Rebalancer);
    options.memory_pool_bytes =
        world.plan.knobs.setting(Setting::MemoryPoolKib).map(|kib| kib << 10);
    if let Some(process) = SimulatedProcess::of(&world.plan, index) {
        options.process_memory = Some(Box::new(process));
    }
    options.cache_disk = world.plan.knobs.cache_disk.then(|| cache::disk(&world, index));
    options.warm_restart = Some(save_file::options(&world, index));
    let node = match Node::start_with_options(config, disk, options).await {
        Ok(node) => node,
        Err(error) => return handle_start_error(&world, index, &error),
    };
    if host.disks_of.get() != index {
        let name = node_name(index);
        let other = node_name(host.disks_of.get());
        world.fail("identity", format!("{name} runs on the disk of {other}"), Vec::new());
        return;
    }
    host.is_starting.set(false);
    host.drive.mark_serving();
    host.cache_drive.mark_serving();
    host.starts.set(host.starts.get() + 1);
    host.starts_on_this_disk.set(host.starts_on_this_disk.get() + 1);
    *host.node.borrow_mut() = Rc::downgrade(&node);
    report_initial_voters(&world, &node);
    let _or_colder = runtime::timeout(CONFIRMATION_WAIT_MAX, node.wait_for_saved_keys()).await;
    let gateway = match start_gateway(&world, &node, index).await {
        Ok(gateway) => Rc::new(gateway),
        Err(error) => {
            world.fail("service", format!("{} cannot listen: {error}", node_name(index)), vec![]);
            return;
        }
    };
    *host.gateway.borrow_mut() = Rc::downgrade(&gateway);
    if host.starts.get() == 1 {
        tables::record_initial(&world, index);
    }
    runtime::either(runtime::process::terminated(), servers::run(&world, index, &node)).await;
    node.drain(DRAIN_MAX).await;
    gateway.stop().await;
    node.stop().await;
    world.note(&format!("{} shut down gracefully", node_name(index)));
}

async fn start_gateway(world: &World, node: &Rc<Node>, index: NodeIndex) -> io::Result<Gateway> {
    let listen = World::client_address(index);
    let gateway = Gateway::start(Rc::clone(node), GatewayConfig::new(listen)).await?;
    if typed::is_enabled(world) {
        let listen = SocketAddr::new(listen.ip(), HTTP_PORT);
        gateway.listen_http(listen, HttpOptions::default()).await?;
    }
    if named::is_enabled(world, NamedWorkload::RedisPort) {
        gateway.listen_redis(redis_port::address(index)).await?;
        gateway.listen_sentinel(sentinel::address(index)).await?;
    }
    Ok(gateway)
}

/// Reports the initial voters to the invariant checker; later voters are observed as they change.
fn report_initial_voters(world: &World, node: &Node) {
    let mut invariants = world.invariants.borrow_mut();
    for (group, voters) in (0..).zip(node.first_voters()) {
        invariants.set_initial_voters(group, voters);
    }
}

/// Returns the configuration for this start of the node; see `Knobs::reconfigured`. Limits are
/// never lower than the plan's, which the workload is sized for.
fn reconfigured(world: &World, index: NodeIndex) -> NodeConfig {
    let mut config = config(world, index);
    if world.plan.knobs.reconfigured {
        let stream =
            format!("settings of {} in life {}", node_name(index), world.hosts[index].starts.get());
        let mut random = Random::new(world.plan.seed, &stream);
        config.default_memory_bytes *= random.pick(&[1, 1, 4, 256]);
        (config.default_eviction, config.cache_eviction) =
            (*random.pick(&EVICTION_POLICIES), *random.pick(&EVICTION_POLICIES));
        config.default_ordered |= random.coin();
        config.engine.compress |= random.coin();
        config.engine.log_size_max *= random.pick(&[1, 1, 2, 0]);
        config.engine.chunk_size = *random.pick(&[4 << 10, config.engine.chunk_size]);
        config.scrub_interval = *random.pick(&[Duration::ZERO, config.scrub_interval]);
    }
    config
}

pub(crate) fn config(world: &World, index: NodeIndex) -> NodeConfig {
    let knobs = &world.plan.knobs;
    let configured = world.hosts[index].configured.borrow();
    let members = (0..).zip(configured.iter()).map(|(member, address)| {
        let at = |port| match knobs.names {
            true => Endpoint::Name { host: node_name(member), port },
            false => Endpoint::Address(SocketAddr::new(*address, port)),
        };
        Member { name: node_name(member), peer: at(PEER_PORT), client: at(CLIENT_PORT) }
    });
    let heartbeat = knobs.heartbeat_us;
    // Derived from the seed directly, so that a repro file needs no setting for it.
    let eviction = EVICTION_POLICIES[(world.plan.seed % EVICTION_POLICIES.len() as u64) as usize];
    let has_small_log = index == world.plan.victim && knobs.has_workload(NamedWorkload::Eviction);
    let failure_timeout_us = knobs.setting(Setting::FailureTimeoutMs).unwrap_or(0) * 1_000;
    NodeConfig {
        name: node_name(index),
        cluster: ClusterConfig {
            id: 0x5eed,
            members: members.collect(),
            shard_count: knobs.shard_count,
        },
        listen_peer: World::peer_address(index),
        listen_client: World::client_address(index),
        mode: if knobs.redirect { ClusterMode::Redirect } else { ClusterMode::Proxy },
        default_memory_bytes: knobs.memory_bytes,
        default_eviction: eviction,
        default_ttl_jitter_percent: 0,
        default_ordered: knobs.ranges,
        cache_memory_bytes: if knobs.cache_disk { cache::MEMORY_BYTES } else { 1 << 20 },
        cache_eviction: eviction,
        cache_ttl_jitter_percent: 0,
        cache_ordered: knobs.ranges,
        timing: Timing {
            heartbeat: Micros(heartbeat),
            lease: Micros(heartbeat * 4),
            drift_ppm: knobs.drift_ppm,
            ..Timing::default()
        }
        .with_failure_timeout(Micros(failure_timeout_us.max(heartbeat * 5))),
        engine: evenkeel_engine::Options {
            segment_size: knobs.segment_size,
            log_size_max: knobs.log_size_max / if has_small_log { 2 } else { 1 },
            chunk_size: knobs.chunk_size,
            compress: knobs.compress,
            encryption: knobs.encrypt.then(|| encryption(world, index)),
            secret_seed: Some(secret_seed(world, index)),
            ..evenkeel_engine::Options::default()
        },
        scrub_interval: knobs.scrub_interval,
        request_timeout: knobs.request_timeout,
        replica_staleness_max: knobs.replica_staleness,
        history_max: knobs.history,
        retained_max: knobs.retained,
    }
}

/// Returns the root key and this process run's random seed. They use their own streams, so enabling
/// encryption changes no other draws. The seed depends on the time, which differs for every process
/// run of a node.
pub(crate) fn encryption(world: &World, index: NodeIndex) -> Encryption {
    let operator = Random::new(world.plan.seed, "root key");
    let stream = format!("process of {} at {}", node_name(index), simulated::now_ns());
    let process = operator.child(&stream);
    Encryption { root: RootKey::new(key_bytes(operator)), seed: Seed::new(key_bytes(process)) }
}

/// Returns the seed of a node's log secret. It has its own stream, so it changes no other draws.
fn secret_seed(world: &World, index: NodeIndex) -> Seed {
    let random = Random::new(world.plan.seed, "log secret").child(&node_name(index));
    Seed::new(key_bytes(random))
}

fn key_bytes(mut random: Random) -> [u8; KEY_SIZE] {
    let mut bytes = [0; KEY_SIZE];
    bytes.as_chunks_mut().0.fill_with(|| random.next_u64().to_le_bytes());
    bytes
}

/// Handles a failed node start. Which errors are acceptable depends on the faults that its disk has
/// had.
fn handle_start_error(world: &Rc<World>, index: NodeIndex, error: &NodeError) {
    let host = &world.hosts[index];
    let mut text = error.to_string();
    let mut source = std::error::Error::source(error);
    while let Some(cause) = source {
        text = format!("{text}: {cause}");
        source = cause.source();
    }
    world.note(&format!("{} failed to start: {text}", node_name(index)));
    if matches!(error, NodeError::Identity { .. }) && host.disks_of.get() != index {
        world.record_effect(Kind::SwapDisks, 1);
        return;
    }
    let is_damage = matches!(
        error,
        NodeError::Engine(EngineError::Damaged { .. } | EngineError::Superblock { .. })
            | NodeError::Foreign { .. }
    );
    let is_empty = matches!(error, NodeError::Engine(EngineError::Empty));
    let is_first_start = host.starts_on_this_disk.get() == 0;
    let has_lost_map = is_empty || is_first_start && matches!(error, NodeError::MapLost);
    let is_explained = match has_lost_map {
        true => host.has_lost_flush.get() || host.is_damaged.get(),
        false => is_damage && host.is_damaged.get(),
    };

    if is_explained {
        // Do what the error message tells the operator: wipe the data directory and join as a new node.
        replace_disk(world, index);
    } else if is_damage || has_lost_map {
        verify_damage_report(world, index, &text);
    }
}

/// Fails the run if a starting node reports corruption although its disk has had no corruption and
/// no read error.
pub(crate) fn verify_damage_report(world: &World, index: NodeIndex, text: &str) {
    let host = &world.hosts[index];
    if !host.is_damaged.get() && host.drive.read_errors() == host.read_errors_at_start.get() {
        let claim = format!(
            "{} reports corruption on a disk that only lost power: {text}",
            node_name(index)
        );
        world.fail_node("recovery", claim, index);
    }
}

/// Replaces the node's drives with empty ones; it will join as a new node.
pub(crate) fn replace_disk(world: &World, index: NodeIndex) {
    let host = &world.hosts[index];
    host.drive.wipe();
    host.cache_drive.wipe();
    host.saved_keys.wipe();
    host.is_damaged.set(false);
    host.starts_on_this_disk.set(0);
    host.disk_count.update(|count| count + 1);
    host.was_removed.set(false);
    host.has_lost_flush.set(false);
    host.wipe_at_ns.set(None);
    world.configure(index);
    world.invariants.borrow_mut().wiped(index);
    world.note(&format!("{} gets a new, empty disk", node_name(index)));
}

/// Stops the node and wipes its disks, as an operator would when a log message says so.
pub(crate) fn kill_and_replace_disk(world: &World, index: NodeIndex) {
    injector::kill(world, index, KillMode::Power(Tearing::LoseAll), Duration::from_millis(100));
    replace_disk(world, index);
}

/// Restarts nodes that are down and due, and wipes the disks of fenced nodes.
async fn supervise(world: Rc<World>) {
    loop {
        simulated::sleep_true(SUPERVISOR_INTERVAL).await;
        for (index, host) in world.hosts.iter().enumerate() {
            let id = world.id(index);
            if host.wipe_at_ns.get().is_some_and(|at_ns| at_ns <= simulated::now_ns()) {
                kill_and_replace_disk(&world, index);
            }
            if !simulated::is_running(id) && host.down_until_ns.get() <= simulated::now_ns() {
                // Delay the next restart in case this one fails immediately.
                keep_down(&world, index, RESTART_AFTER);
                world.note(&format!("{} starts", node_name(index)));
                simulated::restart(id);
            }
        }
    }
}

/// Keeps the node down for at least `down` from now.
pub(crate) fn keep_down(world: &World, index: NodeIndex, down: Duration) {
    let until_ns = simulated::now_ns() + down.as_nanos() as u64;
    let host = &world.hosts[index];
    host.down_until_ns.set(host.down_until_ns.get().max(until_ns));
}

/// Handles nodes that exit by themselves, usually after a disk error. The machine is power-cycled
/// so that the next start does not mistake cached data for durable data.
async fn handle_exits(world: Rc<World>) {
    loop {
        let failure = simulated::next_failure().await;
        let index = world.hosts.iter().position(|host| host.id.get() == Some(&failure.node));
        let Some(index) = index else { continue };
        world.note(&format!("{} exited: {}", node_name(index), failure.reason));
        let error = failure.error();
        let fatal = error.as_ref().and_then(|error| error.downcast_ref::<FatalError>());
        // Generated faults can leave a device too full even for a promise; scenario files never do.
        let has_free_space = world.plan.written.is_some() || !fills_a_disk(&world);
        let is_full = matches!(
            fatal,
            Some(
                FatalError::Append(EngineError::Full { .. })
                    | FatalError::Disk(EngineError::Full { .. })
            )
        );
        if has_free_space && is_full {
            // With a log size limit, client writes and replicated data are refused long before.
            let claim = format!("{} exited: {}", node_name(index), failure.reason);
            world.fail_node("room", claim, index);
        }
        let host = &world.hosts[index];
        let breaks_reads = |planned: &Planned| {
            matches!(planned.fault, Fault::DiskErrors { .. } | Fault::BadReads { .. })
        };
        let is_intact = !host.is_damaged.get() && !world.plan.faults.iter().any(breaks_reads);
        let is_unreadable = matches!(
            fatal,
            Some(FatalError::UnreadableKeys { .. } | FatalError::UnreadableIndex { .. })
        );
        if is_intact && is_unreadable {
            let claim = format!(
                "{} exited although its disk is intact: {}",
                node_name(index),
                failure.reason
            );
            world.fail_node("names", claim, index);
        }
        host.was_removed.set(matches!(fatal, Some(FatalError::Removed { .. })));
        world.cut_power(index, Tearing::Shuffled);
        if simulated::is_running(failure.node) {
            // The supervisor has already restarted the node, and that process just lost its disk.
            simulated::kill(failure.node, simulated::Kill::Process);
        }
        keep_down(&world, index, RESTART_AFTER);
    }
}

/// Builds the event for a disk completion. The latency is printed last.
fn completion(
    what: &'static str,
    area: Option<Area>,
    succeeded: bool,
    took: Duration,
) -> CompactDetail {
    let (place, number) = match area {
        None => (0, 0),
        Some(Area::Super) => (1, 0),
        Some(Area::Segment(number)) => (2, number),
        Some(Area::Notes(number)) => (3, number),
    };
    let numbers = [place, number.into(), succeeded.into(), took.as_nanos() as u64, 0, 0];
    CompactDetail { word: what, numbers, tell: format_completion }
}

fn format_completion(brief: &CompactDetail, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
    let [place, number, succeeded, took_ns, ..] = brief.numbers;
    formatter.write_str(brief.word)?;
    match place {
        0 => (),
        1 => formatter.write_str(" superblock")?,
        2 => write!(formatter, " segment {number}")?,
        _ => write!(formatter, " notes {number}")?,
    }
    let fails = if succeeded == 0 { " fails" } else { "" };
    write!(formatter, "{fails} after {took_ns}ns")
}

/// Returns whether a fault of the plan fills a disk.
pub(crate) fn fills_a_disk(world: &World) -> bool {
    world.plan.faults.iter().any(|Planned { fault, .. }| {
        matches!(
            fault,
            Fault::DiskFull { .. } | Fault::Script { script: FaultScript::StaleWitness, .. }
        )
    })
}
