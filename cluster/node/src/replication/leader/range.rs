//! The leader's side of `KEYRANGE`: scans the ordered index once for all requested shards that this
//! node leads.
//!
//! **Invariant.** The reply lists the groups that it covers, and covers a group only if its lease
//! holds or a quorum has just confirmed it. The requesting node asks for the other groups
//! separately.

use std::collections::BTreeMap;

use evenkeel_core::consensus::LogIndex;
use evenkeel_core::planted::PlantedBug;
use evenkeel_wire::limits::KEY_RANGE_COUNT_MAX;
use evenkeel_wire::reply::Reply;

use crate::api::KEYSPACE_DEFAULT;
use crate::command::AllKeys;
use crate::context::{keyspace_of, now};
use crate::replication::group::Group;
use crate::replication::leader::{Attempt, AttemptState, Leader};
use crate::state_machine::{no_ordered_index_error, read_range};
use crate::task::Task;

/// Maximum number of keys examined for one reply. Most may belong to shards that other nodes lead.
const SCAN_KEY_COUNT_MAX: usize = KEY_RANGE_COUNT_MAX;

impl Leader {
    /// Returns the first keys of the range in `group` and in each other requested group whose lease
    /// holds.
    pub(crate) fn attempt_range(
        &self,
        group: &mut Group,
        task: &Task,
        state: &AttemptState,
    ) -> Attempt<LogIndex> {
        let AttemptState { confirmed, ref fetched, since_ms, .. } = *state;
        let Task::Range { command, groups } = task else {
            unreachable!("called only for `Task::Range`")
        };
        let Some(AllKeys::KeyRange(range)) = command.borrowed().over_all_keys() else {
            return Attempt::Answered(Reply::error("ERR malformed range request from a peer"));
        };

        if let Some(wait) = group.wait_for_intents() {
            return Attempt::AwaitingBarrier(wait);
        }
        if !confirmed {
            if !group.lease_holds(now()) {
                return self.confirm(group);
            }
            self.observe_lease(group);
        }

        let Some(time_ms) = self.time_for_range(group, since_ms) else {
            return self.propose_time_advance(group, group.time_ms());
        };

        let shards = self.context.shards(keyspace_of(group.number));
        let mut times = BTreeMap::from([(group.number, time_ms)]);
        for number in groups.iter().filter(|number| **number != group.number) {
            let other = shards.groups().contains(number).then(|| self.groups.get(*number));
            // Skip a group that has intents or needs a time-advance entry. It is requested separately.
            if let Some(other) = other.filter(|other| other.lease_holds(now()))
                && other.machine.transactions.intents().is_empty()
                && let Some(time_ms) = self.time_for_range(&other, u64::MAX)
            {
                self.observe_lease(&other);
                times.insert(*number, time_ms);
            }
        }

        let store = self.storage.store_of(group.number);
        if !store.is_ordered() {
            return Attempt::Answered(no_ordered_index_error(
                KEYSPACE_DEFAULT,
                &self.context.config().name,
            ));
        }

        let time_of = |slot| times.get(&shards.group_of(slot)).copied();
        match read_range(&store, &range, SCAN_KEY_COUNT_MAX, fetched, time_of) {
            Err(missing) => Attempt::Fetch(missing),
            Ok(part) if PlantedBug::RangeSkipsAShard.is_planted() => {
                Attempt::Answered(part.encode(groups.iter().copied(), &range))
            }
            Ok(part) => Attempt::Answered(part.encode(times.into_keys(), &range)),
        }
    }

    /// Returns the time by which a range scan omits the group's expired keys. As for other scans
    /// over all keys, that is the time of the last applied entry.
    ///
    /// Returns `None` if a time-advance entry is needed first, because a key expired after that
    /// time. If the log is full, returns the leader's time instead.
    fn time_for_range(&self, group: &Group, since_ms: u64) -> Option<u64> {
        let slots = self.context.slots_of(group.number);
        let applied_ms = group.machine.time_ms;
        let cutoff_ms = group.time_of_read(since_ms);
        match self
            .storage
            .store_of(group.number)
            .has_expiries_between(&slots, applied_ms, cutoff_ms)
        {
            false => Some(applied_ms),
            true => self.quota.is_out_of_space().then(|| group.time_ms()),
        }
    }
}
