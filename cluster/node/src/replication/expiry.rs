//! Giving back what keys take that are over. Nobody is shown them meanwhile: see `clock`.
//!
//! ```text
//!  deadlines of all shards   ├── others' shards, overdue ──┼─ new ─┼── due only in a shard that is ahead ──┤
//!                            ▲ round: slowly, again and again      ▲ the earliest time of a led shard      ▲ the latest
//!                                                          ▲ recent: each deadline once
//! ```
//!
//! **Invariant.** A key of `default` is deleted through the log, by its shard's leader: a replica must not judge by its
//! own clock. So any number of deadlines may lie here that are not this node's to act on, and neither its own keys
//! nor its processor may pay for those.

use std::cell::Ref;
use std::collections::BTreeMap;
use std::rc::Rc;

use bytes::Bytes;
use evenkeel_engine::batch::BatchBuilder;
use evenkeel_engine::limits::RECORD_PAYLOAD_SIZE_MAX;
use evenkeel_engine::store::Due;

use crate::context::{NodeContext, group_of};
use crate::encoding::entry::{
    CONDITION_COUNT_MAX, Conditions, LeaderTerm, RequestId, WriteContext,
};
use crate::replication::group::Group;
use crate::replication::groups::Groups;
use crate::replication::leader::{Attempt, Leader, Proposal};
use crate::state_machine::Moment;
use crate::storage::{Quota, Storage};

/// How many deadlines one look takes in. All of them may be one shard's, which deletes their keys in one entry.
const LOOK_COUNT_MAX: usize = 4096;

/// How many bytes their names may have, which stand there twice.
const NAMES_SIZE_MAX: usize = RECORD_PAYLOAD_SIZE_MAX / 4;

const _: () = assert!(LOOK_COUNT_MAX <= CONDITION_COUNT_MAX);

/// Deletes expired keys in the shards that this node leads.
pub(crate) struct Expiry {
    context: Rc<NodeContext>,
    storage: Rc<Storage>,
    quota: Rc<Quota>,
    groups: Rc<Groups>,
    leader: Rc<Leader>,
}

/// Behind which deadlines the next looks begin. Both stay at the beginning while no others' keys are in the way.
#[derive(Debug, Default)]
pub(crate) struct ExpiryCursor {
    /// Goes on by one look a beat while it finds nothing, and begins anew at the end.
    round: Due,
    /// Goes on at once, and does not begin anew.
    recent: Due,
}

/// What is over in the shards that this node leads, among some deadlines.
#[derive(Debug, Default)]
struct Look {
    /// By group.
    over: BTreeMap<u32, Names>,
    last: Due,
    /// There may be more behind it.
    is_full: bool,
}

/// The keys for one entry.
#[derive(Debug, Default)]
struct Names {
    keys: Vec<Bytes>,
    size: usize,
    /// Others are left for the next one.
    is_full: bool,
}

impl Expiry {
    pub(crate) fn new(
        context: &Rc<NodeContext>,
        storage: &Rc<Storage>,
        quota: &Rc<Quota>,
        groups: &Rc<Groups>,
        leader: &Rc<Leader>,
    ) -> Rc<Expiry> {
        Rc::new(Expiry {
            context: Rc::clone(context),
            storage: Rc::clone(storage),
            quota: Rc::clone(quota),
            groups: Rc::clone(groups),
            leader: Rc::clone(leader),
        })
    }

    /// One turn. Whether the next one has something to do.
    pub(crate) fn expire_keys(&self, walk: &mut ExpiryCursor) -> bool {
        let times_ms = self.times_of_led();
        let led = || times_ms.iter().flatten().copied();
        let Some((earliest_ms, latest_ms)) = led().min().zip(led().max()) else { return false };
        if self.quota.is_out_of_space() {
            return false;
        }
        let mut look = self.look_at_deadlines(walk.round, latest_ms, &times_ms);
        let is_hindered = walk.round != Due::default() || look.is_full;
        if !look.is_full {
            walk.round = Due::default(); // That was all. This node may lead other shards by now.
        } else if look.over.is_empty() {
            walk.round = look.last;
        }
        if is_hindered && look.over.is_empty() {
            if earliest_ms < walk.recent.time_ms() {
                walk.recent = Due::default(); // It has passed them by a clock that was ahead.
            }
            look = self.look_at_deadlines(walk.recent, earliest_ms, &times_ms);
            if look.over.is_empty() {
                walk.recent = look.last;
                return look.is_full;
            }
        }
        let mut is_more = false;
        for (number, names) in look.over {
            let time_ms = times_ms[number as usize].expect("it is led");
            let goes_on = self.delete(number, &names.keys, time_ms);
            is_more |= goes_on && (look.is_full || names.is_full);
        }
        is_more
    }

    /// By group, how late it is in those that this node leads.
    fn times_of_led(&self) -> Vec<Option<u64>> {
        let now = Moment::now();
        let time_ms = |group: Ref<'_, Group>| {
            // Without a lease, too: who was deposed proposes in vain.
            group.is_leader().then(|| group.clock.time_ms(now))
        };
        self.groups.iter().map(time_ms).collect()
    }

    fn look_at_deadlines(&self, behind: Due, until_ms: u64, times_ms: &[Option<u64>]) -> Look {
        let store = self.storage.store();
        let mut look = Look { last: behind, ..Look::default() };
        for (count, due) in (1..=LOOK_COUNT_MAX).zip(store.due(behind, until_ms)) {
            (look.last, look.is_full) = (due, count == LOOK_COUNT_MAX);
            let number = group_of(due.slot(), self.context.config().cluster.shard_count);
            if times_ms[number as usize] < Some(due.time_ms()) {
                continue; // Another node's, or not over by its own time.
            }
            let (names, group) = (look.over.entry(number).or_default(), self.groups.get(number));
            // What is being deleted may be the same.
            if !names.is_full && !is_deleting(&group) {
                // Only what no pending write is about to change.
                let keys = store.keys_due(due).filter(|key| group.overlay.newest(key).is_none());
                keys.for_each(|key| names.push(key));
            }
        }
        look
    }

    /// Proposes that these keys go. Whether keys of this group are on their way out.
    fn delete(&self, number: u32, keys: &[Bytes], time_ms: u64) -> bool {
        let mut group = self.groups.get_mut(number);
        if keys.is_empty() {
            return is_deleting(&group);
        }
        let proposal = Proposal::of(expiry_payload(group.term, keys, time_ms));
        if let Attempt::Proposed { result, .. } =
            self.leader.propose_at(&mut group, time_ms, proposal)
            && group.machine.applied < result
        {
            group.expiring = result;
            keys.iter().for_each(|key| group.overlay.note_pending_delete(key, result));
        }
        true
    }
}

impl Names {
    fn push(&mut self, key: &[u8]) {
        self.is_full |= NAMES_SIZE_MAX < self.size + key.len() || self.keys.len() == LOOK_COUNT_MAX;
        if !self.is_full {
            self.size += key.len();
            self.keys.push(Bytes::copy_from_slice(key));
        }
    }
}

fn is_deleting(group: &Group) -> bool {
    group.machine.applied < group.expiring
}

/// One entry that deletes keys which are over by `now_ms`, each only if it still is what it was: an
/// absent key has version 0, and so has one that is over. The entry's own time makes them absent, and
/// the operations then remove what is left of them.
fn expiry_payload(term_of_evaluation: LeaderTerm, keys: &[Bytes], now_ms: u64) -> Bytes {
    let absent: Vec<_> = keys.iter().map(|key| (key.clone(), 0)).collect();
    let conditions = Conditions::Given(&absent);
    let session = RequestId::default();
    let context = WriteContext {
        term_of_evaluation,
        time_ms: now_ms,
        session,
        reply: b"+OK\r\n",
        conditions,
    };
    let mut batch = BatchBuilder::new(&context.encode());
    keys.iter().for_each(|key| batch.delete(key));
    batch.finish()
}

#[cfg(test)]
mod tests;
