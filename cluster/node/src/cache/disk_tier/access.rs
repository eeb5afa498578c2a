//! What commands need of the keys that they name, before they can run.

use std::collections::BTreeMap;

use bytes::Bytes;
use evenkeel_wire::command::{Command, Expiry, OwnedCommand, SetOptions, parse};

use crate::command::{self, Access};

/// What commands need before they can run, or what they need of one key.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct Wish {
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
    Wish::of(command).looks
}

impl Wish {
    pub(super) fn of(command: &Command<'_>) -> Wish {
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
        Wish {
            looks,
            reads: looks && !counts,
            changes: access == Access::Write,
            clears: matches!(command, Command::FlushDb | Command::FlushAll),
        }
    }

    pub(super) fn and(self, other: Wish) -> Wish {
        Wish {
            looks: self.looks || other.looks,
            reads: self.reads || other.reads,
            changes: self.changes || other.changes,
            clears: self.clears || other.clears,
        }
    }
}

/// What commands want of each of their keys.
pub(crate) fn wishes_of(commands: &[OwnedCommand]) -> BTreeMap<Bytes, Wish> {
    let mut wishes: BTreeMap<Bytes, Wish> = BTreeMap::new();
    for owned in commands {
        let arguments = owned.arguments();
        let Ok(command) = parse(&arguments) else { continue };
        for key in command::keys(&command) {
            let wish = wishes.entry(Bytes::copy_from_slice(key)).or_default();
            *wish = wish.and(Wish::of(&command));
        }
    }
    wishes
}
