//! The state of the rebalancer, and changes to its settings.

use std::collections::BTreeMap;

pub use evenkeel_core::placement::catalog::Rebalancing;

/// What the rebalancer is doing.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum RebalancerState {
    /// It has never been turned on.
    #[default]
    Off,
    /// An operator has paused it.
    Paused,
    /// It has nothing to do.
    Idle,
    /// It will continue by itself.
    Waiting,
    /// Replicas or leaders are moving.
    Moving,
    /// It has work that it cannot do.
    Blocked,
}

/// The rebalancer's settings and latest report.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct RebalancerStatus {
    /// The state.
    pub state: RebalancerState,
    /// One line that says what it does or waits for.
    pub message: String,
    /// The number of shards that are moving.
    pub moving: u64,
    /// The number of shards that will move or get another leader.
    pub pending: u64,
    /// The number of shards that should move and cannot.
    pub blocked: u64,
    /// The settings.
    pub settings: Rebalancing,
}

/// A change of the rebalancer's settings. `None` keeps the current value.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct RebalancerChange {
    /// `false` also turns on a rebalancer that is off.
    pub is_paused: Option<bool>,
    /// See `Rebalancing::delay_ms`.
    pub delay_ms: Option<u64>,
    /// See `Rebalancing::moves_max`.
    pub moves_max: Option<u32>,
}

/// What the clients of one node do.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ClientLoad {
    /// The reads, writes and scans of the last second, by the number of their keyspace.
    pub requests_per_s: BTreeMap<u8, u64>,
    /// Whether a client subscribes to keyspace notifications.
    pub has_event_subscribers: bool,
}

impl RebalancerState {
    /// All states.
    pub const ALL: &[RebalancerState] =
        &[Self::Off, Self::Paused, Self::Idle, Self::Waiting, Self::Moving, Self::Blocked];

    /// Returns the name that replies and metrics use. Names never change.
    pub fn name(self) -> &'static str {
        match self {
            RebalancerState::Off => "off",
            RebalancerState::Paused => "paused",
            RebalancerState::Idle => "idle",
            RebalancerState::Waiting => "waiting",
            RebalancerState::Moving => "moving",
            RebalancerState::Blocked => "blocked",
        }
    }
}
