//! `get_or_fill`: reads a key of a cache, and computes its value under a lease if necessary.

use std::pin::pin;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use evenkeel_wire::reply::Reply;

use crate::blocking::BlockingClient;
use crate::cluster::ClusterClient;
use crate::{Client, ClientError};

/// One request waits this long, which is less than a reply may take.
const BLOCK_MS: u128 = 250;

/// The times of `get_or_fill`.
#[derive(Debug, Clone, Copy)]
#[non_exhaustive]
pub struct FillOptions {
    /// The TTL of a new value.
    pub ttl: Duration,
    /// A value that takes longer to compute is not stored. The default is 10 seconds.
    pub lease: Duration,
    /// A value is computed again this long before it expires, while other clients still get it. The default is 0.
    pub refresh: Duration,
    /// After waiting this long for other clients, the value is computed and not stored. The default is 30 seconds.
    pub wait: Duration,
}

impl FillOptions {
    /// Returns the defaults with this TTL.
    pub fn new(ttl: Duration) -> FillOptions {
        FillOptions {
            ttl,
            lease: Duration::from_secs(10),
            refresh: Duration::ZERO,
            wait: Duration::from_secs(30),
        }
    }
}

impl Client {
    /// Returns a key's value. If it is missing, one of all clients calls `compute`, and its result is stored unless
    /// the key was written or deleted meanwhile. The keyspace must not be multi-master.
    ///
    /// # Errors
    ///
    /// That of `compute`, or a `ClientError`. If the node refuses to store the value, it is still returned.
    pub async fn get_or_fill<E: From<ClientError>>(
        &mut self,
        key: &[u8],
        options: FillOptions,
        compute: impl AsyncFnOnce() -> Result<Vec<u8>, E>,
    ) -> Result<Vec<u8>, E> {
        get_or_fill(async |words| self.command(words).await, key, options, compute).await
    }
}

impl ClusterClient {
    /// See `Client::get_or_fill`.
    ///
    /// # Errors
    ///
    /// That of `compute`, or a `ClientError`.
    pub async fn get_or_fill<E: From<ClientError>>(
        &mut self,
        key: &[u8],
        options: FillOptions,
        compute: impl AsyncFnOnce() -> Result<Vec<u8>, E>,
    ) -> Result<Vec<u8>, E> {
        get_or_fill(async |words| self.command(words).await, key, options, compute).await
    }
}

impl BlockingClient {
    /// See `Client::get_or_fill`.
    ///
    /// # Errors
    ///
    /// That of `compute`, or a `ClientError`.
    pub fn get_or_fill<E: From<ClientError>>(
        &mut self,
        key: &[u8],
        options: FillOptions,
        compute: impl FnOnce() -> Result<Vec<u8>, E>,
    ) -> Result<Vec<u8>, E> {
        let result =
            pin!(get_or_fill(async |words| self.command(words), key, options, async || compute()));
        match result.poll(&mut Context::from_waker(Waker::noop())) {
            Poll::Ready(result) => result,
            Poll::Pending => unreachable!("each step blocks until it is done"),
        }
    }
}

async fn get_or_fill<E: From<ClientError>>(
    mut send: impl AsyncFnMut(&[&[u8]]) -> Result<Reply, ClientError>,
    key: &[u8],
    FillOptions { ttl, lease, refresh, wait }: FillOptions,
    compute: impl AsyncFnOnce() -> Result<Vec<u8>, E>,
) -> Result<Vec<u8>, E> {
    let [ttl, lease, refresh, block] = [
        ttl.as_millis().max(1),
        lease.as_millis(),
        refresh.as_millis(),
        wait.as_millis().min(BLOCK_MS),
    ]
    .map(|ms| ms.to_string().into_bytes());
    let mut ticket = None::<Vec<u8>>;
    for _ in 0..wait.as_millis().div_ceil(BLOCK_MS).max(1) {
        let mut words: Vec<&[u8]> =
            vec![b"GETLEASE", key, &lease, b"REFRESH", &refresh, b"BLOCK", &block];
        words.extend(ticket.iter().flat_map(|ticket| [b"TICKET", &ticket[..]]));
        match &send(&words).await? {
            Reply::Error(text) => return Err(ClientError::Server(text.clone()).into()),
            Reply::Array(parts) if let [_, _, Reply::Bulk(token), ..] = &parts[..] => {
                let result = compute().await;
                let sent = match &result {
                    Ok(value) => send(&[b"SETLEASE", key, token, value, b"PX", &ttl]).await,
                    Err(_) => send(&[b"DELLEASE", key, token]).await,
                };
                return result.and_then(|value| Ok(sent.map(|_| value)?));
            }
            Reply::Array(parts) if let [_, Reply::Bulk(value), ..] = &parts[..] => {
                return Ok(value.to_vec());
            }
            Reply::Array(parts) if let [_, _, _, Reply::Bulk(next)] = &parts[..] => {
                ticket = Some(next.to_vec());
            }
            _ => ticket = Some(b"0".to_vec()),
        }
    }
    compute().await
}
