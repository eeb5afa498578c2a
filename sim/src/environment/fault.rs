//! The faults that can be injected into a cluster. Each can be printed and stored in a repro file.

use std::cell::Cell;
use std::fmt;
use std::time::Duration;

use evenkeel_core::placement::servers::member_name;

use self::script::FaultScript;
use super::disk::HUNG;
use super::disk::image::{Rot, Tearing};
use crate::reports::coverage::Kind;

pub mod script;

/// Index of a node, from 0. Index 0 is displayed as "node-1".
pub(crate) type NodeIndex = usize;

/// The latency from which a `Fault::SlowLink` is a one-way link.
pub(crate) const BLOCKED: Duration = Duration::from_secs(3_600);

/// How a node is killed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum KillMode {
    /// The process is killed; the kernel still completes its writes.
    Process,
    /// The machine loses power, with this effect on unflushed writes.
    Power(Tearing),
}

/// How a DNS server misbehaves.
#[derive(Debug, Clone, Copy, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum DnsFault {
    /// It returns the addresses that were current when the fault began.
    Stale,
    /// It reports that the name does not exist.
    Unknown,
    /// It does not respond.
    Silent,
}

impl DnsFault {
    pub fn kind(self) -> Kind {
        match self {
            DnsFault::Stale => Kind::NamesStale,
            DnsFault::Unknown => Kind::NamesUnknown,
            DnsFault::Silent => Kind::NamesSilent,
        }
    }
}

/// The fault profile of a link, relative to a healthy local network. Probabilities are per write,
/// in parts per million.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, serde::Serialize, serde::Deserialize)]
#[serde(default)]
pub struct LinkFaults {
    /// Latency in each direction, in microseconds.
    pub latency_us: u64,
    /// Probability of a latency spike.
    pub tail_ppm: u32,
    /// Length of a latency spike, in microseconds.
    pub tail_us: u64,
    /// Probability of packet loss; TCP retransmits.
    pub loss_ppm: u32,
    /// Probability that a peer frame is delivered twice.
    pub duplicate_ppm: u32,
    /// Probability that a peer frame has a flipped bit.
    pub corrupt_ppm: u32,
    /// Probability that a write resets the connection.
    pub reset_ppm: u32,
    /// Probability that a write arrives in fragments.
    pub fragment_ppm: u32,
    /// Bandwidth limit; 0 means unlimited.
    pub bytes_per_second: u64,
    /// Bytes in flight at which a writer blocks; 0 selects the default.
    pub window_bytes: u64,
}

impl LinkFaults {
    /// Returns the coverage kinds that this profile adds to the `baseline` profile.
    pub(crate) fn kinds(&self, baseline: &LinkFaults) -> Vec<Kind> {
        let candidates = [
            (Kind::Latency, self.latency_us > baseline.latency_us),
            (Kind::Tail, self.tail_ppm > 0 && self.tail_us > 0),
            (Kind::Loss, self.loss_ppm > 0),
            (Kind::Duplicate, self.duplicate_ppm > 0),
            (Kind::Corrupt, self.corrupt_ppm > 0),
            (Kind::ResetOnWrite, self.reset_ppm > 0),
            (Kind::Fragment, self.fragment_ppm > 0),
            (Kind::ShortRead, self.fragment_ppm > 0),
            (Kind::ShortWrite, self.window_bytes > 0),
            (Kind::Bandwidth, self.bytes_per_second > 0),
        ];
        candidates
            .into_iter()
            .filter(|(_, is_injected)| *is_injected)
            .map(|(kind, _)| kind)
            .collect()
    }
}

/// The shape of a network partition.
#[derive(Debug, Clone, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum PartitionKind {
    /// The listed nodes are separated from all others.
    Halves(Vec<NodeIndex>),
    /// Outbound partition: the node's messages are lost, but it still receives.
    Outbound(NodeIndex),
    /// Inbound partition: messages to the node are lost, but it can still send.
    Inbound(NodeIndex),
    /// Only the links to and from this node work.
    Bridge(NodeIndex),
    /// The link between these two nodes is down in both directions.
    Pair(NodeIndex, NodeIndex),
    /// Each node can reach only its two neighbours.
    Ring,
}

impl PartitionKind {
    /// Returns the directed links that this partition blocks in a cluster of `count` nodes.
    pub(crate) fn blocked_links(&self, count: usize) -> Vec<(NodeIndex, NodeIndex)> {
        let pairs = (0..count).flat_map(|from| (0..count).map(move |to| (from, to)));
        let is_blocked = |&(from, to): &(usize, usize)| match self {
            _ if from == to => false,
            PartitionKind::Halves(side) => side.contains(&from) != side.contains(&to),
            PartitionKind::Outbound(node) => from == *node,
            PartitionKind::Inbound(node) => to == *node,
            PartitionKind::Bridge(node) => from != *node && to != *node,
            PartitionKind::Pair(left, right) => {
                [(*left, *right), (*right, *left)].contains(&(from, to))
            }
            PartitionKind::Ring => ![1, count - 1].contains(&((to + count - from) % count)),
        };
        pairs.filter(is_blocked).collect()
    }

    /// Returns the coverage kind of this partition.
    pub fn kind(&self) -> Kind {
        match self {
            PartitionKind::Halves(_) => Kind::Partition,
            PartitionKind::Outbound(_) => Kind::Outbound,
            PartitionKind::Inbound(_) => Kind::Inbound,
            PartitionKind::Bridge(_) => Kind::Bridge,
            PartitionKind::Pair(..) => Kind::Pair,
            PartitionKind::Ring => Kind::Ring,
        }
    }
}

/// One fault. A fault with a duration ends by itself.
#[derive(Debug, Clone, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Fault {
    /// Kills a node and restarts it after `down`. If `again` is set, the node loses power that long
    /// after the restart, which tests a crash during recovery.
    Kill { node: NodeIndex, mode: KillMode, down: Duration, again: Option<Duration> },
    /// Kills the leader of the first shard.
    KillLeader { mode: KillMode, down: Duration },
    /// All nodes lose power at once.
    KillAll { tearing: Tearing, down: Duration },
    /// Pauses a node, like SIGSTOP; its clocks keep running.
    Pause { node: NodeIndex, lasts: Duration },
    /// Pauses the leader of the first shard.
    PauseLeader { lasts: Duration },
    /// Shuts a node down gracefully and restarts it.
    Terminate { node: NodeIndex, down: Duration },
    /// Shuts the leader of the first shard down gracefully and restarts it.
    TerminateLeader { down: Duration },
    /// A fault script: several steps in an order that random faults rarely produce.
    Script { script: FaultScript, step: Duration, lasts: Duration },
    /// Restarts a node with an empty disk.
    Wipe { node: NodeIndex, down: Duration },
    /// Partitions the network.
    Partition { cut: PartitionKind, lasts: Duration },
    /// Isolates nodes one at a time in this order, then reconnects them one at a time.
    Swizzle { order: Vec<NodeIndex>, lasts: Duration },
    /// Adds latency to one direction between two nodes. From an hour on, that direction is blocked.
    SlowLink { from: NodeIndex, to: NodeIndex, latency: Duration, lasts: Duration },
    /// Isolates the leader of the first shard from its peers, but not from its clients.
    IsolateLeader { lasts: Duration },
    /// Applies a fault profile to every link.
    Network { faults: LinkFaults, lasts: Duration },
    /// Resets every connection between two nodes.
    Reset { left: NodeIndex, right: NodeIndex },
    /// Steps the wall clock by this many milliseconds.
    ClockJump { node: NodeIndex, by_ms: i64 },
    /// Makes the node's clocks run fast or slow.
    ClockDrift { node: NodeIndex, ppm: i32 },
    /// Stops the wall clock.
    ClockFreeze { node: NodeIndex, lasts: Duration },
    /// Multiplies the disk's latencies by `times`.
    DiskSlow { node: NodeIndex, times: u32, lasts: Duration },
    /// Delays every disk operation by `stall`.
    DiskStall { node: NodeIndex, stall: Duration, lasts: Duration },
    /// Fails reads, writes and flushes at these rates, in parts per million. The node may exit as a
    /// result.
    DiskErrors { node: NodeIndex, read_ppm: u32, write_ppm: u32, flush_ppm: u32, lasts: Duration },
    /// Makes reads return a flipped bit (`flips_ppm`) or a misdirected or stale block
    /// (`misdirected_ppm`). The stored data stays intact.
    BadReads { node: NodeIndex, flips_ppm: u32, misdirected_ppm: u32, lasts: Duration },
    /// Lost flushes: flushes are acknowledged but not performed, and after `lasts` the machine
    /// loses power. The data is lost only if the other nodes no longer depend on it by the end of
    /// `down` or soon after.
    LostFlush { node: NodeIndex, lasts: Duration, tearing: Tearing, down: Duration },
    /// Makes the creation of new areas fail.
    DiskFull { node: NodeIndex, lasts: Duration },
    /// The operator transfers leadership of the first shard to this node, or to any node.
    TransferLeader { to: Option<NodeIndex> },
    /// The operator sets the voters of the first shard.
    MoveShard { voters: Vec<NodeIndex> },
    /// The operator moves all replicas off a node and rebalances after `lasts`.
    Drain { node: NodeIndex, lasts: Duration },
    /// The operator drains a node, removes it, wipes its disk, and adds it again after `away`.
    Readmit { node: NodeIndex, away: Duration },
    /// The operator closes all client connections of a node, including those with pending requests.
    CutClients,
    /// The operator takes a slow backup, which must be consistent with the client history.
    Backup,
    /// Corrupts sectors at rest.
    Rot { node: NodeIndex, rot: Rot, sectors: u32 },
    /// Restarts a node at a new address, which only its own configuration contains.
    NewAddress { node: NodeIndex, down: Duration },
    /// Restarts all nodes at new addresses and updates every configuration. If `shuffled`, each
    /// node takes the address of the next.
    NewAddresses { down: Duration, shuffled: bool },
    /// A DNS fault for one node or for all. It has an effect only with `Knobs::names`.
    Names { node: Option<NodeIndex>, answers: DnsFault, lasts: Duration },
    /// Two nodes start with each other's disks, which are swapped back after `lasts`.
    SwapDisks { left: NodeIndex, right: NodeIndex, lasts: Duration },
    /// Each poll of one of the node's tasks takes `turn`, so the node is slow but alive.
    SlowProcessor { node: NodeIndex, turn: Duration, lasts: Duration },
    /// Suspends the machine: its timers stop while true time continues.
    Suspend { node: NodeIndex, lasts: Duration },
    /// Suspends the machine of the first shard's leader.
    SuspendLeader { lasts: Duration },
}

impl Fault {
    /// Returns the coverage kinds that this fault injects, given the `baseline` link profile. The
    /// effects of a power loss are counted where it is injected.
    pub(crate) fn kinds(&self, baseline: &LinkFaults) -> Vec<Kind> {
        match self {
            Fault::Kill { mode, again, .. } => {
                let recovery = again.map(|_| Kind::CrashInRecovery);
                let kill = (*mode == KillMode::Process).then_some(Kind::Kill);
                kill.into_iter().chain(recovery).collect()
            }
            Fault::KillLeader { .. } => vec![Kind::KillLeader],
            Fault::KillAll { .. } => vec![Kind::KillAll],
            Fault::Pause { .. } => vec![Kind::Pause],
            Fault::PauseLeader { .. } => vec![Kind::PauseLeader],
            Fault::Terminate { .. } => vec![Kind::Terminate],
            Fault::TerminateLeader { .. } => vec![Kind::TerminateLeader],
            Fault::Script { script, .. } => vec![script.kind()],
            Fault::Wipe { .. } => vec![Kind::Wipe],
            Fault::Partition { cut, .. } => vec![cut.kind()],
            Fault::Swizzle { .. } => vec![Kind::Swizzle],
            Fault::SlowLink { .. } => vec![Kind::SlowLink],
            Fault::IsolateLeader { .. } => vec![Kind::IsolateLeader],
            Fault::Network { faults, .. } => faults.kinds(baseline),
            Fault::Reset { .. } => vec![Kind::Reset],
            Fault::TransferLeader { .. } => vec![Kind::TransferLeader],
            Fault::MoveShard { .. } => vec![Kind::MoveVoters],
            Fault::Drain { .. } => vec![Kind::Drain],
            Fault::CutClients => vec![Kind::CutClients],
            Fault::Readmit { .. } => vec![Kind::Readmit],
            Fault::Backup => vec![Kind::Backup],
            Fault::NewAddress { .. } => vec![Kind::NewAddress],
            Fault::NewAddresses { .. } => vec![Kind::NewAddresses],
            Fault::Names { answers, .. } => vec![answers.kind()],
            Fault::SwapDisks { .. } => vec![Kind::SwapDisks],
            Fault::SlowProcessor { .. } => vec![Kind::SlowProcessor],
            Fault::Suspend { .. } => vec![Kind::Suspend],
            Fault::SuspendLeader { .. } => vec![Kind::SuspendLeader],
            other => other.local_kinds(),
        }
    }

    /// Returns the coverage kinds of clock and disk faults.
    fn local_kinds(&self) -> Vec<Kind> {
        let some = |candidates: &[(Kind, bool)]| {
            candidates
                .iter()
                .filter(|(_, is_injected)| *is_injected)
                .map(|(kind, _)| *kind)
                .collect()
        };
        match *self {
            Fault::ClockJump { by_ms, .. } => {
                some(&[(Kind::ClockForward, by_ms > 0), (Kind::ClockBack, by_ms < 0)])
            }
            Fault::ClockDrift { ppm, .. } => {
                some(&[(Kind::ClockFast, ppm > 0), (Kind::ClockSlow, ppm < 0)])
            }
            Fault::ClockFreeze { .. } => vec![Kind::ClockFreeze],
            Fault::DiskSlow { .. } => vec![Kind::DiskSlow],
            Fault::DiskStall { stall, .. } => {
                some(&[(Kind::DiskStall, stall < HUNG), (Kind::DiskHung, stall >= HUNG)])
            }
            Fault::DiskErrors { read_ppm, write_ppm, flush_ppm, .. } => some(&[
                (Kind::ReadError, read_ppm > 0),
                (Kind::WriteError, write_ppm > 0),
                (Kind::FlushError, flush_ppm > 0),
            ]),
            Fault::BadReads { flips_ppm, misdirected_ppm, .. } => {
                let flips = flips_ppm > 0;
                let misdirected = misdirected_ppm > 0;
                some(&[
                    (Kind::ReadFlip, flips),
                    (Kind::ReadMisdirected, misdirected),
                    (Kind::ReadStale, misdirected),
                ])
            }
            Fault::LostFlush { .. } => vec![Kind::LostFlush],
            Fault::DiskFull { .. } => vec![Kind::DiskFull],
            Fault::Rot { rot, .. } => vec![rot.kind()],
            _ => Vec::new(),
        }
    }

    /// Returns the name of the fault's family, for statistics.
    pub(crate) fn family(&self) -> &'static str {
        match self {
            Fault::Kill { mode: KillMode::Process, again: None, .. } => "kill",
            Fault::Kill { mode: KillMode::Power(_), again: None, .. } => "power-cut",
            Fault::Kill { again: Some(_), .. } => "crash-in-recovery",
            Fault::KillLeader { .. } => "kill-leader",
            Fault::KillAll { .. } => "kill-all",
            Fault::Pause { .. } => "pause",
            Fault::PauseLeader { .. } => "pause-leader",
            Fault::Terminate { .. } => "terminate",
            Fault::TerminateLeader { .. } => "terminate-leader",
            Fault::Script { script, .. } => script.name(),
            Fault::Wipe { .. } => "wipe",
            Fault::Partition { cut: PartitionKind::Halves(_), .. } => "partition",
            Fault::Partition {
                cut: PartitionKind::Outbound(_) | PartitionKind::Inbound(_),
                ..
            } => "one-way",
            Fault::Partition { cut: PartitionKind::Bridge(_), .. } => "bridge",
            Fault::Partition { cut: PartitionKind::Pair(..), .. } => "pair",
            Fault::Partition { cut: PartitionKind::Ring, .. } => "ring",
            Fault::Swizzle { .. } => "swizzle",
            Fault::SlowLink { .. } => "slow-link",
            Fault::IsolateLeader { .. } => "isolate-leader",
            Fault::Network { .. } => "network",
            Fault::Reset { .. } => "reset",
            Fault::ClockJump { .. } => "clock-jump",
            Fault::ClockDrift { .. } => "clock-drift",
            Fault::ClockFreeze { .. } => "clock-freeze",
            Fault::DiskSlow { .. } => "disk-slow",
            Fault::DiskStall { .. } => "disk-stall",
            Fault::DiskErrors { .. } => "disk-errors",
            Fault::BadReads { .. } => "bad-reads",
            Fault::LostFlush { .. } => "lost-flush",
            Fault::DiskFull { .. } => "disk-full",
            Fault::TransferLeader { .. } => "transfer-leader",
            Fault::MoveShard { .. } => "move-voters",
            Fault::Drain { .. } => "drain",
            Fault::CutClients => "cut-clients",
            Fault::Readmit { .. } => "readmit",
            Fault::Backup => "backup",
            Fault::Rot { .. } => "rot",
            Fault::NewAddress { .. } => "new-address",
            Fault::NewAddresses { .. } => "new-addresses",
            Fault::Names { .. } => "names",
            Fault::SwapDisks { .. } => "swap-disks",
            Fault::SlowProcessor { .. } => "slow-processor",
            Fault::Suspend { .. } => "suspend",
            Fault::SuspendLeader { .. } => "suspend-leader",
        }
    }
}

/// Returns the display name of a node.
pub fn node_name(node: NodeIndex) -> String {
    member_name(&format!("node-{}", first_member(node) + 1), member_number(node))
}

thread_local! {
    /// The number of servers in this thread's simulation. The nodes beyond it are their further members.
    pub(crate) static SERVER_COUNT: Cell<usize> = const { Cell::new(usize::MAX) };
}

/// Returns the first member of a node's server.
pub(crate) fn first_member(node: NodeIndex) -> NodeIndex {
    node % SERVER_COUNT.get()
}

pub(crate) fn member_number(node: NodeIndex) -> u8 {
    (node / SERVER_COUNT.get()) as u8
}

impl fmt::Display for KillMode {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            KillMode::Process => write!(formatter, "kill -9"),
            KillMode::Power(tearing) => write!(formatter, "power loss ({tearing:?})"),
        }
    }
}

impl fmt::Display for PartitionKind {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            PartitionKind::Halves(side) => {
                let names: Vec<String> = side.iter().map(|&node| node_name(node)).collect();
                write!(formatter, "partition {} from the other nodes", names.join(", "))
            }
            PartitionKind::Outbound(node) => {
                write!(formatter, "drop messages from {}", node_name(*node))
            }
            PartitionKind::Inbound(node) => {
                write!(formatter, "drop messages to {}", node_name(*node))
            }
            PartitionKind::Bridge(node) => {
                write!(formatter, "block all links except those of {}", node_name(*node))
            }
            PartitionKind::Ring => {
                write!(formatter, "block all links except those between ring neighbours")
            }
            PartitionKind::Pair(left, right) => {
                write!(
                    formatter,
                    "block the link between {} and {}",
                    node_name(*left),
                    node_name(*right)
                )
            }
        }
    }
}

impl fmt::Display for Fault {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Fault::Kill { node, mode, down, again } => {
                write!(formatter, "{mode} of {}, down for {down:?}", node_name(*node))?;
                again.map_or(Ok(()), |after| write!(formatter, ", again {after:?} after its start"))
            }
            Fault::KillLeader { mode, down } => {
                write!(formatter, "{mode} of the leader, down for {down:?}")
            }
            Fault::KillAll { tearing, down } => {
                write!(formatter, "power loss of all nodes ({tearing:?}), down for {down:?}")
            }
            Fault::Pause { node, lasts } => {
                write!(formatter, "pause {} for {lasts:?}", node_name(*node))
            }
            Fault::PauseLeader { lasts } => write!(formatter, "pause the leader for {lasts:?}"),
            Fault::Terminate { node, down } => {
                write!(formatter, "SIGTERM to {}, down for {down:?}", node_name(*node))
            }
            Fault::Wipe { node, down } => {
                write!(formatter, "wipe the disk of {}, down for {down:?}", node_name(*node))
            }
            Fault::Partition { cut, lasts } => write!(formatter, "{cut} for {lasts:?}"),
            Fault::IsolateLeader { lasts } => {
                write!(formatter, "isolate the leader from its peers for {lasts:?}")
            }
            Fault::Network { faults, lasts } => {
                let fields = serde_json::to_value(faults).unwrap_or_default();
                let fields = fields.as_object().into_iter().flatten().filter(|(_, it)| **it != 0);
                let fields = Vec::from_iter(fields.map(|(name, value)| format!("{name} {value}")));
                write!(formatter, "all links have [{}] for {lasts:?}", fields.join(", "))
            }
            Fault::Reset { left, right } => {
                let left = node_name(*left);
                let right = node_name(*right);
                write!(formatter, "reset all connections between {left} and {right}")
            }
            other => other.write_local(formatter),
        }
    }
}

impl Fault {
    /// Formats scripts and clock, disk and operator faults.
    fn write_local(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Fault::TerminateLeader { down } => {
                write!(formatter, "SIGTERM to the leader, down for {down:?}")
            }
            Fault::Script { script, step, lasts } => {
                write!(formatter, "{} with steps of {step:?}, for {lasts:?}", script.name())
            }
            Fault::ClockJump { node, by_ms } => {
                write!(formatter, "wall clock of {} jumps by {by_ms} ms", node_name(*node))
            }
            Fault::ClockDrift { node, ppm } => {
                write!(formatter, "clock of {} drifts by {ppm} ppm", node_name(*node))
            }
            Fault::ClockFreeze { node, lasts } => {
                write!(formatter, "wall clock of {} stops for {lasts:?}", node_name(*node))
            }
            Fault::DiskSlow { node, times, lasts } => {
                write!(formatter, "disk of {} {times} times slower for {lasts:?}", node_name(*node))
            }
            Fault::DiskStall { node, stall, lasts } => {
                write!(formatter, "disk of {} stalls by {stall:?} for {lasts:?}", node_name(*node))
            }
            Fault::DiskErrors { node, read_ppm, write_ppm, flush_ppm, lasts } => write!(
                formatter,
                "disk of {} fails for {lasts:?} (ppm: {read_ppm} reads, {write_ppm} writes, \
                 {flush_ppm} flushes)",
                node_name(*node)
            ),
            Fault::BadReads { node, flips_ppm, misdirected_ppm, lasts } => write!(
                formatter,
                "disk of {} returns bad reads for {lasts:?} (ppm: {flips_ppm} bit flips, \
                 {misdirected_ppm} wrong blocks)",
                node_name(*node)
            ),
            Fault::Swizzle { order, lasts } => {
                let names: Vec<String> = order.iter().map(|&node| node_name(node)).collect();
                write!(formatter, "isolate nodes one by one for {lasts:?}: {}", names.join(", "))
            }
            Fault::SlowLink { from, to, latency, lasts } => {
                let from = node_name(*from);
                let to = node_name(*to);
                write!(formatter, "add {latency:?} of latency from {from} to {to} for {lasts:?}")
            }
            Fault::DiskFull { node, lasts } => {
                write!(formatter, "disk of {} is full for {lasts:?}", node_name(*node))
            }
            Fault::TransferLeader { to: None } => {
                write!(formatter, "transfer leadership to any node")
            }
            Fault::TransferLeader { to: Some(to) } => {
                write!(formatter, "transfer leadership to {}", node_name(*to))
            }
            Fault::MoveShard { voters } => {
                let names: Vec<String> = voters.iter().map(|&node| node_name(node)).collect();
                write!(formatter, "move the first shard to {}", names.join(", "))
            }
            Fault::Drain { node, lasts } => {
                write!(formatter, "drain {}, rebalance after {lasts:?}", node_name(*node))
            }
            Fault::Readmit { node, away } => {
                write!(formatter, "remove {}, add it again after {away:?}", node_name(*node))
            }
            Fault::CutClients => write!(formatter, "close all client connections of a node"),
            Fault::Backup => write!(formatter, "take a backup"),
            Fault::Rot { node, rot, sectors } => {
                write!(formatter, "corrupt {sectors} sectors of {} ({rot:?})", node_name(*node))
            }
            other => other.write_machine(formatter),
        }
    }

    /// Formats machine-level faults.
    fn write_machine(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Fault::NewAddress { node, down } => {
                write!(formatter, "{} gets a new address, down for {down:?}", node_name(*node))
            }
            Fault::NewAddresses { down, shuffled } => {
                let whose = if *shuffled { "each other's" } else { "new" };
                write!(formatter, "all nodes get {whose} addresses, down for {down:?}")
            }
            Fault::Names { node, answers, lasts } => {
                let target = node.map_or("all nodes".to_owned(), node_name);
                let what = match answers {
                    DnsFault::Stale => "return stale addresses to",
                    DnsFault::Unknown => "return NXDOMAIN to",
                    DnsFault::Silent => "do not respond to",
                };
                write!(formatter, "DNS servers {what} {target}, for {lasts:?}")
            }
            Fault::LostFlush { node, lasts, tearing, down } => write!(
                formatter,
                "disk of {} ignores flushes for {lasts:?}, then {}, down for {down:?}",
                node_name(*node),
                KillMode::Power(*tearing)
            ),
            Fault::SwapDisks { left, right, lasts } => {
                let left = node_name(*left);
                let right = node_name(*right);
                write!(formatter, "swap the disks of {left} and {right} for {lasts:?}")
            }
            Fault::SlowProcessor { node, turn, lasts } => {
                let name = node_name(*node);
                write!(formatter, "{name} takes {turn:?} per task poll, for {lasts:?}")
            }
            Fault::Suspend { node, lasts } => {
                write!(formatter, "suspend {} for {lasts:?}", node_name(*node))
            }
            Fault::SuspendLeader { lasts } => write!(formatter, "suspend the leader for {lasts:?}"),
            _ => unreachable!("the other faults are formatted by the callers"),
        }
    }
}
