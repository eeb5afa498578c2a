//! The rules for the keys that a transaction across shards has read: its intents lock them, and they are
//! unchanged when it commits. Write skew then needs no second transaction to show.

use std::collections::BTreeMap;

use bytes::Bytes;
use evenkeel_core::placement::slots::slot;
use evenkeel_node::protocol_events::AppliedEntry;
use evenkeel_node::protocol_events::transaction::{Event, Record};

use super::Checked;
use super::chunks::is_hidden;
use super::entries::Write;

#[derive(Default)]
pub(super) struct Reads {
    /// By transaction and key, the highest index at which it was read.
    indexes: BTreeMap<(u64, Vec<u8>), u64>,
    /// By transaction, the group and the name of each key on which its commit depends.
    dependencies: BTreeMap<u64, Vec<(u32, Vec<u8>)>>,
    /// By group and key, the index of the last entry that has stored a value.
    puts: BTreeMap<(u32, Vec<u8>), u64>,
}

impl Reads {
    pub(super) fn add(&mut self, id: u64, keys: &[Bytes], index: u64) {
        for key in keys {
            let highest = self.indexes.entry((id, key.to_vec())).or_default();
            *highest = index.max(*highest);
        }
    }

    pub(super) fn depend_on(&mut self, id: u64, reads: &[(u32, Bytes)]) {
        self.dependencies
            .insert(id, reads.iter().map(|(group, key)| (*group, key.to_vec())).collect());
    }

    pub(super) fn check(&mut self, entry: &AppliedEntry<'_>, writes: &[Write<'_>]) -> Checked {
        if let Some(Record { id, event: Some(event) }) = &entry.record {
            let mut all = self.dependencies.get(id).into_iter().flatten();
            all.try_for_each(|dependency| self.check_key(entry.group, (*id, event), dependency))?;
        }
        for write in writes.iter().filter(|it| it.value.is_some() && !is_hidden(it.key)) {
            self.puts.insert((entry.group, write.key.to_vec()), entry.index.0);
        }
        Ok(())
    }

    fn check_key(
        &self,
        group: u32,
        (id, event): (u64, &Event),
        dependency: &(u32, Vec<u8>),
    ) -> Checked {
        let (home, key) = dependency;
        let name = key.escape_ascii();
        let short = id as u16;
        match event {
            Event::Prepared(intent) if *home == group => {
                require!(
                    "read-key-is-locked",
                    intent.slots.contains(&slot(key).into()),
                    "prepares transaction {short:04x} without locking {name}, which it has read"
                );
            }
            Event::Decided(decision) => {
                require!(
                    "read-key-is-locked",
                    *home == group || decision.participants.contains(home),
                    "commits transaction {short:04x} without an intent for {name}, which it has read"
                );
                require!(
                    "read-key-is-unchanged",
                    self.puts.get(dependency) <= self.indexes.get(&(id, key.clone())),
                    "commits transaction {short:04x}, although {name} has changed since it was read"
                );
            }
            _ => (),
        }
        Ok(())
    }
}
