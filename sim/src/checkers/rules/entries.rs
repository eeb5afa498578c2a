//! Passes each entry to the models of its keyspace, when the first replica applies it.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use evenkeel_core::ascending::Ascending;
use evenkeel_engine::ValueType;
use evenkeel_engine::batch::{Batch, Operation};
use evenkeel_node::protocol_events::AppliedEntry;
use evenkeel_runtime::digest;

use super::Checked;
use super::chunks::{Chunks, is_hidden};
use super::intents::Intents;
use super::ranges::Ranges;
use super::reads::Reads;
use crate::reports::events::KeyEvent;
use crate::reports::text::word;
use crate::simulation::World;

#[derive(Default)]
pub(super) struct Entries {
    groups: BTreeMap<u32, Group>,
    keyspaces: BTreeMap<u32, Keyspace>,
    pub(super) reads: Reads,
    /// See `Rules::take_wrong_entries`.
    pub(super) wrong_copies: BTreeMap<u32, String>,
}

#[derive(Default)]
struct Group {
    digests: Ascending<u64>,
    payloads: Ascending<Payload>,
    requests: BTreeSet<(u64, u64)>,
    chunks: Chunks,
}

/// What identifies the content of an entry.
#[derive(PartialEq, Eq)]
struct Payload {
    digest: u64,
    first_key: Option<Vec<u8>>,
}

#[derive(Default)]
struct Keyspace {
    intents: Intents,
    ranges: Ranges,
    /// An entry was first applied during a restart, which reports none, so the models are incomplete.
    has_gap: bool,
}

/// One operation of an entry. A delete has no value.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct Write<'a> {
    pub(super) key: &'a [u8],
    pub(super) value: Option<(&'a [u8], ValueType)>,
    pub(super) expires_at_ms: u64,
}

impl Entries {
    /// Calls `written` with each key of an entry that no replica has applied before.
    pub(super) fn check(
        &mut self,
        world: &World,
        entry: &AppliedEntry<'_>,
        written: impl FnMut(&[u8]),
    ) -> Checked {
        let group = self.groups.entry(entry.group).or_default();
        let index = entry.index.0;
        let last = group.digests.last().unwrap_or(0);
        require!(
            "same-intents-and-bounds",
            *group.digests.or_insert(index, entry.digest) == entry.digest,
            "has other intents, decisions or bounds after index {index} than another replica"
        );
        require!(
            "state-survives-checkpoint",
            entry.survives_checkpoint,
            "would restore another state than it has after index {index}"
        );
        if last < index {
            group.payloads.or_insert(index, Payload::of(entry.payload));
        }
        let keyspace = self.keyspaces.entry(entry.group >> 16).or_default();
        keyspace.has_gap |= last + 1 < index && entry.group != 0;
        if index <= last || keyspace.has_gap {
            return Ok(());
        }
        let operations = entry.batch.into_iter().flat_map(|batch| batch.typed_operations());
        let writes = Vec::from_iter(operations.map(|(operation, value_type)| match operation {
            Operation::Put { key, value, expires_at_ms } => {
                Write { key, value: Some((value, value_type)), expires_at_ms }
            }
            Operation::Delete { key } => Write { key, value: None, expires_at_ms: 0 },
        }));
        if entry.record.is_none() && keys_of(&writes).next().is_some() {
            world.note_write(|| {
                KeyEvent::new(entry.group, format!("index {index} writes"), keys_of(&writes))
            });
        }
        require!(
            "write-applied-once",
            entry.request.is_none_or(|it| group.requests.insert(it)),
            "applies a write to {} again at index {index}",
            list(keys_of(&writes))
        );
        if entry.is_flush {
            group.chunks = Chunks::default();
        }
        keyspace.intents.check(world, entry, &writes)?;
        keyspace.ranges.check(world, entry, &writes, keyspace.intents.is_empty(entry.group))?;
        self.reads.check(entry, &writes)?;
        BTreeSet::from_iter(keys_of(&writes)).into_iter().for_each(written);
        group.chunks.check(&writes)
    }

    /// Notes the first entry of a disk's copy that is not the applied one.
    pub(super) fn compare_copy(&mut self, group: u32, index: u64, payload: &[u8]) {
        let applied = self.groups.get(&group).and_then(|group| group.payloads.get(index));
        let copied = Payload::of(payload);
        if let Some(applied) = applied.filter(|applied| **applied != copied) {
            let text = format!("entry {index} of the copy {copied}, but the applied one {applied}");
            self.wrong_copies.entry(group).or_insert(text);
        }
    }

    pub(super) fn check_abort(&self, group: u32, id: u64) -> Checked {
        let keyspace = self.keyspaces.get(&(group >> 16)).filter(|it| !it.has_gap);
        keyspace.map_or(Ok(()), |it| it.intents.check_abort(group, id))
    }
}

impl Payload {
    fn of(payload: &[u8]) -> Payload {
        let batch = Batch::decode(payload).ok();
        let first = batch.as_ref().and_then(|batch| batch.operations().next());
        let first_key =
            first.map(|(Operation::Put { key, .. } | Operation::Delete { key })| key.to_vec());
        Payload { digest: digest(0, payload), first_key }
    }
}

impl fmt::Display for Payload {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let key = self.first_key.as_deref().map_or("no key".to_owned(), word);
        write!(formatter, "writes {key} and has the digest {:016x}", self.digest)
    }
}

/// Returns the keys that clients can see.
pub(super) fn keys_of<'a>(writes: &[Write<'a>]) -> impl Iterator<Item = &'a [u8]> {
    writes.iter().map(|write| write.key).filter(|key| !is_hidden(key))
}

pub(super) fn list<'a>(keys: impl Iterator<Item = &'a [u8]>) -> String {
    Vec::from_iter(keys.map(|key| key.escape_ascii().to_string())).join(", ")
}
