//! The status of the cluster, and the actions on its nodes and shards. The types are also the JSON
//! bodies of the REST API, so their comments appear in the OpenAPI document.

use std::collections::BTreeSet;

use evenkeel_node::api::{
    Decided, Mode, NodeState, Operated, Operation as Command, Partitioner, ReportedCondition, slots,
};
use serde::Serialize;
use utoipa::ToSchema;

use super::{ApiError, Caller, Code, Operation, Result};
use crate::metrics::requests::Class;
use crate::security::{Access, Permission, audit};

const MONITOR: Access<'static> = Access::Cluster(Permission::Monitor);

/// The state of the cluster, as one node sees it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, ToSchema)]
pub(crate) struct Status {
    /// The name of the node that answers.
    pub(crate) node: String,
    /// Its release.
    pub(crate) version: String,
    /// The cluster version, which every member supports.
    pub(crate) cluster_version: u32,
    /// The time since the node started.
    pub(crate) uptime_ms: u64,
    /// True if all members are connected, all shards have a leader and no member has a condition.
    pub(crate) healthy: bool,
    /// The states that need an operator, on this node and on the members that it hears from.
    pub(crate) conditions: Vec<Condition>,
    /// The number of members.
    pub(crate) nodes: usize,
    /// The number of members that the node has heard from recently, including itself.
    pub(crate) nodes_connected: usize,
    /// The number of shards in all keyspaces whose shards have leaders.
    pub(crate) shards: usize,
    /// The number of those whose leader is known.
    pub(crate) shards_with_leader: usize,
}

/// A state that needs an operator.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, ToSchema)]
pub(crate) struct Condition {
    /// The node that reports the condition.
    pub(crate) node: String,
    /// The kind, such as `no_quorum` or `disk_full`.
    pub(crate) kind: String,
    /// The other node that the condition concerns.
    pub(crate) peer: Option<String>,
    /// The cause and the remedy.
    pub(crate) message: String,
    /// How long the state has lasted.
    pub(crate) duration_ms: u64,
}

/// A member or a pending member of the cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, ToSchema)]
pub(crate) struct Member {
    /// The node's name.
    pub(crate) name: String,
    /// `up`, `down`, or `pending` for a node that may join and has not yet.
    pub(crate) state: &'static str,
    /// The address for RESP clients.
    pub(crate) client_address: Option<String>,
    /// The address for other nodes.
    pub(crate) peer_address: Option<String>,
    /// The number of shards, in all keyspaces, of which the node should hold a replica.
    pub(crate) replicas: usize,
    /// The number of shards that the node leads.
    pub(crate) leaders: usize,
    /// The node's zone, if it has one.
    pub(crate) zone: Option<String>,
    /// The machine on which the node runs.
    pub(crate) host: Option<String>,
    /// The node's share of the replicas is in proportion to this.
    pub(crate) weight: Option<u32>,
    /// `alive`, `suspect` or `dead`, by gossip. A node that is `down` and `alive` has no link to the
    /// answering node.
    pub(crate) liveness: Option<&'static str>,
    /// Whether the node votes on the placement map.
    pub(crate) placement_voter: Option<bool>,
}

/// A shard of a keyspace.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, ToSchema)]
pub(crate) struct Shard {
    /// The shard's number within its keyspace.
    pub(crate) shard: u16,
    /// The first hash slot of the shard.
    pub(crate) first_slot: u16,
    /// The last hash slot of the shard.
    pub(crate) last_slot: u16,
    /// The leader or the primary. Shards of a multi-master keyspace have none.
    pub(crate) leader: Option<String>,
    /// The nodes that should hold a replica.
    pub(crate) replicas: Vec<String>,
    /// The nodes that hold an up-to-date replica now.
    pub(crate) current_replicas: Vec<String>,
    /// The number of log entries that the slowest follower lacks, in a Paxos keyspace.
    pub(crate) lag: u64,
    /// True if the shard is available and the current replicas are those that it should have.
    pub(crate) settled: bool,
}

/// A change of placement that is recorded. The data moves afterwards, until all shards are settled.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, ToSchema)]
pub(crate) struct Placement {
    /// The epoch of the placement map that has the change.
    pub(crate) epoch: u64,
    /// The number of replicas that must be created.
    pub(crate) replicas_moved: usize,
    /// The shards that cannot move, because no available node lacks a replica of them.
    pub(crate) stuck_shards: Vec<u16>,
}

/// An action on the cluster's nodes or on the shards of `default`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Action {
    /// Lets a node of this name join.
    AddNode(String),
    /// Removes a node that has no replicas.
    RemoveNode(String),
    /// Moves all replicas and leaderships off a node.
    Drain(String),
    /// Spreads the replicas, or else the leaders, evenly over all nodes but these.
    Rebalance { without: Vec<String> },
    /// Makes a node, or the best other replica, the leader of a shard.
    TransferLeader { shard: u16, to: Option<String> },
}

/// A request that took longer than the threshold of the slow log.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, ToSchema)]
pub(crate) struct SlowRequest {
    /// Increases with each entry.
    pub(crate) id: u64,
    /// When the request ended, in Unix milliseconds.
    pub(crate) ended_at_ms: u64,
    /// How long it took.
    pub(crate) duration_us: u64,
    /// The name of the command.
    pub(crate) command: String,
    /// Its arguments, shortened and escaped. Only admins see them.
    pub(crate) arguments: Vec<String>,
    /// The address of the client.
    pub(crate) client: String,
}

impl Caller {
    pub(crate) fn status(&self) -> impl Future<Output = Result<Status>> + Send {
        self.call(Operation { name: "info", class: Class::Monitor }, async |call| {
            let node = call.authorize(MONITOR)?;
            let status = node.status();
            let members = node.topology().members;
            let keyspaces = node.keyspaces();

            let shards = keyspaces
                .iter()
                .filter(|it| it.mode != Mode::MultiMaster)
                .flat_map(|it| &it.shards);
            let shards_with_leader = shards.clone().filter(|shard| shard.leader.is_some()).count();
            let nodes_connected = members.iter().filter(|member| member.connected).count();

            let condition = |(node, found): (String, ReportedCondition)| Condition {
                node,
                kind: found.kind,
                peer: found.peer,
                message: found.message,
                duration_ms: found.duration_us / 1000,
            };
            let conditions: Vec<Condition> =
                node.cluster_conditions().into_iter().map(condition).collect();

            let nodes = members.len();
            let shards = shards.count();
            Ok(Status {
                node: status.name,
                version: env!("CARGO_PKG_VERSION").to_owned(),
                cluster_version: node.cluster_version(),
                uptime_ms: status.uptime_us / 1000,
                healthy: conditions.is_empty()
                    && nodes_connected == nodes
                    && shards_with_leader == shards,
                conditions,
                nodes,
                nodes_connected,
                shards,
                shards_with_leader,
            })
        })
    }

    pub(crate) fn nodes(&self) -> impl Future<Output = Result<Vec<Member>>> + Send {
        self.call(Operation { name: "evenkeel|nodes", class: Class::Monitor }, async |call| {
            let node = call.authorize(MONITOR)?;
            let keyspaces = node.keyspaces();
            let shards = || keyspaces.iter().flat_map(|keyspace| &keyspace.shards);
            let member = |NodeState { name, place, is_connected, .. }| Member {
                state: match place {
                    None => "pending",
                    Some(_) if is_connected => "up",
                    Some(_) => "down",
                },
                client_address: place.map(|place| place.client_address.to_string()),
                peer_address: place.map(|place| place.peer_address.to_string()),
                replicas: shards().filter(|shard| shard.replicas.contains(&name)).count(),
                leaders: shards().filter(|shard| shard.leader.as_ref() == Some(&name)).count(),
                zone: node.profile_of(&name).and_then(|profile| profile.zone),
                host: node.profile_of(&name).and_then(|profile| profile.host),
                weight: node.profile_of(&name).map(|profile| profile.weight),
                liveness: node.liveness_of(&name).map(|liveness| liveness.name()),
                placement_voter: node.is_placement_voter(&name),
                name,
            };
            Ok(node.node_states().into_iter().map(member).collect())
        })
    }

    /// Returns the shards of a keyspace. In a Paxos keyspace this asks their leaders.
    pub(crate) fn shards(&self, keyspace: &str) -> impl Future<Output = Result<Vec<Shard>>> + Send {
        self.call(Operation { name: "evenkeel|shards", class: Class::Monitor }, async move |call| {
            let node = call.authorize(MONITOR)?;
            let info = call.keyspace_info(node, keyspace)?;

            // Every key range has keys of all hash slots.
            let count = if info.partitioner == Some(Partitioner::Range) {
                1
            } else {
                info.shards.len() as u32
            };

            let describe = |(number, shard): (u32, &evenkeel_node::api::KeyspaceShard)| {
                let current: BTreeSet<&String> =
                    shard.in_sync.iter().chain(&shard.leader).collect();
                let slots =
                    slots::SlotLayout::equal(count as usize).slots_of((number % count) as u16);
                Shard {
                    shard: number as u16,
                    first_slot: slots.start,
                    last_slot: slots.end - 1,
                    leader: shard.leader.clone(),
                    replicas: shard.replicas.clone(),
                    lag: 0,
                    settled: current == shard.replicas.iter().collect()
                        && (shard.leader.is_some() || info.mode == Mode::MultiMaster),
                    current_replicas: current.into_iter().cloned().collect(),
                }
            };

            let mut shards: Vec<Shard> = (0..).zip(&info.shards).map(describe).collect();
            if info.mode.uses_consensus() {
                let states = node.clone().keyspace_shard_states(info.number).await?;
                for (shard, state) in shards.iter_mut().zip(states) {
                    (shard.settled, shard.lag) = (state.is_settled(), state.lag_max);
                    (shard.leader, shard.current_replicas) = (state.leader, state.voters);
                }
            }
            Ok(shards)
        })
    }

    /// Starts an action. A transfer has completed when this returns.
    pub(crate) fn act(&self, action: Action) -> impl Future<Output = Result<Placement>> + Send {
        let (name, nodes, command) = action.describe();
        self.call(Operation { name, class: Class::Admin }, async move |call| {
            let shard = if let Command::Transfer { shard, .. } = command {
                Some(shard.to_string())
            } else {
                None
            };
            let arguments: Vec<&str> = shard.iter().chain(&nodes).map(String::as_str).collect();
            let node = call.authorize_admin(None, &arguments)?;
            let known = node.node_states();
            let is_unknown = |name: &&String| known.iter().all(|member| member.name != **name);
            if let Some(name) = nodes.iter().find(is_unknown)
                && !matches!(command, Command::Join { .. })
            {
                let message = format!("there is no node `{}`", audit::quote(name.as_bytes()));
                return Err(Code::NotFound.error(message));
            }
            match node.clone().run_admin_command(command).await? {
                Operated::Decided(Decided { epoch, votes_moved, stuck, .. }) => {
                    Ok(Placement { epoch, replicas_moved: votes_moved, stuck_shards: stuck })
                }
                Operated::Epoch(epoch) => Ok(Placement { epoch, ..Placement::default() }),
                Operated::Done => {
                    Ok(Placement { epoch: node.topology().epoch, ..Placement::default() })
                }
                _ => Err(ApiError::unexpected_reply()),
            }
        })
    }

    /// Returns this node's slow log, newest first.
    pub(crate) fn slow_requests(&self) -> impl Future<Output = Result<Vec<SlowRequest>>> + Send {
        self.call(Operation { name: "slowlog|get", class: Class::Monitor }, async |call| {
            call.authorize(MONITOR)?;
            let shown =
                if call.allows(Access::Cluster(Permission::Admin)) { usize::MAX } else { 1 };
            let log = call.shared().slowlog.borrow();
            let requests = log.newest(usize::MAX).map(|entry| {
                let mut words =
                    entry.shown_arguments().take(shown).map(|it| it.escape_ascii().to_string());
                SlowRequest {
                    id: entry.id,
                    ended_at_ms: entry.ended_at_s * 1000,
                    duration_us: entry.duration_us,
                    command: words.next().unwrap_or_default().to_lowercase(),
                    arguments: words.collect(),
                    client: entry.address.to_string(),
                }
            });
            Ok(requests.collect())
        })
    }
}

impl Action {
    /// Returns the name of the RESP command, the nodes that the action names, and its command.
    fn describe(self) -> (&'static str, Vec<String>, Command) {
        match self {
            Action::AddNode(node) => ("evenkeel|join", vec![node.clone()], Command::Join { node }),
            Action::RemoveNode(node) => {
                ("evenkeel|remove", vec![node.clone()], Command::Remove { node })
            }
            Action::Drain(node) => ("evenkeel|drain", vec![node.clone()], Command::Drain { node }),
            Action::Rebalance { without } => {
                ("evenkeel|balance", without.clone(), Command::Balance { without })
            }
            Action::TransferLeader { shard, to } => {
                ("evenkeel|transfer", to.iter().cloned().collect(), Command::Transfer { shard, to })
            }
        }
    }
}
