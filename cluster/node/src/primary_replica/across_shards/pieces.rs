//! Sorts the effects of a transaction into messages of bounded size for each participant.

use std::collections::BTreeMap;

use bytes::Bytes;
use evenkeel_core::consensus::ReplicaId;
use evenkeel_engine::ValueType;
use evenkeel_engine::store::ChunkTable;
use prost::Message as _;

use super::step::{PIECE_SIZE, ShardWrites, Writes};
use crate::command::transaction::Effects;
use crate::diagnostics::buggify::batch_limit;
use crate::evaluation::{View, Write, hidden_keys};
use crate::request::coordination::ReadSet;
use crate::task::step::to_key_write;

/// A shard, and the participant that has locked its keys.
pub(super) type Place = (u16, ReplicaId);

#[derive(Default)]
pub(super) struct Pieces {
    /// With the size of the last.
    by_node: BTreeMap<ReplicaId, (Vec<Writes>, usize)>,
    /// With the size of the writes.
    written: BTreeMap<Place, usize>,
    size: usize,
}

impl Pieces {
    pub(super) fn of(
        effects: &mut Effects,
        read_set: &ReadSet,
        place_of: impl Fn(&[u8]) -> Place,
        is_stored: impl Fn(u64) -> bool,
    ) -> Pieces {
        let mut pieces = Pieces::default();
        let mut tables = BTreeMap::new();
        let mut writes = Vec::from_iter(effects.writes());
        // The order of the commands decides which keys are evicted.
        writes.sort_by_cached_key(|write| effects.keys[write.key()].position);

        for write in writes {
            let place = place_of(write.key());
            if let Some(id) =
                write.value().and_then(|(root, _, value_type)| ChunkTable::id_in(&root, value_type))
            {
                tables.insert(id, place);
                pieces.part(place, size_of_val(&id)).tables.extend(is_stored(id).then_some(id));
            }
            pieces.add_write(place, write);
        }

        for update in effects.take_table_writes() {
            if let Some(place) =
                hidden_keys::decode_table_chunk(&update.key).and_then(|(id, _)| tables.get(&id))
            {
                pieces.add_write(*place, Write::of(update, Bytes::copy_from_slice));
            }
        }

        for (key, it) in &effects.keys {
            // An absent key has this type too. A string may have a lease, which ends.
            if it.is_target
                && !it.is_put()
                && read_set.get_typed(key).1.with_chunks(false) == ValueType::STRING
            {
                pieces.part(place_of(key), key.len()).absent.push(key.clone());
            }
        }

        for change in effects.changes.drain(..) {
            let place = change.key.as_deref().map(&place_of).or(pieces.written().next());
            if let Some(place) = place {
                pieces.part(place, change.encoded_len()).changes.push(change);
            }
        }
        pieces
    }

    pub(super) fn size(&self) -> usize {
        self.size
    }

    pub(super) fn written(&self) -> impl ExactSizeIterator<Item = Place> {
        self.written.keys().copied()
    }

    /// Returns the shard with the largest writes.
    pub(super) fn most_written(&self) -> Option<u16> {
        self.written.iter().max_by_key(|(_, size)| **size).map(|((shard, _), _)| *shard)
    }

    pub(super) fn take(&mut self, node: ReplicaId) -> Vec<Writes> {
        self.by_node.remove(&node).unwrap_or_default().0
    }

    /// Returns whether the pieces of all participants have been taken.
    pub(super) fn is_empty(&self) -> bool {
        self.by_node.is_empty()
    }

    fn add_write(&mut self, place: Place, write: Write) {
        let write = to_key_write(write);
        let size = write.encoded_len();
        *self.written.entry(place).or_default() += size;
        self.part(place, size).writes.push(write);
    }

    /// Returns where to add an item of this size.
    fn part(&mut self, (shard, node): Place, added: usize) -> &mut ShardWrites {
        let (pieces, size) = self.by_node.entry(node).or_default();
        if pieces.is_empty() || batch_limit(PIECE_SIZE, "intent-pieces").max(256) <= *size {
            pieces.push(Writes::default());
            *size = 0;
        }
        *size += added;
        self.size += added;
        pieces.last_mut().expect("there is a piece").parts.entry(shard.into()).or_default()
    }
}
