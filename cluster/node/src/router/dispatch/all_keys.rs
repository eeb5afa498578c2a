//! Commands that visit every shard of a Paxos or Raft keyspace: `DBSIZE`, `RANDOMKEY`, `FLUSHDB`,
//! `FLUSHALL`, `KEYS` and `SCAN`. `state_machine::key_scan` evaluates the reads within one shard.
//!
//! In redirect mode a client sends them to every node, so the reads cover only the shards that this
//! node leads. They skip another shard only after its leader has answered: no node would report the
//! keys of a shard without a leader. `FLUSHDB` and `FLUSHALL` always cover all shards.

use evenkeel_core::consensus::LogIndex;
use evenkeel_core::placement::catalog::KeyspaceId;
use evenkeel_core::placement::catalog::VERSION_WHOLE_KEYSPACE;
use evenkeel_runtime as runtime;
use evenkeel_wire::error::ErrorKind;
use evenkeel_wire::reply::Reply;

use crate::command::OwnedInvocation;
use crate::command::scan::Place;
use crate::config::ClusterMode;
use crate::context::Shards;
use crate::replication::ReadIndex;
use crate::request::all_keys::{self, ShardReader};
use crate::request::pipeline::Caller;
use crate::router::dispatch::range_walk::RangeWalk;
use crate::router::dispatch::{Router, after_partial_write};
use crate::router::group_client::call::GroupCall;
use crate::task::{Request, Task};

struct Reader<'a> {
    router: &'a Router,
    shards: Shards,
    caller: &'a Caller,
}

impl ShardReader for Reader<'_> {
    async fn while_paused(&self, read: impl AsyncFn() -> Reply) -> Reply {
        self.router.read_while_paused(self.shards.keyspace, self.caller, read).await
    }

    fn shard_count(&self) -> u16 {
        self.shards.groups().len() as u16
    }

    fn shard_at(&self, cursor: u64) -> Option<u16> {
        Some((self.shards.group_of(Place::of(cursor)?.slot) - self.shards.groups().start) as u16)
    }

    async fn read(&self, shard: u16, command: &OwnedInvocation) -> Option<Reply> {
        let Reader { router, shards, caller } = self;
        let group = shards.groups().start + u32::from(shard);
        match router.must_read(group, caller).await {
            Ok(true) => {
                Some(router.call_shard(group, Task::Command(command.clone()), caller).await)
            }
            skipped => skipped.err(),
        }
    }
}

impl Router {
    pub(super) async fn read_all(
        &self,
        shards: Shards,
        command: &OwnedInvocation,
        caller: &Caller,
    ) -> Reply {
        match shards.are_ranges() {
            true => {
                all_keys::read(
                    &RangeWalk { router: self, keyspace: shards.keyspace, caller },
                    command,
                    &self.context,
                )
                .await
            }
            false => {
                all_keys::read(&Reader { router: self, shards, caller }, command, &self.context)
                    .await
            }
        }
    }

    /// See `ShardReader::while_paused`.
    pub(super) async fn read_while_paused(
        &self,
        keyspace: KeyspaceId,
        caller: &Caller,
        read: impl AsyncFn() -> Reply,
    ) -> Reply {
        if !self.coordinates() || !caller.order.needs_pause() {
            return read().await;
        }
        let work = async |_| Ok(read().await.into_result()?);
        self.while_paused(&[keyspace], caller, work).await.unwrap_or_else(|error| error)
    }

    /// Runs `FLUSHDB`.
    pub(super) async fn flush(&self, shards: Shards, caller: &Caller) -> Reply {
        let mut has_deleted = false;
        let reply = self.flush_keyspace(shards, caller, &mut has_deleted).await;
        if has_deleted { after_partial_write(reply) } else { reply }
    }

    /// Sets `has_deleted` once any key may be deleted.
    async fn flush_keyspace(
        &self,
        shards: Shards,
        caller: &Caller,
        has_deleted: &mut bool,
    ) -> Reply {
        if self.context.has_version(VERSION_WHOLE_KEYSPACE) {
            let reply = self.flush_atomically(shards, caller).await;
            *has_deleted |= !reply.is_error();
            return reply;
        } else if shards.are_ranges() {
            let walk = RangeWalk { router: self, keyspace: shards.keyspace, caller };
            return walk.flush(has_deleted).await.err().unwrap_or(Reply::OK);
        }

        // It begins at a random shard, so that retries get past one that is unavailable.
        let count = shards.groups().len();
        let random = runtime::random_u64() as usize;
        for group in shards.groups().cycle().skip(random % count).take(count) {
            let reply = self.flush_group(group, caller, has_deleted).await;
            if reply.is_error() {
                return reply;
            }
        }
        Reply::OK
    }

    /// Runs `FLUSHALL`: deletes the keys of every Paxos keyspace but the system keyspace, and then
    /// those in memory.
    pub(super) async fn flush_all(&self, caller: &Caller) -> Reply {
        let mut has_deleted = false;
        let mut keyspaces = self.placement.consensus_keyspaces();
        keyspaces.retain(|shards| Some(*shards) != self.placement.system_shards());
        for shards in keyspaces {
            let reply = self.flush_keyspace(shards, caller, &mut has_deleted).await;
            if matches!(reply, Reply::Error(_)) && !self.placement.is_dropped(shards.groups().start)
            {
                return if has_deleted { after_partial_write(reply) } else { reply };
            }
        }
        self.cache.flushdb().await;
        Reply::OK
    }

    /// Returns whether this node is currently the one that reads a group's keys.
    fn is_covered(&self, group: u32) -> bool {
        self.context.config().mode == ClusterMode::Proxy || self.groups.get(group).is_leader()
    }

    /// Like `is_covered`, but waits until the group has a leader. Fails if it gets none in time.
    async fn must_read(&self, group: u32, caller: &Caller) -> Result<bool, Reply> {
        if caller.order.never_redirects() {
            return Ok(true);
        } else if !self.is_covered(group) {
            self.read_index(group, caller).await?;
        }
        Ok(self.is_covered(group))
    }

    /// Returns the commit index of a group's leader, or `None` if its release rejects the request.
    async fn read_index(&self, group: u32, caller: &Caller) -> Result<Option<LogIndex>, Reply> {
        match self.call_shard(group, Task::ReadIndex, caller).await {
            Reply::Error(error) if ErrorKind::of(&error) != ErrorKind::Rejected => {
                Err(Reply::Error(error))
            }
            reply => Ok(ReadIndex::decode(&reply).map(|read_index| read_index.commit)),
        }
    }

    /// Deletes all keys of a group, in as many log entries as needed. Sets `has_deleted` once any
    /// key is deleted.
    async fn flush_group(&self, group: u32, caller: &Caller, has_deleted: &mut bool) -> Reply {
        let upto = match self.read_index(group, caller).await {
            Ok(commit) => commit.unwrap_or(LogIndex(u64::MAX)),
            Err(error) => return error,
        };
        let mut cursor = Some(0);
        while let Some(from) = cursor {
            let count;
            (count, cursor) =
                match self.call_shard(group, Task::FlushDb { upto, from }, caller).await {
                    error @ Reply::Error(_) => return error,
                    Reply::Array(parts) => match parts[..] {
                        [Reply::Integer(count)] => (count, None),
                        [Reply::Integer(count), Reply::Integer(next)] => (count, Some(next as u64)),
                        _ => return invalid_flushdb_reply(),
                    },
                    _ => return invalid_flushdb_reply(),
                };
            *has_deleted |= count != 0;
        }
        Reply::OK
    }

    /// Sends a task to a group's leader on behalf of a client, with retries.
    pub(super) async fn call_shard(&self, group: u32, task: Task, caller: &Caller) -> Reply {
        let request = Request::new(group, task);
        let writes = request.needs_session();
        GroupCall::new(&self.client, request, writes).with_caller(caller.clone()).run().await
    }
}

fn invalid_flushdb_reply() -> Reply {
    ErrorKind::InvalidPeerReply.reply("an invalid reply to FLUSHDB")
}
