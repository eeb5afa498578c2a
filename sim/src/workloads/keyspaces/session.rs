//! The connection of a client of the keyspace workloads.

use evenkeel_wire::reply::Reply;

use crate::environment::fault::NodeIndex;
use crate::reports::keyspace::Origin;
use crate::scenarios::plan::NamedWorkload;
use crate::simulation::World;
use crate::workloads::requests::Command;
use crate::workloads::typed::commands::TypedConnection;
use crate::workloads::{auxiliary, clients};

pub(super) struct Session {
    connection: Connection,
    origin: Origin,
}

#[expect(clippy::large_enum_variant, reason = "a client has only one")]
enum Connection {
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
        let connection = match is_typed(world, workload, client) {
            true => Connection::Typed(TypedConnection::connect(world, client, node).await?),
            false => Connection::Resp(auxiliary::connect(world, node).await?),
        };
        Some(Session {
            connection,
            origin: Origin { client, node, keyspace: 0, level: String::new() },
        })
    }

    /// Returns the selected keyspace.
    pub(super) fn keyspace(&self) -> u8 {
        self.origin.keyspace
    }

    /// Sends a pipeline. Returns `None` if the connection has ended.
    pub(super) async fn exchange(
        &mut self,
        world: &World,
        commands: &[Command],
    ) -> Option<Vec<Reply>> {
        let setting = match &commands[0][..] {
            [name, value] if name == b"SELECT" || name == b"CONSISTENCY" => {
                str::from_utf8(value).ok()
            }
            _ => None,
        };
        let traced = if setting.is_some() { &[] } else { commands };
        let sent = world.keyspace_trace.borrow_mut().begin(&self.origin, traced);
        let replies = match &mut self.connection {
            Connection::Resp(session) => session.exchange(commands).await.ok(),
            Connection::Typed(connection) => connection.exchange(world, commands).await,
        };
        world.keyspace_trace.borrow_mut().end(sent, replies.as_deref().unwrap_or_default());
        if let Some(value) = setting.filter(|_| replies.as_deref() == Some(&[Reply::OK])) {
            match value.parse() {
                Ok(keyspace) => self.origin.keyspace = keyspace,
                Err(_) => value.clone_into(&mut self.origin.level),
            }
        }
        replies
    }
}
