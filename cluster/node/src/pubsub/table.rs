//! The number of subscribers that one node has for each name.

use std::collections::BTreeMap;

use bytes::Bytes;
use evenkeel_wire::glob;
use evenkeel_wire::peer::pubsub::{Kind, Publication, Subscription};

/// What a name counts beyond its length, in bytes. This covers its encoding in a frame.
pub(super) const NAME_OVERHEAD: usize = 32;

/// A position in a table. The default is its start.
pub(super) type Cursor = (Kind, Bytes);

#[derive(Default, evenkeel_derive::Tables)]
pub(super) struct Table {
    counts: BTreeMap<Kind, BTreeMap<Bytes, u64>>,
    size: usize,
}

impl Table {
    pub(super) fn size(&self) -> usize {
        self.size
    }

    pub(super) fn count(&self, kind: Kind, name: &[u8]) -> u64 {
        self.counts.get(&kind).and_then(|names| names.get(name)).map_or(0, |count| *count)
    }

    pub(super) fn entries(&self, kind: Kind) -> impl Iterator<Item = (&Bytes, &u64)> {
        self.counts.get(&kind).into_iter().flatten()
    }

    pub(super) fn wants_changes(&self) -> bool {
        self.count(Kind::Changes, b"") != 0
    }

    /// Returns the encoded set of the hash slots whose changes the node does not need.
    pub(super) fn quiet_slots(&self) -> &[u8] {
        self.entries(Kind::QuietSlots).next().map_or(&[], |(name, _)| name)
    }

    pub(super) fn wants_commands(&self) -> bool {
        self.count(Kind::Commands, b"") != 0
    }

    pub(super) fn count_receivers(&self, publication: &Publication) -> u64 {
        let kind = publication.kind();
        let channel = &publication.channel;
        let patterns = self.entries(Kind::Pattern).take_while(|_| kind == Kind::Channel);
        let matching = patterns.filter(|(pattern, _)| glob::matches(pattern, channel));
        matching.fold(self.count(kind, channel), |sum, (_, count)| sum.saturating_add(*count))
    }

    pub(super) fn set(&mut self, new: &Subscription) {
        let names = self.counts.entry(new.kind()).or_default();
        let size = NAME_OVERHEAD + new.name.len();
        if new.kind() == Kind::QuietSlots {
            self.size -= names.pop_first().map_or(0, |(name, _)| NAME_OVERHEAD + name.len());
        }
        self.size -= names.remove(&new.name).map_or(0, |_| size);
        if new.count != 0 {
            // The copy does not keep a frame in memory.
            names.insert(Bytes::copy_from_slice(&new.name), new.count);
            self.size += size;
        }
    }

    /// Returns about `size` bytes of subscriptions from `start` on, and where the next ones start.
    pub(super) fn part(
        &self,
        start: &Cursor,
        mut size: usize,
    ) -> (Vec<Subscription>, Option<Cursor>) {
        let mut part = Vec::new();
        for (kind, names) in self.counts.range(start.0..) {
            let first = if *kind == start.0 { start.1.clone() } else { Bytes::new() };
            for (name, count) in names.range(first..) {
                if size == 0 {
                    return (part, Some((*kind, name.clone())));
                }
                size = size.saturating_sub(NAME_OVERHEAD + name.len());
                part.push(Subscription::new(*kind, name, *count));
            }
        }
        (part, None)
    }
}
