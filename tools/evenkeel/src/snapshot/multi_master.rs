//! Reads a multi-master keyspace for a backup, with `SCAN`, `VGET` and `DUMP` at the level `quorum`.
//!
//! Such a keyspace has no log to take a snapshot of, so each key is read at its own point in time.

use bytes::Bytes;
use evenkeel_client::snapshot::SnapshotClient;
use evenkeel_client::{Client, ClientError};
pub(super) use evenkeel_gateway::backup::is_multi_master;
use evenkeel_gateway::backup::{Dump, SCAN_COUNT};
use evenkeel_node::command::scan;
use evenkeel_wire::backup::Sibling;
use evenkeel_wire::error::ErrorKind;
use evenkeel_wire::reply::Reply;

/// A scan of a keyspace through one node.
pub(super) struct Scan {
    client: Client,
    keyspace: String,
    is_scan_disabled: bool,
}

impl Scan {
    pub(super) async fn begin(
        cluster: &mut SnapshotClient,
        keyspace: &str,
    ) -> Result<Scan, ClientError> {
        let mut client = cluster.take_connection().await?;
        select(&mut client, keyspace).await?;
        Ok(Scan { client, keyspace: keyspace.to_owned(), is_scan_disabled: false })
    }

    /// Returns the next cursor and a page of keys.
    pub(super) async fn page(&mut self, cursor: u64) -> Result<(u64, Vec<Bytes>), ClientError> {
        let cursor = cursor.to_string();
        let reply = loop {
            // The first form also works if the firewall has disabled `SCAN`.
            let words: &[&[u8]] = match self.is_scan_disabled {
                true => &[
                    b"EVENKEEL",
                    b"KEYSPACE",
                    b"SCAN",
                    self.keyspace.as_bytes(),
                    cursor.as_bytes(),
                ],
                false => &[b"SCAN", cursor.as_bytes(), b"COUNT", SCAN_COUNT],
            };
            match self.client.ask_paced(words).await {
                Err(ClientError::Server(text))
                    if text.starts_with("NOPERM") && !self.is_scan_disabled =>
                {
                    self.is_scan_disabled = true;
                }
                reply => break reply?,
            }
        };
        let (next, keys) = scan::parts(reply).ok_or_else(unexpected_reply)?;
        let keys: Option<Vec<Bytes>> = keys.iter().map(|key| bulk(key).map(Bytes::from)).collect();
        Ok((next, keys.ok_or_else(unexpected_reply)?))
    }

    /// Returns the siblings of each key, oldest first, and the collections among the keys.
    pub(super) async fn siblings(
        &mut self,
        keys: &[Bytes],
    ) -> Result<(Vec<Vec<Sibling>>, Vec<Dump>), ClientError> {
        let words: Vec<[&[u8]; 3]> = keys.iter().map(|key| read_command(key)).collect();
        let commands: Vec<&[&[u8]]> = words.iter().map(|words| &words[..]).collect();
        let mut siblings = Vec::new();
        let mut collections = Vec::new();
        for (key, reply) in keys.iter().zip(self.client.paced_pipeline(&commands).await?) {
            siblings.push(match reply {
                _ if reply.error_kind() == Some(ErrorKind::WrongType) => {
                    collections.push(key);
                    Vec::new()
                }
                Reply::Error(text) => return Err(ClientError::Server(text)),
                reply => parse_siblings(&reply).ok_or_else(unexpected_reply)?.1,
            });
        }
        Ok((siblings, self.dumps(&collections).await?))
    }

    async fn dumps(&mut self, keys: &[&Bytes]) -> Result<Vec<Dump>, ClientError> {
        let words: Vec<[&[u8]; 2]> =
            keys.iter().flat_map(|key| [[b"DUMP", &key[..]], [b"PEXPIRETIME", &key[..]]]).collect();
        let commands: Vec<&[&[u8]]> = words.iter().map(|words| &words[..]).collect();
        let mut replies = self.client.paced_pipeline(&commands).await?.into_iter();
        let mut next = || match replies.next().ok_or_else(unexpected_reply)? {
            Reply::Error(text) => Err(ClientError::Server(text)),
            reply => Ok(reply),
        };
        let mut dumps = Vec::new();
        for key in keys {
            dumps.extend(Dump::new(key, next()?, &next()?));
        }
        Ok(dumps)
    }
}

/// Makes a connection use a multi-master keyspace at the level `quorum`.
pub(super) async fn select(client: &mut Client, keyspace: &str) -> Result<(), ClientError> {
    client.ask(&[b"SELECT", keyspace.as_bytes()]).await?;
    client.ask(&[b"CONSISTENCY", b"quorum"]).await.map(drop)
}

/// Returns the command whose reply `parse_siblings` reads.
pub(super) fn read_command(key: &[u8]) -> [&[u8]; 3] {
    [b"VGET", key, b"DETAILS"]
}

/// Returns the causal context and the siblings, oldest first.
pub(super) fn parse_siblings(reply: &Reply) -> Option<(Vec<u8>, Vec<Sibling>)> {
    let [context, Reply::Array(siblings)] = elements(reply)? else { return None };
    let sibling = |reply| match elements(reply)? {
        [Reply::Null, _, _] => Some(Sibling::DELETED),
        [value, _, Reply::Integer(expiry)] => Some(Sibling {
            value: bulk(value)?,
            expires_at_ms: u64::try_from(*expiry).unwrap_or(0),
        }),
        _ => None,
    };
    Some((bulk(context)?, siblings.iter().rev().map(sibling).collect::<Option<_>>()?))
}

fn elements(reply: &Reply) -> Option<&[Reply]> {
    if let Reply::Array(elements) = reply { Some(elements) } else { None }
}

fn bulk(reply: &Reply) -> Option<Vec<u8>> {
    if let Reply::Bulk(bytes) = reply { Some(bytes.to_vec()) } else { None }
}

fn unexpected_reply() -> ClientError {
    ClientError::Server("ERR unexpected reply: the node runs an incompatible release".to_owned())
}
