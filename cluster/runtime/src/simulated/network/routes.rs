//! The links between nodes: settings, partitions, and each link's own random stream.

use super::tally::Tally;
use crate::simulated::NodeId;
use crate::simulated::now_ns;
use crate::simulated::streams::{Moments, Purpose, Stream};

/// What one directed link does to what is sent over it. Chances are per write, in parts per
/// million.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Link {
    /// Every write takes at least this long, in microseconds.
    pub latency_us: u64,
    /// And up to this much longer, evenly, in microseconds.
    pub jitter_us: u64,
    /// How often the long tail strikes.
    pub tail_ppm: u32,
    /// How long the tail is, in microseconds: evenly up to this, with chance 1/2 up to twice this,
    /// and so on to 16 times.
    pub tail_us: u64,
    /// How often a packet is lost: a delay of `retransmit_us`, doubling with each further loss.
    pub loss_ppm: u32,
    /// TCP's first retransmission timeout in microseconds, also after a partition.
    pub retransmit_us: u64,
    /// Where its doubling stops, in microseconds.
    pub retransmit_max_us: u64,
    /// How often a write reaches the reader in two pieces, or a read gets only a part.
    pub fragment_ppm: u32,
    /// How often a write resets its connection instead.
    pub reset_ppm: u32,
    /// How often a whole write arrives again, at once or after the next one (framed ports only).
    pub duplicate_ppm: u32,
    /// How often a write arrives with one bit flipped (framed ports only).
    pub corrupt_ppm: u32,
    /// Shared by all connections on this link; 0 for no limit.
    pub bytes_per_second: u64,
    /// Written and not yet read bytes of one connection at which its writer has to wait.
    pub window_bytes: usize,
}

impl Default for Link {
    /// A good local network: a quarter of a millisecond, no faults.
    fn default() -> Link {
        Link {
            latency_us: 200,
            jitter_us: 100,
            tail_ppm: 0,
            tail_us: 0,
            loss_ppm: 0,
            retransmit_us: 200_000,
            retransmit_max_us: 5_000_000,
            fragment_ppm: 0,
            reset_ppm: 0,
            duplicate_ppm: 0,
            corrupt_ppm: 0,
            bytes_per_second: 0,
            window_bytes: 256 * 1024,
        }
    }
}

impl Link {
    /// A node's way to itself.
    fn loopback() -> Link {
        Link { latency_us: 15, jitter_us: 10, ..Link::default() }
    }
}

pub(super) struct Routes {
    seed: u64,
    default: Link,
    loopback: Link,
    /// By both ends: from, then to.
    states: Vec<Vec<Way>>,
    /// By the node that they lead from, how many are blocked: mostly none, and then nobody looks at them.
    blocked_counts: Vec<u32>,
    pub(super) tally: Tally,
}

/// Each is there only if it was ever needed.
#[derive(Default)]
struct Way {
    settings: Option<Box<Link>>,
    route: Option<Box<Route>>,
}

/// One directed link.
pub(super) struct Route {
    /// How many want it so that nothing gets through.
    blocks: u32,
    /// How often something was sent and met a block.
    held_up: u64,
    /// Writes sent.
    sent: u64,
    /// When the last bit of everything sent so far has left.
    free_at_ns: u64,
    random: Moments,
}

impl Route {
    #[cold]
    fn new(seed: u64, from: NodeId, to: NodeId) -> Box<Route> {
        let random = Moments::new(seed, Purpose::Network, from.0 << 32 | to.0);
        Box::new(Route { blocks: 0, held_up: 0, sent: 0, free_at_ns: 0, random })
    }

    fn is_blocked(&self) -> bool {
        0 < self.blocks
    }

    /// See `Routes::latency_ns`; and whether the long tail has struck.
    fn latency_ns(&mut self, link: &Link) -> (u64, bool) {
        let random = self.random();
        let usual_us = link.latency_us + random.below(link.jitter_us + 1);
        let mut tail_us = 0;
        if random.chance(link.tail_ppm) {
            let doublings = random.next_u64().trailing_zeros().min(4);
            tail_us = random.below(link.tail_us + 1) << doublings;
        }
        ((usual_us + tail_us) * 1000 + random.below(1000), 0 < tail_us)
    }

    /// The link's randomness.
    pub(super) fn random(&mut self) -> &mut Stream {
        self.random.at(now_ns())
    }

    /// See `Stream::chance`; most are 0, and cost nothing.
    pub(super) fn chance(&mut self, parts_per_million: u32) -> bool {
        parts_per_million != 0 && self.random().chance(parts_per_million)
    }
}

impl Routes {
    pub(super) fn new(seed: u64) -> Routes {
        let (default, tally) = (Link::default(), Tally::default());
        let (states, blocked_counts) = (Vec::new(), Vec::new());
        Routes { seed, default, loopback: Link::loopback(), states, blocked_counts, tally }
    }

    pub(super) fn set_default(&mut self, link: Link) {
        self.default = link;
    }

    pub(super) fn set(&mut self, from: NodeId, to: NodeId, link: Option<Link>) {
        place(place(&mut self.states, from), to).settings = link.map(Box::new);
    }

    pub(super) fn link(&mut self, from: NodeId, to: NodeId) -> Link {
        *self.route(from, to).0
    }

    /// Whether it is the first block of this link.
    pub(super) fn block(&mut self, from: NodeId, to: NodeId) -> bool {
        let route = self.route(from, to).1;
        route.blocks += 1;
        let is_first = route.blocks == 1;
        *place(&mut self.blocked_counts, from) += u32::from(is_first);
        is_first
    }

    /// Takes one block away, if there is any; whether it was the last.
    pub(super) fn unblock(&mut self, from: NodeId, to: NodeId) -> bool {
        let route = self.route(from, to).1;
        let was_last = route.blocks == 1;
        route.blocks = route.blocks.saturating_sub(1);
        *place(&mut self.blocked_counts, from) -= u32::from(was_last);
        was_last
    }

    /// Takes all blocks away; tells from which links.
    pub(super) fn unblock_all(&mut self) -> Vec<(NodeId, NodeId)> {
        let mut blocked = Vec::new();
        self.blocked_counts.clear();
        for (from, routes) in (0..).zip(&mut self.states) {
            for (to, Way { route, .. }) in (0..).zip(routes) {
                if let Some(route) = route.as_mut().filter(|route| route.is_blocked()) {
                    route.blocks = 0;
                    blocked.push((NodeId(from), NodeId(to)));
                }
            }
        }
        blocked
    }

    #[inline]
    pub(super) fn is_blocked(&self, from: NodeId, to: NodeId) -> bool {
        let may_be = self.blocked_counts.get(from.0 as usize).is_some_and(|count| 0 < *count);
        may_be && self.used(from, to).is_some_and(Route::is_blocked)
    }

    /// Something is sent from `from` to `to`: whether a block holds it up.
    pub(super) fn meets_block(&mut self, from: NodeId, to: NodeId) -> bool {
        let is_blocked = self.is_blocked(from, to);
        if is_blocked {
            self.route(from, to).1.held_up += 1;
        }
        is_blocked
    }

    pub(super) fn held_up(&self, from: NodeId, to: NodeId) -> u64 {
        self.used(from, to).map_or(0, |route| route.held_up)
    }

    pub(super) fn sent(&self, from: NodeId, to: NodeId) -> u64 {
        self.used(from, to).map_or(0, |route| route.sent)
    }

    /// If anybody has ever used it.
    fn used(&self, from: NodeId, to: NodeId) -> Option<&Route> {
        self.states.get(from.0 as usize)?.get(to.0 as usize)?.route.as_deref()
    }

    /// How long a packet of a few bytes takes, in nanoseconds.
    pub(super) fn latency_ns(&mut self, from: NodeId, to: NodeId) -> u64 {
        let (link, route) = self.route(from, to);
        let (latency_ns, has_tail) = route.latency_ns(link);
        self.tally.tails += u64::from(has_tail);
        latency_ns
    }

    /// How long `size` bytes of a stream take, losses and the wait for the wire included.
    pub(super) fn transfer_ns(&mut self, from: NodeId, to: NodeId, size: u64, now_ns: u64) -> u64 {
        let (link, route) = self.route(from, to);
        let (mut transfer_ns, has_tail) = route.latency_ns(link);
        let queues = link.bytes_per_second > 0 && now_ns < route.free_at_ns;
        if let Some(wire_ns) = (size * 1_000_000_000).checked_div(link.bytes_per_second) {
            route.free_at_ns = route.free_at_ns.max(now_ns) + wire_ns;
            transfer_ns += route.free_at_ns - now_ns;
        }
        let mut attempt = 0;
        route.sent += 1;
        while attempt < 8 && route.chance(link.loss_ppm) {
            transfer_ns += backoff_ns(link, attempt);
            attempt += 1;
        }
        self.tally.sent += u64::from(from != to);
        self.tally.tails += u64::from(has_tail);
        self.tally.queued += u64::from(queues);
        self.tally.losses += u64::from(attempt > 0);
        transfer_ns
    }

    #[inline]
    pub(super) fn route(&mut self, from: NodeId, to: NodeId) -> (&Link, &mut Route) {
        let Way { settings, route } = place(place(&mut self.states, from), to);
        let route = route.get_or_insert_with(|| Route::new(self.seed, from, to));
        let ordinary = if from == to { &self.loopback } else { &self.default };
        (settings.as_deref().unwrap_or(ordinary), route)
    }
}

/// A node's place in a list of all.
fn place<T: Default>(list: &mut Vec<T>, node: NodeId) -> &mut T {
    let index = node.0 as usize;
    if list.len() <= index {
        lengthen(list, index + 1);
    }
    &mut list[index]
}

#[cold]
fn lengthen<T: Default>(list: &mut Vec<T>, len: usize) {
    list.resize_with(len, T::default);
}

/// How long TCP waits after `attempt` failed tries before it tries again.
pub(super) fn backoff_ns(link: &Link, attempt: u32) -> u64 {
    let doubled_us = link.retransmit_us.saturating_mul(1 << attempt.min(20));
    doubled_us.min(link.retransmit_max_us).max(1) * 1000
}
