//! The service `grpc.health.v1.Health`, which needs no login. It reports what `/readyz` does.

use evenkeel_grpc::v1::{
    admin_server, kv_server, leases_server, settings_server, topology_server, transactions_server,
};
use futures_util::StreamExt;
use futures_util::stream::{BoxStream, unfold};
use tonic::{Request, Response, Status};
use tonic_health::pb::health_check_response::ServingStatus;
use tonic_health::pb::health_server::Health;
use tonic_health::pb::{HealthCheckRequest, HealthCheckResponse};

use super::{Answer, pause, split};
use crate::api::{Caller, Code};
use crate::security::audit::quote;
use crate::telemetry::probes::readiness;

/// The services that have a status. The empty name stands for the whole node.
const SERVICES: [&str; 7] = [
    "",
    leases_server::SERVICE_NAME,
    settings_server::SERVICE_NAME,
    topology_server::SERVICE_NAME,
    transactions_server::SERVICE_NAME,
    kv_server::SERVICE_NAME,
    admin_server::SERVICE_NAME,
];

pub(super) struct HealthService;

/// The state of a `Watch` call.
struct Watch {
    caller: Caller,
    service: String,
    sent: Option<ServingStatus>,
}

#[tonic::async_trait]
impl Health for HealthService {
    type WatchStream = BoxStream<'static, Result<HealthCheckResponse, Status>>;

    async fn check(&self, request: Request<HealthCheckRequest>) -> Answer<HealthCheckResponse> {
        let (caller, HealthCheckRequest { service }) = split(request);
        match status_of(&caller, &service) {
            ServingStatus::ServiceUnknown => {
                let message = format!("there is no service `{}`", quote(service.as_bytes()));
                Err(Code::NotFound.error(message).into())
            }
            status => Ok(Response::new(HealthCheckResponse { status: status.into() })),
        }
    }

    async fn watch(&self, request: Request<HealthCheckRequest>) -> Answer<Self::WatchStream> {
        let (caller, HealthCheckRequest { service }) = split(request);
        let changes = unfold(Watch { caller, service, sent: None }, |mut watch| async move {
            let status = watch.next_change().await?.into();
            Some((Ok(HealthCheckResponse { status }), watch))
        });
        Ok(Response::new(changes.boxed()))
    }
}

impl Watch {
    /// Waits until the status differs from the one that was last sent. Returns `None` once the
    /// node is shutting down, because an open stream would delay that.
    async fn next_change(&mut self) -> Option<ServingStatus> {
        loop {
            let status = status_of(&self.caller, &self.service);
            if self.sent.replace(status) != Some(status) {
                return Some(status);
            }
            if self.caller.is_closing() {
                return None;
            }
            pause().await;
        }
    }
}

fn status_of(caller: &Caller, service: &str) -> ServingStatus {
    if !SERVICES.contains(&service) {
        ServingStatus::ServiceUnknown
    } else if !caller.is_closing() && readiness(caller.shared()).is_ok() {
        ServingStatus::Serving
    } else {
        ServingStatus::NotServing
    }
}
