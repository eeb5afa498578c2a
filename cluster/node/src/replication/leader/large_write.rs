//! Proposes a write whose leading entries exceed the window of the consensus core, a few at a time.
//!
//! **Invariant.** The shard evaluates no other write and sweeps nothing until the last entry is
//! proposed, or the write is given up. It is given up only while none of its entries is pending.

use evenkeel_core::consensus::LogIndex;
use evenkeel_core::probes::Probe;

use super::{Attempt, Leader};
use crate::context::now;
use crate::diagnostics::buggify::{BuggifyPoint, buggify_at};
use crate::encoding::entry::RequestId;
use crate::replication::evaluate::Evaluated;
use crate::replication::group::Group;
use crate::task::{Request, Unserved};

/// The number of entries that are proposed at once.
const ENTRY_COUNT: usize = 64;
/// A write is given up if its request makes no attempt for this long.
const IDLE_US_MAX: u64 = 500_000;

pub(crate) struct LargeWrite {
    request_id: Option<RequestId>,
    /// It has the entries that are still to be proposed.
    evaluated: Evaluated,
    last_index: LogIndex,
    active_us: u64,
}

impl Group {
    /// Returns whether a large write is in progress. Gives one up whose request has ended.
    pub(crate) fn has_large_write(&mut self) -> bool {
        let applied = self.machine.applied;
        self.large_write.take_if(|write| {
            if applied < write.last_index {
                write.active_us = now().0;
            }
            write.active_us + IDLE_US_MAX < now().0
        });
        self.large_write.is_some()
    }
}

impl Leader {
    /// Returns `None` if there is no large write. Continues it if it is this request's.
    pub(super) fn join_large_write(
        &self,
        group: &mut Group,
        request: &Request,
    ) -> Option<Attempt<LogIndex>> {
        match group.large_write.take_if(|write| {
            write.request_id.map(RequestId::identity) == request.request_id.map(RequestId::identity)
        }) {
            Some(write) => Some(self.propose_large_write(group, request, write.evaluated)),
            None => group.has_large_write().then(|| wait_for_entries(group)),
        }
    }

    pub(super) fn propose_large_write(
        &self,
        group: &mut Group,
        request: &Request,
        mut evaluated: Evaluated,
    ) -> Attempt<LogIndex> {
        let count = if buggify_at(BuggifyPoint::KeyByKey, "large-write") { 1 } else { ENTRY_COUNT };
        for _ in 0..count {
            let now_ms = group.time_ms();
            let is_last = !evaluated.has_leading_entries();
            let attempt = self.check_quota(request, &evaluated).unwrap_or_else(|| match evaluated
                .next_entry(group, request, now_ms)
            {
                Ok(proposal) => self.propose_at(group, now_ms, proposal),
                Err(refusal) => Attempt::Answered(refusal),
            });
            match attempt {
                Attempt::Proposed { result, .. } if !is_last => evaluated.set_proposed(result),
                Attempt::Unserved(Unserved::Busy) => break,
                end => {
                    group.invalidate_speculation();
                    return end;
                }
            }
        }
        if !group.is_leader() {
            return Attempt::Unserved(Unserved::NotLeader(None));
        }
        Probe::LargeWritePaused.reach();
        group.large_write = Some(Box::new(LargeWrite {
            request_id: request.request_id,
            evaluated,
            last_index: group.last_proposed(),
            active_us: now().0,
        }));
        wait_for_entries(group)
    }
}

fn wait_for_entries(group: &mut Group) -> Attempt<LogIndex> {
    match group.last_proposed() {
        index if group.is_pending(index) => {
            Attempt::AwaitingBarrier(group.proposals.wait_for(index))
        }
        _ => Attempt::Unserved(Unserved::Busy),
    }
}
