//! Fetches the records that replay requests by location, that is, the index pages of a checkpoint.
//!
//! Invariant: each requested record is either delivered intact or listed in `lost`.

use bytes::Bytes;

use super::Recovery;
use crate::Location;
use crate::format::{DiskAddress, record};
use crate::log::DamagedRange;
use crate::log::fetch::{self, BlockRange, Fetch};
use crate::record::{Record, Sequence};

impl Recovery<'_> {
    /// Fetches the requested records in batches, reading the next batch while the current one is
    /// processed.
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
        let readable = batch.iter().copied().filter(|location| self.is_readable(*location));
        let readable: Vec<Location> = readable.collect();
        self.window.begin_fetch(&readable)
    }

    fn on_fetched(&mut self, location: Location, bytes: Option<Bytes>) {
        let Location { segment, offset, .. } = location;
        let key = self.keyring.key(segment, None).map(|key| &**key);
        let incarnation = self.incarnations.get(&segment).copied().unwrap_or_default();
        let address = DiskAddress { incarnation, segment, offset };
        let read = bytes.and_then(|bytes| {
            let frame = record::decode(&bytes, address).ok()?;
            let Record { kind, stream, .. } = *frame.stored();
            Some((kind, stream, frame.into_stored(key, &bytes).ok()?))
        });
        match read {
            Some((kind, stream, payload)) => {
                self.replay.fetched(kind, stream, payload, location);
            }
            None => self.lost.push(location),
        }
    }

    /// Removes the segments of lost records from the blank list, because they must hold data even
    /// if they look blank now. Returns the last such segment, or 0.
    pub(super) fn keep_lost(&mut self) -> u32 {
        let lost = || self.lost.iter().map(|location| location.segment);
        self.blank.retain(|blank| lost().all(|segment| segment != *blank));
        lost().filter(|segment| self.sizes.contains_key(segment)).max().unwrap_or(0)
    }

    /// Reports the lost records that are still needed as corrupt ranges.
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

    /// Returns whether the location is within an existing segment whose writer is known.
    fn is_readable(&self, location: Location) -> bool {
        let end = BlockRange::of(location).end;
        let has_end = self.sizes.get(&location.segment).is_some_and(|&size| end <= size);
        has_end && location.size != 0 && self.incarnations.contains_key(&location.segment)
    }
}
