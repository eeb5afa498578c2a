//! The status and the settings of the rebalancer. The types are also the JSON bodies of the REST API.

use evenkeel_node::api::{RebalancerChange, RebalancerStatus};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::{Caller, Operation, Result};
use crate::metrics::requests::Class;
use crate::security::{Access, Permission};

/// The state and the settings of the rebalancer.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct Rebalancer {
    /// `off`, `paused`, `idle`, `waiting`, `moving` or `blocked`.
    pub(crate) state: &'static str,
    /// What it does or waits for.
    pub(crate) message: String,
    /// The number of shards that are moving.
    pub(crate) shards_moving: u64,
    /// The number of shards that will move or get another leader.
    pub(crate) shards_pending: u64,
    /// The number of shards that should move and cannot.
    pub(crate) shards_blocked: u64,
    /// How long a node must be down before its replicas are restored elsewhere.
    pub(crate) delay_ms: u64,
    /// The most shards that move at one time.
    pub(crate) moves_max: u32,
    /// The nodes that were drained or left out of a rebalance, and get no replicas.
    pub(crate) excluded_nodes: Vec<String>,
    /// The shards of `default` whose replicas or leader an operator has chosen.
    pub(crate) pinned_shards: Vec<u16>,
}

/// A change of the rebalancer's settings. An omitted setting keeps its value.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct RebalancerSettings {
    /// False also turns on a rebalancer that is off.
    paused: Option<bool>,
    /// 1 second to 30 days.
    delay_ms: Option<u64>,
    /// 1 to 256.
    moves_max: Option<u32>,
}

impl From<RebalancerStatus> for Rebalancer {
    fn from(status: RebalancerStatus) -> Rebalancer {
        let mut settings = status.settings;
        settings.pinned_shards.extend(settings.pinned_leaders.keys());
        Rebalancer {
            state: status.state.name(),
            message: status.message,
            shards_moving: status.moving,
            shards_pending: status.pending,
            shards_blocked: status.blocked,
            delay_ms: settings.delay_ms,
            moves_max: settings.moves_max,
            excluded_nodes: Vec::from_iter(settings.excluded),
            pinned_shards: Vec::from_iter(settings.pinned_shards),
        }
    }
}

impl Caller {
    pub(crate) fn rebalancer(&self) -> impl Future<Output = Result<Rebalancer>> + Send {
        let operation = Operation { name: "evenkeel|rebalancer|status", class: Class::Monitor };
        self.call(operation, async |call| {
            Ok(call.authorize(Access::Cluster(Permission::Monitor))?.rebalancer_status().into())
        })
    }

    pub(crate) fn configure_rebalancer(
        &self,
        RebalancerSettings { paused, delay_ms, moves_max }: RebalancerSettings,
    ) -> impl Future<Output = Result<Rebalancer>> + Send {
        let operation = Operation { name: "evenkeel|rebalancer|set", class: Class::Admin };
        self.call(operation, async move |call| {
            let given = [
                paused.map(|it| format!("paused={it}")),
                delay_ms.map(|it| format!("delay_ms={it}")),
                moves_max.map(|it| format!("moves_max={it}")),
            ];
            let arguments = Vec::from_iter(given.iter().flatten().map(String::as_str));
            let mut change = RebalancerChange::default();
            (change.is_paused, change.delay_ms, change.moves_max) = (paused, delay_ms, moves_max);
            Ok(call.authorize_admin(None, &arguments)?.configure_rebalancer(change).await?.into())
        })
    }
}
