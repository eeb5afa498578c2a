//! The scripts that were loaded through `listen.redis`, in the system keyspace.
//!
//! The key `scripts/XY` holds a `Bucket` with the scripts whose digest starts with `XY`. So clients
//! cannot fill the system keyspace with keys, and `SCRIPT FLUSH` need not delete any.
//!
//! **Invariant.** A bucket changes only by compare-and-set, and its generation never decreases.

use std::collections::BTreeSet;
use std::rc::Rc;

use bytes::Bytes;
use evenkeel_node::PlantedBug;
use evenkeel_node::api::{ItemCommand, ItemCondition, ItemReply};
use evenkeel_node::command::script::Source;
use evenkeel_node::node::Node;
use evenkeel_wire::error::{ErrorKind, RequestError};
use prost::Message;

/// Sizes in hexadecimal digits.
const DIGEST_SIZE: usize = 40;
const PREFIX_SIZE: usize = 2;
/// Above this many bytes, a bucket loses its oldest scripts. Three of the largest size fit.
const BUCKET_SIZE_MAX: usize = 800 * 1024;
/// An attempt fails only if another script was added to the same bucket.
const ATTEMPT_COUNT_MAX: usize = 32;

#[derive(Message)]
struct Bucket {
    /// The scripts are void once the cluster has a later generation.
    #[prost(uint64, tag = "1")]
    generation: u64,
    /// Oldest first.
    #[prost(message, repeated, tag = "2")]
    scripts: Vec<Script>,
}

#[derive(Message)]
struct Script {
    #[prost(bytes = "bytes", tag = "1")]
    digest: Bytes,
    #[prost(bytes = "bytes", tag = "2")]
    text: Bytes,
}

/// Returns a digest in lower case, if it is well formed.
pub(super) fn parse_digest(text: &[u8]) -> Option<Bytes> {
    (text.len() == DIGEST_SIZE && text.iter().all(u8::is_ascii_hexdigit))
        .then(|| text.to_ascii_lowercase().into())
}

pub(super) fn generation(node: &Node) -> u64 {
    node.with_redis_state(|state| state.script_generation)
}

pub(super) async fn add(node: &Rc<Node>, source: &Source) -> Result<(), RequestError> {
    // With an outdated map, the script would join a generation that has been flushed.
    node.confirm_redis_state().await?;
    for _ in 0..ATTEMPT_COUNT_MAX {
        let (mut bucket, mut condition) = read(node, &source.digest).await?;
        if bucket.scripts.iter().any(|script| script.digest == source.digest) {
            return Ok(());
        }
        bucket.push(source);
        if PlantedBug::ScriptBucketOverwritten.is_planted() {
            condition = ItemCondition::Always;
        }
        let (key, value) = (key_of(&source.digest), bucket.encode_to_vec().into());
        let put = ItemCommand::Put { key, value, ttl_ms: None, condition };
        if let ItemReply::Written { .. } = node.execute_system_item(put).await? {
            return Ok(());
        }
    }
    Err(ErrorKind::TryAgain.error("too many scripts are being loaded at once"))
}

/// Passes each of these scripts that exists to `found`.
pub(super) async fn find(
    node: &Rc<Node>,
    digests: &BTreeSet<Bytes>,
    mut found: impl FnMut(&Source),
) -> Result<(), RequestError> {
    for prefix in BTreeSet::from_iter(digests.iter().map(|digest| &digest[..PREFIX_SIZE])) {
        let (bucket, _) = read(node, prefix).await?;
        let wanted = bucket.scripts.iter().filter(|script| digests.contains(&script.digest));
        wanted.flat_map(|script| Source::new(&script.text)).for_each(|source| found(&source));
    }
    Ok(())
}

/// Returns the bucket of a digest, and the condition that it is unchanged.
async fn read(node: &Rc<Node>, digest: &[u8]) -> Result<(Bucket, ItemCondition), RequestError> {
    let reply = node.execute_system_item(ItemCommand::Get { key: key_of(digest) }).await?;
    let empty = Bucket { generation: generation(node), scripts: Vec::new() };
    let ItemReply::Found { value, version: Some(version), .. } = reply else {
        return Ok((empty, ItemCondition::Absent));
    };
    let is_current = |bucket: &Bucket| {
        empty.generation <= bucket.generation || PlantedBug::FlushedScriptFetched.is_planted()
    };
    let stored = Bucket::decode(value).ok().filter(is_current);
    Ok((stored.unwrap_or(empty), ItemCondition::Version(version)))
}

fn key_of(digest: &[u8]) -> Bytes {
    [b"scripts/", &digest[..PREFIX_SIZE]].concat().into()
}

impl Bucket {
    fn push(&mut self, source: &Source) {
        self.scripts.push(Script { digest: source.digest.clone(), text: source.text.clone() });
        let mut size = 0;
        let overflow = self.scripts.iter().rposition(|script| {
            size += script.encoded_len();
            BUCKET_SIZE_MAX < size
        });
        self.scripts.drain(..overflow.map_or(0, |position| position + 1));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_bucket_loses_its_oldest_scripts() {
        let (mut bucket, text) = (Bucket::default(), Bytes::from(vec![b' '; 256 * 1024]));
        for digest in ["a", "b", "c", "d", "e"] {
            bucket.push(&Source::from_parts(text.clone(), digest.into(), false));
        }
        assert_eq!(
            Vec::from_iter(bucket.scripts.iter().map(|script| &script.digest)),
            ["c", "d", "e"]
        );
    }
}
