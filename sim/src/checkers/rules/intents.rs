//! The rules for the locks, intents and decisions of the transactions across one keyspace's shards.

use std::collections::{BTreeMap, BTreeSet};

use evenkeel_core::placement::slots::slot;
use evenkeel_engine::ValueType;
use evenkeel_node::protocol_events::AppliedEntry;
use evenkeel_node::protocol_events::transaction::{Event, Extension, Intent, KeyWrite, Record};

use super::Checked;
use super::entries::{Write, keys_of, list};
use super::ranges::is_writable;
use crate::checkers::invariants::names::ShardName;
use crate::reports::events::KeyEvent;
use crate::simulation::World;

#[derive(Default)]
pub(super) struct Intents {
    /// By group and transaction.
    open: BTreeMap<(u32, u64), Intent>,
    committed: BTreeSet<u64>,
    /// By group. A transaction that read it before this index is aborted, unless it is committed.
    fences: BTreeMap<u32, u64>,
    /// The expiry time of each key that has one. Such a key is deleted whether or not it is locked.
    expiries: BTreeMap<Vec<u8>, u64>,
}

impl Intents {
    pub(super) fn is_empty(&self, group: u32) -> bool {
        self.in_group(group).next().is_none()
    }

    pub(super) fn check(
        &mut self,
        world: &World,
        entry: &AppliedEntry<'_>,
        writes: &[Write<'_>],
    ) -> Checked {
        let group = entry.group;
        if let Some(Record { id, event: Some(event) }) = &entry.record {
            self.note(world, entry, (*id, event), writes);
            match event {
                Event::Prepared(intent) => return self.prepare(group, *id, intent),
                Event::Extended(extension) => return self.extend(group, *id, extension),
                Event::Continued(()) => self.continue_with(group, *id, writes)?,
                Event::Decided(decision) => {
                    self.decide(group, *id, &decision.participants, writes)?
                }
                Event::Finished(is_committed) => self.finish(group, *id, *is_committed, writes)?,
                Event::Fenced(index) => {
                    _ = self.fences.insert(group, self.fence(group).max(*index))
                }
                Event::Forgotten(all) => {
                    for ((other, id), intent) in &self.open {
                        require!(
                            "decision-outlives-intents",
                            !all.ids.contains(id),
                            "forgets {}, which is still open in shard {}",
                            name(*id, intent),
                            ShardName(*other)
                        );
                    }
                }
            }
        }
        let continued = entry
            .record
            .as_ref()
            .filter(|it| it.event == Some(Event::Continued(())))
            .map(|it| it.id);
        for write in writes.iter().filter(|it| !super::chunks::is_hidden(it.key)) {
            let old_ms = match write.expires_at_ms {
                0 => self.expiries.remove(write.key),
                at_ms => self.expiries.insert(write.key.to_vec(), at_ms),
            };
            let is_expiry = write.value.is_none() && old_ms.is_some_and(|it| it <= entry.time_ms);
            // A split moves a key even if its hash slot is locked: no intent has the key itself.
            if is_expiry || !is_writable(entry, write.key) {
                continue;
            }
            for (id, intent) in self.in_group(group).filter(|(id, _)| Some(*id) != continued) {
                require!(
                    "locked-key-unchanged",
                    !is_locked_by(intent, slot(write.key).into()),
                    "writes {}, which {} has locked",
                    write.key.escape_ascii(),
                    name(id, intent)
                );
            }
        }
        Ok(())
    }

    pub(super) fn check_abort(&self, group: u32, id: u64) -> Checked {
        let Some(intent) = self.open.get(&(group, id)) else { return Ok(()) };
        require!(
            "abort-is-final",
            !self.committed.contains(&id) && intent.read_index < self.fence(intent.primary),
            "is told that {} is aborted, but shard {} has committed it or still can",
            name(id, intent),
            ShardName(intent.primary)
        );
        Ok(())
    }

    fn prepare(&mut self, group: u32, id: u64, intent: &Intent) -> Checked {
        require!(
            "one-intent-per-key",
            intent.writes.iter().all(|it| intent.slots.contains(&slot(&it.key).into())),
            "prepares {} without locking each key",
            name(id, intent)
        );
        for (other_id, other) in self.in_group(group) {
            require!(
                "one-intent-per-key",
                !other.locked_slots().any(|slot| is_locked_by(intent, slot)),
                "prepares {}, although {} holds one of its locks",
                name(id, intent),
                name(other_id, other)
            );
        }
        self.open.insert((group, id), intent.clone());
        Ok(())
    }

    fn extend(&mut self, group: u32, id: u64, extension: &Extension) -> Checked {
        let Some(intent) = self.open.get_mut(&(group, id)) else { return Ok(()) };
        require!(
            "one-intent-per-key",
            extension.writes.iter().all(|it| intent.slots.contains(&slot(&it.key).into())),
            "extends {} without locking each key",
            name(id, intent)
        );
        require!(
            "commit-needs-all-intents",
            !self.committed.contains(&id),
            "extends {} after its commit",
            name(id, intent)
        );
        intent.writes.extend_from_slice(&extension.writes);
        Ok(())
    }

    /// Checks an entry that applies only some of an intent's writes.
    fn continue_with(&mut self, group: u32, id: u64, writes: &[Write<'_>]) -> Checked {
        let mut rest = self.open.get(&(group, id)).cloned().unwrap_or_default();
        let own = rest
            .writes
            .extract_if(.., |it| writes.iter().any(|write| write.key == it.key))
            .collect();
        self.open.insert((group, id), Intent { writes: own, ..rest.clone() });
        self.finish(group, id, true, writes)?;
        self.open.insert((group, id), rest);
        Ok(())
    }

    fn decide(
        &mut self,
        group: u32,
        id: u64,
        participants: &[u32],
        writes: &[Write<'_>],
    ) -> Checked {
        for other in participants {
            require!(
                "commit-needs-all-intents",
                self.open.contains_key(&(*other, id)),
                "commits transaction {:04x} on {}, which has no intent in shard {}",
                id as u16,
                list(keys_of(writes)),
                ShardName(*other)
            );
        }
        for ((other, _), intent) in self.open.iter().filter(|((_, of), _)| *of == id) {
            require!(
                "commit-needs-all-intents",
                intent.primary == group && participants.contains(other),
                "commits {} without listing shard {}",
                name(id, intent),
                ShardName(*other)
            );
            require!(
                "abort-is-final",
                self.fence(group) <= intent.read_index,
                "commits {}, which it has aborted",
                name(id, intent)
            );
        }
        self.committed.insert(id);
        Ok(())
    }

    fn finish(&mut self, group: u32, id: u64, is_committed: bool, writes: &[Write<'_>]) -> Checked {
        let Some(intent) = self.open.remove(&(group, id)) else {
            require!(
                "intent-follows-decision",
                writes.is_empty(),
                "writes {} for a transaction without an intent",
                list(keys_of(writes))
            );
            return Ok(());
        };
        require!(
            "intent-follows-decision",
            is_committed == self.committed.contains(&id),
            "{} {}, against the decision",
            if is_committed { "commits" } else { "aborts" },
            name(id, &intent)
        );
        let wanted = Vec::from_iter(intent.writes.iter().filter(|_| is_committed).map(to_write));
        require!(
            "intent-follows-decision",
            keys_of(&wanted).eq(keys_of(writes)) && writes.iter().all(|it| wanted.contains(it)),
            "finishes {} with other writes than it has prepared",
            name(id, &intent)
        );
        Ok(())
    }

    fn note(
        &self,
        world: &World,
        entry: &AppliedEntry<'_>,
        (id, event): (u64, &Event),
        writes: &[Write<'_>],
    ) {
        let (what, intent) = match event {
            Event::Prepared(intent) => ("has the intent of", Some(intent)),
            Event::Decided(_) => ("has the decision to commit", None),
            Event::Finished(true) => ("applies the intent of", None),
            Event::Finished(false) => ("drops the intent of", self.open.get(&(entry.group, id))),
            Event::Fenced(_) => ("has the decision to abort", None),
            Event::Continued(()) => ("applies a part of the intent of", None),
            Event::Extended(_) | Event::Forgotten(_) => return,
        };
        let prepared = Vec::from_iter(intent.iter().flat_map(|it| &it.writes).map(to_write));
        let text = format!("index {} {what} transaction {:04x}", entry.index.0, id as u16);
        world.note_step(
            KeyEvent::new(entry.group, text, keys_of(&prepared).chain(keys_of(writes)))
                .of_transaction(id),
        );
    }

    fn in_group(&self, group: u32) -> impl Iterator<Item = (u64, &Intent)> {
        self.open.range((group, 0)..=(group, u64::MAX)).map(|((_, id), intent)| (*id, intent))
    }

    fn fence(&self, group: u32) -> u64 {
        self.fences.get(&group).copied().unwrap_or(0)
    }
}

fn is_locked_by(intent: &Intent, slot: u32) -> bool {
    intent.flush.is_some() || intent.slots.contains(&slot)
}

fn to_write(write: &KeyWrite) -> Write<'_> {
    let value = write.value.as_deref().map(|it| (it, ValueType::from_byte(write.value_type as u8)));
    Write { key: &write.key, value, expires_at_ms: value.map_or(0, |_| write.expires_at_ms) }
}

fn name(id: u64, intent: &Intent) -> String {
    let keys = list(keys_of(&Vec::from_iter(intent.writes.iter().map(to_write))));
    format!("transaction {:04x}{}{keys}", id as u16, if keys.is_empty() { "" } else { " on " })
}
