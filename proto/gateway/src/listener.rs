//! Accepts connections, enforces the connection limit, and drains connections at shutdown.

use std::net::SocketAddr;
use std::rc::Rc;
use std::time::Duration;

use evenkeel_runtime::net::{TcpListener, TcpStream};
use evenkeel_runtime::{Task, clock, next_tick, sleep, spawn};

use crate::clients::{Client, CloseReason};
use crate::connection;
use crate::limits::{ACCEPT_PAUSE, CLIENT_CHECK_INTERVAL};
use crate::service::Service;
use crate::shared::Shared;

/// The error for a client over the connection limit, as in Redis.
const TOO_MANY_CLIENTS: &[u8] = b"-ERR max number of clients reached\r\n";
/// Interval at which a shutdown checks whether all connections have closed.
const DRAIN_POLL_INTERVAL: Duration = Duration::from_millis(5);

/// Spawns the accept loop, which runs until it is aborted.
pub(crate) fn listen<S: Service>(shared: Rc<Shared<S>>, listener: TcpListener) -> Task<()> {
    spawn(async move {
        loop {
            match listener.accept().await {
                Ok((stream, address)) => admit(&shared, stream, address),
                Err(error) => {
                    tracing::warn!(%error, "cannot accept a connection");
                    sleep(ACCEPT_PAUSE).await;
                }
            }
        }
    })
}

/// Spawns the task that periodically checks for idle and stalled clients. It runs until it is
/// aborted.
pub(crate) fn spawn_client_checks<S: Service>(shared: Rc<Shared<S>>) -> Task<()> {
    spawn(async move {
        loop {
            next_tick(CLIENT_CHECK_INTERVAL).await;
            shared.check_clients();
        }
    })
}

/// Closes every connection. Commands in flight have up to `Limits::stop_wait_max` to complete and
/// be answered.
pub(crate) async fn drain<S: Service>(shared: &Shared<S>) {
    shared.clients.for_each(|client| client.close(CloseReason::Stopping));
    let wait_us = shared.limits().stop_wait_max.as_micros() as u64;
    let deadline_us = clock::monotonic_us() + wait_us;
    while shared.clients.len() > 0 && clock::monotonic_us() < deadline_us {
        sleep(DRAIN_POLL_INTERVAL).await;
    }
    let left = shared.clients.len();
    if left > 0 {
        tracing::warn!(left, "shutdown timed out; closing connections with commands in flight");
        shared.clients.for_each(|client| client.close(CloseReason::Killed));
    }
}

fn admit<S: Service>(shared: &Rc<Shared<S>>, stream: TcpStream, address: SocketAddr) {
    if shared.limits().connection_count_max <= shared.clients.len() {
        shared.metrics.connections_rejected.add(1);
        // The error fits in a new socket's send buffer. If the write blocks anyway, give up after a
        // second.
        spawn(async move {
            let (_reader, mut writer) = stream.into_split();
            let reject = async {
                let _ignored = writer.write_all(TOO_MANY_CLIENTS).await;
                let _ignored = writer.shutdown().await;
            };
            let _timed_out = evenkeel_runtime::timeout(Duration::from_secs(1), reject).await;
        });
        return;
    }
    let local_address = stream.local_addr().unwrap_or(shared.listen);
    let client = shared.clients.insert(address, local_address, clock::monotonic_us());
    shared.metrics.connections_accepted.add(1);
    shared.metrics.connections_open.add(1);
    let guard = ConnectionGuard { shared: Rc::clone(shared), client };
    spawn(async move {
        connection::serve(Rc::clone(&guard.shared), Rc::clone(&guard.client), stream).await;
    });
}

/// Removes the client from the registry when its task ends, for whatever reason.
struct ConnectionGuard<S: Service> {
    shared: Rc<Shared<S>>,
    client: Rc<Client>,
}

impl<S: Service> Drop for ConnectionGuard<S> {
    fn drop(&mut self) {
        self.shared.clients.remove(self.client.id);
        self.shared.metrics.connections_open.subtract(1);
    }
}
