//! The service `evenkeel.v1.Admin`.

use evenkeel_grpc::v1;
use evenkeel_grpc::v1::admin_server::Admin;
use futures_util::stream::{self, BoxStream};
use futures_util::{StreamExt, TryStreamExt};
use tonic::{Request, Response, Status};

use super::{Answer, split};
use crate::api::admin::Action;
use crate::api::backup::Accepted;
use crate::api::keyspaces::{Keyspace, KeyspaceSettings};
use crate::api::{Caller, Code, Result};

/// Maximum size of a part of a backup, in bytes. Most clients accept messages of up to 4 MiB.
const CHUNK_SIZE_MAX: usize = 1024 * 1024;

pub(super) struct AdminService;

#[tonic::async_trait]
impl Admin for AdminService {
    type BackupStream = BoxStream<'static, std::result::Result<v1::BackupChunk, Status>>;

    async fn get_status(
        &self,
        request: Request<v1::GetStatusRequest>,
    ) -> Answer<v1::ClusterStatus> {
        let (caller, _) = split(request);
        let status = caller.status().await?;
        let conditions = status.conditions.into_iter().map(|condition| v1::Condition {
            kind: condition.kind,
            peer: condition.peer.unwrap_or_default(),
            message: match condition.node == status.node {
                true => condition.message,
                false => format!("on `{}`: {}", condition.node, condition.message),
            },
            duration_ms: condition.duration_ms,
        });
        let conditions = conditions.collect();
        Ok(Response::new(v1::ClusterStatus {
            node: status.node,
            version: status.version,
            cluster_version: status.cluster_version,
            uptime_ms: status.uptime_ms,
            healthy: status.healthy,
            conditions,
            nodes: status.nodes as u32,
            nodes_connected: status.nodes_connected as u32,
            shards: status.shards as u32,
            shards_with_leader: status.shards_with_leader as u32,
        }))
    }

    async fn list_nodes(
        &self,
        request: Request<v1::ListNodesRequest>,
    ) -> Answer<v1::ListNodesResponse> {
        let (caller, _) = split(request);
        let nodes = caller.nodes().await?.into_iter().map(|member| v1::Node {
            name: member.name,
            state: member.state.to_owned(),
            client_address: member.client_address.unwrap_or_default(),
            peer_address: member.peer_address.unwrap_or_default(),
            replicas: member.replicas as u32,
            leaders: member.leaders as u32,
        });
        Ok(Response::new(v1::ListNodesResponse { nodes: nodes.collect() }))
    }

    async fn add_node(&self, request: Request<v1::AddNodeRequest>) -> Answer<v1::Placement> {
        let (caller, request) = split(request);
        act(&caller, Action::AddNode(request.name)).await
    }

    async fn remove_node(&self, request: Request<v1::RemoveNodeRequest>) -> Answer<v1::Placement> {
        let (caller, request) = split(request);
        act(&caller, Action::RemoveNode(request.name)).await
    }

    async fn drain_node(&self, request: Request<v1::DrainNodeRequest>) -> Answer<v1::Placement> {
        let (caller, request) = split(request);
        act(&caller, Action::Drain(request.name)).await
    }

    async fn rebalance(&self, request: Request<v1::RebalanceRequest>) -> Answer<v1::Placement> {
        let (caller, request) = split(request);
        act(&caller, Action::Rebalance { without: request.without }).await
    }

    async fn transfer_leader(
        &self,
        request: Request<v1::TransferLeaderRequest>,
    ) -> Answer<v1::Placement> {
        let (caller, v1::TransferLeaderRequest { shard, to }) = split(request);
        let shard = narrow("shard", shard)?;
        let to = (!to.is_empty()).then_some(to);
        act(&caller, Action::TransferLeader { shard, to }).await
    }

    async fn list_shards(
        &self,
        request: Request<v1::ListShardsRequest>,
    ) -> Answer<v1::ListShardsResponse> {
        let (caller, request) = split(request);
        let shards = caller.shards(&request.keyspace).await?.into_iter().map(|shard| v1::Shard {
            shard: shard.shard.into(),
            first_slot: shard.first_slot.into(),
            last_slot: shard.last_slot.into(),
            leader: shard.leader.unwrap_or_default(),
            replicas: shard.replicas,
            current_replicas: shard.current_replicas,
            lag: shard.lag,
            settled: shard.settled,
        });
        Ok(Response::new(v1::ListShardsResponse { shards: shards.collect() }))
    }

    async fn list_keyspaces(
        &self,
        request: Request<v1::ListKeyspacesRequest>,
    ) -> Answer<v1::ListKeyspacesResponse> {
        let (caller, _) = split(request);
        let keyspaces = caller.keyspaces().await?.into_iter().map(keyspace).collect();
        Ok(Response::new(v1::ListKeyspacesResponse { keyspaces }))
    }

    async fn get_keyspace(&self, request: Request<v1::GetKeyspaceRequest>) -> Answer<v1::Keyspace> {
        let (caller, request) = split(request);
        Ok(Response::new(keyspace(caller.keyspace(&request.name).await?)))
    }

    async fn create_keyspace(
        &self,
        request: Request<v1::CreateKeyspaceRequest>,
    ) -> Answer<v1::Keyspace> {
        let (caller, request) = split(request);
        let created = caller.create_keyspace(&request.name, settings(request.settings)?).await?;
        Ok(Response::new(keyspace(created)))
    }

    async fn alter_keyspace(
        &self,
        request: Request<v1::AlterKeyspaceRequest>,
    ) -> Answer<v1::Keyspace> {
        let (caller, request) = split(request);
        let altered = caller.alter_keyspace(&request.name, settings(request.settings)?).await?;
        Ok(Response::new(keyspace(altered)))
    }

    async fn drop_keyspace(
        &self,
        request: Request<v1::DropKeyspaceRequest>,
    ) -> Answer<v1::DropKeyspaceResponse> {
        let (caller, request) = split(request);
        caller.drop_keyspace(&request.name).await?;
        Ok(Response::new(v1::DropKeyspaceResponse {}))
    }

    async fn backup(&self, request: Request<v1::BackupRequest>) -> Answer<Self::BackupStream> {
        let (caller, v1::BackupRequest { unencrypted, no_caches, no_accounts }) = split(request);
        let accepted = Accepted { unencrypted, no_caches, no_accounts };
        let messages = caller.backup(accepted).await?.map_ok(|mut rest| {
            stream::iter(std::iter::from_fn(move || {
                let data = rest.split_to(rest.len().min(CHUNK_SIZE_MAX));
                (!data.is_empty()).then_some(Ok(v1::BackupChunk { data }))
            }))
        });
        Ok(Response::new(messages.map_err(Status::from).try_flatten().boxed()))
    }
}

async fn act(caller: &Caller, action: Action) -> Answer<v1::Placement> {
    let placement = caller.act(action).await?;
    Ok(Response::new(v1::Placement {
        epoch: placement.epoch,
        replicas_moved: placement.replicas_moved as u32,
        stuck_shards: placement.stuck_shards.into_iter().map(u32::from).collect(),
    }))
}

pub(super) fn keyspace(keyspace: Keyspace) -> v1::Keyspace {
    v1::Keyspace {
        name: keyspace.name,
        number: keyspace.number.into(),
        built_in: keyspace.built_in,
        replication: keyspace.replication.to_owned(),
        replicas: keyspace.replicas.into(),
        shards: keyspace.shards as u32,
        memory_max_bytes: keyspace.memory_max_bytes,
        eviction: keyspace.eviction.to_owned(),
        default_ttl_ms: keyspace.default_ttl_ms,
        acks: keyspace.acks.unwrap_or_default().to_owned(),
        conflicts: keyspace.conflicts.unwrap_or_default().to_owned(),
        consistency: keyspace.consistency.unwrap_or_default().to_owned(),
        node_keys: keyspace.node_keys,
        node_memory_bytes: keyspace.node_memory_bytes,
        target_shards: keyspace.target_shards.map_or(0, u32::from),
        shards_auto: keyspace.shards_auto,
    }
}

pub(super) fn settings(settings: Option<v1::KeyspaceSettings>) -> Result<KeyspaceSettings> {
    let settings = settings.unwrap_or_default();
    Ok(KeyspaceSettings {
        replication: settings.replication,
        number: settings.number.map(|it| narrow("number", it)).transpose()?,
        replicas: settings.replicas.map(|it| narrow("replicas", it)).transpose()?,
        shards: settings.shards.map(|it| narrow("shards", it)).transpose()?,
        memory_max_bytes: settings.memory_max_bytes,
        eviction: settings.eviction,
        default_ttl_ms: settings.default_ttl_ms,
        acks: settings.acks,
        conflicts: settings.conflicts,
        consistency: settings.consistency,
        ..KeyspaceSettings::default()
    })
}

/// Converts a field to a smaller integer type, which protobuf lacks.
fn narrow<T: TryFrom<u32>>(field: &str, value: u32) -> Result<T> {
    T::try_from(value)
        .map_err(|_| Code::InvalidArgument.error(format!("`{field}` is out of range: {value}")))
}
