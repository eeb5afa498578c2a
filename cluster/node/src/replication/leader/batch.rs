//! Declines a batch of writes that would not all be served as fast as each alone.

use evenkeel_core::consensus::LogIndex;
use evenkeel_core::planted::PlantedBug;
use evenkeel_wire::reply::Reply;

use crate::diagnostics::buggify::{BuggifyPoint, buggify_sometimes};
use crate::replication::evaluate::Evaluated;
use crate::replication::group::Group;
use crate::replication::leader::{Attempt, Leader};
use crate::state_machine::SAVED_REPLY_SIZE_MAX;
use crate::task::Request;
use crate::task::step::conflict;

/// The most that a number, and the framing of a short string or array, take in a reply.
const NUMBER_SIZE: usize = 31;
const FRAMING_SIZE: usize = 9;

impl Leader {
    pub(super) fn admits_batch(&self, group: &Group, request: &Request) -> bool {
        group.need_of(request).is_none()
            && self.quota.has_space_for_put()
            && !buggify_sometimes(BuggifyPoint::KeyByKey, "batch-declined")
    }

    /// Another copy of a retry may still be applied, and only the log can tell.
    pub(super) fn decline_batch(&self, group: &mut Group, request: &Request) -> Attempt<LogIndex> {
        if !request.is_retry || PlantedBug::RetriedBatchDeclined.is_planted() {
            return Attempt::Answered(conflict());
        }
        let now_ms = group.time_ms();
        self.propose_write(group, request, Evaluated::of_reply(conflict()), now_ms)
    }
}

/// Returns whether every write has a reply, and a retry would get all of them.
pub(super) fn is_complete(reply: &Reply) -> bool {
    let size_of = |reply: &Reply| match reply {
        Reply::Bulk(bytes) => FRAMING_SIZE + bytes.len(),
        Reply::Error(text) => FRAMING_SIZE + text.len(),
        Reply::Array(numbers) => FRAMING_SIZE + NUMBER_SIZE * numbers.len(),
        _ if *reply == Reply::OK => FRAMING_SIZE,
        _ => NUMBER_SIZE,
    };
    matches!(reply, Reply::Array(all) if FRAMING_SIZE + all.iter().map(size_of).sum::<usize>() <= SAVED_REPLY_SIZE_MAX)
}
