//! HEADER

use std::collections::BTreeMap;

use evenkeel_core::consensus::LogIndex;
use evenkeel_wire::command::{Command, parse};
use evenkeel_wire::limits::KEY_RANGE_COUNT_MAX;
use evenkeel_wire::reply::Reply;

use crate::api::KEYSPACE_DEFAULT;
use crate::command::Task;
use crate::context::now;
use crate::diagnostics::bugs::{Bug, planted};
use crate::replication::group::Group;
use crate::replication::leader::{Attempt, Known, Leader};
use crate::state_machine::{EXPIRY_SLACK_MS, Missing, look, unordered};

/// So many keys a node looks at for one answer: others may lead most of them.
const LOOKED_COUNT_MAX: usize = KEY_RANGE_COUNT_MAX;

impl Leader {
    /// The leader's side: a part, of as many of these groups as it may answer for now.
    pub(crate) fn attempt_range(
        &self,
        group: &mut Group,
        task: &Task,
        known: &Known,
    ) -> Attempt<LogIndex> {
        let Known { confirmed, ref fetched, since_ms } = *known;
        let Task::Range { command, groups } = task else { unreachable!("asked for ranges only") };
        let arguments = command.arguments();
        let Ok(Command::KeyRange(range)) = parse(&arguments) else {
            return Attempt::Answered(Reply::error("ERR another node asked for a strange range"));
        };
        if !confirmed {
            if !group.lease_holds(now()) {
                return self.confirm(group);
            }
            self.observe_lease(group);
        }
        let Some(time_ms) = self.time_for_range(group, since_ms) else {
            return self.propose_time_advance(group, group.time_ms());
        };
        let mut times = BTreeMap::from([(group.number, time_ms)]);
        for number in groups.iter().filter(|number| **number != group.number) {
            let other = (*number < self.context.group_count()).then(|| self.groups.get(*number));
            // One that would have to say its time first is asked for by itself.
            if let Some(other) = other.filter(|other| other.lease_holds(now()))
                && let Some(time_ms) = self.time_for_range(&other, u64::MAX)
            {
                self.observe_lease(&other);
                times.insert(*number, time_ms);
            }
        }
        let store = self.storage.store();
        if !store.is_ordered() {
            return Attempt::Answered(unordered(KEYSPACE_DEFAULT, &self.context.config().name));
        }
        let time_of = |slot| times.get(&self.context.group_of(slot)).copied();
        match look(&store, &range, LOOKED_COUNT_MAX, fetched, time_of) {
            Err(keys) => Attempt::Fetch(Missing::Values(keys)),
            Ok(part) if planted(Bug::RangeSkipsAShard) => {
                Attempt::Answered(part.encode(groups.iter().copied(), &range))
            }
            Ok(part) => Attempt::Answered(part.encode(times.into_keys(), &range)),
        }
    }

    /// By what time a range leaves out keys of a group that are over, as `GroupView::time_for_all`. `None`: the log
    /// has to say first how late it is.
    fn time_for_range(&self, group: &Group, since_ms: u64) -> Option<u64> {
        let (slots, said_ms) = (self.context.slots_of(group.number), group.machine.time_ms);
        let lately_ms = group.time_of_read(since_ms).saturating_sub(EXPIRY_SLACK_MS);
        match self.storage.store().has_expiries_between(&slots, said_ms, lately_ms) {
            false => Some(said_ms),
            true => self.quota.is_out_of_space().then(|| group.time_ms()),
        }
    }
}
