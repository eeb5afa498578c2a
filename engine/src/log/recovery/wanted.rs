//! Records that replay asks for by their places: the pages of a checkpoint.
//!
//! Invariant: each is handed out as it was written, or is among the lost.

use bytes::Bytes;

use super::Recovery;
use crate::Location;
use crate::format::{Place, record};
use crate::log::DamagedRange;
use crate::log::fetch::{self, Fetch, Stretch};
use crate::record::{Record, Sequence};

impl Recovery<'_> {
    /// Records that the checkpoint refers to, from wherever they are. While some are looked at, the next ones are
    /// on their way.
    pub(super) async fn fetch(&mut self, wanted: &[Location]) {
        let (mut batch, mut rest) = wanted.split_at(fetch::batch_len(wanted));
        let mut fetch = self.begin_fetch(batch);
        while !batch.is_empty() {
            let fetched = self.window.end_fetch(fetch).await;
            let (next, others) = rest.split_at(fetch::batch_len(rest));
            fetch = self.begin_fetch(next);
            batch.iter().for_each(|location| self.on_fetched(*location, fetched.bytes(*location)));
            (batch, rest) = (next, others);
        }
    }

    fn begin_fetch(&mut self, batch: &[Location]) -> Fetch {
        let there = batch.iter().copied().filter(|location| self.is_there(*location));
        let there: Vec<Location> = there.collect();
        self.window.begin_fetch(&there)
    }

    fn on_fetched(&mut self, location: Location, bytes: Option<Bytes>) {
        let Location { segment, offset, .. } = location;
        let key = self.keyring.key(segment, None).map(|key| &**key);
        let incarnation = self.incarnations.get(&segment).copied().unwrap_or_default();
        let place = Place { incarnation, segment, offset };
        let read = bytes.and_then(|bytes| {
            let frame = record::decode(&bytes, place).ok()?;
            let Record { kind, stream, .. } = *frame.stored();
            Some((kind, stream, frame.fold(key, &bytes).ok()?))
        });
        match read {
            Some((kind, stream, payload)) => {
                self.replay.fetched(kind, stream, payload, location);
            }
            None => self.lost.push(location),
        }
    }

    /// A segment in which something was wanted is not blank, however it looks today. Returns the last of these, or 0.
    pub(super) fn keep_lost(&mut self) -> u32 {
        let lost = || self.lost.iter().map(|location| location.segment);
        self.blank.retain(|blank| lost().all(|segment| segment != *blank));
        lost().filter(|segment| self.sizes.contains_key(segment)).max().unwrap_or(0)
    }

    /// Records that were wanted, are damaged, and are needed still.
    pub(super) fn report_lost(&mut self) {
        let needed = self.lost.drain(..).filter(|location| self.replay.needs(*location));
        self.damaged.extend(needed.map(|Location { segment, offset, size }| DamagedRange {
            segment,
            offset: u64::from(offset),
            size: u64::from(size),
            first: Sequence(0),
            last: Sequence(0),
            acknowledged: true,
        }));
    }

    /// Whether the log has such a place, and it is known who wrote there.
    fn is_there(&self, location: Location) -> bool {
        let end = Stretch::of(location).end;
        let has_end = self.sizes.get(&location.segment).is_some_and(|&size| end <= size);
        has_end && location.size != 0 && self.incarnations.contains_key(&location.segment)
    }
}
