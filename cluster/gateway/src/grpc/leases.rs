//! The service `evenkeel.v1.Leases`.

use evenkeel_grpc::v1;
use evenkeel_grpc::v1::leases_server::Leases;
use tonic::{Request, Response};

use super::{Answer, split};
use crate::api::kv::Put;
use crate::api::leases::Leased;

pub(super) struct LeasesService;

#[tonic::async_trait]
impl Leases for LeasesService {
    async fn get_lease(
        &self,
        request: Request<v1::GetLeaseRequest>,
    ) -> Answer<v1::GetLeaseResponse> {
        let (caller, v1::GetLeaseRequest { keyspace, key, lease_ms, refresh_ms, block_ms }) =
            split(request);
        let lease_ms = (lease_ms != 0).then_some(lease_ms);
        let Leased { state, value, token } =
            caller.get_lease(&keyspace, key, lease_ms, [refresh_ms, block_ms]).await?;
        Ok(Response::new(v1::GetLeaseResponse { state, value, token }))
    }

    async fn fill(&self, request: Request<v1::FillRequest>) -> Answer<v1::FillResponse> {
        let (caller, v1::FillRequest { keyspace, key, token, value, ttl_ms }) = split(request);
        let put = Put { key, value, ttl_ms: (ttl_ms != 0).then_some(ttl_ms), ..Put::default() };
        Ok(Response::new(v1::FillResponse { stored: caller.fill(&keyspace, token, put).await? }))
    }

    async fn release(&self, request: Request<v1::ReleaseRequest>) -> Answer<v1::ReleaseResponse> {
        let (caller, v1::ReleaseRequest { keyspace, key, token }) = split(request);
        Ok(Response::new(v1::ReleaseResponse {
            released: caller.release(&keyspace, key, token).await?,
        }))
    }
}
