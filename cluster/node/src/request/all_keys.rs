//! The reads that cover a whole keyspace: `DBSIZE`, `RANDOMKEY`, `SCAN` and `KEYS`. A replication mode
//! supplies the read of one shard, and a way to pause all writes.
//!
//! **Invariant.** All but `SCAN` see the keyspace at one instant: they take one request, or run during a pause.

use evenkeel_core::planted::PlantedBug;
use evenkeel_runtime as runtime;
use evenkeel_wire::command::options::Scan;
use evenkeel_wire::error::ErrorKind;
use evenkeel_wire::reply::Reply;
use futures_util::future::join_all;

use crate::command::scatter::{self, Plan};
use crate::command::{AllKeys, OwnedInvocation, scan};
use crate::context::NodeContext;
use crate::evaluation::value_size;
use crate::state_machine::key_scan::{RETURNED_BYTES_MAX, SCANNED_COUNT_MAX};
use crate::state_machine::{invalid_cursor, list_keys};
use crate::task::step::{conflict, is_conflict};

/// One `SCAN` call reads at most this many shards.
const SCANNED_SHARDS_MAX: usize = 256;
/// `DBSIZE` reads this many shards at once.
const COUNTED_SHARDS_MAX: usize = 64;

/// The shards of one keyspace, as one client reads them.
pub(crate) trait ShardReader {
    fn shard_count(&self) -> u16;

    /// Returns whether one call of `read` covers all keys at one instant.
    fn is_one_shard(&self) -> bool {
        self.shard_count() == 1
    }

    /// Runs `read` while no write takes effect in the keyspace, unless the client expects no such guarantee.
    async fn while_paused(&self, read: impl AsyncFn() -> Reply) -> Reply;

    /// Returns the shard in which a scan continues, or `None` for an invalid cursor.
    fn shard_at(&self, cursor: u64) -> Option<u16>;

    /// Runs `DBSIZE`, `RANDOMKEY` or `SCAN` in one shard. Returns `None` for a shard that another
    /// node reports, because a client in redirect mode asks every node.
    async fn read(&self, shard: u16, command: &OwnedInvocation) -> Option<Reply>;
}

pub(crate) async fn read(
    shards: &impl ShardReader,
    command: &OwnedInvocation,
    context: &NodeContext,
) -> Reply {
    match command.borrowed().over_all_keys() {
        Some(AllKeys::DbSize) if shards.is_one_shard() => count(shards, command).await,
        Some(AllKeys::DbSize) => {
            at_one_instant(shards, async || count(shards, command).await).await
        }
        // Keys may have moved from later shards to earlier ones.
        Some(AllKeys::RandomKey) => match random_key(shards, command).await {
            Reply::Null if !shards.is_one_shard() => {
                at_one_instant(shards, async || random_key(shards, command).await).await
            }
            reply => reply,
        },
        Some(AllKeys::Scan(_)) => scan_page(shards, command).await,
        Some(AllKeys::Keys { pattern }) => keys(shards, pattern, context).await,
        _ => Reply::error("ERR this command does not read a whole keyspace"),
    }
}

async fn at_one_instant(shards: &impl ShardReader, read: impl AsyncFn() -> Reply) -> Reply {
    if PlantedBug::ListingNotPaused.is_planted() {
        return read().await;
    }
    Box::pin(shards.while_paused(read)).await
}

async fn keys(shards: &impl ShardReader, pattern: &[u8], context: &NodeContext) -> Reply {
    if shards.is_one_shard() {
        let read_only_page = async |scan: &OwnedInvocation| {
            let reply = scan_page(shards, scan).await;
            let has_more = scan::parts(reply.clone()).is_some_and(|(cursor, _)| cursor != 0);
            if has_more { conflict() } else { reply }
        };
        let reply = list_keys(pattern, context.work_memory(), read_only_page).await;
        if !is_conflict(&reply) {
            return reply;
        }
    }

    let read_page = async |scan: &OwnedInvocation| scan_page(shards, scan).await;
    at_one_instant(shards, async || list_keys(pattern, context.work_memory(), &read_page).await)
        .await
}

async fn count(shards: &impl ShardReader, command: &OwnedInvocation) -> Reply {
    let mut replies = Vec::new();
    for first in (0..shards.shard_count()).step_by(COUNTED_SHARDS_MAX) {
        let batch = (first..shards.shard_count()).take(COUNTED_SHARDS_MAX);
        replies
            .extend(join_all(batch.map(|it| shards.read(it, command))).await.into_iter().flatten());
        if replies.iter().any(Reply::is_error) {
            break;
        }
    }
    scatter::merge(&Plan::Sum, replies)
}

async fn random_key(shards: &impl ShardReader, command: &OwnedInvocation) -> Reply {
    let first = (runtime::random_u64() % u64::from(shards.shard_count())) as u16;
    for shard in (first..shards.shard_count()).chain(0..first) {
        if let Some(reply) = shards.read(shard, command).await.filter(|it| *it != Reply::Null) {
            return reply;
        }
    }
    Reply::Null
}

/// Runs one `SCAN` call. It goes on to the next shard that this node reports until it has `COUNT` keys, or a
/// shard has ended it for the work that it has done.
async fn scan_page(shards: &impl ShardReader, command: &OwnedInvocation) -> Reply {
    let Some(AllKeys::Scan(Scan { mut cursor, count, .. })) = command.borrowed().over_all_keys()
    else {
        unreachable!("the command is `SCAN`")
    };
    let Some(first) = shards.shard_at(cursor) else { return invalid_cursor() };

    let mut keys = Vec::new();
    let mut size = 0;
    let mut read_count = 0;
    let mut continuation = None;

    for shard in first..shards.shard_count() {
        let command_here = continuation.as_ref().unwrap_or(command);
        let Some(reply) = shards.read(shard, command_here).await else { continue };
        let page = match reply {
            Reply::Error(_) if read_count == 0 => return reply,
            // The next call reports the error, if it lasts.
            Reply::Error(_) => return scan::reply_with(cursor, keys),
            reply => scan::parts(reply),
        };
        let Some((next, page)) = page else {
            return ErrorKind::InvalidPeerReply.reply("an invalid reply to SCAN");
        };

        size += page.iter().map(value_size).sum::<usize>();
        keys.extend(page);
        (cursor, read_count) = (next, read_count + 1);
        let wanted = count.min(SCANNED_COUNT_MAX as u64).saturating_sub(keys.len() as u64);
        let is_full = wanted == 0 || RETURNED_BYTES_MAX <= size || SCANNED_SHARDS_MAX <= read_count;

        if cursor == 0 || is_full || shards.shard_at(cursor) != Some(shard + 1) {
            return scan::reply_with(cursor, keys);
        }
        continuation = Some(continued(command, cursor, wanted));
        runtime::yield_now().await; // Nothing else here yields if every shard is local.
    }
    scan::reply_with(0, keys)
}

/// Returns a `SCAN` command with another cursor and count. The last `COUNT` is the one that applies.
fn continued(command: &OwnedInvocation, cursor: u64, count: u64) -> OwnedInvocation {
    let mut arguments = command.arguments().to_vec();
    arguments[1] = cursor.to_string().into();
    arguments.extend(["COUNT".into(), count.to_string().into()]);
    OwnedInvocation::parse(arguments).expect("a valid command stays valid")
}
