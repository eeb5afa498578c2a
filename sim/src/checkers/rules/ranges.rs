//! The rules for the bounds of one keyspace's key ranges, and for the keys that a split moves.

use std::collections::BTreeMap;

use evenkeel_core::placement::catalog::Boundary;
use evenkeel_engine::ValueType;
use evenkeel_node::protocol_events::transaction::Event;
use evenkeel_node::protocol_events::{AppliedEntry, Bounds};

use super::Checked;
use super::entries::Write;
use crate::checkers::invariants::names::ShardName;
use crate::reports::events::KeyEvent;
use crate::simulation::World;

type Interval = std::ops::Range<Boundary>;

/// By group.
#[derive(Default)]
pub(super) struct Ranges(BTreeMap<u32, Range>);

struct Range {
    bounds: Bounds,
    items: BTreeMap<Vec<u8>, Item>,
    /// The range's time at its last entry.
    time_ms: u64,
    /// The keys that it last released, and its time then.
    released: Option<(Interval, u64)>,
}

#[derive(PartialEq, Eq)]
struct Item {
    checksum: u32,
    value_type: ValueType,
    expires_at_ms: u64,
}

impl Ranges {
    pub(super) fn check(
        &mut self,
        world: &World,
        entry: &AppliedEntry<'_>,
        writes: &[Write<'_>],
        has_no_intents: bool,
    ) -> Checked {
        let Some(new) = &entry.bounds else { return Ok(()) };
        check_intent(entry, new)?;
        let first =
            || Range { bounds: new.clone(), items: BTreeMap::new(), time_ms: 0, released: None };
        let mut range = self.0.remove(&entry.group).unwrap_or_else(first);
        let old = std::mem::replace(&mut range.bounds, new.clone());
        range.time_ms = entry.time_ms;
        if entry.is_flush {
            range.items.clear();
        }
        if old != *new {
            let text = format!("index {} {}", entry.index.0, describe(new));
            world.note_step(KeyEvent::new(entry.group, text, []));
            require!(
                "no-freeze-under-intent",
                has_no_intents || old.writable.end == new.writable.end,
                "freezes keys while it has an intent"
            );
            self.check_change(&old, &mut range)?;
        }
        for write in writes {
            let key = write.key;
            let has_expired = range.items.get(key).is_none_or(|it| it.is_expired(entry.time_ms));
            let is_allowed = match write.value {
                Some(_) if old != *new => has(&new.held, key) && !has(&old.held, key),
                None if old != *new => !has(&new.held, key),
                value => has(&new.writable, key) || value.is_none() && has_expired,
            };
            require!(
                "write-within-bounds",
                is_allowed,
                "writes {}, but {}",
                key.escape_ascii(),
                describe(new)
            );
            match write.value {
                Some((value, value_type)) => {
                    let item = Item {
                        checksum: crc32fast::hash(value),
                        value_type,
                        expires_at_ms: write.expires_at_ms,
                    };
                    range.items.insert(key.to_vec(), item)
                }
                None => range.items.remove(key),
            };
        }
        for key in range.items.keys().take_while(|_| old != *new) {
            require!(
                "write-within-bounds",
                has(&new.held, key),
                "keeps {}, but {}",
                key.escape_ascii(),
                describe(new)
            );
        }
        self.0.insert(entry.group, range);
        Ok(())
    }

    /// `range` is not among `self`, and has its new bounds and its old keys.
    fn check_change(&self, old: &Bounds, range: &mut Range) -> Checked {
        let new = &range.bounds;
        let [before, after] = [old, new]
            .map(|it| [&it.held.start, &it.writable.start, &it.writable.end, &it.held.end]);
        require!(
            "bounds-only-fall",
            after.is_sorted() && after.iter().zip(before).all(|(new, old)| *new <= old),
            "{}, and then {}",
            describe(old),
            describe(new)
        );
        let activated = new.writable.start.clone()..old.writable.start.clone();
        for (group, other) in &self.0 {
            require!(
                "one-range-per-key",
                !overlap(&new.writable, &other.bounds.held)
                    && !overlap(&new.held, &other.bounds.writable),
                "{}, while shard {} {}",
                describe(new),
                ShardName(*group),
                describe(&other.bounds)
            );
            require!(
                "moved-keys-keep-time",
                other.released.as_ref().is_none_or(
                    |(keys, at_ms)| !overlap(keys, &activated) || *at_ms <= range.time_ms
                ),
                "takes over keys at an earlier time than shard {} had for them",
                ShardName(*group)
            );
        }
        let released = new.held.end.clone()..old.held.end.clone();
        if released.is_empty() {
            return Ok(());
        }
        let covers = |it: &&Range| {
            it.bounds.held.start <= released.start && released.end <= it.bounds.held.end
        };
        let target = self.0.values().find(covers);
        require!(
            "moved-keys-are-equal",
            target.is_some(),
            "releases {}, which no other range holds",
            span(&released)
        );
        let Some(target) = target else { return Ok(()) };
        let is_live = |it: &&Item| !it.is_expired(range.time_ms.max(target.time_ms));
        for key in range.items.keys().chain(target.items.keys()).filter(|it| has(&released, it)) {
            require!(
                "moved-keys-are-equal",
                range.items.get(key).filter(is_live) == target.items.get(key).filter(is_live),
                "releases {}, whose value, type or TTL differs in the new range",
                key.escape_ascii()
            );
        }
        range.released = Some((released, range.time_ms));
        Ok(())
    }
}

impl Item {
    fn is_expired(&self, time_ms: u64) -> bool {
        (1..=time_ms).contains(&self.expires_at_ms)
    }
}

/// Returns whether the entry's shard takes writes for a key, which a split then does not move.
pub(super) fn is_writable(entry: &AppliedEntry<'_>, key: &[u8]) -> bool {
    entry.bounds.as_ref().is_none_or(|it| has(&it.writable, key))
}

fn check_intent(entry: &AppliedEntry<'_>, bounds: &Bounds) -> Checked {
    let writes = match entry.record.as_ref().and_then(|it| it.event.as_ref()) {
        Some(Event::Prepared(intent)) => &intent.writes,
        Some(Event::Extended(extension)) => &extension.writes,
        _ => return Ok(()),
    };
    for write in writes {
        require!(
            "write-within-bounds",
            has(&bounds.writable, &write.key),
            "prepares a write to {}, but {}",
            write.key.escape_ascii(),
            describe(bounds)
        );
    }
    Ok(())
}

fn has(interval: &Interval, key: &[u8]) -> bool {
    interval.start.key().is_some_and(|start| start <= key)
        && interval.end.key().is_none_or(|end| key < end)
}

fn overlap(one: &Interval, other: &Interval) -> bool {
    (&one.start).max(&other.start) < (&one.end).min(&other.end)
}

fn describe(bounds: &Bounds) -> String {
    format!("holds {} and takes writes for {}", span(&bounds.held), span(&bounds.writable))
}

fn span(interval: &Interval) -> String {
    let name =
        |it: &Boundary| it.key().map_or("end".to_owned(), |key| key.escape_ascii().to_string());
    format!("[{}, {})", name(&interval.start), name(&interval.end))
}
