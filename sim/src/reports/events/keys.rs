//! The steps of the protocols above consensus, and the choice of those that concern some keys.

use std::collections::BTreeSet;
use std::fmt;

use evenkeel_node::observe::Fact;

use super::{CHANGE_COUNT, Content, Event, EventLog, is_stall};
use crate::checkers::invariants::names::ShardName;
use crate::reports::text::word;

/// Number of keys that are kept for an event.
const KEY_COUNT_MAX: usize = 8;
/// Number of points in time before which events are shown.
const TIME_COUNT_MAX: usize = 3;

/// A write, an intent, a decision or a merge. One without keys, such as a freeze, concerns its whole shard.
pub(crate) struct KeyEvent {
    group: u32,
    text: String,
    keys: Vec<String>,
    transaction: Option<u64>,
}

/// Some keys and shards of one keyspace.
pub(crate) struct KeyFocus {
    pub(crate) keyspace_id: Option<u16>,
    pub(crate) keys: BTreeSet<String>,
    pub(crate) groups: BTreeSet<u32>,
    /// The areas of the probes in the protocols of the keyspace.
    pub(crate) areas: &'static [&'static str],
    /// The times of interest, the most important first.
    pub(crate) times_ns: Vec<u64>,
}

impl KeyEvent {
    pub(crate) fn new<'a>(
        group: u32,
        text: String,
        keys: impl IntoIterator<Item = &'a [u8]>,
    ) -> KeyEvent {
        let keys = keys.into_iter().take(KEY_COUNT_MAX).map(word).collect();
        KeyEvent { group, text, keys, transaction: None }
    }

    pub(crate) fn of_transaction(self, id: u64) -> KeyEvent {
        KeyEvent { transaction: Some(id), ..self }
    }

    pub(crate) fn is_of_transaction(&self) -> bool {
        self.transaction.is_some()
    }
}

impl fmt::Display for KeyEvent {
    fn fmt(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        let colon = if self.keys.is_empty() { "" } else { ": " };
        write!(to, "shard {}  {}{colon}{}", ShardName(self.group), self.text, self.keys.join(", "))
    }
}

impl EventLog {
    pub(crate) fn add_key_event(&mut self, at_ns: u64, event: KeyEvent) {
        self.add(at_ns, true, Content::OfKeys(event));
    }

    /// Returns the last events of the keys and of their transactions in any shard, and the last faults
    /// and changes of state of their shards.
    pub(super) fn around_keys(&self, focus: &KeyFocus) -> Vec<&Event> {
        let all = || {
            self.steps.iter().rev().filter_map(|event| match &event.content {
                Content::OfKeys(it) if Some((it.group >> 16) as u16) == focus.keyspace_id => {
                    Some((event, it))
                }
                _ => None,
            })
        };
        let has_key = |it: &KeyEvent| it.keys.iter().any(|key| focus.keys.contains(key));
        let own = || all().map(|(_, it)| it).filter(|it| has_key(it));
        let transactions = BTreeSet::from_iter(own().filter_map(|it| it.transaction));
        let groups =
            BTreeSet::from_iter(own().map(|it| it.group).chain(focus.groups.iter().copied()));
        let is_related = |it: &KeyEvent| match it.transaction {
            _ if focus.keys.is_empty() => groups.contains(&it.group),
            Some(id) => transactions.contains(&id),
            None => has_key(it) || it.keys.is_empty() && groups.contains(&it.group),
        };
        let is_change = |event: &&Event| match &event.content {
            Content::Observed(it) => groups.contains(&it.shard) || it.fact == Fact::LogDamaged,
            Content::Note(note) if is_stall(note) => focus.areas.iter().any(|it| note.contains(it)),
            _ => true,
        };
        let mut events = Vec::new();
        for &at_ns in focus.times_ns.iter().take(TIME_COUNT_MAX) {
            let steps = all().filter(|(event, it)| event.at_ns <= at_ns && is_related(it));
            events.extend(steps.map(|(event, _)| event).take(CHANGE_COUNT + 2));
            let changes = self.changes.iter().rev().filter(|it| it.at_ns <= at_ns);
            events.extend(changes.filter(is_change).take(CHANGE_COUNT - 2));
        }
        events
    }
}
