//! Threads that read and write accepted sockets, and run their TLS. Only bytes cross to the node's thread.

use std::future::poll_fn;
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use std::{io, thread};

use bytes::BytesMut;
use tokio::sync::{mpsc, oneshot};

use self::pipe::{Pipe, Queues};
pub(super) use self::pipe::{PipeReader, PipeWriter};
use self::relay::Relay;
use crate::net::TcpStream;
use crate::tls::{Accepted, Acceptor};
use crate::{Either, IO_THREAD_PREFIX, Task, block_on, either, sleep, spawn, timeout};

mod pipe;
mod relay;
mod wake_queue;

const CLOSE_POLL_INTERVAL: Duration = Duration::from_millis(1);

/// Dropping this ends the threads, and closes their sockets.
#[derive(Debug, Default)]
pub struct IoThreads(Vec<IoThread>);

#[derive(Debug)]
struct IoThread {
    jobs: mpsc::UnboundedSender<Job>,
    queues: Arc<Queues>,
    /// Each open socket has a reference.
    sockets: Arc<()>,
    wake_task: Task<()>,
}

/// The result is the first input of a client that does not use TLS.
type Handshake = (Acceptor, oneshot::Sender<io::Result<Option<BytesMut>>>);

struct Job {
    socket: std::net::TcpStream,
    peer: SocketAddr,
    handshake: Option<Handshake>,
    pipe: Arc<Pipe>,
    counted: Arc<()>,
}

impl IoThreads {
    /// Starts this many threads. With none, sockets stay on the caller's thread.
    pub fn start(count: usize) -> io::Result<IoThreads> {
        (0..count).map(IoThread::start).collect::<Result<_, _>>().map(IoThreads)
    }

    pub fn count(&self) -> usize {
        self.0.len()
    }

    /// Moves a plain stream to the thread with the fewest sockets.
    pub fn adopt(&self, stream: TcpStream) -> io::Result<TcpStream> {
        self.submit(stream, None)
    }

    /// Like `adopt`, followed by `Acceptor::accept` on that thread.
    pub async fn accept(&self, acceptor: Acceptor, stream: TcpStream) -> io::Result<Accepted> {
        if self.0.is_empty() {
            return acceptor.accept(stream).await;
        }
        let (sender, result) = oneshot::channel();
        let stream = self.submit(stream, Some((acceptor, sender)))?;
        Ok(match result.await.map_err(|_| io::ErrorKind::ConnectionAborted)?? {
            None => Accepted::Tls(stream),
            Some(first) => Accepted::Plain(stream, first),
        })
    }

    /// Waits up to `time_max` for all sockets to be closed, which follows their last write.
    pub async fn wait_until_closed(&self, time_max: Duration) {
        let closed = async {
            while self.0.iter().any(|it| 1 < Arc::strong_count(&it.sockets)) {
                sleep(CLOSE_POLL_INTERVAL).await;
            }
        };
        let _elapsed = timeout(time_max, closed).await;
    }

    fn submit(&self, stream: TcpStream, handshake: Option<Handshake>) -> io::Result<TcpStream> {
        let Some(thread) = self.0.iter().min_by_key(|it| Arc::strong_count(&it.sockets)) else {
            return Ok(stream);
        };
        let local = stream.local_addr()?;
        let (socket, peer) = stream.into_plain()?;
        let (pipe, reader, writer) = Pipe::open(&thread.queues);
        let counted = Arc::clone(&thread.sockets);
        let job = Job { socket: socket.into_std()?, peer, handshake, pipe, counted };
        thread.jobs.send(job).map_err(|_| io::Error::other("the I/O thread has ended"))?;
        Ok(TcpStream::from_pipe((reader, writer, local), peer))
    }
}

impl IoThread {
    fn start(number: usize) -> io::Result<IoThread> {
        let (jobs, mut received) = mpsc::unbounded_channel::<Job>();
        let queues = Arc::<Queues>::default();
        let [on_io, on_node] = [(); 2].map(|()| Arc::clone(&queues));
        thread::Builder::new().name(format!("{IO_THREAD_PREFIX}{number}")).spawn(move || {
            block_on(async {
                drop(spawn(poll_fn(move |context| on_io.poll_on_io_thread(context))));
                let relay = Rc::new(Relay::new());
                while let Some(job) = received.recv().await {
                    drop(spawn(job.run(Rc::clone(&relay))));
                }
            });
        })?;
        let wake_task = spawn(poll_fn(move |context| on_node.poll_on_node(context)));
        Ok(IoThread { jobs, queues, sockets: Arc::default(), wake_task })
    }
}

impl Drop for IoThread {
    fn drop(&mut self) {
        self.wake_task.abort();
    }
}

impl Job {
    async fn run(self, relay: Rc<Relay>) {
        let Job { socket, peer, handshake, pipe, counted: _counted } = self;
        let stream = match tokio::net::TcpStream::from_std(socket) {
            Ok(socket) => TcpStream::from_plain(socket, peer),
            Err(error) => {
                pipe.end_output(error.kind());
                return pipe.end_input(Err(error));
            }
        };
        let stream = match handshake {
            // Boxed, because the state of a handshake is larger than that of a connection.
            Some(handshake) => Box::pin(run_handshake(stream, handshake)).await,
            None => Some(stream),
        };
        if let Some(stream) = stream {
            relay.run(stream, &pipe).await;
        }
    }
}

/// It ends early if the node no longer waits for it.
async fn run_handshake(stream: TcpStream, (acceptor, mut sender): Handshake) -> Option<TcpStream> {
    let (stream, result) = match either(acceptor.accept(stream), sender.closed()).await {
        Either::Left(Ok(Accepted::Tls(stream))) => (Some(stream), Ok(None)),
        Either::Left(Ok(Accepted::Plain(stream, first))) => (Some(stream), Ok(Some(first))),
        Either::Left(Err(error)) => (None, Err(error)),
        Either::Right(()) => return None,
    };
    sender.send(result).ok().and(stream)
}
