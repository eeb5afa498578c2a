//! The service `evenkeel.v1.Topology`. New methods or fields in `Admin` would break Rust programs that implement or build them.

use evenkeel_grpc::v1;
use evenkeel_grpc::v1::topology_server::Topology;
use tonic::{Request, Response};

use super::{Answer, admin, split};
use crate::api::keyspaces::KeyspaceSettings;

pub(super) struct TopologyService;

#[tonic::async_trait]
impl Topology for TopologyService {
    async fn get_topology(
        &self,
        request: Request<v1::GetStatusRequest>,
    ) -> Answer<v1::GetTopologyResponse> {
        let (caller, _) = split(request);
        let members = caller.nodes().await?;
        let rebalancer = caller.rebalancer().await?;
        let members = members.into_iter().filter_map(|it| {
            Some(v1::MemberLiveness { name: it.name, liveness: it.liveness?.to_owned() })
        });
        Ok(Response::new(v1::GetTopologyResponse {
            members: members.collect(),
            rebalancer_state: rebalancer.state.to_owned(),
            rebalancer_message: rebalancer.message,
            shards_moving: rebalancer.shards_moving,
            shards_pending: rebalancer.shards_pending,
            shards_blocked: rebalancer.shards_blocked,
        }))
    }

    async fn create_partitioned_keyspace(
        &self,
        request: Request<v1::CreatePartitionedKeyspaceRequest>,
    ) -> Answer<v1::Keyspace> {
        let (caller, request) = split(request);
        let settings = KeyspaceSettings {
            partitioner: Some(request.partitioner).filter(|it| !it.is_empty()),
            split_size_bytes: request.split_size_bytes,
            split_at: Some(request.split_at),
            ..admin::settings(request.settings)?
        };
        Ok(Response::new(admin::keyspace(caller.create_keyspace(&request.name, settings).await?)))
    }

    async fn get_partitioning(
        &self,
        request: Request<v1::GetKeyspaceRequest>,
    ) -> Answer<v1::Partitioning> {
        let (caller, request) = split(request);
        let keyspace = caller.keyspace(&request.name).await?;
        let ranges = if keyspace.partitioner == Some("range") {
            caller.ranges(&request.name).await?
        } else {
            Vec::new()
        };
        let ranges = ranges.into_iter().map(|it| v1::KeyRange {
            shard: it.shard.into(),
            start: it.start,
            filling: it.is_filling,
            keys: it.keys,
            size_bytes: it.bytes,
        });
        Ok(Response::new(v1::Partitioning {
            partitioner: keyspace.partitioner.unwrap_or_default().to_owned(),
            split_size_bytes: keyspace.split_size_bytes,
            ranges: ranges.collect(),
        }))
    }

    async fn split_range(
        &self,
        request: Request<v1::SplitRangeRequest>,
    ) -> Answer<v1::SplitRangeResponse> {
        let (caller, request) = split(request);
        caller.split_range(&request.keyspace, request.key).await?;
        Ok(Response::new(v1::SplitRangeResponse {}))
    }
}
