//! Finishes a `GET` whose value is on disk without a second evaluation.
//!
//! **Invariant.** The read takes effect at its first attempt, under the lease. The log keeps that version's value
//! while it is read, even if the key is written meanwhile.

use std::time::Duration;

use evenkeel_core::placement::slots;
use evenkeel_engine::ValueType;
use evenkeel_engine::store::Value;
use evenkeel_wire::reply::Reply;

use super::GroupCall;
use crate::context::Outlook;
use crate::replication::Attempt;
use crate::request::retry::ShardCall;
use crate::router::local::read_validation::ReadVersions;
use crate::state_machine::Missing;
use crate::storage::{PendingRead, value_in};
use crate::task::Task;

/// A slower read is left to the retry loop, which follows a change of leader.
const WAIT_MAX: Duration = Duration::from_millis(200);

pub(super) struct ColdGet {
    read: PendingRead,
    operation: u32,
    version: u64,
}

impl GroupCall {
    /// Starts the disk read at once, so that those of a pipeline are submitted together.
    pub(super) fn begin_cold_get(&self) -> Option<ColdGet> {
        let (Attempt::Fetch(Missing::Values(_)), ReadVersions::Versions(_)) =
            self.pending_attempt.as_ref()?
        else {
            return None;
        };
        let (key, storage) = (self.key_of_get()?, &self.client.storage);
        let store = storage.store_of(self.request.group);
        let (found, ValueType::STRING) = store.peek_typed(slots::slot(key), key)? else {
            return None;
        };
        let Value::Log(location, operation) = found.value else { return None };
        Some(ColdGet { read: storage.begin_read(location), operation, version: found.version })
    }

    /// Also serves a read that has its reply and waits for earlier ones.
    pub(super) async fn finish_read(&mut self, cold: Option<ColdGet>) -> Reply {
        let timeouts = self.client.context.timeouts();
        let limit = timeouts.after(WAIT_MAX);
        if let Some(ColdGet { read, operation, version }) = cold
            && let Some(Ok(Ok(payload))) = timeouts.wait(limit, || Outlook::INTERNAL, read).await
            && let Some((key, value)) = self.key_of_get().zip(value_in(&payload, operation))
        {
            self.client.storage.store_of_mut(self.request.group).fill(
                slots::slot(key),
                key,
                version,
                &value,
            );
            self.pending_attempt =
                Some((Attempt::Answered(Reply::Bulk(value)), ReadVersions::NotNeeded));
        }
        if self.has_reply() {
            if let Some(earlier) = self.position.wait_for_earlier_reads() {
                let _woken = earlier.await;
            }
            if !self.position.has_earlier_reads()
                && let Some((Attempt::Answered(reply), _)) = self.pending_attempt.take()
                && self.position.finish_read(&self.request.task, false)
            {
                return reply;
            }
            // An earlier read is being retried, and this one may have to be too.
            if let Some((Attempt::Answered(reply), _)) = self.pending_attempt.take() {
                self.buffer_reply(reply);
            }
        }
        Box::pin(self.retry_until(self.deadline())).await
    }

    pub(super) fn key_of_get(&self) -> Option<&[u8]> {
        if let Task::Command(command) = &self.request.task {
            command.borrowed().as_get()
        } else {
            None
        }
    }
}
