//! What is looked at in regular moments: whether nodes keep within their memory and queues, whether their maps only get
//! newer, whether anybody is answered while nothing is wrong, and who lags while clients write.
//!
//! **Invariant.** Looking changes nothing.

use std::collections::{BTreeMap, VecDeque};
use std::rc::Rc;
use std::time::Duration;

use evenkeel_core::consensus::{Micros, Slot};
use evenkeel_engine::store::BASE_BYTES;
use evenkeel_node::api::{KEYSPACE_NAMES, NodeStatus};
use evenkeel_node::observe::{Memory, Queue};
use evenkeel_runtime::simulated::{self, clocks};

use crate::environment::fault::NodeIndex;
use crate::scenarios::file::RoomComes;
use crate::simulation::{Host, World, host_name};

/// Between two looks.
const INTERVAL: Duration = Duration::from_millis(10);
/// Queues have one look in so many: one that has no bound stays long.
const LOOKS_PER_QUEUES: u64 = 16;
/// Who has applied what was chosen so long ago is up to date: word of it comes with the next heartbeat.
const LATELY: Duration = Duration::from_millis(250);
/// While all nodes are up and nothing befalls them, somebody is answered within this and a client's patience: by
/// then TCP has tried again, and nobody waits any more for an answer that was lost.
const ANSWERS_WITHIN: Duration = Duration::from_secs(5);

/// A disk that has let anything wait for longer does not answer.
const DISK_WAIT_MAX: Micros = Micros(200_000);

/// What was seen so far.
#[derive(Debug, Default)]
pub(crate) struct Watch {
    /// Since when all has been well and nobody was answered, and how many answers there were by then.
    silent: Option<(u64, u64)>,
    /// Of each node: which of its lives it is, and the epoch of its map.
    epochs: Vec<(u32, u64)>,
    /// What was chosen of each group, at the moments of late.
    chosen: VecDeque<(u64, BTreeMap<u32, Slot>)>,
    /// When each group was last seen to be led well.
    led_ns: BTreeMap<u32, u64>,
    /// Since when each node has run and lagged.
    lagging: BTreeMap<NodeIndex, u64>,
    /// For how long at a stretch one did, at most, and which one.
    pub(crate) longest: Option<(Duration, NodeIndex)>,
    /// The most that nodes which ran at one time had raised.
    pub(crate) clock_alarms: u64,
}

/// Runs for as long as the world.
pub(crate) async fn keep(world: Rc<World>) {
    for look in 1.. {
        simulated::sleep_true(INTERVAL).await;
        world.watch();
        if look % LOOKS_PER_QUEUES == 0 {
            world.watch_queues();
        }
    }
}

impl World {
    fn watch(&self) {
        self.watch_memory();
        self.watch_epochs();
        self.watch_clock_alarms();
        if !self.is_healed.get() {
            self.watch_service();
            self.watch_lag();
            self.watch_leaders();
            self.watch_room();
        }
    }

    fn watch_memory(&self) {
        for (index, host) in self.hosts.iter().enumerate() {
            let Some(node) = host.node.borrow().upgrade() else { continue };
            for (memory, keyspace) in node.memory().into_iter().zip(KEYSPACE_NAMES) {
                let Memory { used, max, allocated } = memory;
                if max < used || used + (BASE_BYTES as u64) < allocated {
                    let claim = format!(
                        "{} counts {used} bytes for keyspace {keyspace} and holds {allocated}; {max} are allowed",
                        host_name(index)
                    );
                    self.fail("bounds", claim, Vec::new());
                }
            }
        }
    }

    fn watch_queues(&self) {
        for (index, host) in self.hosts.iter().enumerate() {
            let Some(node) = host.node.borrow().upgrade() else { continue };
            for Queue { what, length, max } in node.queues() {
                if max < length {
                    let claim =
                        format!("{} has {length} {what}; {max} are allowed", host_name(index));
                    self.fail("queues", claim, Vec::new());
                }
            }
        }
    }

    /// (A restart may go back: what a node was only told of is not on its disk.)
    fn watch_epochs(&self) {
        let epochs = &mut self.watch.borrow_mut().epochs;
        epochs.resize(self.hosts.len(), (0, 0));
        for (index, (host, seen)) in self.hosts.iter().zip(epochs).enumerate() {
            let Some(node) = host.node.borrow().upgrade() else { continue };
            let now = (host.starts.get(), node.map_epoch());
            if now < std::mem::replace(seen, now) {
                let claim =
                    format!("{} has gone back to the map of epoch {}", host_name(index), now.1);
                self.fail("epochs-grow", claim, Vec::new());
            }
        }
    }

    fn watch_clock_alarms(&self) {
        let nodes = self.hosts.iter().filter_map(|host| host.node.borrow().upgrade());
        let most = &mut self.watch.borrow_mut().clock_alarms;
        *most = nodes.map(|node| node.clock_alarms()).sum::<u64>().max(*most);
    }

    fn watch_service(&self) {
        let is_up = |(index, host): (NodeIndex, &Host)| {
            simulated::is_running(self.id(index)) && host.node.borrow().strong_count() != 0
        };
        // Clients with a script may have nothing to ask.
        let is_well = self.lasting.get() == 0
            && self.script.is_none()
            && self.hosts.iter().enumerate().all(is_up);
        let (now_ns, answered) = (simulated::now_ns(), self.ledger.borrow().answered());
        let mut watch = self.watch.borrow_mut();
        let silent = watch.silent.filter(|(_, before)| is_well && *before == answered);
        let (since_ns, _) = *watch.silent.insert(silent.unwrap_or((now_ns, answered)));
        let silence = Duration::from_nanos(now_ns - since_ns);
        if ANSWERS_WITHIN + self.plan.knobs.client_timeout < silence {
            let claim = format!(
                "all nodes are up, no fault lasts, and nobody was answered for {silence:?}"
            );
            self.fail("silence", claim, Vec::new());
        }
    }

    /// If a promise depends on it.
    fn watch_leaders(&self) {
        let promised = self.plan.written.as_ref().and_then(|written| written.promises.unled_max);
        let Some(max) = promised else { return };
        let (led_ns, now_ns) = (&mut self.watch.borrow_mut().led_ns, simulated::now_ns());
        for group in 1..=self.plan.knobs.shard_count {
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
                let claim =
                    format!("shard {} has had no leader that can serve for {max:?}", group - 1);
                self.fail("leaders", claim, Vec::new());
            }
        }
    }

    /// If a promise depends on it.
    fn watch_room(&self) {
        let promised = self.plan.written.as_ref().and_then(|written| written.promises.room);
        let Some(promised) = promised else { return };
        for (index, host) in self.hosts.iter().enumerate() {
            let Some(node) = host.node.borrow().upgrade() else { continue };
            let NodeStatus { full_refusals, room_waits, .. } = node.status();
            if full_refusals != 0 || room_waits != 0 && promised == RoomComes::AtOnce {
                let claim = format!(
                    "for want of room {} has refused {full_refusals} writes, and had {room_waits} wait",
                    host_name(index)
                );
                self.fail("promises", claim, Vec::new());
            }
        }
    }

    /// If a promise depends on it.
    fn watch_lag(&self) {
        let promised = self.plan.written.as_ref().and_then(|written| written.promises.lag_max);
        if promised.is_none() {
            return;
        }
        let (mut watch, invariants) = (self.watch.borrow_mut(), self.invariants.borrow());
        let now_ns = simulated::now_ns();
        watch.chosen.push_back((now_ns, invariants.chosen_of_all()));
        let lately_ns = now_ns.saturating_sub(LATELY.as_nanos() as u64);
        while watch.chosen.get(1).is_some_and(|(at_ns, _)| *at_ns <= lately_ns) {
            watch.chosen.pop_front();
        }
        let lacking = invariants.lacking(&watch.chosen[0].1);
        for node in 0..self.hosts.len() {
            if !lacking.contains(&node) || !simulated::is_running(self.id(node)) {
                watch.lagging.remove(&node);
                continue;
            }
            let since_ns = *watch.lagging.entry(node).or_insert(now_ns);
            let lag = Duration::from_nanos(now_ns - since_ns);
            watch.longest = watch.longest.max(Some((lag, node)));
        }
    }
}
