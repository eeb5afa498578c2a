//! The reads that cover a whole keyspace: `DBSIZE`, `RANDOMKEY`, `SCAN` and `KEYS`. They are not
//! atomic across shards. A replication mode only supplies the read of one shard.

use evenkeel_runtime as runtime;
use evenkeel_wire::command::options::Scan;
use evenkeel_wire::reply::Reply;
use futures_util::future::join_all;

use crate::command::scatter::{self, Plan};
use crate::command::{AllKeys, OwnedInvocation, scan};
use crate::state_machine::{invalid_cursor, list_keys};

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
        Some(AllKeys::Keys { pattern }) => {
            list_keys(pattern, async |scan, cursor| scan_page(shards, scan, cursor).await).await
        }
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
