//! Detects whether the keys of a delayed read changed while it waited.
//!
//! The reads of a pipeline run concurrently, and a later read must not return an older state than
//! an earlier one. A read that waits for the disk is evaluated after the reads that follow it. That
//! is harmless unless one of its keys was written in the meantime; only then must its read interval
//! be moved.

use evenkeel_core::placement::slots;

use crate::context::now;
use crate::replication::Attempt;
use crate::router::local::LocalExecutor;
use crate::state_machine::{ABSENT, watch_token};
use crate::task::{Request, Task};

/// The state that a read saw at its first attempt.
#[derive(Debug)]
pub(crate) enum ReadVersions {
    /// No validation is needed, for example because the first attempt produced the reply.
    NotNeeded,
    /// Another node may have been the leader, or the keys are unknown. The read always counts as
    /// changed.
    Unknown,
    /// The `WATCH` tokens of the keys. They also change if a key is created and deleted again.
    Versions(Box<[Version]>),
}

/// A key's version, as far as it is known without a disk read.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Version {
    Exact(u64),
    /// The key may be spilled. It was last changed at or before this log index.
    AsOf(u64),
}

impl LocalExecutor {
    /// Returns the read set of a request whose first attempt has just returned `attempt`.
    pub(crate) fn read_set(&self, request: &Request, attempt: &Attempt) -> ReadVersions {
        match attempt {
            Attempt::Confirming(_) | Attempt::AwaitingBarrier(_) => ReadVersions::Unknown,
            Attempt::Fetch(_) | Attempt::Proposed { .. } if request.request_id.is_none() => {
                match self.groups.get(request.group).lease_holds(now()) {
                    true => self.current_read_set(request),
                    false => ReadVersions::Unknown,
                }
            }
            _ => ReadVersions::NotNeeded,
        }
    }

    /// Returns the current versions of a command's keys. An expired key counts as absent once the
    /// shard's logged time has reached its expiry, even if it is not deleted yet.
    pub(crate) fn current_read_set(&self, request: &Request) -> ReadVersions {
        let Task::Command(owned) = &request.task else { return ReadVersions::Unknown };
        let group = self.groups.get(request.group);
        let store = self.storage.store_of(request.group);
        let machine = group.machine();
        let is_unknown = |slot, key| {
            store.may_be_spilled(slot, key) && store.peek_unspilled(slot, key).is_none()
        };
        let version = |key| match is_unknown(slots::slot(key), key) {
            true => Version::AsOf(machine.applied.0),
            false => Version::Exact(watch_token(
                &store,
                &machine.delete_watermarks,
                key,
                machine.time_ms,
            )),
        };
        let versions: Box<[Version]> = owned.borrowed().keys().map(version).collect();
        // A command over all keys names none.
        if versions.is_empty() { ReadVersions::Unknown } else { ReadVersions::Versions(versions) }
    }

    /// Returns whether a reply computed now may differ from one computed when `read_set` was taken.
    pub(crate) fn has_changed_since(&self, request: &Request, read_set: &ReadVersions) -> bool {
        match read_set {
            ReadVersions::NotNeeded => false,
            ReadVersions::Unknown => true,
            ReadVersions::Versions(before) => match self.current_read_set(request) {
                ReadVersions::Versions(now) => {
                    now.iter().zip(before).any(|(now, before)| now.may_differ_from(*before))
                }
                ReadVersions::NotNeeded | ReadVersions::Unknown => false,
            },
        }
    }
}

impl Version {
    fn may_differ_from(self, earlier: Version) -> bool {
        match (earlier, self) {
            (Version::Exact(before), Version::Exact(now)) => before != now,
            (Version::AsOf(index), Version::Exact(now) | Version::AsOf(now)) => {
                index < now & !ABSENT
            }
            (Version::Exact(_), Version::AsOf(_)) => true,
        }
    }
}

#[cfg(test)]
mod tests;
