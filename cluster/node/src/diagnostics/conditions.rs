//! Conditions: states of a node or its cluster that need an operator.
//!
//! **Invariant.** A condition is logged once when it begins and once when it ends, and is reported
//! as active exactly in between.

use std::collections::BTreeMap;

/// How long a finding must persist to become a condition. Elections and quick restarts take less.
const PERSISTENCE_US_MIN: u64 = 3_000_000;

/// A state that needs an operator.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Condition {
    /// The kind of condition.
    pub kind: ConditionKind,
    /// The name of the other node that the condition concerns, if there is one.
    pub peer: Option<String>,
    /// One line that gives the cause and the remedy.
    pub message: String,
    /// How long the state has lasted, in microseconds.
    pub duration_us: u64,
}

/// A condition of any member, which may run a release with other kinds.
#[derive(Clone, PartialEq, Eq, prost::Message, evenkeel_derive::Tables)]
pub struct ReportedCondition {
    /// The name of the kind.
    #[prost(string, tag = "1")]
    pub kind: String,
    /// See [`Condition::peer`].
    #[prost(string, optional, tag = "2")]
    pub peer: Option<String>,
    /// See [`Condition::message`].
    #[prost(string, tag = "3")]
    pub message: String,
    /// See [`Condition::duration_us`].
    #[prost(uint64, tag = "4")]
    pub duration_us: u64,
}

/// The kinds of condition.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum ConditionKind {
    /// This node cannot reach a majority of the placement voters.
    NoQuorum,
    /// A shard or the placement group has no leader.
    NoLeader,
    /// A member sends nothing, or this node reaches it only through another.
    PeerDown,
    /// This node refuses the connections of another node.
    PeerRefused,
    /// A member that bootstrap needs, or a pending member, has not started.
    WaitingForMember,
    /// A node with an empty data directory cannot join.
    JoinBlocked,
    /// The log has no space for writes.
    DiskFull,
    /// The disk does not complete a write.
    DiskStalled,
    /// The keys of `default` exceed its memory budget.
    MemoryFull,
    /// Corrupt data on this node's disk is not repaired yet.
    DataDamaged,
    /// A member's wall clock differs from this node's.
    ClockSkew,
    /// A member has another value for a setting that must be the same on all nodes.
    SettingsDiffer,
    /// A certificate that this node uses expires soon or has expired.
    CertificateExpiring,
}

/// A state that one check has found. It becomes a condition if it persists.
#[derive(Debug, Clone, PartialEq, Eq, evenkeel_derive::Tables)]
pub(crate) struct Finding {
    kind: ConditionKind,
    peer: Option<String>,
    message: String,
    is_immediate: bool,
}

/// Turns the findings of successive checks into conditions, and logs their beginning and end.
#[derive(Debug, Default, evenkeel_derive::Tables)]
pub(crate) struct ConditionTracker {
    tracked: BTreeMap<(ConditionKind, Option<String>), Tracked>,
}

#[derive(Debug, evenkeel_derive::Tables)]
struct Tracked {
    message: String,
    since_us: u64,
    is_active: bool,
}

impl Condition {
    /// Creates a condition that has just begun.
    pub fn new(kind: ConditionKind, peer: Option<String>, message: String) -> Condition {
        Condition { kind, peer, message, duration_us: 0 }
    }
}

impl From<Condition> for ReportedCondition {
    fn from(Condition { kind, peer, message, duration_us }: Condition) -> ReportedCondition {
        ReportedCondition { kind: kind.name().to_owned(), peer, message, duration_us }
    }
}

impl ConditionKind {
    /// Returns the name that log messages and `INFO` use. Names never change.
    pub fn name(self) -> &'static str {
        match self {
            ConditionKind::NoQuorum => "no_quorum",
            ConditionKind::NoLeader => "no_leader",
            ConditionKind::PeerDown => "peer_down",
            ConditionKind::PeerRefused => "peer_refused",
            ConditionKind::WaitingForMember => "waiting_for_member",
            ConditionKind::JoinBlocked => "join_blocked",
            ConditionKind::DiskFull => "disk_full",
            ConditionKind::DiskStalled => "disk_stalled",
            ConditionKind::MemoryFull => "memory_full",
            ConditionKind::DataDamaged => "data_damaged",
            ConditionKind::ClockSkew => "clock_skew",
            ConditionKind::SettingsDiffer => "settings_differ",
            ConditionKind::CertificateExpiring => "certificate_expiring",
        }
    }
}

impl Finding {
    pub(crate) fn new(kind: ConditionKind, message: impl AsRef<str>) -> Finding {
        Finding { kind, peer: None, message: one_line(message.as_ref()), is_immediate: false }
    }

    /// Names the other node that the finding concerns. Each node has its own condition of a kind.
    pub(crate) fn about(self, peer: &str) -> Finding {
        Finding { peer: Some(one_line(peer)), ..self }
    }

    /// Makes the finding a condition at once, without waiting for it to persist.
    pub(crate) fn immediate(self) -> Finding {
        Finding { is_immediate: true, ..self }
    }
}

impl ConditionTracker {
    /// Records all findings of a check at the monotonic time `now_us`. A condition without a finding
    /// ends.
    pub(crate) fn update(&mut self, now_us: u64, findings: impl IntoIterator<Item = Finding>) {
        let mut previous = std::mem::take(&mut self.tracked);
        for Finding { kind, peer, message, is_immediate } in findings {
            let key = (kind, peer);
            if self.tracked.contains_key(&key) {
                continue;
            }
            let (since_us, was_active) =
                previous.remove(&key).map_or((now_us, false), |old| (old.since_us, old.is_active));
            let is_active = was_active || is_immediate || since_us + PERSISTENCE_US_MIN <= now_us;
            if is_active && !was_active {
                tracing::warn!(condition = kind.name(), peer = key.1, "{message}");
            }
            self.tracked.insert(key, Tracked { message, since_us, is_active });
        }
        for ((kind, peer), ended) in previous.into_iter().filter(|(_, old)| old.is_active) {
            let duration_s = now_us.saturating_sub(ended.since_us) / 1_000_000;
            tracing::info!(condition = kind.name(), peer, duration_s, "the condition has ended");
        }
    }

    /// Returns the active conditions, sorted by kind and peer.
    pub(crate) fn active(&self, now_us: u64) -> Vec<Condition> {
        let active = self.tracked.iter().filter(|(_, tracked)| tracked.is_active);
        active
            .map(|((kind, peer), tracked)| Condition {
                duration_us: now_us.saturating_sub(tracked.since_us),
                ..Condition::new(*kind, peer.clone(), tracked.message.clone())
            })
            .collect()
    }
}

/// Formats node names for a message: `` `a`, `b` ``.
pub(crate) fn quoted(names: impl IntoIterator<Item = impl AsRef<str>>) -> String {
    let names: Vec<String> = names.into_iter().map(|name| format!("`{}`", name.as_ref())).collect();
    names.join(", ")
}

/// Like `quoted`, but only counts the names after the first few.
pub(crate) fn list_names(names: &[impl AsRef<str>]) -> String {
    const LISTED_NAME_COUNT_MAX: usize = 8;
    match names.split_at_checked(LISTED_NAME_COUNT_MAX) {
        Some((first, rest @ [_, ..])) => format!("{} and {} more", quoted(first), rest.len()),
        _ => quoted(names),
    }
}

/// Replaces control characters, because a finding can quote text that a peer sent.
pub(crate) fn one_line(text: &str) -> String {
    text.replace(char::is_control, " ")
}

#[cfg(test)]
mod tests;
