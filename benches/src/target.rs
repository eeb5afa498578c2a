//! Starts and stops the servers under test, on loopback and each in its own directory.
//!
//! Only processes started by the benchmark are signalled, and only by process ID.

use std::fs::File;
use std::io::{BufRead, BufReader};
use std::net::{SocketAddr, TcpListener};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use clap::{Args, ValueEnum};

use self::variant::{Variant, accepts};
use crate::error::BenchError;
use crate::load::{Place, Protocol, Setup};
use crate::{clock, cpu, grpc};

pub(crate) mod variant;

/// Maximum startup time of a server.
const START_NS_MAX: u64 = 60_000_000_000;
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// Number of consecutive ports that a target may use.
const PORT_COUNT: u16 = 6;
/// `evenkeel up` listens for peers at this distance from its client ports.
const PEER_PORT_OFFSET: u16 = 10_000;
/// An error shows this many lines from the end of the servers' log.
const LOG_LINE_COUNT: usize = 30;

/// The server configurations that can be benchmarked.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum Kind {
    /// Evenkeel, one node, keyspace `cache`: in memory only.
    Cache,
    /// Evenkeel, one node, keyspace `default`: every write on disk before it is acknowledged.
    Node,
    /// Evenkeel, three nodes, keyspace `default`.
    Cluster,
    /// Like `cluster`, with encryption at rest.
    ClusterEncrypted,
    /// Evenkeel, three nodes, keyspace `cache`.
    ClusterCache,
    /// Evenkeel, three nodes, keyspace `shared`: in memory, with two copies.
    ClusterShared,
    /// Evenkeel, three nodes, a multi-master keyspace at `quorum`.
    ClusterMultiMaster,
    /// redis-server without persistence.
    Redis,
    /// redis-server with `appendfsync always`.
    RedisDurable,
    /// redis-server without persistence, with one replica.
    RedisReplicated,
    /// A three-node etcd cluster.
    Etcd,
}

/// Options for starting servers.
#[derive(Debug, Clone, Args)]
pub(crate) struct ServerArguments {
    /// The `evenkeel` binary to start. Defaults to the one in this program's directory.
    #[arg(long, value_name = "FILE")]
    pub(crate) binary: Option<PathBuf>,
    /// Directory for the servers' temporary data. Put it on the disk that you want to measure.
    #[arg(long, default_value = "./evenkeel-bench-data")]
    pub(crate) dir: PathBuf,
    /// First port to assign to servers. Busy ports are skipped.
    #[arg(long, default_value_t = 17_000)]
    pub(crate) port: u16,
    /// CPUs for the servers, in `taskset -c` syntax.
    #[arg(long, value_name = "LIST")]
    pub(crate) server_cpus: Option<String>,
    /// CPUs for the load generator, in `taskset -c` syntax.
    #[arg(long, value_name = "LIST")]
    pub(crate) client_cpus: Option<String>,
    /// Memory limit of the Evenkeel keyspace or of Redis, in MiB. Defaults to the server's own
    /// default.
    #[arg(long)]
    pub(crate) memory_mib: Option<u64>,
    /// Set a configuration key on the Evenkeel nodes, as with `evenkeel up --set`.
    #[arg(long = "set", value_name = "SECTION.KEY=VALUE")]
    pub(crate) settings: Vec<String>,
    /// The program to start instead of `redis-server`.
    #[arg(skip)]
    pub(crate) redis_program: Option<&'static str>,
}

/// Running servers, which are stopped on drop.
#[derive(Debug)]
pub(crate) struct Target {
    pub kind: Kind,
    pub place: Place,
    /// Path of the `evenkeel` binary, for benchmarks that restart nodes.
    pub binary: PathBuf,
    children: Vec<Child>,
    dir: PathBuf,
}

impl Kind {
    pub(crate) fn name(self) -> String {
        let value = self.to_possible_value().expect("no kind is skipped");
        value.get_name().to_owned()
    }
}

/// Pins this process and its future threads to `--client-cpus`.
pub(crate) fn pin_self(arguments: &ServerArguments) -> Result<(), BenchError> {
    let Some(list) = &arguments.client_cpus else { return Ok(()) };
    let own = std::process::id().to_string();
    let status =
        Command::new("taskset").args(["-a", "-p", "-c", list, &own]).stdout(Stdio::null()).status();
    match status {
        Ok(status) if status.success() => Ok(()),
        _ => Err(BenchError::Usage(format!("`taskset` cannot pin this process to `{list}`"))),
    }
}

impl Target {
    /// Starts the servers of one target and waits until they are ready. `index` gives each target
    /// of a benchmark its own directory and ports.
    pub(crate) fn start(
        kind: Kind,
        index: u16,
        arguments: &ServerArguments,
    ) -> Result<Target, BenchError> {
        Target::start_variant(kind.into(), index, arguments)
    }

    /// Like `start`, with another protocol, TLS or authentication.
    pub(crate) fn start_variant(
        variant: Variant,
        index: u16,
        arguments: &ServerArguments,
    ) -> Result<Target, BenchError> {
        let dir = arguments.dir.join(format!("{}-{}", std::process::id(), index));
        std::fs::create_dir_all(&dir).map_err(BenchError::file(&dir))?;
        let dir = dir.canonicalize().map_err(BenchError::file(&dir))?;
        let kind = variant.kind;
        let place = Place::default();
        let binary = binary(arguments)?;
        let mut target = Target { kind, place, binary, children: Vec::new(), dir };
        let port = free_ports(arguments.port.saturating_add(20 * index))?;
        let arguments = &target.configure(variant, port, arguments)?;
        match kind {
            Kind::Cache => target.start_evenkeel(1, 1, port, arguments)?,
            Kind::Node => target.start_evenkeel(1, 0, port, arguments)?,
            Kind::Cluster => target.start_evenkeel(3, 0, port, arguments)?,
            Kind::ClusterEncrypted => {
                let arguments = target.encrypted(arguments)?;
                target.start_evenkeel(3, 0, port, &arguments)?;
            }
            Kind::ClusterCache => target.start_evenkeel(3, 1, port, arguments)?,
            Kind::ClusterShared => {
                let others = ServerArguments { memory_mib: None, ..arguments.clone() };
                target.start_evenkeel(3, 2, port, &others)?;
                prepare_shared(&target.place, arguments.memory_mib)?;
            }
            Kind::ClusterMultiMaster => {
                let others = ServerArguments { memory_mib: None, ..arguments.clone() };
                target.start_evenkeel(3, 3, port, &others)?;
                create_multi_master(&target.place, arguments.memory_mib)?;
            }
            Kind::RedisReplicated => target.start_replicated_redis(port, arguments)?,
            Kind::Redis => target.start_redis("no", port, arguments)?,
            Kind::RedisDurable => target.start_redis("yes", port, arguments)?,
            Kind::Etcd => target.start_etcd(port, arguments)?,
        }
        target.direct_load(variant)?;
        Ok(target)
    }

    /// Returns the directory passed to `evenkeel up`.
    pub(crate) fn cluster_dir(&self) -> PathBuf {
        self.dir.join("cluster")
    }

    /// Creates a root key for this target and returns `arguments` with encryption enabled.
    fn encrypted(&self, arguments: &ServerArguments) -> Result<ServerArguments, BenchError> {
        let key = self.dir.join("root.key");
        self.evenkeel(&["key", "new", "root.key"])?;
        let mut arguments = arguments.clone();
        arguments.settings.push(format!("storage.encryption_key_file={}", key.display()));
        Ok(arguments)
    }

    fn start_evenkeel(
        &mut self,
        nodes: u16,
        keyspace: u8,
        port: u16,
        arguments: &ServerArguments,
    ) -> Result<(), BenchError> {
        let mut command = pinned(&self.binary, arguments);
        command.arg("up").arg("--nodes").arg(nodes.to_string()).arg("--port").arg(port.to_string());
        command.arg("--dir").arg(self.cluster_dir()).stdout(Stdio::piped());
        if let Some(mib) = arguments.memory_mib {
            let name = if keyspace == 0 { "default" } else { "cache" };
            command.arg("--set").arg(format!("keyspaces.{name}.memory_max={mib}MiB"));
        }
        if self.place.is_routed {
            command.args(["--mode", "redirect"]);
        }
        for setting in &arguments.settings {
            command.arg("--set").arg(setting);
        }
        self.spawn(command, "evenkeel up")?;
        let child = self.children.last_mut().expect("it was just started");
        let output = child.stdout.take().expect("it is piped");
        let mut line = String::new();
        BufReader::new(output).read_line(&mut line).map_err(BenchError::file("evenkeel up"))?;
        if !line.starts_with("ready") {
            return Err(self.start_failure("evenkeel up"));
        }
        let parent = child.id();
        self.place.addresses = (0..nodes).map(|node| loopback(port + node)).collect();
        self.place.keyspace = keyspace;
        self.place.processes = cpu::children(parent);
        Ok(())
    }

    fn start_redis(
        &mut self,
        append: &str,
        port: u16,
        arguments: &ServerArguments,
    ) -> Result<(), BenchError> {
        let program = arguments.redis_program.unwrap_or("redis-server");
        let mut command = pinned(Path::new(program), arguments);
        command.args(["--bind", "127.0.0.1", "--save", "", "--daemonize", "no"]);
        command.args(["--appendonly", append, "--appendfsync", "always"]);
        // Disable AOF rewrites: the forked child would outlive a killed server and keep its port.
        command.args(["--auto-aof-rewrite-percentage", "0"]);
        // Keep the original command line, which `restart` reads from `/proc`.
        command.args(["--set-proc-title", "no"]);
        command.arg("--dir").arg(&self.dir);
        if self.place.security.tls.is_some() {
            command.args(["--port", "0", "--tls-auth-clients", "no"]);
            command.arg("--tls-cert-file").arg(self.dir.join("server.pem"));
            command.arg("--tls-key-file").arg(self.dir.join("server.key"));
            command.arg("--tls-port");
        } else {
            command.arg("--port");
        }
        command.arg(port.to_string());
        if let Some(mib) = arguments.memory_mib {
            command.arg("--maxmemory").arg(format!("{mib}mb"));
            command.args(["--maxmemory-policy", "allkeys-lru"]);
        }
        command.args(["--repl-diskless-sync-delay", "0"]).stdout(self.open_log()?);
        self.spawn(command, program)?;
        self.place.addresses = vec![loopback(port)];
        self.place.processes = self.children.iter().map(Child::id).collect();
        self.wait_for_start(program, |place| accepts(loopback(port), &place.security))
    }

    fn start_replicated_redis(
        &mut self,
        port: u16,
        arguments: &ServerArguments,
    ) -> Result<(), BenchError> {
        self.start_redis("no", port + 1, arguments)?;
        self.start_redis("no", port, arguments)?;
        let open = |port| Setup::open(loopback(port), &self.place.security);
        expect(&mut open(port + 1)?, &format!("REPLICAOF 127.0.0.1 {port}"), "+OK")?;
        let mut primary = open(port)?;
        wait_until("the replica is in sync", || expect(&mut primary, "WAIT 1 100", ":1").is_ok())
    }

    fn start_etcd(&mut self, port: u16, arguments: &ServerArguments) -> Result<(), BenchError> {
        let url = |port: u16| format!("http://127.0.0.1:{port}");
        let peers: Vec<String> =
            (0..3).map(|node| format!("e{node}={}", url(port + 3 + node))).collect();
        for node in 0..3 {
            let client = url(port + node);
            let peer = url(port + 3 + node);
            let name = format!("e{node}");
            let mut command = pinned(Path::new("etcd"), arguments);
            command.args(["--name", &name, "--data-dir"]).arg(self.dir.join(&name));
            command.args(["--listen-client-urls", &client, "--advertise-client-urls", &client]);
            command.args(["--listen-peer-urls", &peer, "--initial-advertise-peer-urls", &peer]);
            command.args(["--initial-cluster", &peers.join(","), "--initial-cluster-state", "new"]);
            command.args(["--initial-cluster-token", &port.to_string(), "--logger", "zap"]);
            // etcd keeps every revision and would reject writes at its default quota.
            command.args(["--quota-backend-bytes", "8589934592"]).stdout(Stdio::null());
            self.spawn(command, "etcd")?;
            self.place.addresses.push(loopback(port + node));
        }
        self.place.processes = self.children.iter().map(Child::id).collect();
        self.place.protocol = Protocol::Etcd;
        self.wait_for_start("etcd", grpc::probe_etcd)
    }

    /// Waits until the servers answer. Fails as soon as one has exited.
    fn wait_for_start(
        &mut self,
        program: &str,
        serves: impl Fn(&Place) -> bool,
    ) -> Result<(), BenchError> {
        let mut has_exited = false;
        let waited = wait_until(program, || {
            has_exited = self.children.iter_mut().any(|it| !matches!(it.try_wait(), Ok(None)));
            has_exited || serves(&self.place)
        });
        if has_exited || waited.is_err() { Err(self.start_failure(program)) } else { Ok(()) }
    }

    /// The error quotes the log, because the directory is about to be removed.
    fn start_failure(&self, program: &str) -> BenchError {
        let log = std::fs::read(self.dir.join("log")).unwrap_or_default();
        let log = String::from_utf8_lossy(&log);
        let lines: Vec<&str> = log.trim().lines().collect();
        let end = lines[lines.len().saturating_sub(LOG_LINE_COUNT)..].join("\n");
        let reason = if end.is_empty() { "its log is empty" } else { &end };
        BenchError::server(format!("`{program}` failed to start"), reason)
    }

    fn open_log(&self) -> Result<File, BenchError> {
        let log = self.dir.join("log");
        File::options().create(true).append(true).open(&log).map_err(BenchError::file(log))
    }

    fn spawn(&mut self, mut command: Command, what: &str) -> Result<(), BenchError> {
        command.stdin(Stdio::null()).stderr(self.open_log()?);
        let failed = |error| BenchError::server(format!("cannot start `{what}`"), error);
        self.children.push(command.spawn().map_err(failed)?);
        Ok(())
    }
}

impl Drop for Target {
    /// Stops every server, waits for it to exit, and removes the directory.
    fn drop(&mut self) {
        // The id of a process that has been waited for may belong to another by now.
        self.children.retain_mut(|child| matches!(child.try_wait(), Ok(None)));
        for child in &mut self.children {
            signal("TERM", child.id());
        }
        for child in &mut self.children {
            let deadline = clock::now_ns() + 20_000_000_000;
            while matches!(child.try_wait(), Ok(None)) {
                if deadline < clock::now_ns() {
                    child.kill().ok();
                }
                clock::pause(POLL_INTERVAL);
            }
        }
        std::fs::remove_dir_all(&self.dir).ok();
    }
}

/// Sends a signal to a child or grandchild of this process.
pub(crate) fn signal(name: &str, process: u32) {
    // Ignore failure, which means that the process has already exited.
    Command::new("kill")
        .args(["-s", name, &process.to_string()])
        .stderr(Stdio::null())
        .status()
        .ok();
}

/// Polls until `condition` holds. Fails after `START_NS_MAX`.
pub(crate) fn wait_until(
    what: &str,
    mut condition: impl FnMut() -> bool,
) -> Result<(), BenchError> {
    let deadline = clock::now_ns() + START_NS_MAX;
    while !condition() {
        if deadline < clock::now_ns() {
            return Err(BenchError::server(format!("waiting until {what}"), "timed out"));
        }
        clock::pause(POLL_INTERVAL);
    }
    Ok(())
}

/// Sets the budget of the keyspace `shared`, and waits until its replicas are in sync.
fn prepare_shared(place: &Place, memory_mib: Option<u64>) -> Result<(), BenchError> {
    let mut setup = Setup::open(place.addresses[0], &place.security)?;
    let mut expect = |command: &str, reply| expect(&mut setup, command, reply);
    if let Some(mib) = memory_mib {
        expect(&format!("EVENKEEL KEYSPACE ALTER shared MEMORY-MAX {}", mib << 20), "+OK")?;
    }
    expect("SELECT 2", "+OK")?;
    wait_until("`shared` has two copies", || expect("WAIT 1 100", ":1").is_ok())
}

/// Creates the keyspace of `place`, and waits until every node reaches all its replicas.
fn create_multi_master(place: &Place, memory_mib: Option<u64>) -> Result<(), BenchError> {
    let mut create = format!(
        "EVENKEEL KEYSPACE CREATE bench REPLICATION multi-master CONSISTENCY quorum NUMBER {}",
        place.keyspace
    );
    create.extend(memory_mib.map(|mib| format!(" MEMORY-MAX {}", mib << 20)));
    expect(&mut Setup::open(place.addresses[0], &place.security)?, &create, "+OK")?;
    for &address in &place.addresses {
        let mut setup = Setup::open(address, &place.security)?;
        let steps = [("SELECT bench", "+OK"), ("CONSISTENCY all", "+OK"), ("DBSIZE", ":0")];
        wait_until("the multi-master keyspace is ready", || {
            steps.iter().all(|(command, reply)| expect(&mut setup, command, reply).is_ok())
        })?;
    }
    Ok(())
}

fn expect(setup: &mut Setup, command: &str, reply: &str) -> Result<(), BenchError> {
    setup.expect(&command.split(' ').map(str::as_bytes).collect::<Vec<_>>(), reply)
}

/// Returns the lowest port from `first` on at which all ports of a target are free.
fn free_ports(first: u16) -> Result<u16, BenchError> {
    let is_free = |port: u16| TcpListener::bind(loopback(port)).is_ok();
    let is_usable =
        |port: u16| is_free(port) && port.checked_add(PEER_PORT_OFFSET).is_none_or(is_free);
    (first.max(1)..=u16::MAX - PORT_COUNT)
        .find(|start| (*start..start + PORT_COUNT).all(is_usable))
        .ok_or_else(|| {
            BenchError::Usage(format!("no ports from {first} on are free: lower --port"))
        })
}

pub(crate) fn loopback(port: u16) -> SocketAddr {
    SocketAddr::from(([127, 0, 0, 1], port))
}

/// Returns a command for `program` that is pinned to `--server-cpus`.
fn pinned(program: &Path, arguments: &ServerArguments) -> Command {
    match &arguments.server_cpus {
        None => Command::new(program),
        Some(list) => {
            let mut command = Command::new("taskset");
            command.args(["-c", list]).arg(program);
            command
        }
    }
}

fn binary(arguments: &ServerArguments) -> Result<PathBuf, BenchError> {
    if let Some(binary) = &arguments.binary {
        return binary.canonicalize().map_err(BenchError::file(binary));
    }
    let own = std::env::current_exe().map_err(BenchError::file("/proc/self/exe"))?;
    Ok(own.with_file_name("evenkeel"))
}
