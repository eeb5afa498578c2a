//! Reads a multi-master keyspace for a backup, with `SCAN` and `VGET` at the level `quorum`.
//!
//! Such a keyspace has no log to take a snapshot of, so each key is read at its own point in time.

use evenkeel_client::snapshot::SnapshotClient;
use evenkeel_client::{Client, ClientError};
use evenkeel_node::api::Mode;
use evenkeel_wire::backup::{Keyspace, PartBuilder, SIBLINGS_SIZE_MAX, Sibling};
use evenkeel_wire::reply::Reply;

/// The `COUNT` of each `SCAN`. The siblings of that many keys are in memory together.
const PAGE_KEY_COUNT: &[u8] = b"128";

/// A scan of a keyspace through one node.
pub(super) struct Scan {
    client: Client,
    /// `None` after the last page.
    cursor: Option<Vec<u8>>,
}

impl Scan {
    /// Starts a scan. Consecutive values of `attempt` use different nodes.
    pub(super) async fn begin(
        cluster: &SnapshotClient,
        keyspace: &str,
        attempt: usize,
    ) -> Result<Scan, ClientError> {
        let nodes = cluster.nodes();
        let mut client = cluster.connect(nodes[attempt % nodes.len()]).await?;
        select(&mut client, keyspace).await?;
        Ok(Scan { client, cursor: Some(b"0".to_vec()) })
    }

    /// Returns the next keys, or `None` at the end of the keyspace.
    pub(super) async fn next_keys(&mut self) -> Result<Option<Vec<Vec<u8>>>, ClientError> {
        while let Some(cursor) = &self.cursor {
            let reply = self.client.ask(&[b"SCAN", cursor, b"COUNT", PAGE_KEY_COUNT]).await?;
            let Some([Reply::Bulk(cursor), Reply::Array(keys)]) = elements(&reply) else {
                return Err(unexpected_reply());
            };
            self.cursor = Some(cursor.to_vec()).filter(|cursor| cursor != b"0");
            let keys: Option<Vec<Vec<u8>>> = keys.iter().map(bulk).collect();
            if let keys @ [_, ..] = &keys.ok_or_else(unexpected_reply)?[..] {
                return Ok(Some(keys.to_vec()));
            }
        }
        Ok(None)
    }

    /// Returns the next keys with their siblings as parts of shard 0, or `None` at the end of the
    /// keyspace. Keys without a live sibling at `now_ms` are left out.
    pub(super) async fn next_parts(
        &mut self,
        now_ms: u64,
    ) -> Result<Option<Vec<PartBuilder>>, ClientError> {
        let Some(keys) = self.next_keys().await? else { return Ok(None) };
        let words: Vec<[&[u8]; 3]> = keys.iter().map(|key| read_command(key)).collect();
        let commands: Vec<&[&[u8]]> = words.iter().map(|words| &words[..]).collect();
        let mut parts = Vec::new();
        for (key, reply) in keys.iter().zip(self.client.pipeline(&commands).await?) {
            if let Reply::Error(text) = reply {
                return Err(ClientError::Server(text));
            }
            let (_, siblings) = parse_siblings(&reply).ok_or_else(unexpected_reply)?;
            if !Sibling::append_key(&mut parts, key, &Sibling::visible(siblings, now_ms)) {
                return Err(ClientError::Server(format!(
                    "ERR the siblings of `{}` exceed {SIBLINGS_SIZE_MAX} bytes: resolve them with VSET",
                    key.escape_ascii()
                )));
            }
        }
        Ok(Some(parts))
    }
}

/// Returns whether a keyspace is multi-master.
pub(super) fn is_multi_master(keyspace: &Keyspace) -> bool {
    keyspace.mode() == Mode::MultiMaster.name()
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
