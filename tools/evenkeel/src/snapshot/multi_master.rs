//! Reads a multi-master keyspace for a backup, with `SCAN` and `VGET` at the level `quorum`.
//!
//! Such a keyspace has no log to take a snapshot of, so each key is read at its own point in time.

use evenkeel_client::snapshot::SnapshotClient;
use evenkeel_client::{Client, ClientError};
use evenkeel_node::api::Mode;
use evenkeel_wire::backup::{BODY_SIZE_MAX, ENTRY_OVERHEAD, Entry, Keyspace, PartBuilder, Sibling};
use evenkeel_wire::reply::Reply;

/// The `COUNT` of each `SCAN`. The siblings of that many keys are in memory together.
const PAGE_KEY_COUNT: &[u8] = b"128";
/// Maximum size of a key with its encoded siblings, in bytes. The margin is for the part's fields.
const RECORD_SIZE_MAX: usize = BODY_SIZE_MAX - 2 * ENTRY_OVERHEAD;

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
            append(&mut parts, key, &visible(siblings, now_ms))?;
        }
        Ok(Some(parts))
    }
}

/// Returns whether a keyspace is multi-master.
pub(super) fn is_multi_master(keyspace: &Keyspace) -> bool {
    keyspace.replication == Mode::MultiMaster.name()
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

/// Returns the siblings that determine the replies to `GET` and `VGET`: the live ones, followed by
/// a delete if the latest sibling is not live. Returns none if no sibling is live.
pub(super) fn visible(mut siblings: Vec<Sibling>, now_ms: u64) -> Vec<Sibling> {
    let is_hidden = siblings.last().is_some_and(|latest| !latest.is_live(now_ms));
    siblings.retain(|sibling| sibling.is_live(now_ms));
    if is_hidden && !siblings.is_empty() {
        siblings.push(Sibling::DELETED);
    }
    siblings
}

/// Appends a key to the last part, or to a new one if that is full. The entry expires with the
/// last of its siblings.
fn append(
    parts: &mut Vec<PartBuilder>,
    key: &[u8],
    siblings: &[Sibling],
) -> Result<(), ClientError> {
    let expiries = siblings.iter().map(|sibling| sibling.expires_at_ms);
    let Some(expires_at_ms) = expiries.max_by_key(|&at_ms| (at_ms == 0, at_ms)) else {
        return Ok(());
    };
    let value = Sibling::encode_all(siblings);
    if RECORD_SIZE_MAX < key.len() + value.len() {
        return Err(ClientError::Server(format!(
            "ERR the siblings of `{}` exceed {RECORD_SIZE_MAX} bytes: resolve them with VSET",
            key.escape_ascii()
        )));
    }
    let last = parts.pop_if(|part| part.has_space(key.len(), value.len()));
    let mut part = last.unwrap_or_else(|| PartBuilder::new(0));
    part.push(&Entry { key, value: &value, expires_at_ms });
    parts.push(part);
    Ok(())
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
