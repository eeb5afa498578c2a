//! Prepares a shard's part that does not fit into one log entry.
//!
//! `Prepare` validates and locks all of it, and each `Extend` adds one entry's writes to the intent. Each
//! `Finish` then applies one entry's writes, and the last removes the locks.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use evenkeel_core::placement::slots;
use evenkeel_engine::ValueType;
use evenkeel_engine::batch::operation_size_max;
use evenkeel_engine::limits::VALUE_SIZE_MAX;
use evenkeel_wire::peer::pubsub::Change;
use futures_util::future::join_all;
use prost::Message as _;

use super::{Failure, OptimisticAttempt};
use crate::diagnostics::buggify::{BuggifyPoint, buggify_at};
use crate::encoding::transaction::KeyWrite;
use crate::evaluation::View;
use crate::evaluation::hidden_keys::is_hidden;
use crate::task::step::{Action, Part};

/// The size of the writes in one extension, unless it has only one key. Their events need space too.
const EXTENSION_SIZE: usize = 384 * 1024;
/// The number of extensions that are sent at once.
const WINDOW_COUNT: usize = 8;

impl OptimisticAttempt<'_> {
    pub(super) fn is_large(&self, part: &Part) -> bool {
        let in_entry =
            part.writes.iter().filter(|it| !ValueType::from_byte(it.value_type as u8).is_chunk());
        part.flush.is_none()
            && (VALUE_SIZE_MAX < in_entry.map(size_of).sum() || self.splits_every_key())
    }

    pub(super) async fn prepare(&self, group: u32, mut part: Part) -> Result<(), Failure> {
        let mut extensions = if self.is_large(&part) { self.split(&mut part) } else { Vec::new() };
        self.call(group, Action::Prepare(fitted(part))).await?;
        while !extensions.is_empty() {
            let next = extensions.drain(..extensions.len().min(WINDOW_COUNT));
            let calls = next.map(|extension| self.call(group, Action::Extend(fitted(extension))));
            join_all(calls).await.into_iter().try_for_each(|result| result.map(drop))?;
        }
        Ok(())
    }

    /// Moves writes to extensions. Chunks stay with their roots, because the leader writes them ahead.
    fn split(&self, part: &mut Part) -> Vec<Part> {
        let has_chunks = |write: &KeyWrite| {
            is_hidden(&write.key)
                || ValueType::from_byte(write.value_type as u8).has_chunks()
                || self.read_set.get_typed(&write.key).1.has_chunks()
        };

        part.slots = BTreeSet::from_iter(part.keys().map(|key| u32::from(slots::slot(key))))
            .into_iter()
            .collect();

        let mut extensions = Vec::<Part>::new();
        let mut size = EXTENSION_SIZE;
        let mut indexes = BTreeMap::<Bytes, usize>::new();
        for of_key in std::mem::take(&mut part.writes).chunk_by(|one, other| one.key == other.key) {
            if of_key.iter().any(has_chunks) {
                part.writes.extend_from_slice(of_key);
                continue;
            }

            let own_size: usize = of_key.iter().map(size_of).sum();
            size += own_size;
            if EXTENSION_SIZE < size || self.splits_every_key() {
                extensions.push(Part { only_removes: part.only_removes, ..Part::default() });
                size = own_size;
            }
            let index = extensions.len() - 1;
            extensions[index].writes.extend_from_slice(of_key);
            indexes.extend((!part.changes.is_empty()).then(|| (of_key[0].key.clone(), index)));
        }

        for change in std::mem::take(&mut part.changes) {
            let index = change.key.as_ref().and_then(|key| indexes.get(key));
            index.map_or(&mut *part, |index| &mut extensions[*index]).changes.push(change);
        }
        extensions
    }

    fn splits_every_key(&self) -> bool {
        self.id.is_multiple_of(4) && buggify_at(BuggifyPoint::KeyByKey, "large-part")
    }
}

/// Replaces events that do not fit with the report of their loss.
pub(super) fn fitted(mut part: Part) -> Part {
    if VALUE_SIZE_MAX < part.encoded_len() && !part.changes.is_empty() {
        part.changes = vec![Change::of_lost_events()];
    }
    part
}

fn size_of(write: &KeyWrite) -> usize {
    operation_size_max(write.key.len(), write.value.as_ref().map_or(0, Bytes::len))
}
