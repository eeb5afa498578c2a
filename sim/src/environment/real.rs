//! Runs a scenario against the real server binary. Each node is a process in its own network
//! namespace, on a real disk. Scenario files, clients and history checks are the same as in
//! simulation.
//!
//! ```text
//! hub: the namespace of this process, with the clients     node-1, node-2, ..: a namespace each
//!      bridge 10.97.0.254 ─────────────── veth ─────────── 10.97.0.1, 10.97.0.2, ..
//! ```
//!
//! Faults that only the simulator can inject (power loss, clock faults, disk faults) are skipped
//! and listed. A run cannot be replayed, because the kernel controls timing. Its purpose is to
//! check that the simulated network, processes and disks behave like real ones.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::rc::Rc;
use std::time::Duration;

use evenkeel_runtime as runtime;

use self::machine::Machine;
use super::fault::{Fault, NodeIndex, node_name};
use crate::checkers::history::{History, Outcome};
use crate::checkers::model::Step;
use crate::reports::failure::{self, Failure};
use crate::scenarios::plan::Plan;
use crate::workloads::clients::{self, ClientContext, Decision};
use crate::workloads::requests::KEY_COUNT;

mod injector;
mod machine;
mod network;
mod operator;

pub use injector::is_supported;

/// Time that a healed cluster has to serve every object through every node, and again to converge.
const HEAL_TIMEOUT: Duration = Duration::from_secs(30);
/// Time allowed at the first start until every node responds.
const START_TIMEOUT: Duration = Duration::from_secs(30);
/// A flush on a shared disk can stall this long and block the whole cluster (measured on virtual
/// machines with an otherwise idle cluster). It is added to the allowed time without replies.
const STALL_MAX: Duration = Duration::from_secs(1);
/// How often the processes are checked.
const SUPERVISOR_INTERVAL: Duration = Duration::from_millis(10);

/// The paths that a run uses.
#[derive(Debug, Clone)]
pub struct RunPaths {
    /// The server binary.
    pub binary: PathBuf,
    /// A binary for each node's first start. A restart then upgrades the node to `binary`.
    pub older: Option<PathBuf>,
    /// An empty directory for data and log files.
    pub folder: PathBuf,
}

/// The result of a run.
#[derive(Debug, Clone)]
pub struct Report {
    /// The failure, if any.
    pub failure: Option<Failure>,
    /// The faults and knobs that are not supported with real processes.
    pub left_out: Vec<String>,
    /// Timestamped notes on what happened.
    pub notes: Vec<String>,
    /// Number of answered operations, and of operations with unknown outcome.
    pub operations: (u64, u64),
    /// The longest time without any reply during the fault phase.
    pub silence: Option<Duration>,
}

/// The shared state of a run.
struct RealRun {
    plan: Plan,
    history: RefCell<History>,
    machines: Vec<RefCell<Machine>>,
    /// Blocked directed links, each with the number of faults that block it.
    blocked: RefCell<BTreeMap<(NodeIndex, NodeIndex), u32>>,
    asks: Cell<bool>,
    /// True once all faults have ended.
    healed: Cell<bool>,
    /// Number of clients that are still running.
    clients: Cell<usize>,
    notes: RefCell<Vec<String>>,
    violation: RefCell<Option<(String, String, Vec<String>)>>,
    begun_us: u64,
    /// The binary used for each node's first start, if different.
    older: Option<PathBuf>,
}

/// Runs a plan. Must be called in an empty network namespace created for the purpose.
///
/// # Errors
/// The machine does not permit the network setup, or a node does not start.
pub async fn run(plan: Plan, paths: &RunPaths) -> Result<Report, String> {
    network::make(plan.node_count)?;
    let machines = (0..plan.node_count).map(|index| Machine::new(index, &plan, paths));
    let machines = machines.map(RefCell::new).collect();
    let world = Rc::new(RealRun {
        plan,
        history: RefCell::default(),
        machines,
        blocked: RefCell::default(),
        asks: Cell::new(true),
        healed: Cell::new(false),
        clients: Cell::new(0),
        notes: RefCell::default(),
        violation: RefCell::default(),
        begun_us: runtime::clock::monotonic_us(),
        older: paths.older.clone(),
    });
    world.machines.iter().try_for_each(|machine| machine.borrow_mut().start())?;
    drop(runtime::spawn(supervise(Rc::clone(&world))));
    if runtime::timeout(START_TIMEOUT, operator::wait_until_healthy(&world)).await.is_err() {
        return Err(format!("the cluster did not form within {START_TIMEOUT:?}"));
    }
    world.note("the cluster has formed");
    let report = run_phases(&world).await;
    world.end().await;
    Ok(report)
}

async fn run_phases(world: &Rc<RealRun>) -> Report {
    for client in 0..world.plan.client_count as u32 {
        world.clients.set(world.clients.get() + 1);
        let world = Rc::clone(world);
        drop(runtime::spawn(async move {
            clients::run(&*world, client).await;
            world.clients.set(world.clients.get() - 1);
        }));
    }
    let mut left_out = injector::start(world);
    left_out.extend(machine::knobs_left_out(&world.plan));
    runtime::sleep(world.plan.duration).await;
    let silence = world.history.borrow().longest_silence(world.now_ns());
    if let Some(written) = &world.plan.written
        && let Err(claim) = written.promises.with_stalls(STALL_MAX).check(silence)
    {
        world.fail("promises", claim, Vec::new());
    }
    finish(world).await;
    let history = world.history.borrow();
    let violation = world.violation.borrow_mut().take();
    let failure = violation.map(|(oracle, claim, lines)| Failure {
        oracle,
        claim,
        at_s: world.now_ns() as f64 / 1e9,
        ledger: if lines.is_empty() { history.tail(6) } else { lines },
        faults: world.notes.borrow().clone(),
        seed: world.plan.seed,
        commit: failure::commit(),
        command: format!(
            "cargo sim --real --scenario {} --from {}{}",
            world.plan.scenario_name(),
            world.plan.seed,
            world
                .older
                .as_ref()
                .map_or(String::new(), |older| format!(" --older {}", older.display()))
        ),
        ..Failure::default()
    });
    Report {
        failure,
        left_out,
        notes: world.notes.borrow().clone(),
        operations: (history.answered(), history.unknown()),
        silence: silence.map(|(silence, _)| silence),
    }
}

/// The check phase: ends all faults, waits for the cluster to serve and converge, and checks the
/// history.
async fn finish(world: &Rc<RealRun>) {
    injector::heal(world);
    world.history.borrow_mut().begin_final_reads();
    let objects: Vec<usize> = (0..world.plan.objects.len()).collect();
    for node in 0..world.plan.node_count {
        let probe = clients::probe(&**world, node, 100 + node as u32, &objects);
        if runtime::timeout(HEAL_TIMEOUT, probe).await.is_err() {
            let name = node_name(node);
            let claim =
                format!("the healed cluster does not serve through {name} within {HEAL_TIMEOUT:?}");
            return world.fail("service", claim, Vec::new());
        }
    }
    world.note("the cluster serves");
    world.asks.set(false);
    let all_exited = async {
        while world.clients.get() > 0 {
            runtime::sleep(SUPERVISOR_INTERVAL).await;
        }
    };
    if runtime::timeout(HEAL_TIMEOUT, all_exited).await.is_err() {
        let claim =
            format!("{} clients did not finish within {HEAL_TIMEOUT:?}", world.clients.get());
        return world.fail("service", claim, Vec::new());
    }
    if runtime::timeout(HEAL_TIMEOUT, operator::wait_until_healthy(world)).await.is_err() {
        let claim = format!("the healed cluster does not converge within {HEAL_TIMEOUT:?}");
        return world.fail("convergence", claim, Vec::new());
    }
    world.note("the cluster has converged");
    let verdict = world.history.borrow().verify(world.plan.objects.len(), KEY_COUNT, false);
    if let Err(violation) = verdict {
        world.fail(violation.oracle, violation.claim, violation.lines);
    }
}

/// Restarts nodes that are down and due, and detects unexpected exits.
async fn supervise(world: Rc<RealRun>) {
    loop {
        for machine in &world.machines {
            let mut machine = machine.borrow_mut();
            if let Some(end) = machine.unexpected_exit() {
                let claim = format!("{} exited unexpectedly: {end}", machine.name());
                world.fail("process", claim, machine.log_tail());
            }
            match machine.start_if_due() {
                Ok(true) => world.note(&format!("{} starts", machine.name())),
                Ok(false) => (),
                Err(error) => world.fail("process", error, Vec::new()),
            }
        }
        runtime::sleep(SUPERVISOR_INTERVAL).await;
    }
}

impl RealRun {
    fn note(&self, what: &str) {
        self.notes.borrow_mut().push(format!("{:>9.3}s  {what}", self.now_ns() as f64 / 1e9));
    }

    /// Records a failure. Only the first one is reported.
    fn fail(&self, oracle: &str, claim: String, lines: Vec<String>) {
        self.note(&claim);
        self.violation.borrow_mut().get_or_insert((oracle.to_owned(), claim, lines));
    }

    /// Shuts all processes down gracefully, and kills them after a timeout.
    async fn end(&self) {
        for machine in &self.machines {
            machine.borrow_mut().terminate(Duration::MAX);
        }
        let all_exited = async {
            while self.machines.iter().any(|machine| machine.borrow_mut().is_running()) {
                runtime::sleep(SUPERVISOR_INTERVAL).await;
            }
        };
        if runtime::timeout(HEAL_TIMEOUT, all_exited).await.is_err() {
            self.machines.iter().for_each(|machine| machine.borrow_mut().kill(Duration::MAX));
        }
    }
}

impl ClientContext for RealRun {
    fn plan(&self) -> &Plan {
        &self.plan
    }

    fn ledger(&self) -> &RefCell<History> {
        &self.history
    }

    fn now_ns(&self) -> u64 {
        (runtime::clock::monotonic_us() - self.begun_us) * 1_000
    }

    fn client_address(&self, node: NodeIndex) -> SocketAddr {
        machine::client_address(node)
    }

    fn asks(&self) -> bool {
        self.asks.get()
    }

    fn only_reads(&self) -> bool {
        false
    }

    fn decided(&self, _: Decision) {}

    fn asked(&self, _: usize, _: &[Step]) {}

    fn answered(&self, _: usize, _: &Outcome) {}

    fn protest(&self, claim: String) {
        self.fail("protocol", claim, Vec::new());
    }
}

/// Returns true if the plan has no faults or at least one supported fault.
pub fn has_supported_faults(plan: &Plan) -> bool {
    let mut faults = plan.faults.iter().map(|planned| &planned.fault);
    plan.faults.is_empty() || faults.any(|fault: &Fault| is_supported(fault))
}
