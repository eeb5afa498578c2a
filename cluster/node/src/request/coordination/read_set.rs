//! The keys that a coordinator has read, as a view on which it evaluates commands.

use std::cell::OnceCell;
use std::collections::BTreeMap;

use bytes::Bytes;
use evenkeel_engine::ValueType;
use foldhash::fast::RandomState;
use hashbrown::HashMap;

use crate::api::ItemCondition;
use crate::context::{NodeContext, Shards, TtlSettings};
use crate::evaluation::hidden_keys::is_hidden;
use crate::evaluation::{Chunking, Seen, View};
use crate::task::step::{KeyState, KeyStates};

/// The assumed size of a chunk that has not been read, in bytes.
const CHUNK_SIZE: u32 = 2048;

#[derive(Default)]
pub(crate) struct ReadSet {
    /// The group and the state of each key.
    keys: HashMap<Bytes, (u32, KeyState), RandomState>,
    /// Each group's latest reply, without its keys.
    shards: BTreeMap<u32, KeyStates>,
    /// The earliest time of any reply, so that only a key's own shard decides that it has expired.
    wall_ms: Option<u64>,
    /// For each hash whose fields have TTLs, the time of its shard at the read.
    field_times_ms: BTreeMap<Bytes, u64>,
    /// The time for scripts. It is later than that of any script whose value was read.
    time_us: u64,
    size: usize,
    ttls: TtlSettings,
    chunking: Chunking,
    seed: OnceCell<u64>,
    round_count: u32,
}

impl ReadSet {
    pub(crate) fn new(context: &NodeContext, shards: Shards) -> ReadSet {
        let keyspace = shards.keyspace;

        ReadSet {
            ttls: context.settings().ttls_in_groups(keyspace),
            chunking: Chunking {
                collections: !shards.are_ranges(),
                strings: context.chunks_strings(keyspace),
                copies: true,
                combines: true,
                ..Chunking::IN_LOG
            },
            ..ReadSet::default()
        }
    }

    /// For a primary-replica keyspace.
    pub(crate) fn in_memory(ttls: TtlSettings, shard_count: u16) -> ReadSet {
        let chunking = Chunking { combines: true, shard_count, ..Chunking::IN_MEMORY };
        ReadSet { ttls, chunking, ..ReadSet::default() }
    }

    pub(crate) fn add(&mut self, group: u32, keys: Vec<Bytes>, states: KeyStates) {
        self.shards.insert(group, KeyStates { keys: Vec::new(), ..states });
        self.wall_ms = Some(self.wall_ms.unwrap_or(u64::MAX).min(states.wall_ms));
        // Absent keys do not move the time, or a script that names a key after it would never finish.
        if self.round_count == 0 || states.keys.iter().any(|state| state.size.is_some()) {
            self.time_us =
                self.time_us.max(states.time_us).max(states.wall_ms.saturating_mul(1000));
        }
        self.keys.reserve(keys.len());
        for (key, state) in keys.into_iter().zip(states.keys) {
            self.size += size_of::<(Bytes, KeyState)>()
                + key.len()
                + state.value.as_ref().map_or(0, Bytes::len);
            if ValueType::from_byte(state.value_type as u8).has_timer() {
                self.field_times_ms.insert(key.clone(), states.wall_ms);
            }
            self.keys.insert(key, (group, state));
        }
    }

    /// Adds the value of a key whose state was read, or that of a hidden key.
    pub(crate) fn add_value(&mut self, key: Bytes, value: Option<Bytes>) {
        self.size += value.as_ref().map_or(0, Bytes::len);
        let (_, state) = self.keys.entry(key).or_default();
        (state.size, state.value) = (value.as_ref().map(|it| it.len() as u32), value);
    }

    /// Makes a key that was read appear as a string without a TTL. It keeps its token.
    pub(super) fn replace_by_string(&mut self, key: &[u8], value: Bytes) {
        self.size += value.len();
        let (_, state) = self.keys.get_mut(key).expect("the key was read");
        *state = KeyState {
            token: state.token,
            size: Some(value.len() as u32),
            value: Some(value),
            expires_at_ms: 0,
            value_type: ValueType::STRING.to_byte().into(),
        };
    }

    pub(crate) fn count_round(&mut self) {
        self.round_count += 1;
    }

    pub(crate) fn contains(&self, key: &[u8]) -> bool {
        self.keys.contains_key(key)
    }

    /// Panics if the key was not read.
    pub(crate) fn group(&self, key: &[u8]) -> u32 {
        self.keys[key].0
    }

    /// Panics if the key was not read.
    pub(crate) fn token(&self, key: &[u8]) -> u64 {
        self.keys[key].1.token
    }

    pub(crate) fn satisfies(&self, key: &[u8], condition: ItemCondition) -> bool {
        match condition {
            ItemCondition::Always => true,
            ItemCondition::Absent => self.get(key) == Seen::Absent,
            ItemCondition::Present => self.get(key) != Seen::Absent,
            ItemCondition::Version(token) => self.token(key) == token,
        }
    }

    pub(crate) fn shard(&self, group: u32) -> &KeyStates {
        &self.shards[&group]
    }

    pub(crate) fn wall_ms(&self) -> u64 {
        self.wall_ms.unwrap_or_default()
    }

    pub(crate) fn time_us(&self) -> u64 {
        self.time_us
    }

    /// Returns the memory of all that was read, in bytes.
    pub(crate) fn size(&self) -> usize {
        self.size
    }
}

impl View for ReadSet {
    /// A key that was not read appears absent, and the evaluation must then be repeated.
    fn get(&self, key: &[u8]) -> Seen<'_> {
        let Some(&(_, KeyState { token: version, size: Some(size), ref value, expires_at_ms, .. })) =
            self.keys.get(key)
        else {
            let is_unread_chunk = is_hidden(key) && !self.contains(key);
            return if is_unread_chunk {
                Seen::PresentElsewhere { version: 1, expires_at_ms: 0, size: CHUNK_SIZE }
            } else {
                Seen::Absent
            };
        };
        match value {
            Some(value) => Seen::Present { version, expires_at_ms, value },
            None => Seen::PresentElsewhere { version, expires_at_ms, size },
        }
    }

    fn get_typed(&self, key: &[u8]) -> (Seen<'_>, ValueType) {
        (
            self.get(key),
            ValueType::from_byte(self.keys.get(key).map_or(0, |(_, it)| it.value_type as u8)),
        )
    }

    fn field_time_ms(&self, key: &[u8]) -> Option<u64> {
        self.field_times_ms.get(key).copied()
    }

    fn chunking(&self) -> Chunking {
        self.chunking
    }

    fn fetch_totals(&self) -> (u32, usize) {
        // The size ends reading ahead, and a transaction in memory may read that much more.
        (self.round_count, if self.chunking.tables { self.size / 16 } else { self.size })
    }

    fn random_seed(&self) -> u64 {
        *self.seed.get_or_init(evenkeel_runtime::random_u64)
    }

    fn ttl_jitter_percent(&self) -> u8 {
        self.ttls.jitter_percent
    }

    fn default_ttl_ms(&self) -> u64 {
        self.ttls.default_ms
    }
}
