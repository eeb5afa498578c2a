//! Commands that visit every shard of `default` in turn: `DBSIZE`, `RANDOMKEY`, `FLUSHDB`,
//! `FLUSHALL` and `KEYS`.
//!
//! They are not atomic across shards. `state_machine::key_scan` and `state_machine::flushdb`
//! evaluate them within one shard.

use std::rc::Rc;

use evenkeel_core::consensus::LogIndex;
use evenkeel_runtime as runtime;
use evenkeel_wire::command::{Command, OwnedCommand};
use evenkeel_wire::error::ErrorKind;
use evenkeel_wire::reply::Reply;

use crate::command::scan::{self, Place};
use crate::command::{REPLY_SIZE_MAX, Request, Task, value_size};
use crate::config::ClusterMode;
use crate::pipeline::Caller;
use crate::replication::ReadIndex;
use crate::router::dispatch::{Router, combine_outcome};
use crate::router::group_client::retry::RetryLoop;
use crate::state_machine::{SCANNED_COUNT_MAX, invalid_cursor, too_many_keys};

/// How a command that visits every shard combines their replies.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Sweep {
    /// `DBSIZE`: adds the counts.
    Sum,
    /// `RANDOMKEY`: stops at the first key.
    FirstKey,
    /// `FLUSHDB` and `FLUSHALL`: succeeds if every shard does.
    FlushDb,
}

impl Router {
    /// Runs a command in each shard, beginning at a random one, and combines the replies.
    pub(super) async fn sweep(
        self: Rc<Self>,
        command: OwnedCommand,
        sweep: Sweep,
        caller: Caller,
    ) -> Reply {
        let mut groups = self.groups_to_visit();
        let start = runtime::random_u64() as usize % groups.len().max(1);
        groups.rotate_left(start);
        let (mut sum, mut has_deleted) = (0, false);
        for group in groups {
            let reply = match sweep {
                Sweep::FlushDb => self.flush_group(group, &caller, &mut has_deleted).await,
                _ => self.call_shard(group, Task::Command(command.clone()), &caller).await,
            };
            match (sweep, reply) {
                (_, error @ Reply::Error(_)) => return combine_outcome(error, has_deleted),
                (Sweep::Sum, Reply::Integer(count)) => sum += count,
                (Sweep::FirstKey, key @ Reply::Bulk(_)) => return key,
                _ => (),
            }
        }
        if sweep == Sweep::FlushDb && self.is_flushall(&command) {
            self.cache.flushdb().await;
        }
        match sweep {
            Sweep::Sum => Reply::Integer(sum),
            Sweep::FirstKey => Reply::Null,
            Sweep::FlushDb => Reply::OK,
        }
    }

    /// Runs `KEYS` as a series of `SCAN` calls, so that it does not block a node for the whole
    /// keyspace.
    pub(super) async fn keys(&self, pattern: &[u8], caller: &Caller) -> Reply {
        let (mut keys, mut size, mut cursor) = (Vec::new(), 0, 0);
        loop {
            let Some(place) = Place::of(cursor) else { return invalid_cursor() };
            let Some(group) = self.scanned_group(place.slot) else { break };
            let (from, count) = (cursor.to_string(), SCANNED_COUNT_MAX.to_string());
            let arguments =
                [b"SCAN", from.as_bytes(), b"MATCH", pattern, b"COUNT", count.as_bytes()];
            let task = Task::Command(OwnedCommand::of(&arguments));
            let reply = self.call_shard(group, task, caller).await;
            if let Reply::Error(_) = reply {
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
            cursor = next;
            if cursor == 0 {
                break;
            }
            runtime::yield_now().await; // If this node leads every shard, nothing else here yields.
        }
        Reply::Array(keys)
    }

    /// Returns the group in which a scan continues from `slot`, or `None` if no group remains.
    pub(super) fn scanned_group(&self, slot: u16) -> Option<u32> {
        (self.context.group_of(slot)..=self.context.config().cluster.shard_count)
            .find(|group| self.covers_group(*group))
    }

    /// Deletes all keys of a group, in as many log entries as needed. Sets `has_deleted` once any
    /// key is deleted.
    async fn flush_group(&self, group: u32, caller: &Caller, has_deleted: &mut bool) -> Reply {
        let read_index = self.call_shard(group, Task::ReadIndex, caller).await;
        let upto = match (ReadIndex::decode(&read_index), read_index) {
            (Some(read_index), _) => read_index.commit,
            (None, Reply::Error(error)) if ErrorKind::of(&error) != ErrorKind::Rejected => {
                return Reply::Error(error);
            }
            (None, _) => LogIndex(u64::MAX), // An older release rejects the task.
        };
        let mut from = Some(0);
        while from.is_some() {
            let count;
            (count, from) = match self.call_shard(group, Task::FlushDb { upto, from }, caller).await
            {
                error @ Reply::Error(_) => return error,
                // An older release returns no cursor. Repeat until it deletes nothing.
                Reply::Integer(count) => (count, from.filter(|_| count != 0)),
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
    async fn call_shard(&self, group: u32, task: Task, caller: &Caller) -> Reply {
        let request = Request::new(group, task);
        let writes = request.needs_session();
        RetryLoop::new(&self.client, request, writes).with_caller(caller.clone()).run().await
    }

    fn is_flushall(&self, command: &OwnedCommand) -> bool {
        let arguments = command.arguments();
        matches!(evenkeel_wire::command::parse(&arguments), Ok(Command::FlushAll))
    }

    /// Returns the groups that a command over all keys covers. In proxy mode these are all shards.
    /// In redirect mode they are the shards that this node leads, because the client asks every
    /// leader itself.
    fn groups_to_visit(&self) -> Vec<u32> {
        (1..=self.context.config().cluster.shard_count)
            .filter(|group| self.covers_group(*group))
            .collect()
    }

    fn covers_group(&self, group: u32) -> bool {
        self.context.config().mode == ClusterMode::Proxy || self.groups.get(group).is_leader()
    }
}

fn invalid_flushdb_reply() -> Reply {
    ErrorKind::InvalidPeerReply.reply("an invalid reply to FLUSHDB")
}
