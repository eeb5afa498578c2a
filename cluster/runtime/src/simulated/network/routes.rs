//! The directed links between nodes: configuration, partitions and one random stream per link.

use super::stats::Stats;
use crate::simulated::NodeId;
use crate::simulated::now_ns;
use crate::simulated::streams::{Purpose, Stream, WindowedStream};

/// The configuration of one directed link. Probabilities are per write, in parts per million.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Link {
    /// The minimum latency, in microseconds.
    pub latency_us: u64,
    /// The maximum extra latency, uniformly distributed, in microseconds.
    pub jitter_us: u64,
    /// The probability of a tail latency spike.
    pub tail_ppm: u32,
    /// The size of a spike, in microseconds. It is uniform up to this value, and is then doubled
    /// with probability 1/2, repeatedly, up to a factor of 16.
    pub tail_us: u64,
    /// The probability of packet loss. A loss adds a delay of `retransmit_us`, which doubles with
    /// each further loss.
    pub loss_ppm: u32,
    /// The initial retransmission timeout, in microseconds. It also applies during a partition.
    pub retransmit_us: u64,
    /// The maximum retransmission timeout, in microseconds.
    pub retransmit_max_us: u64,
    /// The probability that a write arrives in two fragments, or that a read is short.
    pub fragment_ppm: u32,
    /// The probability that a write resets its connection.
    pub reset_ppm: u32,
    /// The probability that a whole write is duplicated, either immediately or after the next
    /// write. Framed ports only.
    pub duplicate_ppm: u32,
    /// The probability that a write has one bit flipped. Framed ports only.
    pub corrupt_ppm: u32,
    /// The bandwidth, shared by all connections on the link. 0 means unlimited.
    pub bytes_per_second: u64,
    /// The number of unread bytes per connection at which the writer blocks.
    pub window_bytes: usize,
}

impl Default for Link {
    /// A healthy local network: about 0.25 ms of latency and no faults.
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
    /// The link from a node to itself.
    fn loopback() -> Link {
        Link { latency_us: 15, jitter_us: 10, ..Link::default() }
    }
}

pub(super) struct Routes {
    seed: u64,
    default: Link,
    loopback: Link,
    /// Indexed by source node, then by destination node.
    states: Vec<Vec<LinkEntry>>,
    /// The number of blocked links per source node. It is usually 0, which lets `is_blocked` skip
    /// the lookup.
    blocked_counts: Vec<u32>,
    pub(super) stats: Stats,
}

/// The configuration and state of one link. Each is allocated on first use.
#[derive(Default)]
struct LinkEntry {
    settings: Option<Box<Link>>,
    route: Option<Box<Route>>,
}

/// The state of one directed link.
pub(super) struct Route {
    /// The number of active blocks.
    blocks: u32,
    /// The number of sends that were stopped by a block.
    blocked_sends: u64,
    /// The number of writes sent.
    sent: u64,
    sent_bytes: u64,
    /// The time at which everything sent so far has been transmitted.
    free_at_ns: u64,
    random: WindowedStream,
}

impl Route {
    #[cold]
    fn new(seed: u64, from: NodeId, to: NodeId) -> Box<Route> {
        let random = WindowedStream::new(seed, Purpose::Network, from.0 << 32 | to.0);
        Box::new(Route {
            blocks: 0,
            blocked_sends: 0,
            sent: 0,
            sent_bytes: 0,
            free_at_ns: 0,
            random,
        })
    }

    fn is_blocked(&self) -> bool {
        0 < self.blocks
    }

    /// Returns a random latency in nanoseconds, and whether it includes a tail spike.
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

    /// Returns the link's random stream.
    pub(super) fn random(&mut self) -> &mut Stream {
        self.random.at(now_ns())
    }

    /// Like `Stream::chance`, with a fast path for the common probability 0.
    pub(super) fn chance(&mut self, parts_per_million: u32) -> bool {
        parts_per_million != 0 && self.random().chance(parts_per_million)
    }
}

impl Routes {
    pub(super) fn new(seed: u64) -> Routes {
        let default = Link::default();
        let stats = Stats::default();
        let states = Vec::new();
        let blocked_counts = Vec::new();
        Routes { seed, default, loopback: Link::loopback(), states, blocked_counts, stats }
    }

    pub(super) fn set_default(&mut self, link: Link) {
        self.default = link;
    }

    pub(super) fn set(&mut self, from: NodeId, to: NodeId, link: Option<Link>) {
        entry_for(entry_for(&mut self.states, from), to).settings = link.map(Box::new);
    }

    pub(super) fn link(&mut self, from: NodeId, to: NodeId) -> Link {
        *self.route(from, to).0
    }

    /// Adds a block. Returns true if the link was not blocked before.
    pub(super) fn block(&mut self, from: NodeId, to: NodeId) -> bool {
        let route = self.route(from, to).1;
        route.blocks += 1;
        let is_first = route.blocks == 1;
        *entry_for(&mut self.blocked_counts, from) += u32::from(is_first);
        is_first
    }

    /// Removes one block, if there is one. Returns true if it was the last.
    pub(super) fn unblock(&mut self, from: NodeId, to: NodeId) -> bool {
        let route = self.route(from, to).1;
        let was_last = route.blocks == 1;
        route.blocks = route.blocks.saturating_sub(1);
        *entry_for(&mut self.blocked_counts, from) -= u32::from(was_last);
        was_last
    }

    /// Removes all blocks and returns the links that were blocked.
    pub(super) fn unblock_all(&mut self) -> Vec<(NodeId, NodeId)> {
        let mut blocked = Vec::new();
        self.blocked_counts.clear();
        for (from, routes) in (0..).zip(&mut self.states) {
            for (to, LinkEntry { route, .. }) in (0..).zip(routes) {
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
        let has_blocked_links =
            self.blocked_counts.get(from.0 as usize).is_some_and(|count| 0 < *count);
        has_blocked_links && self.used(from, to).is_some_and(Route::is_blocked)
    }

    /// Returns true if the link is blocked, and counts the send as stopped in that case.
    pub(super) fn check_blocked(&mut self, from: NodeId, to: NodeId) -> bool {
        let is_blocked = self.is_blocked(from, to);
        if is_blocked {
            self.route(from, to).1.blocked_sends += 1;
        }
        is_blocked
    }

    pub(super) fn blocked_sends(&self, from: NodeId, to: NodeId) -> u64 {
        self.used(from, to).map_or(0, |route| route.blocked_sends)
    }

    pub(super) fn sent(&self, from: NodeId, to: NodeId) -> u64 {
        self.used(from, to).map_or(0, |route| route.sent)
    }

    pub(super) fn sent_bytes(&self, from: NodeId, to: NodeId) -> u64 {
        self.used(from, to).map_or(0, |route| route.sent_bytes)
    }

    /// Returns the link's state, or `None` if the link was never used.
    fn used(&self, from: NodeId, to: NodeId) -> Option<&Route> {
        self.states.get(from.0 as usize)?.get(to.0 as usize)?.route.as_deref()
    }

    /// Returns the latency of a small packet, in nanoseconds.
    pub(super) fn latency_ns(&mut self, from: NodeId, to: NodeId) -> u64 {
        let (link, route) = self.route(from, to);
        let (latency_ns, has_tail) = route.latency_ns(link);
        self.stats.tails += u64::from(has_tail);
        latency_ns
    }

    /// Returns the time to transfer `size` bytes, including retransmissions and queueing for
    /// bandwidth.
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
        route.sent_bytes += size;
        while attempt < 8 && route.chance(link.loss_ppm) {
            transfer_ns += backoff_ns(link, attempt);
            attempt += 1;
        }
        self.stats.sent += u64::from(from != to);
        self.stats.tails += u64::from(has_tail);
        self.stats.queued += u64::from(queues);
        self.stats.losses += u64::from(attempt > 0);
        transfer_ns
    }

    #[inline]
    pub(super) fn route(&mut self, from: NodeId, to: NodeId) -> (&Link, &mut Route) {
        let LinkEntry { settings, route } = entry_for(entry_for(&mut self.states, from), to);
        let route = route.get_or_insert_with(|| Route::new(self.seed, from, to));
        let ordinary = if from == to { &self.loopback } else { &self.default };
        (settings.as_deref().unwrap_or(ordinary), route)
    }
}

/// Returns the element for `node`, growing `list` if necessary.
fn entry_for<T: Default>(list: &mut Vec<T>, node: NodeId) -> &mut T {
    let index = node.0 as usize;
    if list.len() <= index {
        grow(list, index + 1);
    }
    &mut list[index]
}

#[cold]
fn grow<T: Default>(list: &mut Vec<T>, len: usize) {
    list.resize_with(len, T::default);
}

/// Returns the retransmission timeout after `attempt` failed attempts.
pub(super) fn backoff_ns(link: &Link, attempt: u32) -> u64 {
    let doubled_us = link.retransmit_us.saturating_mul(1 << attempt.min(20));
    doubled_us.min(link.retransmit_max_us).max(1) * 1000
}
