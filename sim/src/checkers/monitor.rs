//! Periodic checks: nodes stay within their memory and queue limits, placement map epochs only
//! grow, a fault-free cluster answers clients, and the scenario's guarantees hold.
//!
//! **Invariant.** The checks have no effect on the cluster.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::rc::Rc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use evenkeel_core::consensus::{LogIndex, Micros};
use evenkeel_engine::store::BASE_BYTES;
use evenkeel_node::api::{KEYSPACE_NAMES, NodeStatus};
use evenkeel_node::observe::{Memory, Queue};
use evenkeel_runtime::simulated::{self, clocks};

use super::audit::disk_copies;
use super::invariants::names::ShardName;
use crate::environment::fault::NodeIndex;
use crate::scenarios::file::FreeSpaceGuarantee;
use crate::simulation::{Host, World, host_name};
use crate::workloads::keyspaces::losses;

/// Interval between checks.
const INTERVAL: Duration = Duration::from_millis(10);
/// Queues are checked only once in this many intervals, because an unbounded queue stays long.
const QUEUE_CHECK_PERIOD: u64 = 16;
/// A node counts as up to date if it has applied what was committed this long ago. Followers learn
/// of a commit with the next heartbeat.
const LAG_GRACE: Duration = Duration::from_millis(250);
/// While all nodes are up and no fault is active, some request must be answered within this time
/// plus the client timeout. By then TCP has retransmitted, and no client still waits for a lost
/// reply.
const REPLY_TIMEOUT: Duration = Duration::from_secs(5);

/// A disk with an operation pending for longer than this counts as unresponsive.
const DISK_WAIT_MAX: Micros = Micros(200_000);

/// Each run has its own process.
static EVENT_COUNT_MAX: AtomicU64 = AtomicU64::new(u64::MAX);

/// Makes the run of this process fail soon after this many events.
pub fn limit_events(count_max: u64) {
    EVENT_COUNT_MAX.store(count_max, Ordering::Relaxed);
}

/// The state of the periodic checks.
#[derive(Debug, Default)]
pub(crate) struct Monitor {
    /// The start of the current fault-free period without replies, and the number of replies before
    /// it.
    silent: Option<(u64, u64)>,
    /// Each node's start count and placement map epoch.
    epochs: Vec<(u32, u64)>,
    /// Recent samples of each group's highest committed log index.
    committed: VecDeque<(u64, BTreeMap<u32, LogIndex>)>,
    /// When each group was last seen with a leader that could serve.
    led_ns: BTreeMap<u32, u64>,
    /// The time since which each running node has lagged.
    lagging: BTreeMap<NodeIndex, u64>,
    /// The longest continuous lag, and the node that had it.
    pub(crate) longest: Option<(Duration, NodeIndex)>,
    /// The maximum total of clock drift alarms over the nodes running at one time.
    pub(crate) clock_alarms: u64,
}

/// Runs the periodic checks until the simulation ends.
pub(crate) async fn run(world: Rc<World>) {
    for round in 1..=u64::MAX {
        simulated::sleep_true(INTERVAL).await;
        world.monitor();
        if round % QUEUE_CHECK_PERIOD == 0 {
            world.check_queues();
        }
    }
}

impl World {
    fn monitor(&self) {
        self.check_event_count();
        self.check_memory();
        self.check_epochs();
        self.count_clock_alarms();
        disk_copies::take_due(self);
        losses::sample(self);
        if !self.is_healed.get() {
            self.check_service();
            self.track_lag();
            self.check_leaders();
            self.check_free_space();
        }
    }

    fn check_event_count(&self) {
        let count_max = EVENT_COUNT_MAX.load(Ordering::Relaxed);
        if count_max < simulated::record::event_count() {
            self.fail("limit", format!("the run has more than {count_max} events"), Vec::new());
        }
    }

    fn check_memory(&self) {
        for (index, host) in self.hosts.iter().enumerate() {
            let Some(node) = host.node.borrow().upgrade() else { continue };
            for (memory, keyspace) in node.memory().into_iter().zip(KEYSPACE_NAMES) {
                let Memory { used, max, allocated } = memory;
                if max < used || used + (BASE_BYTES as u64) < allocated {
                    let claim = format!(
                        "{} accounts {used} bytes for keyspace {keyspace} and has allocated \
                         {allocated}; the limit is {max}",
                        host_name(index)
                    );
                    self.fail("bounds", claim, Vec::new());
                }
            }
        }
    }

    fn check_queues(&self) {
        for (index, host) in self.hosts.iter().enumerate() {
            let Some(node) = host.node.borrow().upgrade() else { continue };
            for Queue { what, length, max } in node.queues() {
                if max < length {
                    let claim =
                        format!("{} has {length} {what}; the limit is {max}", host_name(index));
                    self.fail("queues", claim, Vec::new());
                }
            }
        }
    }

    /// Checks that epochs grow within a process run. A restart may go back, because a map that a
    /// node only received from a peer is not on its disk.
    fn check_epochs(&self) {
        let epochs = &mut self.monitor.borrow_mut().epochs;
        epochs.resize(self.hosts.len(), (0, 0));
        for (index, (host, seen)) in self.hosts.iter().zip(epochs).enumerate() {
            let Some(node) = host.node.borrow().upgrade() else { continue };
            let now = (host.starts.get(), node.map_epoch());
            if now < std::mem::replace(seen, now) {
                let claim = format!(
                    "{} went back to the placement map of epoch {}",
                    host_name(index),
                    now.1
                );
                self.fail("epochs-grow", claim, Vec::new());
            }
        }
    }

    fn count_clock_alarms(&self) {
        let nodes = self.hosts.iter().filter_map(|host| host.node.borrow().upgrade());
        let most = &mut self.monitor.borrow_mut().clock_alarms;
        *most = nodes.map(|node| node.clock_alarms()).sum::<u64>().max(*most);
    }

    fn check_service(&self) {
        let is_up = |(index, host): (NodeIndex, &Host)| {
            simulated::is_running(self.id(index)) && host.node.borrow().strong_count() != 0
        };
        // Clients that replay a decision log may have nothing to send.
        let is_ok = self.active.get() == 0
            && self.script.is_none()
            && self.hosts.iter().enumerate().all(is_up);
        let now_ns = simulated::now_ns();
        let answered = self.history.borrow().answered();
        let mut monitor = self.monitor.borrow_mut();
        let silent = monitor.silent.filter(|(_, before)| is_ok && *before == answered);
        let (since_ns, _) = *monitor.silent.insert(silent.unwrap_or((now_ns, answered)));
        let silence = Duration::from_nanos(now_ns - since_ns);
        if REPLY_TIMEOUT + self.plan.knobs.client_timeout < silence {
            let claim = format!(
                "all nodes are up and no fault is active, but no request was answered for \
                 {silence:?}"
            );
            self.fail("silence", claim, Vec::new());
        }
    }

    /// Checks `Guarantees::leaderless_max`, if set.
    fn check_leaders(&self) {
        let guarantee =
            self.plan.written.as_ref().and_then(|written| written.promises.leaderless_max);
        let Some(max) = guarantee else { return };
        let led_ns = &mut self.monitor.borrow_mut().led_ns;
        let now_ns = simulated::now_ns();
        let nodes = self.hosts.iter().filter_map(|host| host.node.borrow().upgrade());
        let created = nodes.flat_map(|node| node.catalog_groups()).map(|(group, _)| group);
        let groups = BTreeSet::from_iter((1..=self.plan.knobs.shard_count).chain(created));

        for group in groups {
            let leads = |(index, host): (NodeIndex, &Host)| {
                let node = host.node.borrow().upgrade();
                let now = || Micros(clocks::reading(self.id(index)).monotonic_us);
                node.is_some_and(|node| node.leads_well(group, now(), DISK_WAIT_MAX))
            };
            if self.hosts.iter().enumerate().any(leads) {
                led_ns.insert(group, now_ns);
            } else if led_ns
                .get(&group)
                .is_some_and(|led_ns| max < Duration::from_nanos(now_ns - led_ns))
            {
                let shard = ShardName(group);
                let claim = format!("shard {shard} has had no leader that can serve for {max:?}");
                self.fail("leaders", claim, Vec::new());
            }
        }
    }

    /// Checks `Guarantees::free_space`, if set.
    fn check_free_space(&self) {
        let guarantee = self.plan.written.as_ref().and_then(|written| written.promises.free_space);
        let Some(guarantee) = guarantee else { return };
        for (index, host) in self.hosts.iter().enumerate() {
            let Some(node) = host.node.borrow().upgrade() else { continue };
            let NodeStatus { full_refusals, room_waits, .. } = node.status();
            if full_refusals != 0 || room_waits != 0 && guarantee == FreeSpaceGuarantee::AtOnce {
                let claim = format!(
                    "{} refused {full_refusals} writes and delayed {room_waits} for lack of free \
                     space",
                    host_name(index)
                );
                self.fail("promises", claim, Vec::new());
            }
        }
    }

    /// Tracks lag for `Guarantees::lag_max`, if set.
    fn track_lag(&self) {
        let guarantee = self.plan.written.as_ref().and_then(|written| written.promises.lag_max);
        if guarantee.is_none() {
            return;
        }
        let mut monitor = self.monitor.borrow_mut();
        let invariants = self.invariants.borrow();
        let now_ns = simulated::now_ns();
        monitor.committed.push_back((now_ns, invariants.committed_by_shard()));
        let recent_ns = now_ns.saturating_sub(LAG_GRACE.as_nanos() as u64);
        while monitor.committed.get(1).is_some_and(|(at_ns, _)| *at_ns <= recent_ns) {
            monitor.committed.pop_front();
        }
        let lagging_voters = invariants.lagging_voters(&monitor.committed[0].1);
        for node in 0..self.hosts.len() {
            if !lagging_voters.contains(&node) || !simulated::is_running(self.id(node)) {
                monitor.lagging.remove(&node);
                continue;
            }
            let since_ns = *monitor.lagging.entry(node).or_insert(now_ns);
            let lag = Duration::from_nanos(now_ns - since_ns);
            monitor.longest = monitor.longest.max(Some((lag, node)));
        }
    }
}
