//! The configurable timeouts and limits of the consensus algorithm.

use crate::consensus::Micros;

/// Timeouts and the clock drift bound. `problem` validates them, and `Paxos::new` panics if they
/// are invalid.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Timing {
    /// The longest interval between a leader's heartbeat rounds.
    pub heartbeat: Micros,
    /// The lower bound of the randomized election timeout.
    pub election_min: Micros,
    /// The exclusive upper bound of the election timeout. A replica picks a new timeout each time.
    pub election_max: Micros,
    /// How long a follower refuses to elect another leader after it answers a heartbeat.
    pub lease: Micros,
    /// The maximum rate error of any clock relative to true time, in parts per million.
    pub drift_ppm: u32,
    /// Whether a leader answers reads under its lease. That is safe only if no clock stands still.
    pub has_lease_reads: bool,
}

const DEFAULT: Timing = Timing {
    heartbeat: Micros(50_000),
    election_min: Micros(250_000),
    election_max: Micros(500_000),
    lease: Micros(200_000),
    drift_ppm: 500,
    has_lease_reads: true,
};

const _: () = assert!(DEFAULT.problem().is_none());

impl Default for Timing {
    fn default() -> Timing {
        DEFAULT
    }
}

impl Timing {
    /// Sets the silence after which a leader counts as failed. Leases keep their length, so nodes with different
    /// timeouts are safe together.
    #[must_use]
    pub fn with_failure_timeout(self, timeout: Micros) -> Timing {
        Timing { election_min: timeout, election_max: Micros(2 * timeout.0), ..self }
    }

    /// Lengthens a timeout of another failure detector by the factor by which `election_min` exceeds its usual
    /// number of heartbeats.
    pub fn scale(&self, timeout: Micros) -> Micros {
        let usual = DEFAULT.election_min.0 / DEFAULT.heartbeat.0 * self.heartbeat.0;
        Micros(timeout.0 * self.election_min.0.max(usual) / usual)
    }

    /// Returns an error message for the first violated constraint, or `None` if the values are
    /// valid.
    pub const fn problem(&self) -> Option<&'static str> {
        if self.heartbeat.0 == 0 {
            return Some("heartbeat must be greater than zero");
        }
        if self.lease.0 < 2 * self.heartbeat.0 {
            return Some("lease must be at least twice heartbeat, to survive one lost message");
        }
        if self.election_min.0 <= self.lease.0 {
            return Some("election_min must be greater than lease, or votes would be refused");
        }
        if self.election_max.0 <= self.election_min.0 {
            return Some("election_max must be greater than election_min, to avoid split votes");
        }
        if 100_000 < self.drift_ppm {
            return Some("drift_ppm must be at most 100000");
        }
        None
    }

    /// Returns the next multiple of the heartbeat interval after `now`. All groups on a node share
    /// one clock, so their heartbeats are sent together, in one frame per peer.
    pub fn next_heartbeat(&self, now: Micros) -> Micros {
        Micros((now.0 / self.heartbeat.0 + 1) * self.heartbeat.0)
    }

    /// Returns how long the leader may rely on a lease, measured on its own clock from when it
    /// *sent* the heartbeat.
    ///
    /// The follower's promise lasts `lease` on a clock that may run fast by the drift d, so it
    /// lasts at least lease / (1 + d) in true time. The leader's clock may run slow by d, and (1 -
    /// d) / (1 + d) is at least 1 - 2d.
    pub(crate) fn lease_usable(&self) -> Micros {
        assert!(self.problem().is_none(), "validated by `Paxos::new`");
        let drift_margin = (self.lease.0 * 2 * u64::from(self.drift_ppm)).div_ceil(1_000_000);
        Micros(self.lease.0.saturating_sub(drift_margin))
    }
}

/// Limits on what one replica keeps in memory and in flight. Each limit admits at least one entry
/// of any size; the driver limits the size of a proposal.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Limits {
    /// Maximum number of uncommitted entries. Further proposals get `Refusal::Busy`.
    pub window_count_max: u64,
    /// Maximum total size of uncommitted entries, in bytes.
    pub window_bytes_max: u64,
    /// Maximum number of payloads in one `Accept`.
    pub accept_count_max: u64,
    /// Maximum size of one `Accept`, in bytes.
    pub accept_bytes_max: u64,
    /// Maximum number of unacknowledged bytes in flight to one follower.
    pub pipeline_bytes_max: u64,
    /// Maximum number of applied entries kept in memory for lagging followers. Older entries
    /// require a log fetch or a snapshot.
    pub retained_count_max: u64,
    /// Maximum total size of those entries, in bytes. A leader without followers keeps less.
    pub retained_bytes_max: u64,
    /// Maximum number of reads waiting for confirmation.
    pub reads_waiting_max: u64,
    /// A learner can become a voter once it is at most this many entries behind the commit index.
    pub learner_lag_max: u64,
}

impl Default for Limits {
    fn default() -> Limits {
        Limits {
            window_count_max: 4_096,
            window_bytes_max: 10 << 20,
            accept_count_max: 1_024,
            accept_bytes_max: 1 << 20,
            pipeline_bytes_max: 4 << 20,
            retained_count_max: 1_024,
            retained_bytes_max: 1 << 20,
            reads_waiting_max: 65_536,
            learner_lag_max: 64,
        }
    }
}

#[cfg(test)]
mod tests;
