//! Counters of the link faults that took effect, as opposed to those that were only configured.
//! Counting does not affect the run.

/// The number of times that each network fault has occurred since the start of the run.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Stats {
    /// Writes sent over any link except loopback.
    pub sent: u64,
    /// Tail latency spikes that added a delay.
    pub tails: u64,
    /// Writes and connection requests that lost a packet.
    pub losses: u64,
    /// Writes that were queued behind others by the bandwidth limit.
    pub queued: u64,
    /// Writes that were split into two fragments.
    pub fragments: u64,
    /// Reads that returned less data than was available and would have fit.
    pub short_reads: u64,
    /// Writes that were only partly accepted because the window was full.
    pub short_writes: u64,
    /// Writes that reset their connection.
    pub resets: u64,
    /// Writes that were sent twice.
    pub duplicates: u64,
    /// Writes that were sent with a bit flipped.
    pub corruptions: u64,
    /// Connections left half-open: one end died silently while the other was open.
    pub half_open: u64,
    /// Connection requests that got no response.
    pub unanswered: u64,
}
