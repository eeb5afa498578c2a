//! Runs the node on a thread of its own, and passes requests to it.
//!
//! **Invariant.** `Handle::ended` completes only when the directory is unlocked, or when the node has failed.

use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use evenkeel_node::api::{KEYSPACE_DEFAULT, PipelineOrder};
use evenkeel_node::command::{OwnedInvocation, Statement};
use evenkeel_node::config::NodeConfig;
use evenkeel_node::node::Node;
use evenkeel_runtime as runtime;
use evenkeel_wire::reply::Reply;
use futures_channel::{mpsc, oneshot};
use futures_util::StreamExt;
use futures_util::future::{Either, FutureExt, Shared, select};
use tokio::sync::Semaphore;

use crate::{Error, ErrorKind, Options, Result, directory};

/// The node works on requests of this many units at once, and the others wait. A request is one unit, and one more for
/// each `UNIT_SIZE` bytes.
const UNIT_COUNT_MAX: usize = 1024;
const UNIT_SIZE: usize = 8 * 1024;
/// As much as the main thread of a server has.
const STACK_SIZE: usize = 8 << 20;
const START_POLL_PAUSE: Duration = Duration::from_millis(5);

/// The commands of one request, which take effect together.
pub(crate) enum Work {
    Command(OwnedInvocation),
    Transaction(Vec<Statement>),
}

struct Settings {
    dir: PathBuf,
    config: NodeConfig,
    file_count_max: usize,
}

struct Request {
    work: Work,
    /// The bytes of its keys and values.
    size: usize,
    reply: oneshot::Sender<Reply>,
}

/// The node stops when this is closed or dropped.
pub(crate) struct Handle {
    requests: mpsc::UnboundedSender<Request>,
    /// Gives the reason of a failure. It is cancelled after a clean stop.
    ended: Shared<oneshot::Receiver<Error>>,
}

impl Handle {
    pub(crate) async fn start(dir: &Path, options: &Options) -> Result<Handle> {
        let config = options.node_config()?;
        let settings =
            Settings { dir: dir.to_owned(), config, file_count_max: options.file_count_max };
        let (requests, received) = mpsc::unbounded();
        let (on_start, started) = oneshot::channel();
        let (on_end, ended) = oneshot::channel();
        let thread =
            std::thread::Builder::new().name("evenkeel-db".to_owned()).stack_size(STACK_SIZE);
        thread.spawn(move || run(settings, received, on_start, on_end)).map_err(|error| {
            Error::new(ErrorKind::Io, format!("cannot start a thread: {error}"))
        })?;
        let ended = ended.shared();
        let ready = wait(started, &ended).await;
        ready.map(|()| Handle { requests, ended })
    }

    /// Returns the reply, unless it is an error.
    pub(crate) async fn request(&self, work: Work, size: usize) -> Result<Reply> {
        let (reply, replied) = oneshot::channel();
        // A request that is dropped gets the reason from `ended`.
        if self.ended.peek().is_none() {
            let _unless_closed = self.requests.unbounded_send(Request { work, size, reply });
        }
        wait(replied, &self.ended).await?.into_result().map_err(|error| Error::of_request(&error))
    }

    /// Finishes the requests that were sent, and stops the node.
    pub(crate) async fn close(&self) -> Result<()> {
        self.requests.close_channel();
        self.ended.clone().await.map_or(Ok(()), Err)
    }
}

impl Drop for Handle {
    /// Waits, so that the directory can be opened again at once.
    fn drop(&mut self) {
        let _nobody_to_tell = pollster::block_on(self.close());
    }
}

/// Waits for a value from the node, or for the reason why there will be none.
async fn wait<T>(
    receiver: oneshot::Receiver<T>,
    ended: &Shared<oneshot::Receiver<Error>>,
) -> Result<T> {
    let reason = match select(receiver, ended.clone()).await {
        Either::Left((Ok(value), _)) => return Ok(value),
        Either::Left((Err(_), ended)) => ended.await,
        Either::Right((reason, mut receiver)) => match receiver.try_recv() {
            Ok(Some(value)) => return Ok(value),
            _ => reason,
        },
    };
    Err(reason.unwrap_or_else(|_| Error::new(ErrorKind::Closed, "the database is closed")))
}

/// The body of the thread.
fn run(
    settings: Settings,
    requests: mpsc::UnboundedReceiver<Request>,
    on_start: oneshot::Sender<()>,
    on_end: oneshot::Sender<Error>,
) {
    let on_end = Rc::new(std::cell::Cell::new(Some(on_end)));
    let end = {
        let on_end = Rc::clone(&on_end);
        move |error: Error| drop(on_end.take().map(|sender| sender.send(error)))
    };
    let fail = end.clone();
    runtime::process::contain_failures(move |reason| fail(Error::new(ErrorKind::Failed, reason)));
    let result = runtime::try_block_on(async {
        // As a task, so that its panic is contained too.
        let task = runtime::spawn(async move {
            let node = Box::pin(start(settings)).await?;
            if on_start.send(()).is_ok() {
                serve(&node, requests).await;
            }
            if !node.stop().await {
                runtime::process::fail_now(
                    "the disk did not answer while the log was closed".to_owned(),
                );
            }
            Ok(())
        });
        task.await.expect("nothing aborts the task")
    });
    match result {
        Ok(Ok(())) => drop(on_end.take()),
        Ok(Err(error)) => end(error),
        Err(error) => {
            end(Error::new(ErrorKind::Io, format!("cannot start an event loop: {error}")))
        }
    }
}

/// Returns once every shard serves.
async fn start(Settings { dir, config, file_count_max }: Settings) -> Result<Rc<Node>> {
    let node = directory::start_node(&dir, config, file_count_max).await?;
    loop {
        if let count @ 1.. = node.status().shards_in_repair {
            let message = format!(
                "the index of {count} shards is corrupt: keep the directory, and run `evenkeel export` on it"
            );
            return Err(Error::new(ErrorKind::Corrupt, message));
        }
        let counted =
            node.parse_and_invoke(KEYSPACE_DEFAULT, &[b"DBSIZE"], &PipelineOrder::default());
        if let Ok(Reply::Integer(_)) =
            runtime::timeout(Duration::from_secs(1), counted.reply()).await
        {
            return Ok(node);
        }
        runtime::sleep(START_POLL_PAUSE).await;
    }
}

/// Returns when the channel is closed and all of its requests have a reply.
async fn serve(node: &Rc<Node>, mut requests: mpsc::UnboundedReceiver<Request>) {
    let units = Arc::new(Semaphore::new(UNIT_COUNT_MAX));
    let acquire =
        |count: usize| Arc::clone(&units).acquire_many_owned(count.min(UNIT_COUNT_MAX) as u32);
    while let Some(Request { work, size, reply }) = requests.next().await {
        let permit = acquire(1 + size / UNIT_SIZE).await;
        let order = PipelineOrder::default();
        let execution = match work {
            Work::Command(command) => node.invoke(KEYSPACE_DEFAULT, &command.borrowed(), &order),
            Work::Transaction(statements) => {
                node.start_transaction(KEYSPACE_DEFAULT, statements, &[], &order)
            }
        };
        drop(runtime::spawn(async move {
            let _unless_abandoned = reply.send(execution.reply().await);
            drop(permit);
        }));
    }
    let _all = acquire(UNIT_COUNT_MAX).await;
}
