//! The connection of a client of the keyspace workloads.

use evenkeel_wire::reply::Reply;

use crate::environment::fault::NodeIndex;
use crate::scenarios::plan::NamedWorkload;
use crate::simulation::World;
use crate::workloads::requests::Command;
use crate::workloads::typed::commands::TypedConnection;
use crate::workloads::{auxiliary, clients};

pub(super) enum Session {
    Resp(clients::Session),
    Typed(TypedConnection),
}

/// Returns whether a client uses gRPC or REST. With `typed-clients`, the later half of them does.
pub(super) fn is_typed(world: &World, workload: NamedWorkload, client: u32) -> bool {
    let clients = workload.clients();
    (clients.end - client) as usize <= clients.len() / 2
        && world.plan.knobs.has_workload(NamedWorkload::TypedClients)
}

impl Session {
    pub(super) async fn connect(
        world: &World,
        (workload, client): (NamedWorkload, u32),
        node: NodeIndex,
    ) -> Option<Session> {
        match is_typed(world, workload, client) {
            true => TypedConnection::connect(world, client, node).await.map(Session::Typed),
            false => auxiliary::connect(world, node).await.map(Session::Resp),
        }
    }

    /// Sends a pipeline. Returns `None` if the connection has ended.
    pub(super) async fn exchange(
        &mut self,
        world: &World,
        commands: &[Command],
    ) -> Option<Vec<Reply>> {
        match self {
            Session::Resp(session) => session.exchange(commands).await.ok(),
            Session::Typed(connection) => connection.exchange(world, commands).await,
        }
    }
}
