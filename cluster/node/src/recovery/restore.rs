//! Builds consensus groups from the state that log replay recovered.

use std::collections::BTreeMap;

use evenkeel_core::consensus::{Configuration, Entry, LogIndex};
use evenkeel_runtime as runtime;

use crate::context::{NodeContext, PLACEMENT_GROUP};
use crate::diagnostics::observe::{Fact, digest, observe};
use crate::encoding::entry;
use crate::placement::Placement;
use crate::recovery::replay::RecoveredGroup;
use crate::replication::{EntryLocations, Group, Unapplied, build_core, fencing};
use crate::state_machine::StateMachine;
use crate::storage::{Storage, UnappliedBytes};

/// Builds all groups at startup. The placement group is restored at once. A shard that has state in
/// `recovered` stays there until the loader gets to it, and has a placeholder until then.
pub(crate) fn restore_groups(
    context: &NodeContext,
    storage: &Storage,
    placement: &Placement,
    recovered: &mut BTreeMap<u32, RecoveredGroup>,
) -> Vec<Group> {
    let restore = |number| {
        let voters = placement.first_voters(number);
        let unapplied_bytes = storage.unapplied_counter();
        let state = if number == PLACEMENT_GROUP { recovered.remove(&number) } else { None };
        match recovered.contains_key(&number) {
            true => Group::placeholder(
                number,
                build_core(number, context, voters, 0, None),
                unapplied_bytes,
            ),
            false => restore_group(number, context, voters, state, unapplied_bytes),
        }
    };
    context.groups().map(restore).collect()
}

/// Builds one group from its recovered state, or a new group if `recovered` is `None`.
pub(super) fn restore_group(
    number: u32,
    context: &NodeContext,
    voters: Configuration,
    recovered: Option<RecoveredGroup>,
    unapplied_bytes: UnappliedBytes,
) -> Group {
    let replica = context.replica();
    let seed = replica.0 ^ (u64::from(number) << 32) ^ runtime::random_u64();
    let mut entry_locations = EntryLocations::default();
    let (recovered, machine, locations) = match recovered {
        Some(mut group) => {
            entry_locations = std::mem::take(&mut group.entry_locations);
            let (recovered, machine, locations) = group.into_core(&voters);
            (Some((recovered, machine.term)), machine, locations)
        }
        None => (None, StateMachine::default(), BTreeMap::new()),
    };
    let core = build_core(number, context, voters, seed, recovered);
    let applied = machine.applied;
    let promised = core.status().promised;
    if machine.discarded_upto == fencing::UNKNOWN_LOSS {
        observe(replica, number, || Fact::LossUnknown);
    }
    observe(replica, number, || Fact::Restarted { applied, state: machine.digest, promised });
    observe(replica, number, || {
        let indexes = applied.next().0..=core.status().last.0;
        let entries = indexes.filter_map(|index| core.entry(LogIndex(index)));
        let digest = |entry: &Entry| digest(0, &entry::encode(&entry.payload));
        Fact::Recovered(entries.map(|entry| (entry.slot, entry.ballot, digest(entry))).collect())
    });
    let mut unapplied = Unapplied::new(locations, unapplied_bytes);
    unapplied.remove_after(core.last());
    Group::new(number, core, machine, unapplied).with_entry_locations(entry_locations)
}
