//! The world of one seed: hosts that run the real node and gateway, clients that ask, faults that
//! strike, and oracles that watch every step.
//!
//! ```text
//! live ─▶ hosts (process main: Node::start, Gateway::start)   keeper: restarts what is down
//!      ─▶ clients (real client over simulated TCP) ─▶ ledger
//!      ─▶ injector (the plan's faults, at their times)
//!      ─▶ finale: heal, converge, serve, read all back, judge
//! ```
//!
//! **Invariant.** The first claim that breaks ends the run, at that very moment of virtual time.

use std::cell::{Cell, OnceCell, RefCell};
use std::collections::BTreeSet;
use std::io::Write;
use std::net::{IpAddr, SocketAddr};
use std::rc::{Rc, Weak};
use std::time::Duration;

use evenkeel_core::consensus::{Ballot, Slot};
use evenkeel_node::node::Node;
use evenkeel_node::observe::set_observer;
use evenkeel_runtime as runtime;
use evenkeel_runtime::simulated::record::record;
use evenkeel_runtime::simulated::{self, NodeId};

use self::signal::Signal;
use crate::checkers::flushdb::Slates;
use crate::checkers::history::{Ledger, OPERATION_COUNT_USUAL};
use crate::checkers::invariants::Invariants;
use crate::checkers::monitor::{self, Watch};
use crate::checkers::nonces;
use crate::checkers::range_scan::Shelf;
use crate::environment::active_faults::LinkEpisodes;
use crate::environment::disk::image::{Cut, Tearing};
use crate::environment::disk::{Drive, Weather};
use crate::environment::fault::{NodeIndex, node_name};
use crate::environment::fault_windows::Episodes;
use crate::environment::{hosts, injector};
use crate::random::Random;
use crate::reports::coverage::{Coverage, Kind};
use crate::reports::failure::{Failure, Summary};
use crate::reports::fault_effects;
use crate::reports::repro::Asked;
use crate::scenarios::plan::Plan;
use crate::workloads::clients::Decision;
use crate::workloads::{
    cache, client_hosts, counters, expiry, flushdb, pipelines, ranges, renewals,
};

pub(crate) mod check_phase;
pub mod costs;
mod observer;
mod signal;

pub use crate::environment::planted_bugs::{
    home as planted_home, names as planted_names, passed as passed_names, plant,
};

/// A machine of the cluster, over all lives of its node.
pub(crate) struct Host {
    /// madsim's name for it.
    pub(crate) id: OnceCell<NodeId>,
    /// Where it is now.
    pub(crate) address: Cell<IpAddr>,
    /// Where its configuration says that all nodes are.
    pub(crate) configured: RefCell<Vec<IpAddr>>,
    /// What it keeps its data on.
    pub(crate) drive: Drive,
    /// What its keyspace `cache` overflows to.
    pub(crate) cache_drive: Drive,
    /// Whose two drives are in this machine: its own, but for a mistake.
    pub(crate) disks_of: Cell<NodeIndex>,
    /// What befalls both.
    pub(crate) disk_episodes: Episodes<Weather>,
    /// How many faults want it to stand still, and how many its wall clock.
    pub(crate) pauses: Cell<u32>,
    pub(crate) freezes: Cell<u32>,
    /// How often it has lost power.
    pub(crate) boots: Cell<u8>,
    /// It must not be started before this moment of virtual time, in nanoseconds.
    pub(crate) down_until_ns: Cell<u64>,
    /// Its disk may hold less than was flushed: rot.
    pub(crate) is_damaged: Cell<bool>,
    /// Whatever was wrong with its disk, it has noticed, and can do without.
    pub(crate) is_scrubbed: Cell<bool>,
    /// Reads that had failed when its last life began.
    pub(crate) read_errors_at_start: Cell<u64>,
    /// Its last start has not come to an end.
    pub(crate) is_starting: Cell<bool>,
    /// The node, while it runs.
    pub(crate) node: RefCell<Weak<Node>>,
    /// How often it came up.
    pub(crate) starts: Cell<u32>,
    /// How often it came up since its disk was empty.
    pub(crate) starts_on_this_disk: Cell<u32>,
    /// It has ended itself because it was removed from the cluster.
    pub(crate) is_outcast: Cell<bool>,
    /// Its disk has lost what it had called flushed.
    pub(crate) has_lied: Cell<bool>,
    /// Another node has said so, and then its operator will take that disk.
    pub(crate) emptied_at_ns: Cell<Option<u64>>,
}

/// Everything there is in a run.
pub(crate) struct World {
    pub(crate) plan: Plan,
    pub(crate) hosts: Vec<Host>,
    pub(crate) ledger: RefCell<Ledger>,
    pub(crate) invariants: RefCell<Invariants>,
    /// The keys that clients page through, and the nodes that have shown all of them since the weather ended.
    pub(crate) shelf: RefCell<Shelf>,
    pub(crate) paged: RefCell<BTreeSet<NodeIndex>>,
    /// What happened, with times, for people.
    notes: RefCell<Vec<String>>,
    fault_count: Cell<usize>,
    /// What the weather asked for, and what of it was felt.
    pub(crate) coverage: RefCell<Coverage>,
    /// How many addresses have been given out, beside those with which nodes begin.
    pub(crate) addresses: Cell<u32>,
    /// How often the operator has asked for something.
    pub(crate) operations: Cell<u32>,
    /// Those of them that were done.
    pub(crate) obeyed: RefCell<BTreeSet<u32>>,
    /// The machines from which it was asked.
    pub(crate) operators: RefCell<Vec<NodeId>>,
    breach: RefCell<Option<Failure>>,
    /// When there was enough in the ledger to break it.
    pub(crate) known: Cell<Option<Duration>>,
    is_broken: Signal,
    /// Clients ask while this holds.
    pub(crate) asks: Cell<bool>,
    /// So many scripts want them to read only.
    pub(crate) only_reads: Cell<u32>,
    /// What befalls links.
    pub(crate) link_episodes: RefCell<LinkEpisodes>,
    /// Whether the weather is over.
    pub(crate) is_healed: Signal,
    /// Of an order nobody knows what came of it: a node may still be busy with it.
    pub(crate) is_order_in_doubt: Cell<bool>,
    /// What clients ask, if not what they draw.
    pub(crate) script: Option<Vec<Asked>>,
    /// What is known of keys that end.
    pub(crate) timed: RefCell<Vec<expiry::Key>>,
    pub(crate) tallies: RefCell<Vec<counters::Tally>>,
    pub(crate) slates: RefCell<Slates>,
    /// What clients asked of whom.
    pub(crate) asked: RefCell<Vec<Decision>>,
    /// So many faults last now.
    pub(crate) lasting: Cell<u32>,
    /// See `Summary`.
    pub(crate) silence: Cell<Option<Duration>>,
    pub(crate) watch: RefCell<Watch>,
    pub(crate) canary: bool,
    pub(crate) briefly: bool,
    story: bool,
}

thread_local! {
    static WORLD: RefCell<Option<Rc<World>>> = const { RefCell::new(None) };
}

/// The world of this thread.
pub(crate) fn world() -> Rc<World> {
    WORLD.with(|slot| slot.borrow().clone()).expect("a world has begun")
}

/// The group whose leader and voters the weather goes for.
const FIRST_SHARD: u32 = 1;
/// The port that peers use.
pub(crate) const PEER_PORT: u16 = 7_100;
/// The port that clients use.
pub(crate) const CLIENT_PORT: u16 = 7_001;

/// How a run is to be told.
#[derive(Debug, Clone, Default)]
pub struct Telling {
    /// What clients ask; `None`: what they draw from the seed.
    pub script: Option<Vec<Asked>>,
    /// One answer is falsified at the end.
    pub canary: bool,
    /// Print what happens as it happens.
    pub story: bool,
    /// Only whether something breaks is asked for, and what: not the few operations that show it.
    pub briefly: bool,
    /// End the run at this moment, in milliseconds of virtual time.
    pub until_ms: Option<u64>,
}

/// How a run ended.
#[derive(Debug, Clone)]
pub struct Report {
    /// For the one line.
    pub summary: Summary,
    /// What broke, if something did.
    pub failure: Option<Failure>,
    /// What clients asked, if something broke: the decision log.
    pub asked: Vec<Asked>,
    /// Which kinds of trouble there were.
    pub coverage: Coverage,
}

/// Lives through a plan, as the supervisor of `simulated::run`.
pub async fn live(plan: Plan, telling: Telling) -> Report {
    let until_ms = telling.until_ms;
    let world = begin(plan, telling);
    fault_effects::begin(&world);
    nonces::watch();
    hosts::start_all(&world);
    drop(runtime::spawn(monitor::keep(Rc::clone(&world))));
    let course = async {
        match until_ms {
            None => course(&world).await,
            Some(until_ms) => {
                let limit = simulated::sleep_true(Duration::from_millis(until_ms));
                if let runtime::Either::Right(()) = runtime::either(course(&world), limit).await {
                    check_phase::judge(&world);
                }
            }
        }
    };
    // Whatever breaks first ends it.
    runtime::either(broken(&world), course).await;
    set_observer(None);
    let report = world.report();
    WORLD.with(|slot| slot.borrow_mut().take());
    report
}

async fn course(world: &Rc<World>) {
    client_hosts::start_all(world);
    cache::start_all(world);
    expiry::start_all(world);
    ranges::start_all(world);
    pipelines::start_all(world);
    counters::start_all(world);
    renewals::start_all(world);
    flushdb::start_all(world);
    injector::start(world);
    simulated::sleep_true(world.plan.duration).await;
    check_phase::finish(world).await;
}

fn begin(plan: Plan, telling: Telling) -> Rc<World> {
    let random = Random::new(plan.seed, "world");
    let hosts = (0..plan.node_count)
        .map(|index| Host {
            id: OnceCell::new(),
            address: Cell::new(address(index)),
            configured: RefCell::new((0..plan.node_count).map(address).collect()),
            drive: Drive::new(&random.child(&format!("disk {index}"))),
            cache_drive: Drive::without_authors(&random.child(&format!("cache disk {index}"))),
            disks_of: Cell::new(index),
            disk_episodes: Episodes::default(),
            pauses: Cell::new(0),
            freezes: Cell::new(0),
            boots: Cell::new(0),
            down_until_ns: Cell::new(0),
            is_damaged: Cell::new(false),
            is_scrubbed: Cell::new(false),
            read_errors_at_start: Cell::new(0),
            is_starting: Cell::new(false),
            node: RefCell::default(),
            starts: Cell::new(0),
            starts_on_this_disk: Cell::new(0),
            is_outcast: Cell::new(false),
            has_lied: Cell::new(false),
            emptied_at_ns: Cell::new(None),
        })
        .collect();
    let world = Rc::new(World {
        plan,
        hosts,
        ledger: RefCell::new(Ledger::roomy()),
        invariants: RefCell::default(),
        shelf: RefCell::default(),
        paged: RefCell::default(),
        notes: RefCell::default(),
        fault_count: Cell::new(0),
        coverage: RefCell::default(),
        addresses: Cell::new(0),
        operations: Cell::new(0),
        obeyed: RefCell::default(),
        operators: RefCell::default(),
        breach: RefCell::default(),
        known: Cell::new(None),
        is_broken: Signal::default(),
        asks: Cell::new(true),
        only_reads: Cell::new(0),
        link_episodes: RefCell::default(),
        is_healed: Signal::default(),
        is_order_in_doubt: Cell::new(false),
        script: telling.script,
        timed: RefCell::default(),
        tallies: RefCell::default(),
        slates: RefCell::default(),
        asked: RefCell::new(Vec::with_capacity(OPERATION_COUNT_USUAL)),
        lasting: Cell::new(0),
        silence: Cell::new(None),
        watch: RefCell::default(),
        canary: telling.canary,
        briefly: telling.briefly,
        story: telling.story,
    });
    WORLD.with(|slot| *slot.borrow_mut() = Some(Rc::clone(&world)));
    set_observer(Some(Box::new(observer::observe)));
    world
}

/// Ends when something has broken, and not before the next millisecond: whoever broke it has said
/// all there is to say by then.
async fn broken(world: &Rc<World>) {
    world.is_broken.wait().await;
    simulated::sleep_true(Duration::from_millis(1)).await;
}

impl World {
    /// Something happened that a reader of the story wants to know.
    pub(crate) fn note(&self, what: &str) {
        self.note_as("note", what);
    }

    fn note_as(&self, kind: &'static str, what: &str) {
        let line = format!("{:>9.3}s  {what}", now_s());
        record(kind, simulated::supervisor(), || what);
        if self.story {
            tell(&line);
        }
        self.notes.borrow_mut().push(line);
    }

    /// A fault strikes.
    pub(crate) fn note_fault(&self, what: &str) {
        self.fault_count.set(self.fault_count.get() + 1);
        self.note_as("fault", what);
    }

    /// The weather asks for this.
    pub(crate) fn reach(&self, kinds: &[Kind]) {
        kinds.iter().for_each(|kind| self.coverage.borrow_mut().reach(*kind));
    }

    /// So many effects of this were felt.
    pub(crate) fn feel(&self, kind: Kind, effects: u64) {
        if effects > 0 {
            self.coverage.borrow_mut().activate(kind, effects);
        }
    }

    /// A claim is broken: the first one is kept, with all there is to say about it.
    pub(crate) fn fail(&self, oracle: &str, claim: String, ledger: Vec<String>) {
        self.fail_with(oracle, claim, ledger, Vec::new());
    }

    pub(crate) fn fail_with(
        &self,
        oracle: &str,
        claim: String,
        ledger: Vec<String>,
        history: Vec<String>,
    ) {
        let Ok(mut breach) = self.breach.try_borrow_mut() else { return };
        if breach.is_some() {
            return;
        }
        let replicas = self.invariants.try_borrow().map(|invariants| invariants.table());
        let ledger = match (ledger.is_empty(), self.ledger.try_borrow()) {
            (true, Ok(ledger)) => ledger.tail(6),
            _ => ledger,
        };
        self.is_broken.set();
        *breach = Some(Failure {
            oracle: oracle.to_owned(),
            claim,
            at_s: now_s(),
            ledger,
            history,
            faults: self.notes.try_borrow().map(|notes| notes.clone()).unwrap_or_default(),
            events: self.last_events(),
            replicas: replicas.unwrap_or_default(),
            seed: self.plan.seed,
            ..Failure::default()
        });
    }

    /// The last dozen events of each of the cluster's nodes.
    fn last_events(&self) -> Vec<String> {
        const EVENT_COUNT: usize = 12;
        let recent = simulated::record::recent();
        let mut lines = Vec::new();
        for host in &self.hosts {
            let Some(id) = host.id.get() else { continue };
            let of_host: Vec<_> = recent.iter().filter(|event| event.node == *id).collect();
            let skipped = of_host.len().saturating_sub(EVENT_COUNT);
            lines.extend(of_host[skipped..].iter().map(|event| shortened(&event.to_string())));
        }
        lines
    }

    fn report(&self) -> Report {
        let failure = self.breach.borrow_mut().take();
        let (ledger, invariants) = (self.ledger.borrow(), self.invariants.borrow());
        let summary = Summary {
            seed: self.plan.seed,
            scenario: self.plan.scenario_name().to_owned(),
            nodes: self.plan.node_count,
            simulated_s: now_s(),
            operations: ledger.answered(),
            unknown: ledger.unknown(),
            faults: self.fault_count.get(),
            elections: invariants.elections(),
            facts: invariants.observations(),
            oracle: failure.as_ref().map(|failure| failure.oracle.clone()),
            known: self.known.get(),
            silence: self.silence.get(),
            clock_alarms: self.watch.borrow().clock_alarms,
            lag: self.watch.borrow().longest.map(|(lag, _)| lag),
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

    /// The decision log so far.
    fn decisions(&self) -> Vec<Asked> {
        let asked = self.asked.borrow();
        asked.iter().map(Asked::new).collect()
    }

    /// The objects that somebody has to do with: all, unless a script names fewer.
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

    /// Where peers reach a node.
    pub(crate) fn peer_address(node: NodeIndex) -> SocketAddr {
        SocketAddr::new(world().hosts[node].address.get(), PEER_PORT)
    }

    /// Where clients reach a node.
    pub(crate) fn client_address(node: NodeIndex) -> SocketAddr {
        SocketAddr::new(world().hosts[node].address.get(), CLIENT_PORT)
    }

    /// Where nobody has ever been.
    pub(crate) fn unused_address(&self, node: NodeIndex) -> IpAddr {
        let number = self.addresses.get() + 1;
        self.addresses.set(number);
        IpAddr::from([11, (number >> 8) as u8, number as u8, node as u8 + 1])
    }

    /// Writes a node's configuration anew: where everybody is now.
    pub(crate) fn configure(&self, node: NodeIndex) {
        let now = self.hosts.iter().map(|host| host.address.get()).collect();
        *self.hosts[node].configured.borrow_mut() = now;
    }

    /// The host whose drives are in this machine.
    pub(crate) fn disks_in(&self, node: NodeIndex) -> &Host {
        &self.hosts[self.hosts[node].disks_of.get()]
    }

    /// madsim's name for a node.
    pub(crate) fn id(&self, node: NodeIndex) -> NodeId {
        *self.hosts[node].id.get().expect("hosts are made before anything happens to them")
    }

    /// The nodes that vote on the first shard.
    pub(crate) fn voters(&self) -> Vec<NodeIndex> {
        self.invariants.borrow().voters(FIRST_SHARD)
    }

    /// The highest ballot in which anybody has led the first shard.
    pub(crate) fn ballot(&self) -> Option<Ballot> {
        let leaderships = self.invariants.borrow().leaderships();
        leaderships.get(&FIRST_SHARD).map(|(_, ballot)| *ballot)
    }

    /// The highest slot of the first shard that anybody knows chosen.
    pub(crate) fn chosen(&self) -> Slot {
        self.invariants.borrow().chosen(FIRST_SHARD)
    }

    /// How often the operator has asked for something, for scripts that take turns.
    pub(crate) fn turn(&self) -> u32 {
        self.operations.get()
    }

    /// The machine loses power: both its drives decide what is left of what was not flushed. Call it before
    /// the node's tasks are dropped.
    pub(crate) fn cut_power(&self, node: NodeIndex, tearing: Tearing) -> Cut {
        let host = &self.hosts[node];
        host.boots.set(host.boots.get().wrapping_add(1));
        let disks = self.disks_in(node);
        disks.cache_drive.power_cut(tearing);
        disks.drive.power_cut(tearing)
    }

    /// The node that leads the first shard, or any.
    pub(crate) fn leader(&self) -> NodeIndex {
        self.invariants.borrow().leader(FIRST_SHARD).unwrap_or(0)
    }
}

/// What to say about a panic of this thread, if it is the simulation's, and the decision log.
pub fn evidence(claim: String) -> Option<(Failure, Vec<Asked>)> {
    let world = WORLD.try_with(|slot| slot.try_borrow().ok()?.clone()).ok()??;
    world.fail("panic", claim, Vec::new());
    let asked = if world.asked.try_borrow().is_ok() { world.decisions() } else { Vec::new() };
    Some((world.breach.try_borrow().ok()?.clone()?, asked))
}

/// Where a node begins.
pub(crate) fn address(node: NodeIndex) -> IpAddr {
    IpAddr::from([10, 0, 0, node as u8 + 1])
}

fn now_s() -> f64 {
    simulated::now_ns() as f64 / 1e9
}

fn shortened(line: &str) -> String {
    const CHARACTER_COUNT_MAX: usize = 160;
    line.chars().take(CHARACTER_COUNT_MAX).collect()
}

/// As it happens. A reader that has gone changes nothing in the world.
fn tell(line: &str) {
    let _gone = writeln!(std::io::stdout(), "{line}");
}

/// The name of a simulated node's host, for stories.
pub(crate) fn host_name(node: NodeIndex) -> String {
    node_name(node)
}
