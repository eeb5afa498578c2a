//! Runs one simulation: hosts with the real node and gateway, clients, fault injection, and
//! checkers that observe every step. `World` holds the state that they share.
//!
//! ```text
//! run ─▶ hosts (process main: Node::start, Gateway::start)   supervisor: restarts nodes
//!     ─▶ clients (real client over simulated TCP) ─▶ history
//!     ─▶ injector (the plan's faults, at their times)
//!     ─▶ check phase: heal, serve, converge, read everything back, check the history
//! ```
//!
//! **Invariant.** The first violation ends the run, within a millisecond of virtual time.

use std::cell::{Cell, OnceCell, RefCell};
use std::collections::BTreeSet;
use std::io::Write;
use std::net::{IpAddr, SocketAddr};
use std::rc::{Rc, Weak};
use std::time::Duration;

use evenkeel_core::consensus::{Ballot, LogIndex};
use evenkeel_gateway::gateway::Gateway;
use evenkeel_node::node::Node;
use evenkeel_runtime as runtime;
use evenkeel_runtime::simulated::record::{CompactDetail, record};
use evenkeel_runtime::simulated::{self, NodeId};

use self::signal::Signal;
use crate::checkers::audit::disk_copies::DiskCopies;
use crate::checkers::audit::tables::Sizes;
use crate::checkers::client_cache::Observations;
use crate::checkers::deliveries::Deliveries;
use crate::checkers::flushdb::FlushChecker;
use crate::checkers::history::{History, OPERATION_COUNT_USUAL};
use crate::checkers::invariants::Invariants;
use crate::checkers::monitor::{self, Monitor};
use crate::checkers::nonces;
use crate::checkers::one_failure::OneFailure;
use crate::checkers::rules::Rules;
use crate::checkers::versions::VersionChecker;
use crate::environment::active_faults::LinkFaultWindows;
use crate::environment::disk::image::{PowerLossStats, Tearing};
use crate::environment::disk::{DiskFaults, Drive};
use crate::environment::fault::{NodeIndex, SERVER_COUNT, node_name};
use crate::environment::fault_windows::FaultWindows;
use crate::environment::save_file::SavedKeys;
use crate::environment::{hosts, injector, preparation, probes, stalls};
use crate::random::Random;
use crate::reports::commands::CommandLog;
use crate::reports::coverage::{Coverage, Kind};
use crate::reports::events::{EventLog, KeyEvent};
use crate::reports::failure::{Failure, Summary};
use crate::reports::fault_effects;
use crate::reports::repro::DecisionRecord;
use crate::scenarios::plan::{NamedWorkload, Plan, Setting};
use crate::workloads::bursts::Bursts;
use crate::workloads::clients::Decision;
use crate::workloads::{
    bank, cache, client_hosts, commands, flushdb, keyspaces, leases, named, notifications, pubsub,
    queues, redis_port, tracking, typed,
};

pub(crate) mod check_phase;
pub mod costs;
mod failure;
mod observer;
pub mod scale;
pub(crate) mod signal;

pub use crate::checkers::monitor::limit_events;
pub use crate::environment::planted_bugs::{
    home as planted_home, names as planted_names, passed as passed_names, plant,
};

/// A machine of the cluster. It persists across all process runs of its node.
pub(crate) struct Host {
    /// The runtime's id for this host.
    pub(crate) id: OnceCell<NodeId>,
    /// The current IP address.
    pub(crate) address: Cell<IpAddr>,
    /// The addresses of all nodes according to this host's configuration.
    pub(crate) configured: RefCell<Vec<IpAddr>>,
    /// The drive that holds the log.
    pub(crate) drive: Drive,
    /// The drive for the disk tier of the `cache` keyspace.
    pub(crate) cache_drive: Drive,
    /// The save file, which moves with the drives.
    pub(crate) saved_keys: SavedKeys,
    /// The host whose two drives are installed in this machine: itself, unless disks are swapped.
    pub(crate) disks_of: Cell<NodeIndex>,
    /// The active faults of both drives.
    pub(crate) disk_faults: FaultWindows<DiskFaults>,
    /// Number of active faults that pause the host. `freezes` counts those that stop its wall
    /// clock.
    pub(crate) pauses: Cell<u32>,
    pub(crate) freezes: Cell<u32>,
    /// Number of reboots.
    pub(crate) boots: Cell<u8>,
    /// The node must not be started before this virtual time, in nanoseconds.
    pub(crate) down_until_ns: Cell<u64>,
    /// True if the disk may have lost flushed data.
    pub(crate) is_damaged: Cell<bool>,
    /// True once a scrub has found and repaired all damage on the disk.
    pub(crate) is_scrubbed: Cell<bool>,
    /// Number of read errors before the last start.
    pub(crate) read_errors_at_start: Cell<u64>,
    /// True from the beginning of a start until the node is up.
    pub(crate) is_starting: Cell<bool>,
    /// The node, while it runs.
    pub(crate) node: RefCell<Weak<Node>>,
    pub(crate) gateway: RefCell<Weak<Gateway>>,
    /// Number of log drives that it has had. With each it is another member.
    pub(crate) disk_count: Cell<usize>,
    /// On a first member, the number of members that its server is configured with.
    pub(crate) member_count: Cell<u8>,
    /// Number of successful starts.
    pub(crate) starts: Cell<u32>,
    /// Number of successful starts since the disk was last empty.
    pub(crate) starts_on_this_disk: Cell<u32>,
    /// True if the node exited because it was removed from the cluster.
    pub(crate) was_removed: Cell<bool>,
    /// True if the disk lost data that it had acknowledged as flushed.
    pub(crate) has_lost_flush: Cell<bool>,
    /// When the operator will wipe the disk, after another node has fenced this one.
    pub(crate) wipe_at_ns: Cell<Option<u64>>,
}

/// The shared state of a simulation.
pub(crate) struct World {
    pub(crate) plan: Plan,
    pub(crate) bursts: Bursts,
    pub(crate) hosts: Vec<Host>,
    pub(crate) history: RefCell<History>,
    pub(crate) invariants: RefCell<Invariants>,
    pub(crate) rules: RefCell<Rules>,
    /// Timestamped notes for the failure report.
    notes: RefCell<Vec<String>>,
    /// The events that a failure report can show.
    events: RefCell<EventLog>,
    fault_count: Cell<usize>,
    /// Which faults were injected, and which took effect.
    pub(crate) coverage: RefCell<Coverage>,
    /// Number of addresses allocated in addition to the nodes' initial ones.
    pub(crate) addresses: Cell<u32>,
    /// Number of operator requests so far.
    pub(crate) operations: Cell<u32>,
    /// The numbers of the operator requests that succeeded.
    pub(crate) completed_commands: RefCell<BTreeSet<u32>>,
    /// The hosts that operator requests were sent from.
    pub(crate) operators: RefCell<Vec<NodeId>>,
    first_failure: RefCell<Option<Failure>>,
    /// When the latest check after healing has failed, and its last step.
    pub(crate) failed_step: Cell<Option<(u64, String)>>,
    /// When a violation in the history first became visible to clients.
    pub(crate) known: Cell<Option<Duration>>,
    has_failed: Signal,
    /// Clients send requests while this is true.
    pub(crate) asks: Cell<bool>,
    /// Number of scripts that currently restrict clients to reads.
    pub(crate) only_reads: Cell<u32>,
    /// The active faults of the links.
    pub(crate) link_faults: RefCell<LinkFaultWindows>,
    pub(crate) stalls: RefCell<stalls::Stalls>,
    pub(crate) probe_waiters: probes::Waiters,
    /// Set when all faults have ended.
    pub(crate) is_healed: Signal,
    pub(crate) healed_ns: Cell<u64>,
    /// True once an operator has given the further members of the servers their shards.
    pub(crate) has_spread_shards: Cell<bool>,
    /// True if an admin command had an unknown outcome, so a node may still be executing it.
    pub(crate) has_unknown_admin_outcome: Cell<bool>,
    /// The decision log to replay; `None` if clients draw their requests.
    pub(crate) script: Option<Vec<DecisionRecord>>,
    pub(crate) flush_checker: RefCell<FlushChecker>,
    pub(crate) commands: RefCell<commands::Shared>,
    pub(crate) keyspaces: RefCell<keyspaces::Shared>,
    pub(crate) command_log: RefCell<CommandLog>,
    pub(crate) tracked_values: RefCell<Observations>,
    pub(crate) source: RefCell<leases::Source>,
    pub(crate) ledger: RefCell<bank::Ledger>,
    pub(crate) one_failure: RefCell<OneFailure>,
    pub(crate) deliveries: RefCell<Deliveries>,
    pub(crate) versions: RefCell<VersionChecker>,
    /// The decision log of this run.
    pub(crate) decision_log: RefCell<Vec<Decision>>,
    /// Number of active faults.
    pub(crate) active: Cell<u32>,
    /// See `Summary::silence`.
    pub(crate) silence: Cell<Option<Duration>>,
    pub(crate) monitor: RefCell<Monitor>,
    pub(crate) disk_copies: RefCell<DiskCopies>,
    /// The largest size of each table at the first start of any node.
    pub(crate) initial_sizes: RefCell<Sizes>,
    pub(crate) canary: bool,
    pub(crate) briefly: bool,
    prints_notes: bool,
    transaction_step_count: Cell<u64>,
}

thread_local! {
    static WORLD: RefCell<Option<Rc<World>>> = const { RefCell::new(None) };
}

/// Returns the simulation of this thread.
pub(crate) fn world() -> Rc<World> {
    WORLD.with(|slot| slot.borrow().clone()).expect("a simulation is running")
}

/// The group whose leader and voters the faults target.
const FIRST_SHARD: u32 = 1;
/// The port that peers use.
pub(crate) const PEER_PORT: u16 = 7_100;
/// The port that clients use.
pub(crate) const CLIENT_PORT: u16 = 7_001;
/// The port that gRPC and REST clients use.
pub(crate) const HTTP_PORT: u16 = 8_001;

/// Options for a run that are not part of its plan.
#[derive(Debug, Clone, Default)]
pub struct RunOptions {
    /// The decision log to replay; `None` if clients draw their requests from the seed.
    pub script: Option<Vec<DecisionRecord>>,
    /// Falsify one answer at the end, to test the checker.
    pub canary: bool,
    /// Print notes as they happen.
    pub story: bool,
    /// Report only whether and how the run fails, without a minimal counterexample.
    pub briefly: bool,
    /// End the run at this virtual time, in milliseconds.
    pub until_ms: Option<u64>,
}

/// The result of a run.
#[derive(Debug, Clone)]
pub struct Report {
    /// The statistics for the summary line.
    pub summary: Summary,
    /// The failure, if any.
    pub failure: Option<Failure>,
    /// The decision log, if the run failed.
    pub asked: Vec<DecisionRecord>,
    /// The fault coverage.
    pub coverage: Coverage,
}

/// Runs a plan. Call it as the supervisor task of `simulated::run`.
pub async fn run(plan: Plan, run_options: RunOptions) -> Report {
    let until_ms = run_options.until_ms;
    let world = begin(plan, run_options);
    fault_effects::begin(&world);
    nonces::install();
    preparation::imitate_earlier_release(&world);
    hosts::start_all(&world);
    drop(runtime::spawn(monitor::run(Rc::clone(&world))));
    let run_phases = async {
        match until_ms {
            None => run_phases(&world).await,
            Some(until_ms) => {
                let limit = simulated::sleep_true(Duration::from_millis(until_ms));
                if let runtime::Either::Right(()) = runtime::either(run_phases(&world), limit).await
                {
                    check_phase::verify(&world);
                }
            }
        }
    };
    // The first failure ends the run.
    runtime::either(wait_for_failure(&world), run_phases).await;
    observer::set_enabled(false);
    let report = world.report();
    WORLD.with(|slot| slot.borrow_mut().take());
    report
}

async fn run_phases(world: &Rc<World>) {
    client_hosts::start_all(world);
    cache::start_all(world);
    flushdb::start_all(world);
    commands::start_all(world);
    keyspaces::start_all(world);
    typed::start_all(world);
    named::start::<bank::Client<false>>(world);
    named::start::<bank::Client<true>>(world);
    named::start::<queues::Client>(world);
    named::start::<pubsub::Client>(world);
    named::start::<notifications::Client>(world);
    tracking::start_all(world);
    named::start::<redis_port::Client>(world);
    named::start::<leases::Client>(world);
    named::start::<keyspaces::eviction::Client>(world);
    named::start::<keyspaces::merging_types::Client>(world);
    named::start::<keyspaces::refills::Client>(world);
    named::start::<keyspaces::instants::Client>(world);
    named::start::<keyspaces::sequences::Client>(world);
    named::start::<keyspaces::transfers::Client>(world);
    named::start::<crate::workloads::guarantees::Client>(world);
    named::start::<crate::workloads::swaps::Client>(world);
    named::start::<crate::workloads::orderings::Client>(world);
    preparation::start(world);
    injector::start(world);
    simulated::sleep_true(world.plan.duration).await;
    check_phase::finish(world).await;
}

#[expect(clippy::too_many_lines, reason = "one line for each field")]
fn begin(plan: Plan, run_options: RunOptions) -> Rc<World> {
    SERVER_COUNT.set(plan.server_count());
    let random = Random::new(plan.seed, "world");
    let hosts = (0..plan.node_count)
        .map(|index| Host {
            id: OnceCell::new(),
            address: Cell::new(address(index)),
            configured: RefCell::new((0..plan.node_count).map(address).collect()),
            drive: Drive::new(&random.child(&format!("disk {index}"))),
            cache_drive: Drive::without_overwrite_check(
                &random.child(&format!("cache disk {index}")),
            ),
            saved_keys: SavedKeys::default(),
            disks_of: Cell::new(index),
            disk_faults: FaultWindows::default(),
            pauses: Cell::new(0),
            freezes: Cell::new(0),
            boots: Cell::new(0),
            down_until_ns: Cell::new(0),
            is_damaged: Cell::new(false),
            is_scrubbed: Cell::new(false),
            read_errors_at_start: Cell::new(0),
            is_starting: Cell::new(false),
            node: RefCell::default(),
            gateway: RefCell::default(),
            disk_count: Cell::new(1),
            member_count: Cell::new(1),
            starts: Cell::new(0),
            starts_on_this_disk: Cell::new(0),
            was_removed: Cell::new(false),
            has_lost_flush: Cell::new(false),
            wipe_at_ns: Cell::new(None),
        })
        .collect();
    let world = Rc::new(World {
        bursts: Bursts::of(&plan),
        disk_copies: RefCell::new(DiskCopies::of(&plan)),
        initial_sizes: RefCell::default(),
        plan,
        hosts,
        history: RefCell::new(History::with_usual_capacity()),
        invariants: RefCell::default(),
        rules: RefCell::default(),
        notes: RefCell::default(),
        events: RefCell::default(),
        fault_count: Cell::new(0),
        coverage: RefCell::default(),
        addresses: Cell::new(0),
        operations: Cell::new(0),
        completed_commands: RefCell::default(),
        operators: RefCell::default(),
        first_failure: RefCell::default(),
        failed_step: Cell::default(),
        known: Cell::new(None),
        has_failed: Signal::default(),
        asks: Cell::new(true),
        only_reads: Cell::new(0),
        link_faults: RefCell::default(),
        stalls: RefCell::default(),
        probe_waiters: probes::Waiters::default(),
        is_healed: Signal::default(),
        healed_ns: Cell::default(),
        has_spread_shards: Cell::new(false),
        has_unknown_admin_outcome: Cell::new(false),
        script: run_options.script,
        flush_checker: RefCell::default(),
        commands: RefCell::default(),
        keyspaces: RefCell::default(),
        command_log: RefCell::default(),
        source: RefCell::default(),
        tracked_values: RefCell::default(),
        ledger: RefCell::default(),
        one_failure: RefCell::default(),
        deliveries: RefCell::default(),
        versions: RefCell::default(),
        decision_log: RefCell::new(Vec::with_capacity(OPERATION_COUNT_USUAL)),
        active: Cell::new(0),
        silence: Cell::new(None),
        monitor: RefCell::default(),
        canary: run_options.canary,
        briefly: run_options.briefly,
        prints_notes: run_options.story,
        transaction_step_count: Cell::new(0),
    });
    WORLD.with(|slot| *slot.borrow_mut() = Some(Rc::clone(&world)));
    evenkeel_node::observe::set_default_on_raft(world.plan.knobs.has_workload(NamedWorkload::Raft));
    observer::set_enabled(true);
    world
}

/// Waits for a failure plus one millisecond, so that the code that caused it can finish recording
/// its events.
async fn wait_for_failure(world: &Rc<World>) {
    world.has_failed.wait().await;
    simulated::sleep_true(Duration::from_millis(1)).await;
}

impl World {
    /// Adds a note to the event record and the failure report.
    pub(crate) fn note(&self, what: &str) {
        self.note_as("note", what);
    }

    fn note_as(&self, kind: &'static str, what: &str) {
        let line = format!("{:>9.3}s  {what}", now_s());
        record(kind, simulated::supervisor(), || what);
        if self.prints_notes {
            print_line(&line);
        }
        self.notes.borrow_mut().push(line);
        self.events.borrow_mut().add_note(simulated::now_ns(), what);
    }

    /// Adds a step of a protocol to the story, the timeline and the failure report.
    pub(crate) fn note_step(&self, event: KeyEvent) {
        record("protocol", simulated::this_node(), || &event);
        if self.prints_notes {
            self.print_step(&event);
        }
        self.note_write(|| event);
    }

    fn print_step(&self, event: &KeyEvent) {
        /// Enough for a shrunk run. A whole run has thousands, which would hide its faults.
        const TRANSACTION_STEPS_MAX: u64 = 30;
        let count = &self.transaction_step_count;
        let text = match event.is_of_transaction().then(|| count.replace(count.get() + 1)) {
            None | Some(..TRANSACTION_STEPS_MAX) => {
                self.invariants.borrow().names.substitute(&event.to_string())
            }
            Some(TRANSACTION_STEPS_MAX) => {
                "further steps of transactions are omitted; see `cargo sim timeline`".to_owned()
            }
            Some(_) => return,
        };
        print_line(&format!("{:>9.3}s  {text}", now_s()));
    }

    /// Like `note_step`, for an event that is too frequent for anything but the failure report.
    pub(crate) fn note_write(&self, event: impl FnOnce() -> KeyEvent) {
        if !self.briefly {
            self.events.borrow_mut().add_key_event(simulated::now_ns(), event());
        }
    }

    /// Keeps a write or a flush of a node's log for the failure report.
    pub(crate) fn note_disk(&self, node: NodeIndex, completion: CompactDetail) {
        if !self.briefly {
            self.events.borrow_mut().add_disk_event(simulated::now_ns(), node, completion);
        }
    }

    /// Notes that a fault is being injected.
    pub(crate) fn note_fault(&self, what: &str) {
        self.fault_count.set(self.fault_count.get() + 1);
        self.note_as("fault", what);
    }

    /// Returns the number of faults that have been injected.
    pub(crate) fn fault_count(&self) -> usize {
        self.fault_count.get()
    }

    /// Records the injection of these fault kinds.
    pub(crate) fn record_injected(&self, kinds: &[Kind]) {
        kinds.iter().for_each(|kind| self.coverage.borrow_mut().reach(*kind));
    }

    /// Records that a fault took effect `effects` times.
    pub(crate) fn record_effect(&self, kind: Kind, effects: u64) {
        if effects > 0 {
            self.coverage.borrow_mut().activate(kind, effects);
        }
    }

    fn report(&self) -> Report {
        let failure = self.first_failure.borrow_mut().take();
        let history = self.history.borrow();
        let invariants = self.invariants.borrow();
        let summary = Summary {
            seed: self.plan.seed,
            scenario: self.plan.scenario_name().to_owned(),
            nodes: self.plan.node_count,
            simulated_s: now_s(),
            operations: history.answered() + self.command_log.borrow().answered_count(),
            unknown: history.unknown(),
            faults: self.fault_count.get(),
            elections: invariants.elections(),
            facts: invariants.observations(),
            oracle: failure.as_ref().map(|failure| failure.oracle.clone()),
            known: self.known.get(),
            silence: self.silence.get(),
            clock_alarms: self.monitor.borrow().clock_alarms,
            lag: self.monitor.borrow().longest.map(|(lag, _)| lag),
            ..Summary::default()
        };
        fault_effects::sum_up(self);
        let coverage = self.coverage.borrow().clone();
        let asked = match failure {
            None => Vec::new(),
            Some(_) => self.decisions(),
        };
        Report { summary, failure, asked, coverage }
    }

    /// Returns the decision log so far, or the replayed one with the commands that it has led to.
    fn decisions(&self) -> Vec<DecisionRecord> {
        if let (Some(script), Ok(log)) = (&self.script, self.command_log.try_borrow()) {
            let sent = log.by_step();
            let commands =
                |it: &DecisionRecord| sent.get(&(it.client, it.at_ns)).map(|all| all.join("; "));
            return script.iter().map(|it| it.with_commands(commands(it).as_deref())).collect();
        }
        let asked = self.decision_log.borrow();
        let log = asked.iter().map(DecisionRecord::new).collect();
        // A panic may have left it borrowed.
        self.commands.try_borrow().map(|commands| commands.merge_into(log)).unwrap_or_default()
    }

    /// Returns the objects in use: all of them, or only those in the replayed decision log.
    pub(crate) fn objects(&self) -> Vec<usize> {
        match &self.script {
            None => (0..self.plan.objects.len()).collect(),
            Some(script) => {
                let requests = script.iter().filter(|asked| !asked.steps.is_empty());
                let mut objects: Vec<usize> = requests.map(|asked| asked.object).collect();
                objects.push(objects.first().copied().unwrap_or(0));
                objects.sort_unstable();
                objects.dedup();
                objects
            }
        }
    }

    /// Returns how long a client of a named workload that connects now waits for a reply.
    pub(crate) fn patience(&self) -> Duration {
        let short = self.plan.knobs.setting(Setting::PatienceMs).filter(|_| !self.is_healed.get());
        short.map_or(self.plan.knobs.client_timeout, Duration::from_millis)
    }

    /// Returns the address on which a node accepts peers.
    pub(crate) fn peer_address(node: NodeIndex) -> SocketAddr {
        SocketAddr::new(world().hosts[node].address.get(), PEER_PORT)
    }

    /// Returns the address on which a node accepts clients.
    pub(crate) fn client_address(node: NodeIndex) -> SocketAddr {
        SocketAddr::new(world().hosts[node].address.get(), CLIENT_PORT)
    }

    /// Allocates an address that no host has had.
    pub(crate) fn unused_address(&self, node: NodeIndex) -> IpAddr {
        let number = self.addresses.get() + 1;
        self.addresses.set(number);
        IpAddr::from([11, (number >> 8) as u8, number as u8, node as u8 + 1])
    }

    /// Rewrites a node's configuration with the current addresses of all nodes.
    pub(crate) fn configure(&self, node: NodeIndex) {
        let now = self.hosts.iter().map(|host| host.address.get()).collect();
        *self.hosts[node].configured.borrow_mut() = now;
    }

    /// Returns the host whose drives are installed in this machine.
    pub(crate) fn disks_in(&self, node: NodeIndex) -> &Host {
        &self.hosts[self.hosts[node].disks_of.get()]
    }

    /// Returns the runtime's id for a node.
    pub(crate) fn id(&self, node: NodeIndex) -> NodeId {
        *self.hosts[node].id.get().expect("the hosts have been created")
    }

    /// Returns the node whose task is running, unless that is a client or the supervisor.
    pub(crate) fn this_node(&self) -> Option<NodeIndex> {
        let id = simulated::this_node();
        self.hosts.iter().position(|host| host.id.get() == Some(&id))
    }

    /// Returns the voters of the first shard.
    pub(crate) fn voters(&self) -> Vec<NodeIndex> {
        self.invariants.borrow().voters(FIRST_SHARD)
    }

    /// Returns the highest ballot in which the first shard has had a leader.
    pub(crate) fn ballot(&self) -> Option<Ballot> {
        let leaderships = self.invariants.borrow().leaderships();
        leaderships.get(&FIRST_SHARD).map(|(_, ballot)| *ballot)
    }

    /// Returns the highest log index of the first shard that any replica knows to be committed.
    pub(crate) fn committed(&self) -> LogIndex {
        self.invariants.borrow().committed(FIRST_SHARD)
    }

    /// Returns the number of operator requests so far. Scripts use it to alternate.
    pub(crate) fn turn(&self) -> u32 {
        self.operations.get()
    }

    /// Simulates a power loss on both drives of a machine. Call it before the node's tasks are
    /// dropped.
    pub(crate) fn cut_power(&self, node: NodeIndex, tearing: Tearing) -> PowerLossStats {
        let host = &self.hosts[node];
        host.boots.set(host.boots.get().wrapping_add(1));
        let disks = self.disks_in(node);
        disks.cache_drive.power_cut(tearing);
        disks.drive.power_cut(tearing)
    }

    /// Returns the leader of the first shard, or node 0 if it has none.
    pub(crate) fn leader(&self) -> NodeIndex {
        self.invariants.borrow().leader(FIRST_SHARD).unwrap_or(0)
    }
}

/// Records a panic as a failure and returns it with the decision log. Returns `None` if this thread
/// runs no simulation.
pub fn panic_report(claim: String) -> Option<(Failure, Vec<DecisionRecord>)> {
    let world = WORLD.try_with(|slot| slot.try_borrow().ok()?.clone()).ok()??;
    world.fail("panic", claim, Vec::new());
    let asked =
        if world.decision_log.try_borrow().is_ok() { world.decisions() } else { Vec::new() };
    Some((world.first_failure.try_borrow().ok()?.clone()?, asked))
}

/// Returns the initial address of a node.
pub(crate) fn address(node: NodeIndex) -> IpAddr {
    IpAddr::from([10, 0, 0, node as u8 + 1])
}

fn now_s() -> f64 {
    simulated::now_ns() as f64 / 1e9
}

/// Prints a line immediately. A closed stdout must not affect the simulation.
fn print_line(line: &str) {
    let _gone = writeln!(std::io::stdout(), "{line}");
}

/// Returns a node's display name.
pub(crate) fn host_name(node: NodeIndex) -> String {
    node_name(node)
}
