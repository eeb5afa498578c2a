//! A port whose connections go to several threads in turn.
//!
//! `SO_REUSEPORT` would spread a small connection pool unevenly, and let a second process take part of the clients.

use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::Duration;

use tokio::sync::{mpsc, oneshot};

use super::{Incoming, WAITING_COUNT_MAX, lock};
use crate::production::net::{TcpListener, bind_socket};
use crate::{block_on, either, sleep};

/// The pause after a failed `accept`, and while no listener takes a connection.
const RETRY_PAUSE: Duration = Duration::from_millis(10);

/// A thread of its own accepts the connections, so that none waits for a listener that is busy. Dropping this closes
/// the port.
#[derive(Debug)]
pub struct SharedPort {
    address: SocketAddr,
    listeners: Arc<Mutex<Listeners>>,
    _closes_on_drop: oneshot::Sender<()>,
}

#[derive(Debug, Default)]
struct Listeners {
    senders: Vec<mpsc::Sender<Incoming>>,
    next: usize,
}

impl SharedPort {
    /// Like `TcpListener::bind`, followed by `limit_unsent`.
    ///
    /// # Errors
    /// The address cannot be bound, or the thread cannot be started.
    pub fn bind(address: SocketAddr, unsent_size_max: u32) -> io::Result<SharedPort> {
        let socket = bind_socket(address)?;
        if let Err(error) = socket.set_tcp_notsent_lowat(unsent_size_max) {
            tracing::warn!(%address, %error, "cannot limit the unsent bytes in the kernel");
        }
        let socket = std::net::TcpListener::from(socket);
        let address = socket.local_addr()?;

        let listeners = Arc::<Mutex<Listeners>>::default();
        let shared = Arc::clone(&listeners);
        let (closes_on_drop, closed) = oneshot::channel();
        let run = move || block_on(async { either(closed, accept_all(socket, &shared)).await });
        thread::Builder::new().name("acceptor".to_owned()).spawn(run)?;
        Ok(SharedPort { address, listeners, _closes_on_drop: closes_on_drop })
    }

    /// Returns a listener that gets its share of the connections until it is dropped.
    pub fn listen(&self) -> TcpListener {
        let (sender, receiver) = mpsc::channel(WAITING_COUNT_MAX);
        lock(&self.listeners).senders.push(sender);
        TcpListener::from_queue(receiver, self.address)
    }
}

async fn accept_all(socket: std::net::TcpListener, listeners: &Mutex<Listeners>) {
    let socket = match tokio::net::TcpListener::from_std(socket) {
        Ok(socket) => socket,
        Err(error) => crate::process::fail_now(format!("cannot poll a listening socket: {error}")),
    };

    loop {
        let accepted = socket.accept().await;
        let mut waiting = match accepted.and_then(|(stream, peer)| Ok((stream.into_std()?, peer))) {
            Ok((stream, peer)) => Incoming::Socket(stream, peer),
            Err(error) => {
                tracing::warn!(%error, "cannot accept a connection");
                sleep(10 * RETRY_PAUSE).await;
                continue;
            }
        };
        while let Some(refused) = pass_on(listeners, waiting) {
            waiting = refused;
            sleep(RETRY_PAUSE).await;
        }
    }
}

/// Gives a connection to the next listener that has room. Returns it if none has.
fn pass_on(listeners: &Mutex<Listeners>, mut incoming: Incoming) -> Option<Incoming> {
    let Listeners { senders, next } = &mut *lock(listeners);
    senders.retain(|sender| !sender.is_closed());

    for _ in 0..senders.len() {
        *next = (*next + 1) % senders.len();
        match senders[*next].try_send(incoming) {
            Ok(()) => return None,
            Err(refusal) => incoming = refusal.into_inner(),
        }
    }
    Some(incoming)
}
