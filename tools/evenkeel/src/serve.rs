//! `evenkeel serve`: configures, starts and shuts down one server, which is one node unless it has several members.

use std::fs;
use std::path::Path;
use std::pin::{Pin, pin};
use std::rc::Rc;
use std::time::Duration;

use evenkeel_core::consensus::Micros;
use evenkeel_core::paxos::timing::Timing;
use evenkeel_engine::EngineError;
use evenkeel_engine::disk::{open_disk, open_disk_with};
use evenkeel_engine::flash::{self, discard};
use evenkeel_engine::keys::{Encryption, Seed};
use evenkeel_engine::limits::{LOG_SEGMENT_COUNT, segment_size_for};
use evenkeel_gateway::gateway::{Gateway, GatewayConfig};
use evenkeel_gateway::limits::Limits;
use evenkeel_node::config::{
    CacheDisk, ClusterConfig, ClusterMode, HISTORY_MAX, NodeConfig, PipelineOrdering,
    ProcessMemory, RETAINED_MAX, StartOptions, WarmRestartOptions,
};
use evenkeel_node::error::NodeError;
use evenkeel_node::node::Node;
use evenkeel_runtime::{Either, block_on, either, process, random_u64, sleep, timeout};
use futures_util::future::{FutureExt, join, select_all};
use tracing::{info, warn};

pub(crate) use self::keyspaces::difference_warning;
use self::logging::Logger;
use self::members::{Member, Threads};
pub(crate) use self::preflight::check;
use self::reload::Reloader;
pub(crate) use self::save_file::SavedKeys;
pub(crate) use self::stop::stop_time_max;
use self::stop::{
    Ended, Stop, next_signal, notify, stop_server, wait_as_further_member, wait_for_stop_request,
};
use self::tls::Certificates;
use crate::arguments::ServeArguments;
use crate::config::{ByteSize, Compression, Config, DiskIo, Mode, PipelineOrder, Sources};
use crate::failure::{Exit, Failure};
use crate::key_file::random_bytes;
use crate::process_memory::ThisProcess;
use crate::{descriptors, memory_limit};

mod auth;
mod auto_join;
mod blocking;
mod databases;
mod expiry;
mod https;
mod keyspaces;
mod listeners;
mod logging;
mod members;
mod preflight;
mod reload;
mod save_file;
mod stop;
mod tls;

/// How long a stopping node waits for other nodes to take over the shards it leads.
const DRAIN_MAX: Duration = Duration::from_secs(10);
/// How long a new node keeps its client ports closed until `shared` has its declared settings.
const DECLARATION_WAIT_MAX: Duration = Duration::from_secs(10);
/// How long a node with saved keys of local keyspaces keeps its client ports closed until it has a quorum.
const CONFIRMATION_WAIT_MAX: Duration = Duration::from_secs(10);
/// The members of a cluster dial a node ten times a second. A server that knows of no other gives them this long, so
/// that it does not serve as a second cluster.
const LISTENING_TIME: Duration = Duration::from_millis(300);

/// Approximate number of segments in the disk tier of the `cache` keyspace.
const CACHE_SEGMENT_COUNT: u64 = 64;
/// Subdirectory of the data directory that holds the disk tier of the `cache` keyspace.
const CACHE_DIR: &str = "cache";

/// Runs a server until it receives a termination signal.
pub(crate) fn run(arguments: &ServeArguments) -> Result<(), Failure> {
    let sources = Sources { file: arguments.config.clone(), settings: arguments.settings.clone() };
    block_on(async {
        // Install the handler first, because SIGHUP ends a process that has none.
        let hangups = process::Hangups::listen();
        let config = sources.load()?;
        let logger = Logger::start(&config)?;
        sources.warning().inspect(|warning| warn!("{warning}"));
        descriptors::raise();
        if let Some(ByteSize(limit)) = config.node.memory_max {
            evenkeel_runtime::memory::set_limit(limit / u64::from(config.node.members));
        }

        let until_stdin_ends = arguments.until_stdin_ends;
        let result = run_members(&config, sources, logger, hangups, until_stdin_ends).await;
        logger.finish(result.as_ref().err());
        result
    })
}

async fn run_members(
    config: &Config,
    sources: Sources,
    logger: Logger,
    hangups: process::Hangups,
    until_stdin_ends: bool,
) -> Result<(), Failure> {
    // Run these checks first. An already closed stdin would otherwise stop the node before they
    // report anything.
    preflight::prepare(config)?;
    Certificates::load(config)?;
    for warning in preflight::warnings(config) {
        warn!("{warning}");
    }
    if !crate::allocator::HAS_BUILD_OPTIONS {
        warn!(
            "this binary was built without `.cargo/config.toml`, so keys take about 14% more memory"
        );
    }

    members::finish_deletions(&config.node.dir)?;
    let first = Member::first(config);
    let own_config = config.of_member(0).expect("the first member has the server's ports");
    let threads = Threads::start(&first, &sources, logger);
    let reloader = Reloader::new(sources, logger, hangups, &first);
    let result = serve(&own_config, &first, reloader, until_stdin_ends).await;

    match threads.join(result).await? {
        Ended::Closed | Ended::Retired => return Ok(()),
        Ended::DiskIsSilent => warn!("the disk is not responding; exiting without closing the log"),
        Ended::Interrupted => warn!("received a second stop signal; exiting immediately"),
    }
    // Returning would block on the disk. As after a crash, all acknowledged writes are durable.
    logging::flush();
    std::process::exit(0)
}

/// Runs one member until it stops.
async fn serve(
    config: &Config,
    member: &Member,
    reloader: Reloader,
    until_stdin_ends: bool,
) -> Result<Ended, Failure> {
    let encryption = preflight::prepare(config)?;
    let certificates = Certificates::load(member.server_config())?;
    certificates.watch();

    let mut stop_requested = pin!(wait_for_stop_request(member, until_stdin_ends));
    let started = start(config, member, encryption, &certificates, stop_requested.as_mut());
    let Some(running) = started.await? else { return Ok(Ended::Closed) };
    member.begin_serving();
    report_ready(config, member);

    let Running { node, gateway } = &running;
    // Boxed, because together they would overflow the stack of an unoptimized build.
    let background = select_all([
        reloader.run(node, gateway, &certificates).boxed_local(),
        auth::run(config, gateway).boxed_local(),
        member.follow_disk_share(node).boxed_local(),
        match member.number {
            0 => manage_server(member, node, &certificates).boxed_local(),
            _ => member.report(node, gateway).boxed_local(),
        },
    ]);
    let serve_until_stop = async {
        match member.number {
            0 => Some(stop_server(member, node, stop_requested.await, until_stdin_ends).await),
            _ => wait_as_further_member(member, node).await,
        }
    };
    let Either::Left(stop) = either(serve_until_stop, background.map(|(never, ..)| never)).await;

    let shut_down = running.shut_down(member, stop.unwrap_or(Stop::WithCluster));
    Ok(match either(next_signal(member), shut_down).await {
        Either::Left(()) => Ended::Interrupted,
        Either::Right(false) => Ended::DiskIsSilent,
        Either::Right(true) if stop.is_none() => Ended::Retired,
        Either::Right(true) => Ended::Closed,
    })
}

fn report_ready(Config { node, listen, cluster, .. }: &Config, member: &Member) {
    if member.number != 0 {
        return info!(resp = %listen.resp, peer = %listen.peer, "a further member has started");
    }

    info!(
        node = node.name, cluster = cluster.id, resp = %listen.resp, peer = %listen.peer,
        http = listen.http.map(tracing::field::display), thrift = listen.thrift.map(tracing::field::display),
        redis = listen.redis.map(tracing::field::display), sentinel = listen.sentinel.map(tracing::field::display),
        "ready to serve requests"
    );
    notify("READY=1");
}

/// The background work that the first member does for its whole server.
async fn manage_server(member: &Member, node: &Rc<Node>, certificates: &Certificates) -> ! {
    let was_empty = node.is_new();
    let config = member.server_config();
    let create_keyspaces = async {
        keyspaces::warn_of_altered(node, config);
        // First, because the databases copy its settings, and another keyspace could take its number.
        if was_empty {
            keyspaces::declare_shared(node, config).await;
        }
        let declared = keyspaces::create_declared(node, &config.keyspaces.declared);
        join(declared, databases::create(node, config)).await;
    };
    let prepare_shards = async {
        let is_new = was_empty && node.is_initial_member();
        members::first::spread_shards(member, node, is_new, create_keyspaces).await;
        std::future::pending::<!>().await
    };

    let tasks = select_all([
        prepare_shards.boxed_local(),
        members::first::adjust_members(member, node).boxed_local(),
        keyspaces::watch_budgets(node, config).boxed_local(),
        expiry::report(config, certificates, node).boxed_local(),
        auto_join::run(config, node, was_empty).boxed_local(),
    ]);
    tasks.await.0
}

/// A started node and its gateway.
struct Running {
    node: Rc<Node>,
    gateway: Gateway<Node>,
}

/// Returns `None` if a stop was requested first.
async fn start(
    config: &Config,
    member: &Member,
    encryption: Option<Encryption>,
    certificates: &Certificates,
    stop_requested: Pin<&mut impl Future<Output = Stop>>,
) -> Result<Option<Running>, Failure> {
    // The connection limit depends on the number of log files, so take it before the node adds any.
    let gateway_config = gateway_config(config);
    let mut security = listeners::security_options(config)?;
    security.tls = certificates.listeners();
    let save_file = SavedKeys::of(&config.node.dir);
    let mut starting =
        Box::pin(start_node(config, member, encryption, certificates, save_file.clone()));
    let mut stop_requested = stop_requested.map(|stop| member.request_stop(stop));
    let Either::Right(node) = either(&mut stop_requested, starting.as_mut()).await else {
        // No request was served yet, and the next start can use a save file that is still there.
        if save_file.is_removed()
            && let Either::Right(node) = either(next_signal(member), starting).await
        {
            either(next_signal(member), node?.stop()).await;
        }
        return Ok(None);
    };
    let node = node?;
    let open_ports = async {
        if !node.is_new() && node.is_only_server() {
            sleep(LISTENING_TIME).await;
        }
        if node.is_new() && member.number == 0 && config.shared_settings().is_some() {
            // Before any client can write to a keyspace that may be replaced.
            let declared = Box::pin(keyspaces::declare_shared(&node, config));
            let _or_later = timeout(DECLARATION_WAIT_MAX, declared).await;
        }
        if node.is_new() && member.number == 0 && node.is_only_server() && !member.has_siblings() {
            // So that the first clients find them.
            let created = Box::pin(databases::create_at_once(&node, config));
            let _or_later = timeout(DECLARATION_WAIT_MAX, created).await;
        }
        let _or_colder = timeout(CONFIRMATION_WAIT_MAX, node.wait_for_saved_keys()).await;
        listeners::start(config, member, &node, gateway_config, security).await
    };
    let ended = match either(stop_requested, open_ports).await {
        Either::Right(Ok(gateway)) => {
            gateway.report_process(evenkeel_gateway::process::usage);
            gateway.report_allocator("mimalloc");
            gateway.report_memory_limit(memory_limit::limit_bytes());
            return Ok(Some(Running { node, gateway }));
        }
        Either::Right(Err(failure)) => Err(failure),
        Either::Left(()) => Ok(None),
    };
    // The node has removed its save file, so only a clean stop keeps those keys.
    either(next_signal(member), node.stop()).await;
    ended
}

fn process_memory(config: &Config) -> Option<Box<dyn ProcessMemory>> {
    match ThisProcess::open(Path::new("/"), config.node.memory_max?.0) {
        Ok(process) => Some(Box::new(process)),
        Err(error) => {
            warn!(%error, "cannot measure the process in /proc, so `node.memory_max` is only an estimate");
            None
        }
    }
}

async fn start_node(
    config: &Config,
    member: &Member,
    encryption: Option<Encryption>,
    certificates: &Certificates,
    save_file: SavedKeys,
) -> Result<Rc<Node>, Failure> {
    let disk = open_disk_with(&config.node.dir, config.storage.io.into())
        .map_err(|error| disk_failure(config, &error))?;
    let mut options = StartOptions {
        cache_disk: cache_disk(config, encryption.as_ref())?,
        default_ttls_ms: [
            config.keyspaces.default.default_ttl.0,
            config.keyspaces.cache.default_ttl.0,
        ],
        default_policy: Some(config.keyspaces.default.eviction.policy()),
        default_when_full: config.keyspaces.default.when_full.into(),
        cache_policy: Some(config.keyspaces.cache.eviction.policy()),
        memory_pool_bytes: member.server_config().memory_pool_bytes(),
        process_memory: process_memory(config).map(|process| member.share_memory(process)),
        member_count: config.node.members,
        listening_time: LISTENING_TIME,
        needs_data: config.node.members <= member.number,
        siblings: member.siblings(&config.node.name),
        warm_restart: Some(WarmRestartOptions {
            file: Box::new(save_file),
            is_enabled: config.node.warm_restart,
            shutdown_timeout: Duration::from_millis(config.node.shutdown_timeout_ms),
        }),
        profile: config.node.profile(),
        ..StartOptions::default()
    };
    options.join.clone_from(&config.cluster.join);
    options.added_nodes.clone_from(&config.cluster.added_nodes);
    options.pipeline_ordering = match config.cluster.pipeline_order {
        PipelineOrder::Connection => PipelineOrdering::Connection,
        PipelineOrder::Key => PipelineOrdering::Key,
    };
    options.peer_security = certificates.peer_security();
    options.peer_security.set_address_filter(listeners::peer_filter(config));

    let mut node_config = node_config(config, encryption);
    member.share_disk(&mut node_config.engine);
    let node = Node::start_with_options(node_config, disk, options).await;
    let node = node.map_err(|error| start_failure(config, &error))?;
    // If the disk tier is disabled, discard what an earlier run left there: it would be stale if
    // the tier were enabled again. This must happen after the node has verified that the directory
    // is its own, and before the first client connects.
    if config.keyspaces.cache.disk_max.0 == 0 {
        discard_cache(&config.node.dir).await?;
    }
    Ok(node)
}

impl Running {
    /// Stops the node. Returns whether the log was closed.
    async fn shut_down(self, member: &Member, stop: Stop) -> bool {
        if stop == Stop::TransferLeadership {
            info!("transferring leadership");
            self.node.drain(DRAIN_MAX).await;
        }
        member.close_redis_port();
        self.gateway.stop().await;
        member.end_serving().await;
        let is_closed = self.node.stop().await;
        info!("stopped");
        is_closed
    }
}

/// Deletes the disk tier of the `cache` keyspace from a data directory.
pub(crate) async fn discard_cache(dir: &Path) -> Result<(), Failure> {
    let path = dir.join(CACHE_DIR);
    if path.is_dir() {
        let start_failure = |error| cache_failure(&path, &error);
        discard(open_disk(&path).map_err(start_failure)?).await.map_err(start_failure)?;
    }
    Ok(())
}

fn cache_failure(path: &Path, error: &EngineError) -> Failure {
    Failure::new(Exit::Internal, "cannot use the disk tier of the `cache` keyspace")
        .because(error)
        .hint(format!(
            "Correct that, or move only `{}` away, which has cached keys, and restart the node.",
            path.display()
        ))
}

/// Opens the disk tier of the `cache` keyspace, if it is enabled.
fn cache_disk(
    config: &Config,
    encryption: Option<&Encryption>,
) -> Result<Option<CacheDisk>, Failure> {
    let path = config.node.dir.join(CACHE_DIR);
    let ByteSize(size_max) = config.keyspaces.cache.disk_max;
    if size_max == 0 {
        return Ok(None);
    }
    let disk = open_disk_with(&path, config.storage.io.into());
    let disk = disk.map_err(|error| cache_failure(&path, &error))?;
    let options = flash::Options {
        size_max,
        segment_size: segment_size_for(size_max, CACHE_SEGMENT_COUNT),
        write_rate_max: config.keyspaces.cache.disk_write_rate_max.0,
        ring: random_u64(),
        boot: boot(),
        encryption: encryption.map(|encryption| encryption.for_purpose(CACHE_DIR)),
        hash_mask: u64::MAX,
    };
    Ok(Some(CacheDisk { disk, options }))
}

/// Returns the kernel's boot ID. If there is none, returns a random ID, as if the machine had
/// rebooted.
fn boot() -> [u8; 16] {
    let name = fs::read_to_string("/proc/sys/kernel/random/boot_id").unwrap_or_default();
    let digits = name.trim().replace('-', "");
    match u128::from_str_radix(&digits, 16) {
        Ok(boot) => boot.to_le_bytes(),
        Err(_) => (u128::from(random_u64()) << 64 | u128::from(random_u64())).to_le_bytes(),
    }
}

fn node_config(config: &Config, encryption: Option<Encryption>) -> NodeConfig {
    let ByteSize(default_memory_bytes) = config.keyspaces.default.memory_max;
    let ByteSize(cache_memory_bytes) = config.keyspaces.cache.memory_max;
    let members = config.cluster.nodes.iter().map(|member| evenkeel_node::config::Member {
        name: member.name.clone(),
        peer: member.peer.clone(),
        client: member.client.clone(),
    });
    NodeConfig {
        name: config.node.name.clone(),
        cluster: ClusterConfig {
            id: config.cluster.id,
            members: members.collect(),
            shard_count: config.cluster.shards,
        },
        listen_peer: config.listen.peer,
        listen_client: config.listen.resp,
        mode: match config.cluster.mode {
            Mode::Proxy => ClusterMode::Proxy,
            Mode::Redirect => ClusterMode::Redirect,
        },
        default_memory_bytes,
        default_eviction: config.keyspaces.default.eviction.policy().eviction(),
        default_ttl_jitter_percent: config.keyspaces.default.ttl_jitter_percent,
        default_ordered: config.keyspaces.default.ordered,
        cache_memory_bytes,
        cache_eviction: config.keyspaces.cache.eviction.policy().eviction(),
        cache_ttl_jitter_percent: config.keyspaces.cache.ttl_jitter_percent,
        cache_ordered: config.keyspaces.cache.ordered,
        timing: Timing { has_lease_reads: config.cluster.lease_reads, ..Timing::default() }
            .with_failure_timeout(Micros(config.cluster.failure_timeout_ms * 1_000)),
        engine: evenkeel_engine::Options {
            serve_with_holes: config.storage.serve_with_holes,
            log_size_max: config.storage.disk_bytes_max.0,
            segment_size: segment_size_for(config.storage.disk_bytes_max.0, LOG_SEGMENT_COUNT),
            compress: config.storage.compression == Compression::Lz4,
            encryption,
            secret_seed: Some(Seed::new(*random_bytes())),
            ..Default::default()
        },
        scrub_interval: Duration::from_secs(3600 * config.storage.scrub_interval_hours),
        request_timeout: Duration::from_millis(config.cluster.request_timeout_ms),
        replica_staleness_max: Duration::from_millis(config.cluster.replica_staleness_ms_max),
        history_max: evenkeel_runtime::memory::scaled(HISTORY_MAX),
        retained_max: RETAINED_MAX,
    }
}

fn gateway_config(config: &Config) -> GatewayConfig {
    let wanted = &config.limits;
    let idle_ms_max = (wanted.idle_ms_max > 0).then_some(wanted.idle_ms_max);
    let connection_count_highest =
        descriptors::connection_count_max(config).div_ceil(config.node.members.into());
    let mut limits = Limits {
        connection_count_max: wanted.connection_count_max.min(connection_count_highest),
        connection_count_highest,
        argument_count_max: wanted.argument_count_max,
        bulk_size_max: wanted.bulk_max.as_usize(),
        query_size_max: wanted.query_max.as_usize(),
        idle_max: idle_ms_max.map(Duration::from_millis),
        ..Limits::default()
    };
    limits.set_total_max(wanted.client_memory_max.as_usize());
    limits.set_output_max(wanted.output_max.as_usize());
    GatewayConfig { listen: config.listen.resp, limits }
}

fn start_failure(config: &Config, error: &NodeError) -> Failure {
    let exit = match error {
        NodeError::Config { .. } | NodeError::Identity { .. } => Exit::Usage,
        NodeError::Listen { .. } => Exit::Unavailable,
        NodeError::Engine(error) => return disk_failure(config, error),
        _ => Exit::Internal,
    };
    Failure::new(exit, "cannot start the node").because(error)
}

fn disk_failure(config: &Config, error: &EngineError) -> Failure {
    let exit = match error {
        EngineError::Locked { .. } => Exit::Unavailable,
        EngineError::KeyMissing { .. }
        | EngineError::KeyWrong { .. }
        | EngineError::KeyUnexpected => Exit::Usage,
        _ => Exit::Internal,
    };
    let failure = Failure::new(exit, "cannot start the node").because(error);
    let file = config.storage.key_file().unwrap_or(Path::new("")).display();
    let dir = config.node.dir.display();
    match error {
        EngineError::KeyMissing { .. } => failure.hint(format!(
            "Set `storage.encryption_key_file` to the key file for `{dir}`; \
             `evenkeel key show FILE` prints the ID of the key in a file."
        )),
        EngineError::KeyWrong { .. } => failure.hint(format!(
            "`{file}` (`storage.encryption_key_file`) is not the key file for `{dir}`; \
             `evenkeel key show FILE` prints the ID of the key in a file."
        )),
        EngineError::KeyUnexpected => failure.hint(format!(
            "`{dir}` was created without encryption, which cannot be enabled later: unset \
             `storage.encryption_key_file` (`{file}`). To encrypt the data, replace this node using an \
             empty directory, but only if the other nodes serve all shards; otherwise run `evenkeel \
             export` and restore the backup into a new cluster."
        )),
        EngineError::Folder { .. } if config.storage.io == DiskIo::IoUring => {
            failure.hint("If io_uring is unavailable, set `storage.io` to `auto` or `threads`.")
        }
        _ => failure,
    }
}
