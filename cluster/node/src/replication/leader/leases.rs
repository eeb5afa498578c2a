//! Grants and ends the leases to fill keys. They are in the leader's memory, and end with its term.
//!
//! A write ends the leases of its keys when it is evaluated, and a fill is evaluated like any write. So the log has no
//! fill after a write that came later than its lease.
//!
//! **Invariant.** No lease is granted while a write to its key is proposed and not applied.

use evenkeel_core::consensus::LogIndex;
use evenkeel_core::planted::PlantedBug;
use evenkeel_engine::store::SLOT_COUNT;
use evenkeel_wire::reply::Reply;

use crate::command::Invocation;
use crate::context::keyspace_of;
use crate::diagnostics::counters::count;
use crate::evaluation::Write;
use crate::leases::{Lookup, bytes_max_of, key_of};
use crate::replication::evaluate::Evaluated;
use crate::replication::group::Group;
use crate::replication::leader::{Attempt, Leader};
use crate::task::Task;
use crate::task::range::RangeTask;
use crate::task::step::Action;

impl Leader {
    /// Serves a command on leases. `conclude` answers or proposes it like any request.
    pub(super) fn serve_on_lease(
        &self,
        group: &mut Group,
        command: &Invocation<'_>,
        mut evaluated: Evaluated,
        conclude: impl FnOnce(&mut Group, Evaluated) -> Attempt<LogIndex>,
    ) -> Attempt<LogIndex> {
        let key = key_of(command);
        let counters = self.context.lease_counters();
        if let Some(found) = evaluated.lookup.take() {
            return match conclude(group, evaluated) {
                Attempt::Answered(_) => {
                    Attempt::Answered(self.answer_lookup(group, command, *found))
                }
                attempt => attempt,
            };
        }

        let outcome = evaluated.reply.clone();
        let attempt = conclude(group, evaluated);
        // Otherwise the command has failed, or is evaluated again. A large fill continues after a barrier.
        let is_decided = match &attempt {
            Attempt::Answered(reply) => !reply.is_error(),
            Attempt::Proposed { .. } | Attempt::AwaitingBarrier(_) => true,
            _ => false,
        };

        match (outcome, command.is_write()) {
            _ if !is_decided => (),
            (Reply::Integer(1), is_fill) => {
                group.fill_leases.end([key]);
                if is_fill {
                    count(&counters.filled);
                }
            }
            (Reply::Integer(0), true) => {
                let bytes_max = self.lease_bytes_max(group);
                group.fill_leases.refuse(command, bytes_max, counters);
            }
            _ => (),
        }
        attempt
    }

    fn answer_lookup(&self, group: &mut Group, command: &Invocation<'_>, found: Lookup) -> Reply {
        let is_being_written =
            group.proposals.overlay().newest(key_of(command)).is_some() || group.has_large_write();
        let bytes_max = self.lease_bytes_max(group);
        let counters = self.context.lease_counters();
        group.fill_leases.answer(command, found, !is_being_written, bytes_max, counters)
    }

    /// The shards of a keyspace divide its limit.
    fn lease_bytes_max(&self, group: &Group) -> u64 {
        let table = self.context.settings();
        let keyspace = keyspace_of(group.number);
        let shard_count = self.context.shards(keyspace).groups().len().max(1);
        bytes_max_of(table.memory_bytes_max(&table.of(keyspace))) / shard_count as u64
    }
}

impl Group {
    /// Ends the leases on the keys that an evaluated task could change.
    #[inline]
    pub(super) fn end_fill_leases(&mut self, task: &Task, evaluated: &Evaluated) {
        let leases = &mut self.fill_leases;
        if leases.is_empty() {
            return;
        }
        leases.end(evaluated.writes.iter().map(Write::key).map(|key| &key[..]));
        if PlantedBug::NoOpKeepsLease.is_planted() {
            return;
        }
        leases.end(evaluated.targets.iter().map(|key| &key[..]));
        match task {
            Task::FlushDb { .. } => leases.end_in(0..SLOT_COUNT),
            Task::Transaction(transaction) if transaction.has_flush() => {
                leases.end_in(0..SLOT_COUNT)
            }
            Task::InRange(task) if matches!(**task, RangeTask::Flush(_)) => {
                leases.end_in(0..SLOT_COUNT);
            }
            Task::Step(step) => match &step.action {
                Some(Action::Prepare(part) | Action::Decide(part)) if part.flush.is_some() => {
                    leases.end_in(0..SLOT_COUNT);
                }
                Some(Action::Prepare(part) | Action::Decide(part)) => leases.end(part.keys()),
                Some(Action::Read(read)) if read.ends_leases => {
                    leases.end(read.keys.iter().map(|key| &key[..]));
                }
                _ => (),
            },
            _ => (),
        }
    }
}
