//! Whether a read that had to wait tells of what was there when it was asked.
//!
//! Reads of one pipeline run side by side, and a later one must not tell of an older state. One whose value has to come
//! from the disk is answered after those behind it: that does no harm, unless one of its keys was written meanwhile.

use evenkeel_core::placement::slots;
use evenkeel_wire::command::parse;

use crate::command::{self, Request, Task};
use crate::context::now;
use crate::replication::Attempt;
use crate::router::local::LocalExecutor;
use crate::state_machine::{ABSENT, token_of};

/// What a read saw at its first look.
#[derive(Debug)]
pub(crate) enum ReadSet {
    /// Its answer.
    Enough,
    /// Somebody else may have led by then, or nobody knows what it is about: only its last look counts.
    Unsure,
    /// The versions of its keys, as `WATCH` has them: one that came and went is not as it was.
    Versions(Box<[Version]>),
}

/// What is known of a key without asking the disk.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Version {
    Is(u64),
    /// It may be shelved: it is as it was when this slot was applied.
    AsOf(u64),
}

impl LocalExecutor {
    /// What the first try at a request saw, which came to `attempt` just now.
    pub(crate) fn read_set(&self, request: &Request, attempt: &Attempt) -> ReadSet {
        match attempt {
            Attempt::Confirming(_) => ReadSet::Unsure,
            Attempt::Fetch(_) | Attempt::Proposed { .. } if request.stamp.is_none() => {
                match self.groups.get(request.group).lease_holds(now()) {
                    true => self.look(request),
                    false => ReadSet::Unsure,
                }
            }
            _ => ReadSet::Enough,
        }
    }

    /// What a command would be told of now. A key that is over counts as gone once the log says so: it may be there
    /// a little longer.
    pub(crate) fn look(&self, request: &Request) -> ReadSet {
        let Task::Command(owned) = &request.task else { return ReadSet::Unsure };
        let arguments = owned.arguments();
        let Ok(command) = parse(&arguments) else { return ReadSet::Unsure };
        let (group, store) = (self.groups.get(request.group), self.storage.store());
        let machine = group.machine();
        let is_unknown = |slot, key| {
            store.may_be_spilled(slot, key) && store.peek_unspilled(slot, key).is_none()
        };
        let version = |key| match is_unknown(slots::slot(key), key) {
            true => Version::AsOf(machine.applied.0),
            false => Version::Is(token_of(&store, &machine.vanished, key, machine.time_ms)),
        };
        let versions: Box<[Version]> = command::keys(&command).map(version).collect();
        // Whoever asks for all keys names none.
        if versions.is_empty() { ReadSet::Unsure } else { ReadSet::Versions(versions) }
    }

    /// Whether an answer of this very moment may be news to whoever asked at that time.
    pub(crate) fn has_changed_since(&self, request: &Request, read_set: &ReadSet) -> bool {
        match read_set {
            ReadSet::Enough => false,
            ReadSet::Unsure => true,
            ReadSet::Versions(then) => match self.look(request) {
                ReadSet::Versions(now) => {
                    now.iter().zip(then).any(|(now, then)| now.may_differ_from(*then))
                }
                ReadSet::Enough | ReadSet::Unsure => false,
            },
        }
    }
}

impl Version {
    fn may_differ_from(self, earlier: Version) -> bool {
        match (earlier, self) {
            (Version::Is(then), Version::Is(now)) => then != now,
            (Version::AsOf(slot), Version::Is(now) | Version::AsOf(now)) => slot < now & !ABSENT,
            (Version::Is(_), Version::AsOf(_)) => true,
        }
    }
}

#[cfg(test)]
mod tests;
