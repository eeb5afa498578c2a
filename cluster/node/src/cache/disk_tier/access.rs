//! Classifies what a command needs from the disk tier before it can run.

use std::collections::BTreeMap;

use bytes::Bytes;

use crate::command::Invocation;
use crate::command::properties::OVERWRITES;
use crate::command::scatter::Merge;

/// How commands access their keys, or one particular key.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(super) struct AccessIntent {
    /// The commands depend on the key's current state.
    pub(super) inspects: bool,
    /// The commands need the value itself, not only whether the key exists.
    pub(super) reads: bool,
    /// The commands may change the key.
    pub(super) changes: bool,
    /// The commands delete all keys.
    pub(super) clears: bool,
}

/// Returns whether a command's keys must be fetched from the disk tier before it runs.
pub(crate) fn inspects(command: &Invocation<'_>) -> bool {
    AccessIntent::of(command).inspects
}

impl AccessIntent {
    pub(super) fn of(command: &Invocation<'_>) -> AccessIntent {
        // A command on a single key fetches the value anyway, because it is often read next.
        let only_counts = command.merge() == Some(Merge::Sum) && command.keys().nth(1).is_some();
        let has_keys = command.row.spec().has_keys();
        let inspects = has_keys && !command.has(OVERWRITES);
        AccessIntent {
            inspects,
            reads: inspects && !only_counts,
            changes: has_keys && command.is_write(),
            clears: !has_keys && command.is_write(),
        }
    }

    pub(super) fn union(self, other: AccessIntent) -> AccessIntent {
        AccessIntent {
            inspects: self.inspects || other.inspects,
            reads: self.reads || other.reads,
            changes: self.changes || other.changes,
            clears: self.clears || other.clears,
        }
    }
}

/// Returns the combined intent of `commands` for each of their keys.
pub(super) fn intents_of<'a>(
    commands: impl IntoIterator<Item = Invocation<'a>>,
) -> BTreeMap<Bytes, AccessIntent> {
    let mut intents: BTreeMap<Bytes, AccessIntent> = BTreeMap::new();
    for command in commands {
        let all = AccessIntent::of(&command);
        for (key, permissions) in command.key_permissions() {
            let changes = all.changes && permissions.may_change();
            let intent = intents.entry(Bytes::copy_from_slice(key)).or_default();
            *intent = intent.union(AccessIntent { changes, ..all });
        }
    }
    intents
}
