//! A forwarded command in its connection's slice. Only one that needs a second attempt pays for a `PrimaryCall` and
//! a task.

use std::rc::Weak;

use evenkeel_core::placement::slots;
use evenkeel_core::planted::PlantedBug;
use evenkeel_runtime as runtime;
use evenkeel_wire::peer::primary_replica::{EncodedWork, Request};

use super::call::{PrimaryCall, ShardWork};
use super::dispatch::Dispatcher;
use super::forward::{Forwarded, PrimaryRoute};
use super::host::Host;
use super::keyspace::Target;
use super::replies::unanswered;
use super::work::Work;
use crate::context::Deadline;
use crate::request::pipeline::{Permit, PipelineOrder};
use crate::request::slice::Responder;

pub(super) struct SlicedCommand {
    /// A strong reference would form a cycle through the requests in flight.
    pub(super) dispatcher: Weak<Dispatcher>,
    pub(super) responder: Responder,
    pub(super) order: PipelineOrder,
    pub(super) permit: Permit,
    pub(super) is_write: bool,
    pub(super) deadline: Deadline,
}

impl SlicedCommand {
    #[inline]
    pub(super) fn record_write(&self, host: &Host, route: &PrimaryRoute) {
        if self.is_write {
            host.record_write(&self.order, route.shard, route.map_epoch);
        }
    }

    /// Answers or repeats the command after its first attempt. Without a result, the outcome is unknown.
    pub(super) fn finish(self, route: &PrimaryRoute, result: Option<Forwarded>) {
        let Some(dispatcher) = self.dispatcher.upgrade() else { return };
        let doubt = match result {
            Some(Forwarded::Reply(reply)) => {
                self.record_write(&dispatcher.host, route);
                return self.responder.answer(reply);
            }
            None if self.is_write => return self.responder.answer(unanswered(true)),
            Some(Forwarded::InDoubt(doubt)) => Some(doubt),
            Some(Forwarded::Refused | Forwarded::Locked) | None => None,
        };

        let arguments = EncodedWork::arguments_of(&self.responder.request());
        let work = Work::decode(Request { arguments, ..Request::default() });
        let work = work.expect("the command was valid when it was encoded");
        let mut target = Target { shard: route.shard, map_epoch: route.map_epoch, slot: 0 };
        work.for_each_key(|key| target.slot = slots::slot(key));

        let work = ShardWork { target, work, is_repeatable: !self.is_write, slot: None };
        let permit = (!PlantedBug::RepeatFreesSlot.is_planted()).then_some(self.permit);
        let call = PrimaryCall::new(&dispatcher.calls, work, Some(self.order), permit).after(doubt);
        drop(runtime::spawn(self.responder.answer_with(dispatcher.run_call(call, self.deadline))));
    }
}
