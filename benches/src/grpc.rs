//! Load generation over gRPC. Evenkeel and etcd get the same client; only the messages differ.
//!
//! Several clients share a connection with one request in flight each, as in etcd's own benchmark.

use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use tokio::task::LocalSet;
use tokio::time::timeout;

use self::channel::{Channel, Failed};
use self::service::Service;
use crate::clock;
use crate::error::BenchError;
use crate::load::{Operation, Place, Protocol, Share, Source, Verb, Window};
use crate::report::Tally;
use crate::resp::Outcome;
use crate::workload::{self, WorkloadArguments};

mod channel;
mod service;

/// Maximum number of clients that share a connection.
const CLIENTS_PER_CONNECTION: usize = 10;
const CONNECT_TIMEOUT: Duration = Duration::from_secs(30);
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);
/// How long to wait for outstanding responses at the end.
const DRAIN_NS: u64 = 2_000_000_000;

/// What the clients of one thread share.
struct Load<S> {
    service: Service,
    source: RefCell<S>,
    value: Bytes,
    window: Window,
    tally: RefCell<Tally>,
}

/// Checks that every etcd server accepts writes.
pub(crate) fn probe_etcd(place: &Place) -> bool {
    let put_all = async {
        for &address in &place.addresses {
            let channel = Channel::open(address, &place.security).await?;
            Service::Etcd.put(&channel, "probe".into(), "1".into()).await?;
        }
        Ok::<(), Failed>(())
    };
    matches!(block_on(async { timeout(PROBE_TIMEOUT, put_all).await }), Ok(Ok(Ok(()))))
}

/// Runs a closed loop of `share.connections` clients on this thread, until the window ends or the
/// source is exhausted.
pub(crate) fn drive(
    place: &Place,
    share: &Share,
    workload: &WorkloadArguments,
    source: impl Source + 'static,
) -> Result<Tally, BenchError> {
    block_on(async {
        let (channels, service) = connect(place, share.connections).await?;
        let load = Rc::new(Load {
            service,
            source: RefCell::new(source),
            value: workload::value(workload.value_size).into(),
            window: share.window,
            tally: RefCell::new(Tally::new()),
        });
        let start = |channel: &Channel| {
            let load = Rc::clone(&load);
            let channel = channel.clone();
            tokio::task::spawn_local(async move { load.run_client(&channel).await })
        };
        let clients: Vec<_> = channels.iter().cycle().take(share.connections).map(start).collect();
        for client in clients {
            client.await.map_err(|error| BenchError::server("a gRPC client failed", error))??;
        }
        Ok(load.tally.replace(Tally::new()))
    })?
}

/// Opens the connections for `clients` clients, with at least one to each server.
async fn connect(place: &Place, clients: usize) -> Result<(Vec<Channel>, Service), BenchError> {
    let count = clients.div_ceil(CLIENTS_PER_CONNECTION).max(place.addresses.len());
    let mut channels = Vec::new();
    let mut service = Service::Etcd;
    for &address in place.addresses.iter().cycle().take(count) {
        let open = async {
            let channel = Channel::open(address, &place.security).await?;
            // This also finds a wrong port or token before the load starts.
            if channels.is_empty() && place.protocol == Protocol::Grpc {
                service = Service::of_keyspace(&channel, place.keyspace).await?;
            }
            Ok::<Channel, Failed>(channel)
        };
        let opened = timeout(CONNECT_TIMEOUT, open).await.unwrap_or_else(|late| Err(late.into()));
        let what = || format!("cannot use gRPC at {address}");
        channels.push(opened.map_err(|error| BenchError::server(what(), error))?);
    }
    Ok((channels, service))
}

impl<S: Source> Load<S> {
    /// Runs one client, with one request in flight at a time. Fails if its connection is lost.
    async fn run_client(&self, channel: &Channel) -> Result<(), BenchError> {
        let Window { begin_ns, end_ns } = self.window;
        let left_ns = end_ns.saturating_add(DRAIN_NS).saturating_sub(clock::now_ns());
        let mut since_ns = 0;
        let requests = async {
            loop {
                since_ns = clock::now_ns();
                let next = self.source.borrow_mut().next(0).filter(|_| since_ns < end_ns);
                let Some(operation) = next else { return Ok(()) };
                let outcome = self.ask(channel, operation).await;
                let now = clock::now_ns();
                let mut tally = self.tally.borrow_mut();
                if (begin_ns..end_ns).contains(&now) {
                    let known = *outcome.as_ref().unwrap_or(&Outcome::Refused);
                    tally.landed(&operation, known, now - since_ns, now);
                }
                let Err(error) = outcome else { continue };
                if error.downcast_ref::<h2::Error>().is_some_and(|it| !it.is_reset()) {
                    return Err(BenchError::server("lost a gRPC connection", error));
                }
                tally.refusal.get_or_insert(error.to_string());
            }
        };
        let ended = timeout(Duration::from_nanos(left_ns), requests).await;
        ended.unwrap_or_else(|_| {
            self.tally.borrow_mut().unanswered(clock::now_ns() - since_ns);
            Ok(())
        })
    }

    async fn ask(&self, channel: &Channel, operation: Operation) -> Result<Outcome, Failed> {
        let key = Bytes::copy_from_slice(&workload::key(operation.verb, operation.key));
        match operation.verb {
            Verb::Set => {
                self.service.put(channel, key, self.value.clone()).await.map(|()| Outcome::Done)
            }
            Verb::Get => {
                let found = self.service.get(channel, key).await?;
                Ok(if found { Outcome::Done } else { Outcome::Miss })
            }
            Verb::Increment | Verb::Expire => Err("the gRPC load has only gets and puts".into()),
        }
    }
}

fn block_on<T>(work: impl Future<Output = T>) -> Result<T, BenchError> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let runtime = runtime.map_err(|error| BenchError::server("cannot start a runtime", error))?;
    Ok(LocalSet::new().block_on(&runtime, work))
}
