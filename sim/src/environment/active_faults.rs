//! Applies the currently active fault windows to disks and links.
//!
//! **Invariant.** A fault is active for as long as its guard exists. After the cluster is healed,
//! no fault has any effect.

use std::collections::BTreeMap;
use std::rc::Rc;

use evenkeel_runtime::simulated::NodeId;
use evenkeel_runtime::simulated::network::{self, Link};

use super::disk::DiskFaults;
use super::fault::NodeIndex;
use super::fault_windows::FaultWindows;
use super::hosts::{baseline_disk, baseline_link};
use crate::simulation::World;

/// A directed link; `None` stands for all links.
type LinkId = Option<(NodeId, NodeId)>;

/// The fault windows of each link.
pub(crate) type LinkFaultWindows = BTreeMap<LinkId, FaultWindows<Link>>;

/// Applies a fault to a node's disks until it is dropped.
pub(crate) struct DiskFaultGuard {
    world: Rc<World>,
    node: NodeIndex,
    number: u64,
}

impl DiskFaultGuard {
    pub(crate) fn begin(
        world: &Rc<World>,
        node: NodeIndex,
        change: impl Fn(&mut DiskFaults) + 'static,
    ) -> DiskFaultGuard {
        let number = world.hosts[node].disk_faults.begin(change);
        set_disks(world, node);
        DiskFaultGuard { world: Rc::clone(world), node, number }
    }
}

impl Drop for DiskFaultGuard {
    fn drop(&mut self) {
        self.world.hosts[self.node].disk_faults.end(self.number);
        set_disks(&self.world, self.node);
    }
}

/// Applies a fault to links until it is dropped. Data that is already in flight keeps its delay.
pub(crate) struct LinkFaultGuard {
    world: Rc<World>,
    link_id: LinkId,
    number: u64,
}

impl LinkFaultGuard {
    pub(crate) fn begin(
        world: &Rc<World>,
        link_id: LinkId,
        change: impl Fn(&mut Link) + 'static,
    ) -> LinkFaultGuard {
        let number = world.link_faults.borrow_mut().entry(link_id).or_default().begin(change);
        set_links(world);
        LinkFaultGuard { world: Rc::clone(world), link_id, number }
    }
}

impl Drop for LinkFaultGuard {
    fn drop(&mut self) {
        if let Some(windows) = self.world.link_faults.borrow().get(&self.link_id) {
            windows.end(self.number);
        }
        set_links(&self.world);
    }
}

/// Recomputes the behaviour of a node's disks. Call it whenever their faults change.
pub(crate) fn set_disks(world: &World, node: NodeIndex) {
    let host = &world.hosts[node];
    let baseline = baseline_disk(world);
    let faults = match world.is_healed.get() {
        true => baseline,
        false => host.disk_faults.apply(baseline),
    };
    host.cache_drive.set_faults(faults.clone());
    host.drive.set_faults(faults);
}

/// Recomputes the behaviour of all links. Call it whenever the faults of any link change.
pub(crate) fn set_links(world: &World) {
    let windows = world.link_faults.borrow();
    let with_faults = |link_id: LinkId, baseline: Link| {
        let active = windows.get(&link_id).filter(|windows| !windows.is_empty());
        active.filter(|_| !world.is_healed.get()).map(|windows| windows.apply(baseline))
    };
    let baseline = baseline_link(world);
    let default_link = with_faults(None, baseline).unwrap_or(baseline);
    network::set_default_link(default_link);
    for link_id in windows.keys() {
        if let Some((from, to)) = *link_id {
            network::set_link(from, to, with_faults(*link_id, default_link));
        }
    }
}
