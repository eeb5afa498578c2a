//! Disks and links, as the episodes that befall them now make them.
//!
//! **Invariant.** Whoever begins an episode holds it for as long as it lasts; once the weather is over, none counts.

use std::collections::BTreeMap;
use std::rc::Rc;

use evenkeel_runtime::simulated::NodeId;
use evenkeel_runtime::simulated::network::{self, Link};

use super::disk::Weather;
use super::fault::NodeIndex;
use super::fault_windows::Episodes;
use super::hosts::{plain_disk, plain_link};
use crate::simulation::World;

/// From one node to another; `None`: from everybody to everybody.
type Way = Option<(NodeId, NodeId)>;

/// Of links, by where they are.
pub(crate) type LinkEpisodes = BTreeMap<Way, Episodes<Link>>;

/// A node's disks behave otherwise until this is dropped.
pub(crate) struct DiskEpisode {
    world: Rc<World>,
    node: NodeIndex,
    number: u64,
}

impl DiskEpisode {
    pub(crate) fn begin(
        world: &Rc<World>,
        node: NodeIndex,
        change: impl Fn(&mut Weather) + 'static,
    ) -> DiskEpisode {
        let number = world.hosts[node].disk_episodes.begin(change);
        set_disks(world, node);
        DiskEpisode { world: Rc::clone(world), node, number }
    }
}

impl Drop for DiskEpisode {
    fn drop(&mut self) {
        self.world.hosts[self.node].disk_episodes.end(self.number);
        set_disks(&self.world, self.node);
    }
}

/// Links behave otherwise until this is dropped: what was sent before stays as late as it was.
pub(crate) struct LinkEpisode {
    world: Rc<World>,
    way: Way,
    number: u64,
}

impl LinkEpisode {
    pub(crate) fn begin(
        world: &Rc<World>,
        way: Way,
        change: impl Fn(&mut Link) + 'static,
    ) -> LinkEpisode {
        let number = world.link_episodes.borrow_mut().entry(way).or_default().begin(change);
        set_links(world);
        LinkEpisode { world: Rc::clone(world), way, number }
    }
}

impl Drop for LinkEpisode {
    fn drop(&mut self) {
        if let Some(episodes) = self.world.link_episodes.borrow().get(&self.way) {
            episodes.end(self.number);
        }
        set_links(&self.world);
    }
}

/// To be called when something has changed for a node's disks.
pub(crate) fn set_disks(world: &World, node: NodeIndex) {
    let (host, plain) = (&world.hosts[node], plain_disk(world));
    let weather = match world.is_healed.get() {
        true => plain,
        false => host.disk_episodes.disturb(plain),
    };
    host.cache_drive.set_weather(weather.clone());
    host.drive.set_weather(weather);
}

/// To be called when something has changed for any link.
pub(crate) fn set_links(world: &World) {
    let episodes = world.link_episodes.borrow();
    let disturbed = |way: Way, plain: Link| {
        let lasting = episodes.get(&way).filter(|episodes| !episodes.are_over());
        lasting.filter(|_| !world.is_healed.get()).map(|episodes| episodes.disturb(plain))
    };
    let plain = plain_link(world);
    let usual = disturbed(None, plain).unwrap_or(plain);
    network::set_default_link(usual);
    for way in episodes.keys() {
        if let Some((from, to)) = *way {
            network::set_link(from, to, disturbed(*way, usual));
        }
    }
}
