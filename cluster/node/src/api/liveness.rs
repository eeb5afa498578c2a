//! The states that gossip gives a member.

/// Whether any node can reach a member.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Liveness {
    /// It answers probes, directly or through other members.
    Alive,
    /// It has missed a probe.
    Suspect,
    /// It has not refuted a suspicion in time, and this node hears nothing from it.
    Dead,
}

impl Liveness {
    /// All states.
    pub const ALL: &[Liveness] = &[Liveness::Alive, Liveness::Suspect, Liveness::Dead];

    /// Returns the name that replies and metrics use. Names never change.
    pub fn name(self) -> &'static str {
        match self {
            Liveness::Alive => "alive",
            Liveness::Suspect => "suspect",
            Liveness::Dead => "dead",
        }
    }
}
