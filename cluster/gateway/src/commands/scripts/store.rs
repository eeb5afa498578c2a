//! The scripts that were loaded through `listen.redis`, in the system keyspace.
//!
//! The key `scripts/XY` holds a `Bucket` with the scripts whose digest starts with `XY`. So clients
//! cannot fill the system keyspace with keys. `SCRIPT FLUSH` voids all buckets at once by advancing the
//! cluster's generation, and then deletes them.
//!
//! **Invariant.** A bucket changes only by compare-and-set, and its generation never decreases. A user
//! evicts only scripts that it has loaded itself.

use std::collections::BTreeSet;
use std::rc::Rc;

use bytes::Bytes;
use evenkeel_node::PlantedBug;
use evenkeel_node::api::{ItemCommand, ItemCondition, ItemReply};
use evenkeel_node::command::script::Source;
use evenkeel_node::node::Node;
use evenkeel_wire::error::{ErrorKind, RequestError};
use futures_util::future::try_join_all;
use prost::Message;

use crate::script_cache::Owner;

/// Sizes in hexadecimal digits.
const DIGEST_SIZE: usize = 40;
const PREFIX_SIZE: usize = 2;
/// For the users that may write. One of them can store three scripts of the largest size.
const WRITER_LIMITS: Limits = Limits { user_size_max: 800 * 1024, total_size_max: 960 * 1024 };
/// For the other users. Both totals together fit a value of 1 MiB.
const READER_LIMITS: Limits = Limits { user_size_max: 16 * 1024, total_size_max: 48 * 1024 };
/// A flush deletes this many buckets at a time.
const DELETED_COUNT_MAX: usize = 16;
/// An attempt fails only if another script was added to the same bucket.
const ATTEMPT_COUNT_MAX: usize = 32;

/// The bytes that one user, and all users of its kind, may have in a bucket.
struct Limits {
    user_size_max: usize,
    total_size_max: usize,
}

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
    /// The first user that loaded it, against whose limit it counts. Release 0.3.0 omits this field and
    /// the later ones.
    #[prost(string, tag = "3")]
    user: String,
    #[prost(bool, tag = "4")]
    is_of_reader: bool,
    /// Another user has loaded it too.
    #[prost(bool, tag = "5")]
    is_shared: bool,
}

/// What adding a script has done to a bucket.
#[derive(Debug, PartialEq, Eq)]
enum Added {
    AlreadyPresent,
    Changed,
    NoSpace,
}

/// Returns a digest in lower case, if it is well formed.
pub(super) fn parse_digest(text: &[u8]) -> Option<Bytes> {
    (text.len() == DIGEST_SIZE && text.iter().all(u8::is_ascii_hexdigit))
        .then(|| text.to_ascii_lowercase().into())
}

pub(super) fn generation(node: &Node) -> u64 {
    node.with_redis_state(|state| state.script_generation)
}

/// Returns `false` if the bucket has no space for this user.
pub(super) async fn add(
    node: &Rc<Node>,
    source: &Source,
    owner: &Owner,
) -> Result<bool, RequestError> {
    // With an outdated map, the script would join a generation that has been flushed.
    node.confirm_redis_state().await?;
    for _ in 0..ATTEMPT_COUNT_MAX {
        let (mut bucket, mut condition) = read(node, &source.digest).await?;
        match bucket.add(source, owner) {
            Added::AlreadyPresent => return Ok(true),
            Added::NoSpace => return Ok(false),
            Added::Changed => (),
        }
        if PlantedBug::ScriptBucketOverwritten.is_planted() {
            condition = ItemCondition::Always;
        }
        let key = key_of(&source.digest);
        let value = bucket.encode_to_vec().into();
        let put = ItemCommand::Put { key, value, ttl_ms: None, condition };
        if let ItemReply::Written { .. } = node.execute_system_item(put).await? {
            return Ok(true);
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

/// Deletes the buckets of earlier generations.
pub(super) async fn delete_flushed(node: &Rc<Node>) -> Result<(), RequestError> {
    let mut prefixes = Vec::from_iter((0..=u8::MAX).map(|byte| format!("{byte:02x}")));
    let keys = Vec::from_iter(prefixes.iter().map(|prefix| key_of(prefix.as_bytes())));
    let mut versions = node.system_item_versions(&keys).await?.into_iter();
    prefixes.retain(|_| versions.next().flatten().is_some());
    for some in prefixes.chunks(DELETED_COUNT_MAX) {
        try_join_all(some.iter().map(|prefix| delete_if_flushed(node, prefix.as_bytes()))).await?;
    }
    Ok(())
}

async fn delete_if_flushed(node: &Rc<Node>, prefix: &[u8]) -> Result<(), RequestError> {
    let (bucket, condition) = read(node, prefix).await?;
    if bucket.scripts.is_empty() && matches!(condition, ItemCondition::Version(_)) {
        // If the condition fails, a load has replaced the flushed scripts.
        node.execute_system_item(ItemCommand::Delete { key: key_of(prefix), condition }).await?;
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
    /// Adds a script, and evicts the user's oldest ones if that makes space for it. The bucket must be
    /// stored only after `Changed`.
    fn add(&mut self, source: &Source, owner: &Owner) -> Added {
        if let Some(script) = self.scripts.iter_mut().find(|it| it.digest == source.digest) {
            // A reader must not be able to use up a writer's space.
            if script.is_shared || script.is_of(owner) || owner.is_reader && !script.is_of_reader {
                return Added::AlreadyPresent;
            }
            script.is_shared = true;
            return Added::Changed;
        }

        let new = Script {
            digest: source.digest.clone(),
            text: source.text.clone(),
            user: owner.name.clone(),
            is_of_reader: owner.is_reader,
            is_shared: false,
        };

        let limits = if owner.is_reader { READER_LIMITS } else { WRITER_LIMITS };
        let mut total_size = new.size();
        let mut user_size = new.size();
        for script in self.scripts.iter().filter(|script| script.is_of_reader == owner.is_reader) {
            total_size += script.size();
            user_size += if script.is_of(owner) { script.size() } else { 0 };
        }

        while limits.total_size_max < total_size || limits.user_size_max < user_size {
            let oldest = self.scripts.iter().position(|it| it.is_of(owner) && !it.is_shared);
            let Some(oldest) = oldest else { return Added::NoSpace };
            let evicted_size = self.scripts.remove(oldest).size();
            total_size -= evicted_size;
            user_size -= evicted_size;
        }

        self.scripts.push(new);
        Added::Changed
    }
}

impl Script {
    fn is_of(&self, owner: &Owner) -> bool {
        self.user == owner.name && self.is_of_reader == owner.is_reader
    }

    /// Returns an upper bound on the bytes that it takes in a bucket, also once it is shared.
    fn size(&self) -> usize {
        const FRAMING_SIZE: usize = 20;
        FRAMING_SIZE + self.digest.len() + self.text.len() + self.user.len()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A user whose name starts with `reader` may only read.
    fn add(bucket: &mut Bucket, user: &str, digest: &'static str, size_kib: usize) -> Added {
        let source = Source::from_parts(vec![b' '; size_kib * 1024].into(), digest.into(), false);
        bucket.add(&source, &Owner { name: user.to_owned(), is_reader: user.starts_with("reader") })
    }

    fn digests(bucket: &Bucket) -> Vec<&Bytes> {
        Vec::from_iter(bucket.scripts.iter().map(|script| &script.digest))
    }

    #[test]
    fn a_user_evicts_its_oldest_scripts_unless_another_has_loaded_them() {
        let bucket = &mut Bucket::default();
        add(bucket, "admin", "a", 1);
        add(bucket, "app", "b", 256);
        assert_eq!(add(bucket, "app", "b", 256), Added::AlreadyPresent);
        assert_eq!(add(bucket, "admin", "b", 256), Added::Changed);
        for digest in ["c", "d", "e", "f"] {
            assert_eq!(add(bucket, "app", digest, 256), Added::Changed);
        }
        assert_eq!(digests(bucket), ["a", "b", "e", "f"]);
        assert_eq!(add(bucket, "other", "g", 256), Added::NoSpace);
        assert_eq!(add(bucket, "other", "h", 100), Added::Changed);
    }

    #[test]
    fn readers_have_a_small_space_of_their_own() {
        let bucket = &mut Bucket::default();
        add(bucket, "app", "a", 799);
        add(bucket, "admin", "b", 159);
        assert_eq!(add(bucket, "reader-1", "c", 16), Added::NoSpace);
        for (user, digest) in [("1", "d"), ("2", "e"), ("3", "f"), ("1", "g")] {
            assert_eq!(add(bucket, &format!("reader-{user}"), digest, 15), Added::Changed);
        }
        assert_eq!(add(bucket, "reader-4", "h", 15), Added::NoSpace);
        assert_eq!(digests(bucket), ["a", "b", "e", "f", "g"]);
        assert!(bucket.encoded_len() <= 1024 * 1024);
    }
}
