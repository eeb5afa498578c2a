//! What may befall a cluster, in words that a person can read and a run can replay.
#![expect(missing_docs, reason = "the sentence of a variant explains its fields")]

use std::fmt;
use std::time::Duration;

use self::script::Series;
use super::disk::HUNG;
use super::disk::image::{Rot, Tearing};
use crate::reports::coverage::Kind;

pub mod script;

/// A node by its number, from 0; people read "node-1".
pub type NodeIndex = usize;

/// How a node's life ends.
#[derive(Debug, Clone, Copy, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Death {
    /// The process is killed; what it wrote is the kernel's.
    Process,
    /// The machine loses power, and this is what its disk makes of it.
    Power(Tearing),
}

/// What is wrong with a name server.
#[derive(Debug, Clone, Copy, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Answers {
    /// They are what was true when the trouble began.
    Stale,
    /// There is no such name.
    Unknown,
    /// There are none.
    Silent,
}

impl Answers {
    pub fn kind(self) -> Kind {
        match self {
            Answers::Stale => Kind::NamesStale,
            Answers::Unknown => Kind::NamesUnknown,
            Answers::Silent => Kind::NamesSilent,
        }
    }
}

/// What a link does, beyond an ordinary local network; chances are per write, out of a million.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, serde::Serialize, serde::Deserialize)]
#[serde(default)]
pub struct LinkWeather {
    /// Added to each way, in microseconds.
    pub latency_us: u64,
    /// How often it takes much longer.
    pub tail_ppm: u32,
    /// How much longer, in microseconds.
    pub tail_us: u64,
    /// Packets lost; TCP sends them again.
    pub loss_ppm: u32,
    /// Peers' frames that arrive twice.
    pub duplicate_ppm: u32,
    /// Peers' frames with a bit turned over.
    pub corrupt_ppm: u32,
    /// Writes that reset the connection instead.
    pub reset_ppm: u32,
    /// Writes that arrive in pieces.
    pub fragment_ppm: u32,
    /// 0 for no limit.
    pub bytes_per_second: u64,
    /// Bytes on their way at which a writer has to wait; 0 for the usual.
    pub window_bytes: u64,
}

impl LinkWeather {
    /// What it asks for, beside a plain link.
    pub fn kinds(&self, plain: &LinkWeather) -> Vec<Kind> {
        let asked = [
            (Kind::Latency, self.latency_us > plain.latency_us),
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
        asked.into_iter().filter(|(_, is_asked)| *is_asked).map(|(kind, _)| kind).collect()
    }
}

/// Who is cut off from whom.
#[derive(Debug, Clone, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Cut {
    /// These on one side, the others on the other.
    Halves(Vec<NodeIndex>),
    /// What this node sends is lost, what is sent to it arrives.
    Mute(NodeIndex),
    /// What is sent to this node is lost, what it sends arrives.
    Deaf(NodeIndex),
    /// Nobody hears anybody, but all hear this node.
    Bridge(NodeIndex),
    /// These two do not hear each other.
    Pair(NodeIndex, NodeIndex),
    /// Each hears its two neighbours only.
    Ring,
}

impl Cut {
    /// The ways, from whom to whom, that it takes away from so many nodes.
    pub fn severed(&self, count: usize) -> Vec<(NodeIndex, NodeIndex)> {
        let pairs = (0..count).flat_map(|from| (0..count).map(move |to| (from, to)));
        let is_cut = |&(from, to): &(usize, usize)| match self {
            _ if from == to => false,
            Cut::Halves(side) => side.contains(&from) != side.contains(&to),
            Cut::Mute(node) => from == *node,
            Cut::Deaf(node) => to == *node,
            Cut::Bridge(node) => from != *node && to != *node,
            Cut::Pair(left, right) => [(*left, *right), (*right, *left)].contains(&(from, to)),
            Cut::Ring => ![1, count - 1].contains(&((to + count - from) % count)),
        };
        pairs.filter(is_cut).collect()
    }

    /// As it is counted.
    pub fn kind(&self) -> Kind {
        match self {
            Cut::Halves(_) => Kind::Partition,
            Cut::Mute(_) => Kind::Mute,
            Cut::Deaf(_) => Kind::Deaf,
            Cut::Bridge(_) => Kind::Bridge,
            Cut::Pair(..) => Kind::Pair,
            Cut::Ring => Kind::Ring,
        }
    }
}

/// One thing that goes wrong. Those with a time end by themselves.
#[derive(Debug, Clone, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Fault {
    /// Ends one life; the next begins after this time, and ends at once if `again` says so: a crash
    /// during recovery.
    Kill { node: NodeIndex, death: Death, down: Duration, again: Option<Duration> },
    /// Whoever leads the first shard.
    KillLeader { death: Death, down: Duration },
    /// All at once.
    KillAll { tearing: Tearing, down: Duration },
    /// Stands still, as under SIGSTOP; its clocks go on.
    Pause { node: NodeIndex, lasts: Duration },
    /// Whoever leads the first shard stands still.
    PauseLeader { lasts: Duration },
    /// Is asked to end, politely, and starts again.
    Terminate { node: NodeIndex, down: Duration },
    /// Whoever leads the first shard is asked to end.
    TerminateLeader { down: Duration },
    /// What takes several steps, in an order that chance alone hardly ever finds.
    Series { series: Series, step: Duration, lasts: Duration },
    /// Loses its disk, and comes back with an empty one.
    Wipe { node: NodeIndex, down: Duration },
    /// The network falls apart.
    Partition { cut: Cut, lasts: Duration },
    /// Nodes are cut off from all others one by one, in this order, and come back one by one.
    Swizzle { order: Vec<NodeIndex>, lasts: Duration },
    /// One direction between two nodes takes so much longer.
    SlowLink { from: NodeIndex, to: NodeIndex, latency: Duration, lasts: Duration },
    /// The leader of the first shard is cut off from its peers, not from its clients.
    IsolateLeader { lasts: Duration },
    /// Every link gets worse.
    Network { weather: LinkWeather, lasts: Duration },
    /// Every connection between two nodes is reset.
    Reset { left: NodeIndex, right: NodeIndex },
    /// The wall clock moves, in milliseconds.
    ClockJump { node: NodeIndex, by_ms: i64 },
    /// The oscillator runs fast or slow.
    ClockDrift { node: NodeIndex, ppm: i32 },
    /// The wall clock stands.
    ClockFreeze { node: NodeIndex, lasts: Duration },
    /// The disk takes so many times as long.
    DiskSlow { node: NodeIndex, times: u32, lasts: Duration },
    /// The disk answers after this only.
    DiskStall { node: NodeIndex, stall: Duration, lasts: Duration },
    /// Reads, writes, flushes fail, each so many times out of a million; a node then ends itself.
    DiskErrors { node: NodeIndex, read_ppm: u32, write_ppm: u32, flush_ppm: u32, lasts: Duration },
    /// Reads show a bit turned over, or another block or an earlier one, each so many times out of a million; what is on
    /// the disk is right.
    DiskLies { node: NodeIndex, flips_ppm: u32, astray_ppm: u32, lasts: Duration },
    /// Flushes are reported and not done; after `lasts` the machine loses power. That takes what they should have kept
    /// if, by the end of `down` or soon after, the others can do without it.
    FlushLies { node: NodeIndex, lasts: Duration, tearing: Tearing, down: Duration },
    /// No new areas.
    DiskFull { node: NodeIndex, lasts: Duration },
    /// The operator wants another leader for the first shard: this node, or any.
    TransferLeader { to: Option<NodeIndex> },
    /// The operator gives the first shard these voters.
    MoveShard { voters: Vec<NodeIndex> },
    /// The operator takes every vote from a node, and later spreads votes evenly again.
    Drain { node: NodeIndex, lasts: Duration },
    /// The operator drains a node, removes it, empties its disk, and lets it in again later.
    Readmit { node: NodeIndex, away: Duration },
    /// The operator ends the connections of all clients of a node, whatever they wait for.
    CutClients,
    /// The operator takes a backup, at leisure; what is in it must be what the clients know.
    Backup,
    /// Sectors go bad at rest.
    Rot { node: NodeIndex, rot: Rot, sectors: u32 },
    /// The node is back after this at another address, of which only its own configuration knows.
    NewAddress { node: NodeIndex, down: Duration },
    /// All are back at others, and every configuration says so; if shuffled, each at that of the next.
    NewAddresses { down: Duration, shuffled: bool },
    /// The name server of this node, or everybody's; only those feel it who go by names (`Knobs::names`).
    Names { node: Option<NodeIndex>, answers: Answers, lasts: Duration },
    /// Two nodes start with each other's disks, until somebody puts that right.
    SwapDisks { left: NodeIndex, right: NodeIndex, lasts: Duration },
    /// Each turn of one of the node's tasks takes so long: it is late, not dead.
    SlowProcessor { node: NodeIndex, turn: Duration, lasts: Duration },
    /// The machine is suspended, as under a closed lid: its sleeps stand still with it, true time does not.
    Suspend { node: NodeIndex, lasts: Duration },
    /// That of whoever leads the first shard.
    SuspendLeader { lasts: Duration },
}

impl Fault {
    /// The kinds of trouble that it asks for, in a world with such plain links. What is left of a power
    /// cut is counted where power is cut.
    pub fn kinds(&self, plain: &LinkWeather) -> Vec<Kind> {
        match self {
            Fault::Kill { death, again, .. } => {
                let recovery = again.map(|_| Kind::CrashInRecovery);
                let kill = (*death == Death::Process).then_some(Kind::Kill);
                kill.into_iter().chain(recovery).collect()
            }
            Fault::KillLeader { .. } => vec![Kind::KillLeader],
            Fault::KillAll { .. } => vec![Kind::KillAll],
            Fault::Pause { .. } => vec![Kind::Pause],
            Fault::PauseLeader { .. } => vec![Kind::PauseLeader],
            Fault::Terminate { .. } => vec![Kind::Terminate],
            Fault::TerminateLeader { .. } => vec![Kind::TerminateLeader],
            Fault::Series { series, .. } => vec![series.kind()],
            Fault::Wipe { .. } => vec![Kind::Wipe],
            Fault::Partition { cut, .. } => vec![cut.kind()],
            Fault::Swizzle { .. } => vec![Kind::Swizzle],
            Fault::SlowLink { .. } => vec![Kind::SlowLink],
            Fault::IsolateLeader { .. } => vec![Kind::IsolateLeader],
            Fault::Network { weather, .. } => weather.kinds(plain),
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

    /// Of clocks and disks.
    fn local_kinds(&self) -> Vec<Kind> {
        let some = |asked: &[(Kind, bool)]| {
            asked.iter().filter(|(_, is_asked)| *is_asked).map(|(kind, _)| *kind).collect()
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
            Fault::DiskLies { flips_ppm, astray_ppm, .. } => {
                let (flips, strays) = (flips_ppm > 0, astray_ppm > 0);
                some(&[
                    (Kind::ReadFlip, flips),
                    (Kind::ReadMisdirected, strays),
                    (Kind::ReadStale, strays),
                ])
            }
            Fault::FlushLies { .. } => vec![Kind::FlushLies],
            Fault::DiskFull { .. } => vec![Kind::DiskFull],
            Fault::Rot { rot, .. } => vec![rot.kind()],
            _ => Vec::new(),
        }
    }

    /// Which family it belongs to, for counting.
    pub fn family(&self) -> &'static str {
        match self {
            Fault::Kill { death: Death::Process, again: None, .. } => "kill",
            Fault::Kill { death: Death::Power(_), again: None, .. } => "power-cut",
            Fault::Kill { again: Some(_), .. } => "crash-in-recovery",
            Fault::KillLeader { .. } => "kill-leader",
            Fault::KillAll { .. } => "kill-all",
            Fault::Pause { .. } => "pause",
            Fault::PauseLeader { .. } => "pause-leader",
            Fault::Terminate { .. } => "terminate",
            Fault::TerminateLeader { .. } => "terminate-leader",
            Fault::Series { series, .. } => series.name(),
            Fault::Wipe { .. } => "wipe",
            Fault::Partition { cut: Cut::Halves(_), .. } => "partition",
            Fault::Partition { cut: Cut::Mute(_) | Cut::Deaf(_), .. } => "one-way",
            Fault::Partition { cut: Cut::Bridge(_), .. } => "bridge",
            Fault::Partition { cut: Cut::Pair(..), .. } => "pair",
            Fault::Partition { cut: Cut::Ring, .. } => "ring",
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
            Fault::DiskLies { .. } => "disk-lies",
            Fault::FlushLies { .. } => "flush-lies",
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

/// The name people read.
pub fn node_name(node: NodeIndex) -> String {
    format!("node-{}", node + 1)
}

impl fmt::Display for Death {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Death::Process => write!(formatter, "kill -9"),
            Death::Power(tearing) => write!(formatter, "power cut ({tearing:?})"),
        }
    }
}

impl fmt::Display for Cut {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Cut::Halves(side) => {
                let names: Vec<String> = side.iter().map(|&node| node_name(node)).collect();
                write!(formatter, "cut {} off", names.join(", "))
            }
            Cut::Mute(node) => write!(formatter, "lose what {} sends", node_name(*node)),
            Cut::Deaf(node) => write!(formatter, "lose what is sent to {}", node_name(*node)),
            Cut::Bridge(node) => write!(formatter, "only {} hears and is heard", node_name(*node)),
            Cut::Ring => write!(formatter, "each hears its two neighbours only"),
            Cut::Pair(left, right) => {
                write!(formatter, "cut between {} and {}", node_name(*left), node_name(*right))
            }
        }
    }
}

impl fmt::Display for Fault {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Fault::Kill { node, death, down, again } => {
                write!(formatter, "{death} of {}, down for {down:?}", node_name(*node))?;
                again.map_or(Ok(()), |after| write!(formatter, ", again {after:?} after its start"))
            }
            Fault::KillLeader { death, down } => {
                write!(formatter, "{death} of the leader, down for {down:?}")
            }
            Fault::KillAll { tearing, down } => {
                write!(formatter, "power cut of all nodes ({tearing:?}), down for {down:?}")
            }
            Fault::Pause { node, lasts } => {
                write!(formatter, "pause {} for {lasts:?}", node_name(*node))
            }
            Fault::PauseLeader { lasts } => write!(formatter, "pause the leader for {lasts:?}"),
            Fault::Terminate { node, down } => {
                write!(formatter, "SIGTERM to {}, down for {down:?}", node_name(*node))
            }
            Fault::Wipe { node, down } => {
                write!(formatter, "new, empty disk for {}, down for {down:?}", node_name(*node))
            }
            Fault::Partition { cut, lasts } => write!(formatter, "{cut} for {lasts:?}"),
            Fault::IsolateLeader { lasts } => {
                write!(formatter, "cut the leader off from its peers for {lasts:?}")
            }
            Fault::Network { weather, lasts } => write!(formatter, "{weather:?} for {lasts:?}"),
            Fault::Reset { left, right } => {
                let (left, right) = (node_name(*left), node_name(*right));
                write!(formatter, "reset all connections between {left} and {right}")
            }
            other => other.write_local(formatter),
        }
    }
}

impl Fault {
    /// Those that come in series, and those of clocks and disks.
    fn write_local(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Fault::TerminateLeader { down } => {
                write!(formatter, "SIGTERM to the leader, down for {down:?}")
            }
            Fault::Series { series, step, lasts } => {
                write!(formatter, "{} with steps of {step:?}, for {lasts:?}", series.name())
            }
            Fault::ClockJump { node, by_ms } => {
                write!(formatter, "wall clock of {} jumps by {by_ms} ms", node_name(*node))
            }
            Fault::ClockDrift { node, ppm } => {
                write!(formatter, "clock of {} drifts by {ppm} ppm", node_name(*node))
            }
            Fault::ClockFreeze { node, lasts } => {
                write!(formatter, "wall clock of {} stands for {lasts:?}", node_name(*node))
            }
            Fault::DiskSlow { node, times, lasts } => {
                write!(formatter, "disk of {} {times} times slower for {lasts:?}", node_name(*node))
            }
            Fault::DiskStall { node, stall, lasts } => {
                write!(formatter, "disk of {} stalls by {stall:?} for {lasts:?}", node_name(*node))
            }
            Fault::DiskErrors { node, read_ppm, write_ppm, flush_ppm, lasts } => write!(
                formatter,
                "disk of {} fails for {lasts:?} (of a million: {read_ppm} reads, {write_ppm} \
                 writes, {flush_ppm} flushes)",
                node_name(*node)
            ),
            Fault::DiskLies { node, flips_ppm, astray_ppm, lasts } => write!(
                formatter,
                "disk of {} lies for {lasts:?} (of a million reads: {flips_ppm} with a bit turned over, \
                 {astray_ppm} of another block)",
                node_name(*node)
            ),
            Fault::Swizzle { order, lasts } => {
                let names: Vec<String> = order.iter().map(|&node| node_name(node)).collect();
                write!(formatter, "cut off one by one for {lasts:?}: {}", names.join(", "))
            }
            Fault::SlowLink { from, to, latency, lasts } => {
                let (from, to) = (node_name(*from), node_name(*to));
                write!(formatter, "from {from} to {to} it takes {latency:?} for {lasts:?}")
            }
            Fault::DiskFull { node, lasts } => {
                write!(formatter, "disk of {} is full for {lasts:?}", node_name(*node))
            }
            Fault::TransferLeader { to: None } => write!(formatter, "another leader, please"),
            Fault::TransferLeader { to: Some(to) } => {
                write!(formatter, "{} shall lead", node_name(*to))
            }
            Fault::MoveShard { voters } => {
                let names: Vec<String> = voters.iter().map(|&node| node_name(node)).collect();
                write!(formatter, "the first shard moves to {}", names.join(", "))
            }
            Fault::Drain { node, lasts } => {
                write!(formatter, "{} is drained; balance after {lasts:?}", node_name(*node))
            }
            Fault::Readmit { node, away } => {
                write!(
                    formatter,
                    "{} is removed, and let in again after {away:?}",
                    node_name(*node)
                )
            }
            Fault::CutClients => write!(formatter, "a node ends its clients' connections"),
            Fault::Backup => write!(formatter, "a backup is taken"),
            Fault::Rot { node, rot, sectors } => {
                write!(formatter, "{sectors} sectors of {} go bad ({rot:?})", node_name(*node))
            }
            other => other.write_machine(formatter),
        }
    }

    /// Those of machines.
    fn write_machine(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Fault::NewAddress { node, down } => {
                write!(formatter, "{} gets another address, down for {down:?}", node_name(*node))
            }
            Fault::NewAddresses { down, shuffled } => {
                let whose = if *shuffled { "each other's" } else { "other" };
                write!(formatter, "all nodes get {whose} addresses, down for {down:?}")
            }
            Fault::Names { node, answers, lasts } => {
                let whom = node.map_or("everybody".to_owned(), node_name);
                let what = match answers {
                    Answers::Stale => "tell old addresses to",
                    Answers::Unknown => "know no name for",
                    Answers::Silent => "do not answer",
                };
                write!(formatter, "name servers {what} {whom}, for {lasts:?}")
            }
            Fault::FlushLies { node, lasts, tearing, down } => write!(
                formatter,
                "disk of {} flushes nothing for {lasts:?}, then {}, down for {down:?}",
                node_name(*node),
                Death::Power(*tearing)
            ),
            Fault::SwapDisks { left, right, lasts } => {
                let (left, right) = (node_name(*left), node_name(*right));
                write!(formatter, "{left} and {right} have each other's disks for {lasts:?}")
            }
            Fault::SlowProcessor { node, turn, lasts } => {
                let name = node_name(*node);
                write!(formatter, "{name} takes {turn:?} for each turn, for {lasts:?}")
            }
            Fault::Suspend { node, lasts } => {
                write!(formatter, "suspend {} for {lasts:?}", node_name(*node))
            }
            Fault::SuspendLeader { lasts } => write!(formatter, "suspend the leader for {lasts:?}"),
            _ => unreachable!("the others are written by their own arms"),
        }
    }
}
