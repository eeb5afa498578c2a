//! Executes pipelined commands on one key with one read and at most one write.
//!
//! **Invariant.** The write replaces all versions, as the last `SET` or `DEL` of the run would.

use std::rc::Rc;

use bytes::Bytes;
use evenkeel_core::placement::catalog::KeyspaceId;
use evenkeel_core::placement::slots;
use evenkeel_wire::error::ErrorKind;
use evenkeel_wire::reply::Reply;

use super::commands::{Versions, check};
use super::coordinator::Call;
use super::replacement::Replacement;
use super::{MultiMaster, Result, is_deleted};
use crate::api::Execution;
use crate::command::properties::{DELETES, MULTI_MASTER, OVERWRITES};
use crate::command::{Invocation, Statement};
use crate::evaluation::{Done, REPLY_SIZE_MAX, Seen, View, reply_too_large, value_size};
use crate::request::pipeline::{Kind, PipelineOrder, Slots};
use crate::state_machine::is_expired;
use crate::task::step::conflict;

/// The key as the commands so far have left it.
struct Progress {
    stored: Versions,
    written: Option<Written>,
}

struct Written {
    /// `None` for a delete.
    value: Option<Bytes>,
    expires_at_ms: u64,
}

impl View for Progress {
    fn get(&self, key: &[u8]) -> Seen<'_> {
        match self.written {
            Some(Written { value: Some(ref value), expires_at_ms }) => {
                Seen::Present { version: 1, expires_at_ms, value }
            }
            Some(_) => Seen::Absent,
            None => self.stored.get(key),
        }
    }

    fn ttl_jitter_percent(&self) -> u8 {
        self.stored.ttls.jitter_percent
    }

    fn default_ttl_ms(&self) -> u64 {
        self.stored.ttls.default_ms
    }
}

impl MultiMaster {
    /// The reply is an array, or an error. After `conflict`, the commands must run alone.
    pub(crate) fn execute_run(
        self: &Rc<Self>,
        keyspace: KeyspaceId,
        statements: Vec<Statement>,
        order: &PipelineOrder,
    ) -> Execution {
        let key = statements.iter().flat_map(Statement::keys).next().unwrap_or_default();
        let is_suited =
            |command: Invocation<'_>| self.refusal(&command).is_none() && command.keys().eq([key]);
        if !statements.iter().all(|it| it.command().is_some_and(is_suited)) {
            return Execution::Done(conflict());
        }
        let this = Rc::clone(self);
        let key = Bytes::copy_from_slice(key);
        let entry = order.enter(Kind::Write, Slots::One(slots::slot(&key)));
        self.start(keyspace, order, entry, async move |call| {
            this.run_on_key(call, &key, &statements).await
        })
    }

    async fn run_on_key(
        self: &Rc<Self>,
        call: Call,
        key: &Bytes,
        statements: &[Statement],
    ) -> Result<Reply> {
        check(key, 0)?;
        let commands = || statements.iter().filter_map(Statement::command);

        let read = match commands().all(|command| command.has(MULTI_MASTER)) {
            true => Some(Rc::clone(self).read(call, key.clone(), false).await?),
            false => None,
        };
        let Some(versions) = read.filter(|versions| versions.is_plain()) else {
            let commands = commands().map(Invocation::into_owned).collect();
            return self.run_all_on_replica(call, key.clone(), commands).await.map(Reply::Array);
        };

        let ttls = self.ttls(call.keyspace);
        let now_ms = self.now_ms();
        let stored = Versions::new([(key.clone(), versions.clone())].into(), ttls, now_ms);
        let mut progress = Progress { stored, written: None };

        let mut replies = Vec::new();
        let mut size = 0;
        let mut hits = Vec::new();
        for command in commands() {
            if !command.is_write() {
                hits.push(progress.is_live(key, now_ms));
            }
            let reply = progress.evaluate(&command, now_ms)?;
            size += value_size(&reply);
            if REPLY_SIZE_MAX < size {
                return Ok(reply_too_large());
            }
            replies.push(reply);
        }

        let is_needed = |written: &Written| written.value.is_some() || !is_deleted(&versions);
        if let Some(Written { value, expires_at_ms }) = progress.written.filter(is_needed) {
            let write = Replacement::of(key.clone(), &versions, value, expires_at_ms);
            assert!(write.write.replaces_all, "the write of a run replaces all versions");
            Rc::clone(self).write_version(call, write).await?;
        }

        if let Some(replica) = self.replica(call.keyspace) {
            hits.into_iter().for_each(|is_hit| replica.count_read(is_hit));
        }
        Ok(Reply::Array(replies))
    }
}

impl Progress {
    fn is_live(&self, key: &[u8], now_ms: u64) -> bool {
        let is_live = |expires_at_ms| !is_expired(expires_at_ms, now_ms);
        matches!(self.get(key), Seen::Present { expires_at_ms, .. } if is_live(expires_at_ms))
    }

    /// Fails if the command changes the TTL of stored versions, which takes a renewal.
    fn evaluate(&mut self, command: &Invocation<'_>, now_ms: u64) -> Result<Reply> {
        let Ok(Done { reply, writes, .. }) = command.evaluate(self, now_ms) else {
            unreachable!("the view has all values");
        };
        let is_replaced = command.has(OVERWRITES | DELETES) && !reply.is_error();
        if let Some(update) = writes.last() {
            if !is_replaced && self.written.is_none() {
                return Err(ErrorKind::Conflict.error(""));
            }
            let value = update.value.as_deref().map(Bytes::copy_from_slice);
            check(&update.key, value.as_ref().map_or(0, Bytes::len))?;
            let expires_at_ms = if value.is_some() { update.expires_at_ms } else { 0 };
            self.written = Some(Written { value, expires_at_ms });
        } else if is_replaced {
            self.written = Some(Written { value: None, expires_at_ms: 0 });
        }
        Ok(reply)
    }
}
