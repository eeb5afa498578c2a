//! What commands need of the keys that they name, before they can run.

use std::collections::BTreeMap;

use bytes::Bytes;
use evenkeel_wire::command::{Command, Expiry, OwnedCommand, SetOptions, parse};

use crate::command::{self, Access};

/// What commands need before they can run, or what they need of one key.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct AccessIntent {
    /// They look at what keys have.
    pub(super) looks: bool,
    /// It is not enough for them to know whether there is anything.
    pub(super) reads: bool,
    /// They may change them.
    pub(super) changes: bool,
    /// They change all keys there are.
    pub(super) clears: bool,
}

/// Whether what a command's keys have on the SSD has to come back for it.
pub(crate) fn looks(command: &Command<'_>) -> bool {
    AccessIntent::of(command).looks
}

impl AccessIntent {
    pub(super) fn of(command: &Command<'_>) -> AccessIntent {
        let is_blind = match command {
            Command::Set {
                options: SetOptions { condition: None, get: false, expiry }, ..
            } => *expiry != Expiry::Keep,
            Command::MSet { .. } => true,
            _ => false,
        };
        // (Whoever asks whether one key is there often wants its value next.)
        let counts = match command {
            Command::Del { keys } | Command::Exists { keys } | Command::Touch { keys } => {
                1 < keys.count()
            }
            _ => false,
        };
        let access = command::access(command);
        let looks = access != Access::Elsewhere && !is_blind;
        AccessIntent {
            looks,
            reads: looks && !counts,
            changes: access == Access::Write,
            clears: matches!(command, Command::FlushDb | Command::FlushAll),
        }
    }

    pub(super) fn and(self, other: AccessIntent) -> AccessIntent {
        AccessIntent {
            looks: self.looks || other.looks,
            reads: self.reads || other.reads,
            changes: self.changes || other.changes,
            clears: self.clears || other.clears,
        }
    }
}

/// What commands want of each of their keys.
pub(crate) fn intents_of(commands: &[OwnedCommand]) -> BTreeMap<Bytes, AccessIntent> {
    let mut intents: BTreeMap<Bytes, AccessIntent> = BTreeMap::new();
    for owned in commands {
        let arguments = owned.arguments();
        let Ok(command) = parse(&arguments) else { continue };
        for key in command::keys(&command) {
            let intent = intents.entry(Bytes::copy_from_slice(key)).or_default();
            *intent = intent.and(AccessIntent::of(&command));
        }
    }
    intents
}
