//! Classifies what a command needs from the disk tier before it can run.

use std::collections::BTreeMap;

use bytes::Bytes;
use evenkeel_wire::command::{Command, Expiry, OwnedCommand, SetOptions};

use crate::command::{Access, Invocation};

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
        let is_blind_write = match command.as_table() {
            Some(Command::Set {
                options: SetOptions { condition: None, get: false, expiry },
                ..
            }) => *expiry != Expiry::Keep,
            Some(Command::MSet { .. }) => true,
            _ => false,
        };
        // A command on a single key fetches the value anyway, because it is often read next.
        let only_counts = match command.as_table() {
            Some(Command::Del { keys } | Command::Exists { keys } | Command::Touch { keys }) => {
                1 < keys.count()
            }
            _ => false,
        };
        let access = command.access();
        let inspects = access != Access::Elsewhere && !is_blind_write;
        AccessIntent {
            inspects,
            reads: inspects && !only_counts,
            changes: access == Access::Write,
            clears: matches!(command.as_table(), Some(Command::FlushDb | Command::FlushAll)),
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
pub(super) fn intents_of(commands: &[OwnedCommand]) -> BTreeMap<Bytes, AccessIntent> {
    let mut intents: BTreeMap<Bytes, AccessIntent> = BTreeMap::new();
    for owned in commands {
        let arguments = owned.arguments();
        let Ok(command) = Invocation::parse(&arguments) else { continue };
        let all = AccessIntent::of(&command);
        for (key, permissions) in command.key_permissions() {
            let changes = all.changes && permissions.may_change();
            let intent = intents.entry(Bytes::copy_from_slice(key)).or_default();
            *intent = intent.union(AccessIntent { changes, ..all });
        }
    }
    intents
}
