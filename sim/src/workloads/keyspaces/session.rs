//! The connection of a client of the keyspace workloads.

use evenkeel_wire::reply::Reply;

use crate::environment::fault::NodeIndex;
use crate::reports::commands::Recorder;
use crate::scenarios::plan::NamedWorkload;
use crate::simulation::World;
use crate::workloads::clients;
use crate::workloads::requests::Command;
use crate::workloads::typed::commands::TypedConnection;

pub(super) struct Session {
    connection: Connection,
    recorder: Recorder,
}

enum Connection {
    Resp(clients::Session),
    Typed(TypedConnection),
}

/// Returns whether a client uses gRPC or REST. With `typed-clients`, the later half of them does.
pub(super) fn is_typed(world: &World, workload: NamedWorkload, client: u32) -> bool {
    let clients = workload.clients();
    (clients.end - NamedWorkload::usual_client(client)) as usize <= clients.len() / 2
        && world.plan.knobs.has_workload(NamedWorkload::TypedClients)
}

impl Session {
    pub(super) async fn connect(
        world: &World,
        (workload, client): (NamedWorkload, u32),
        node: NodeIndex,
    ) -> Option<Session> {
        let connection = match is_typed(world, workload, client) {
            true => Connection::Typed(TypedConnection::connect(world, client, node).await?),
            false => Connection::Resp(
                clients::Session::connect(World::client_address(node), world.patience()).await?,
            ),
        };
        Some(Session { connection, recorder: Recorder::new(node) })
    }

    /// Returns the selected keyspace.
    pub(super) fn keyspace(&self) -> u8 {
        self.recorder.keyspace()
    }

    /// Sends a pipeline. Returns `None` if the connection has ended.
    pub(super) async fn exchange(
        &mut self,
        world: &World,
        commands: &[Command],
    ) -> Option<Vec<Reply>> {
        let sent = self.recorder.begin(commands);
        let replies = match &mut self.connection {
            Connection::Resp(session) => session.exchange(commands).await.ok(),
            Connection::Typed(connection) => connection.exchange(world, commands).await,
        };
        replies.inspect(|replies| self.recorder.end(sent, replies))
    }
}
