//! HEADER

use evenkeel_wire::error::ErrorKind;
use std::rc::Rc;

use evenkeel_core::consensus::LogIndex;
use evenkeel_runtime as runtime;
use evenkeel_wire::command::{Command, OwnedCommand};
use evenkeel_wire::reply::Reply;

use crate::command::scan::{self, Place};
use crate::command::{REPLY_SIZE_MAX, Request, Task, value_size};
use crate::config::ClusterMode;
use crate::pipeline::Caller;
use crate::replication::ReadIndex;
use crate::router::dispatch::{Router, combine_outcome};
use crate::router::group_client::retry::RetryLoop;
use crate::state_machine::{SCANNED_COUNT_MAX, invalid_cursor, too_many_keys};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Sweep {
    Sum,
    FirstKey,
    Flush,
}

impl Router {
    /// Deletes what a group has, in as many steps as it takes. `is_begun`: some keys are gone.
    pub(crate) async fn flush(&self, group: u32, caller: &Caller, is_begun: &mut bool) -> Reply {
        let told = self.call_shard(group, Task::Progress, caller).await;
        let upto = match (ReadIndex::read(&told), told) {
            (Some(told), _) => told.chosen,
            (None, Reply::Error(error)) if ErrorKind::of(&error) != ErrorKind::Rejected => {
                return Reply::Error(error);
            }
            (None, _) => LogIndex(u64::MAX), // An older release does not say.
        };
        let mut from = Some(0);
        while from.is_some() {
            let count;
            (count, from) = match self.call_shard(group, Task::Flush { upto, from }, caller).await {
                error @ Reply::Error(_) => return error,
                // An older release knows no cursor.
                Reply::Integer(count) => (count, from.filter(|_| count != 0)),
                Reply::Array(said) => match said[..] {
                    [Reply::Integer(count)] => (count, None),
                    [Reply::Integer(count), Reply::Integer(next)] => (count, Some(next as u64)),
                    _ => return strange(),
                },
                _ => return strange(),
            };
            *is_begun |= count != 0;
        }
        Reply::OK
    }

    pub(super) async fn sweep(
        self: Rc<Self>,
        command: OwnedCommand,
        sweep: Sweep,
        caller: Caller,
    ) -> Reply {
        let mut groups = self.groups_to_visit();
        let start = runtime::random_u64() as usize % groups.len().max(1);
        groups.rotate_left(start);
        let (mut sum, mut is_begun) = (0, false);
        for group in groups {
            let reply = match sweep {
                Sweep::Flush => self.flush(group, &caller, &mut is_begun).await,
                _ => self.call_shard(group, Task::Command(command.clone()), &caller).await,
            };
            match (sweep, reply) {
                (_, error @ Reply::Error(_)) => return combine_outcome(error, is_begun),
                (Sweep::Sum, Reply::Integer(count)) => sum += count,
                (Sweep::FirstKey, key @ Reply::Bulk(_)) => return key,
                _ => (),
            }
        }
        if sweep == Sweep::Flush && self.flushes_everything(&command) {
            self.cache.flushdb().await;
        }
        match sweep {
            Sweep::Sum => Reply::Integer(sum),
            Sweep::FirstKey => Reply::Null,
            Sweep::Flush => Reply::OK,
        }
    }

    pub(crate) async fn call_shard(&self, group: u32, task: Task, caller: &Caller) -> Reply {
        let request = Request::new(group, task);
        let writes = request.needs_session();
        RetryLoop::new(&self.client, request, writes).of(caller.clone()).run().await
    }

    fn flushes_everything(&self, command: &OwnedCommand) -> bool {
        let arguments = command.arguments();
        matches!(evenkeel_wire::command::parse(&arguments), Ok(Command::FlushAll))
    }

    /// The groups that a command about all keys is about: every shard, or, where clients follow the
    /// leaders themselves and ask each of them, the shards led here.
    pub(crate) fn groups_to_visit(&self) -> Vec<u32> {
        (1..=self.context.config().cluster.shard_count)
            .filter(|group| self.sweeps(*group))
            .collect()
    }

    /// The group in which a scan goes on that has come to a slot; `None`: there is nothing behind it.
    pub(crate) fn scanned_group(&self, slot: u16) -> Option<u32> {
        (self.context.group_of(slot)..=self.context.config().cluster.shard_count)
            .find(|group| self.sweeps(*group))
    }

    fn sweeps(&self, group: u32) -> bool {
        self.context.config().mode == ClusterMode::Proxy || self.groups.get(group).is_leader()
    }

    /// All keys like a pattern. It is a scan from one end to the other, so that nobody waits for all of it.
    pub(crate) async fn keys(&self, pattern: &[u8], caller: &Caller) -> Reply {
        let (mut keys, mut size, mut cursor) = (Vec::new(), 0, 0);
        loop {
            let Some(place) = Place::of(cursor) else { return invalid_cursor() };
            let Some(group) = self.scanned_group(place.slot) else { break };
            let (from, count) = (cursor.to_string(), SCANNED_COUNT_MAX.to_string());
            let words = [b"SCAN", from.as_bytes(), b"MATCH", pattern, b"COUNT", count.as_bytes()];
            let task = Task::Command(OwnedCommand::of(&words));
            let reply = self.call_shard(group, task, caller).await;
            if let Reply::Error(_) = reply {
                return reply;
            }
            let Some((next, more)) = scan::parts(reply) else {
                return ErrorKind::InvalidPeerReply.reply("a strange answer to a scan");
            };
            size += more.iter().map(value_size).sum::<usize>();
            if REPLY_SIZE_MAX < size {
                return too_many_keys();
            }
            keys.extend(more);
            cursor = next;
            if cursor == 0 {
                break;
            }
            runtime::yield_now().await; // This node may lead all of them.
        }
        Reply::Array(keys)
    }
}

fn strange() -> Reply {
    ErrorKind::InvalidPeerReply.reply("a strange answer to a flush")
}
