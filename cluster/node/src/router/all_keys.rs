//! The reads that cover a whole keyspace: `DBSIZE`, `RANDOMKEY`, `SCAN` and `KEYS`. They are not
//! atomic across shards. A replication mode only supplies the read of one shard.

use evenkeel_runtime as runtime;
use evenkeel_wire::command::options::Scan;
use evenkeel_wire::error::ErrorKind;
use evenkeel_wire::reply::Reply;
use futures_util::future::join_all;

use crate::command::scatter::{self, Plan};
use crate::command::{AllKeys, OwnedInvocation, scan};
use crate::evaluation::{REPLY_SIZE_MAX, value_size};
use crate::state_machine::{SCANNED_COUNT_MAX, invalid_cursor, too_many_keys};

/// The shards of one keyspace, as one client reads them.
pub(crate) trait ShardReader {
    /// `DBSIZE` reads this many shards at once.
    const CONCURRENCY: usize;

    fn shard_count(&self) -> u16;

    /// Returns the shard in which a scan continues, or `None` for an invalid cursor.
    fn shard_at(&self, cursor: u64) -> Option<u16>;

    /// Runs `DBSIZE`, `RANDOMKEY` or `SCAN` in one shard. Returns `None` for a shard that another
    /// node reports, because a client in redirect mode asks every node.
    async fn read(&self, shard: u16, command: &OwnedInvocation) -> Option<Reply>;
}

pub(crate) async fn read(shards: &impl ShardReader, command: &OwnedInvocation) -> Reply {
    match command.borrowed().over_all_keys() {
        Some(AllKeys::DbSize) => count(shards, command).await,
        Some(AllKeys::RandomKey) => random_key(shards, command).await,
        Some(AllKeys::Scan(Scan { cursor, .. })) => scan_page(shards, command, cursor).await,
        Some(AllKeys::Keys { pattern }) => scan_all(shards, pattern).await,
        _ => Reply::error("ERR this command does not read a whole keyspace"),
    }
}

async fn count<R: ShardReader>(shards: &R, command: &OwnedInvocation) -> Reply {
    let mut replies = Vec::new();
    for first in (0..shards.shard_count()).step_by(R::CONCURRENCY) {
        let batch = (first..shards.shard_count()).take(R::CONCURRENCY);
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

/// Runs one `SCAN` call in the first shard, from that of the cursor on, that this node reports.
async fn scan_page(shards: &impl ShardReader, command: &OwnedInvocation, cursor: u64) -> Reply {
    let Some(first) = shards.shard_at(cursor) else { return invalid_cursor() };
    for shard in first..shards.shard_count() {
        if let Some(reply) = shards.read(shard, command).await {
            return reply;
        }
    }
    scan::reply(0, Vec::new())
}

/// Runs `KEYS` as a series of `SCAN` calls, so that it does not block a node for a whole keyspace.
async fn scan_all(shards: &impl ShardReader, pattern: &[u8]) -> Reply {
    let (mut keys, mut size, mut cursor) = (Vec::new(), 0, 0);
    loop {
        let (from, count) = (cursor.to_string(), SCANNED_COUNT_MAX.to_string());
        let arguments = [b"SCAN", from.as_bytes(), b"MATCH", pattern, b"COUNT", count.as_bytes()];
        let reply = scan_page(shards, &OwnedInvocation::of(&arguments), cursor).await;
        if reply.is_error() {
            return reply;
        }
        let Some((next, page)) = scan::parts(reply) else {
            return ErrorKind::InvalidPeerReply.reply("an invalid reply to SCAN");
        };
        size += page.iter().map(value_size).sum::<usize>();
        if REPLY_SIZE_MAX < size {
            return too_many_keys();
        }
        keys.extend(page);
        if next == 0 {
            return Reply::Array(keys);
        }
        cursor = next;
        runtime::yield_now().await; // Nothing else here yields if every shard is local.
    }
}
