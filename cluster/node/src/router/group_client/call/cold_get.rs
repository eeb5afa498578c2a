//! Finishes an ordinary `GET` whose value is on disk; see `cold_value`.

use evenkeel_core::placement::slots;
use evenkeel_engine::ValueType;
use evenkeel_engine::store::Value;
use evenkeel_wire::reply::Reply;

use super::GroupCall;
use crate::replication::Attempt;
use crate::request::retry::ShardCall;
use crate::router::cold_value::{ColdValue, ValueLocation, WAIT_MAX};
use crate::router::local::read_validation::ReadVersions;
use crate::state_machine::Missing;
use crate::task::Task;

impl GroupCall {
    pub(super) fn begin_cold_get(&self) -> Option<ColdValue> {
        let (Attempt::Fetch(Missing::Values(_)), ReadVersions::Versions(_)) =
            self.pending_attempt.as_ref()?
        else {
            return None;
        };
        let key = self.key_of_get()?;
        let storage = &self.client.storage;
        let store = storage.store_of(self.request.group);
        let (found, ValueType::STRING) = store.peek_typed(slots::slot(key), key)? else {
            return None;
        };
        let Value::Log(location, operation) = found.value else { return None };
        Some(ValueLocation::new(self.request.group, location, operation, &found).read(storage))
    }

    /// Also serves a read that has its reply and waits for earlier ones.
    pub(super) async fn finish_read(&mut self, cold: Option<ColdValue>) -> Reply {
        let timeouts = self.client.context.timeouts();
        let limit = timeouts.after(WAIT_MAX);
        if let Some(cold) = cold
            && let Some(value) = cold.finish(&self.client.storage, timeouts, limit).await
        {
            let reply = Reply::Bulk(value);
            if !self.position.has_earlier_reads() || self.may_keep(&reply) {
                self.pending_attempt = Some((Attempt::Answered(reply), ReadVersions::NotNeeded));
            }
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
