//! The I/O loop of the disk tier: submits operations that are ready and processes their
//! completions.

use std::io;
use std::task::{Context, Poll};

use super::reads::Reading;
use super::superblock::Validity;
use super::tombstones::{self, Tombstone};
use super::{Event, Flash, SegmentState, State};
use crate::disk::{Area, Completion, Operation};

/// Retry interval after the disk had no space for a new segment, in microseconds.
const FULL_PAUSE_US: u64 = 60_000_000;
/// Retry interval after invalidating the superblock failed, in microseconds.
const INVALIDATION_PAUSE_US: u64 = 100_000;

/// The purpose of a disk operation.
pub(super) enum Purpose {
    Read(Reading),
    Tombstone,
    Fill,
    /// Creates one of a segment's files. The tombstone file comes first.
    Create(Area),
    /// Writes the first tombstone block of a new segment.
    InitTombstones(u16),
    /// Reads a part of the segment that is being evicted.
    EvictionRead,
    /// Marks the tier valid for the next process.
    MarkValid,
    /// Invalidates or removes the superblock.
    Invalidate,
}

/// Which of the operations that run one at a time are in flight.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(super) struct Busy {
    pub(super) is_filling: bool,
    pub(super) is_creating: bool,
    pub(super) is_marking_valid: bool,
    pub(super) is_invalidating: bool,
}

impl Flash {
    /// Drives all I/O and appends the resulting events to `events`. Returns `Pending` if there are
    /// none.
    pub fn poll(&mut self, context: &mut Context<'_>, events: &mut Vec<Event>) -> Poll<()> {
        let mut completions = Vec::new();
        loop {
            self.start_work();
            if self.disk_io.disk.poll(context, &mut completions).is_pending() {
                break;
            }
            for completion in completions.drain(..) {
                self.complete(completion);
            }
        }
        if self.has_keys_to_remove() {
            context.waker().wake_by_ref();
        }
        if self.events.is_empty() {
            self.waker = Some(context.waker().clone());
            return Poll::Pending;
        }
        events.append(&mut self.events);
        Poll::Ready(())
    }

    pub(super) fn submit(&mut self, operation: Operation, purpose: Purpose) {
        let ticket = match purpose {
            Purpose::Fill | Purpose::EvictionRead => self.disk_io.submit_background(operation),
            _ => self.disk_io.submit(operation),
        };
        self.purposes.insert(ticket, purpose);
    }

    /// Submits I/O in priority order: reads, writes that clients wait for, background work.
    fn start_work(&mut self) {
        match self.state {
            State::Off => return,
            State::Failing => {
                // The stored values are still current, because no change is acknowledged in this
                // state.
                self.start_reads();
                return self.start_invalidation();
            }
            State::NotYetValid | State::Valid => (),
        }
        self.start_reads();
        loop {
            // Repeat while one step may have unblocked another.
            self.made_progress = false;
            self.start_fill();
            self.prepare_segment();
            self.start_eviction();
            self.start_tombstone_write();
            if !self.made_progress {
                break;
            }
        }
        let has_open_segment = !self.filling.is_empty();
        if self.state == State::NotYetValid && self.tombstones.is_idle() && has_open_segment {
            self.start_mark_valid();
        }
    }

    fn start_tombstone_write(&mut self) {
        if self.tombstones.is_full() {
            // If no segment is free, eviction will free one, and may need to write its floor to the
            // current file.
            self.begin_segment();
        }
        let writer = tombstones::WriterInfo::of(&self.writer, self.tombstone_key.as_ref());
        if let Some(write) = self.tombstones.next(writer) {
            self.status.note_writes += 1;
            self.submit(write, Purpose::Tombstone);
        }
    }

    /// Returns the write of the empty first block of a segment's tombstone file.
    pub(super) fn first_tombstone_block(&mut self, segment: u16) -> Operation {
        let writer = tombstones::WriterInfo::of(&self.writer, self.tombstone_key.as_ref());
        self.tombstones.first(segment, writer)
    }

    pub(super) fn start_fill(&mut self) {
        while !self.busy.is_filling
            && let Some(filling) = self.filling.front_mut()
        {
            if self.tombstones.needs_first_block() && filling.generation == self.newest {
                return; // The segment's first tombstone block must be written first.
            }
            if let Some(write) = filling.next(&self.writer) {
                if let Operation::Write { buffer, .. } = &write {
                    self.status.written_bytes += buffer.len() as u64;
                }
                self.busy.is_filling = true;
                return self.submit(write, Purpose::Fill);
            }
            if !filling.is_done() {
                return;
            }
            let filling = self.filling.pop_front().expect("checked above");
            let state = self.segment_states.get_mut(&filling.segment).expect("the segment exists");
            state.end = filling.end();
        }
    }

    /// Ensures that a free segment is ready when the open one is full, by creating or evicting one.
    fn prepare_segment(&mut self) {
        if self.is_closing && !self.tombstones.is_full() {
            return; // While closing, only pending tombstones can need another segment.
        }
        if self.filling.is_empty() && !self.is_closing {
            self.begin_segment();
        }
        if !self.free.is_empty() || self.busy.is_creating || self.eviction.is_some() {
            return;
        }
        let has_space = self.full_until_us.is_none_or(|until_us| until_us <= self.now_us);
        if (self.segment_states.len() as u64) < self.options.segment_count_max() && has_space {
            let mut numbers = 1..=self.options.segment_count_max() as u16;
            let number = numbers.find(|number| !self.segment_states.contains_key(number));
            let number = number.expect("a segment number is unused").into();
            self.create(Area::Notes(number), self.options.tombstone_file_size());
        } else if 1 < self.segment_states.len() {
            self.begin_eviction();
        }
    }

    fn create(&mut self, area: Area, size: u64) {
        self.busy.is_creating = true;
        self.submit(Operation::Create { area, size }, Purpose::Create(area));
    }

    /// Marks the tier valid. The next process may reuse it from the moment this write is submitted.
    fn start_mark_valid(&mut self) {
        self.state = State::Valid;
        self.superblock.validity = Validity::Open;
        self.busy.is_marking_valid = true;
        let area = Area::Super;
        let buffer = self.superblock.encode();
        self.submit(Operation::Write { area, offset: 0, buffer }, Purpose::MarkValid);
    }

    fn complete(&mut self, completion: Completion) {
        let Some(purpose) = self.purposes.remove(&completion.ticket) else { return };
        self.busy.is_marking_valid &= !matches!(purpose, Purpose::MarkValid);
        match purpose {
            Purpose::Read(reading) => self.end_read(&reading, &completion),
            Purpose::Invalidate => self.end_invalidation(&completion.result),
            _ if !matches!(self.state, State::NotYetValid | State::Valid) => (),
            Purpose::Create(area) => self.end_create(area, &completion.result),
            Purpose::EvictionRead => self.end_eviction_read(&completion),
            Purpose::InitTombstones(_)
            | Purpose::Tombstone
            | Purpose::Fill
            | Purpose::MarkValid => match completion.result {
                Err(error) => self.fail(&error),
                Ok(()) => match purpose {
                    Purpose::InitTombstones(number) => {
                        self.create(Area::Segment(number.into()), self.options.segment_size);
                    }
                    Purpose::Tombstone => self.end_tombstone_write(),
                    Purpose::Fill => {
                        self.busy.is_filling = false;
                        self.filling.front_mut().expect("a segment was being written").written();
                    }
                    _ => (),
                },
            },
        }
    }

    fn end_tombstone_write(&mut self) {
        for tombstone in self.tombstones.end() {
            match tombstone {
                Tombstone::Key(fingerprint, upto) => {
                    let location = self.key_index.get(fingerprint);
                    if location.is_some_and(|location| self.position_of(location) <= upto) {
                        self.unlink(fingerprint);
                    }
                }
                Tombstone::All(upto) => self.drop_upto(upto),
            }
        }
        self.events.push(Event::Noted(self.tombstones.written()));
    }

    fn end_create(&mut self, area: Area, result: &io::Result<()>) {
        self.busy.is_creating = false;
        match (area, result) {
            (Area::Notes(number), Ok(())) => {
                self.busy.is_creating = true;
                let first = self.first_tombstone_block(number as u16);
                self.submit(first, Purpose::InitTombstones(number as u16));
            }
            (Area::Segment(number), Ok(())) => {
                self.segment_states.insert(number as u16, SegmentState::default());
                self.free.push_back(number as u16);
            }
            (_, Ok(())) => unreachable!("only segments and tombstone files are created"),
            // With a single segment, none could be filled while it is evicted.
            (_, Err(error)) if self.segment_states.len() < 2 => self.fail(error),
            (area, Err(error)) => {
                if self.full_until_us.is_none() {
                    let segments = self.segment_states.len();
                    tracing::warn!(%error, segments, "cannot add a segment to the cache's disk tier");
                }
                self.full_until_us = Some(self.now_us + FULL_PAUSE_US);
                if let Area::Segment(number) = area {
                    // Remove its tombstone file, which would make the next attempt fail.
                    let area = Area::Notes(number);
                    let _ignored = self.disk_io.submit(Operation::Remove { area });
                }
            }
        }
    }

    /// Handles a failed write. From now on the tier on disk may lack a tombstone.
    pub(super) fn fail(&mut self, error: &io::Error) {
        tracing::warn!(
            %error,
            "a write to the cache's disk tier failed; the cache is memory-only until the next start"
        );
        self.full_until_us = None; // Invalidating the superblock must not wait for the retry timer.
        match self.state {
            State::Valid => self.state = State::Failing,
            _ => self.turn_off(),
        }
    }

    /// Invalidates the superblock, alternating between overwriting and removing it until one
    /// succeeds.
    fn start_invalidation(&mut self) {
        let is_early = self.full_until_us.is_some_and(|until_us| self.now_us < until_us);
        // An in-flight write that marks the tier valid must not land after this one.
        if self.busy.is_invalidating || self.busy.is_marking_valid || is_early {
            return;
        }
        self.busy.is_invalidating = true;
        let area = Area::Super;
        let operation = match self.superblock.validity {
            Validity::Invalid => {
                self.superblock.validity = Validity::Open; // If this fails, overwrite again.
                Operation::Remove { area }
            }
            Validity::Open | Validity::Clean => {
                self.superblock.validity = Validity::Invalid;
                Operation::Write { area, offset: 0, buffer: self.superblock.encode() }
            }
        };
        self.full_until_us = None;
        self.submit(operation, Purpose::Invalidate);
    }

    fn end_invalidation(&mut self, result: &io::Result<()>) {
        self.busy.is_invalidating = false;
        match result {
            Ok(()) => self.turn_off(),
            Err(error) if error.kind() == io::ErrorKind::NotFound => self.turn_off(),
            Err(_) => self.full_until_us = Some(self.now_us + INVALIDATION_PAUSE_US),
        }
    }

    fn turn_off(&mut self) {
        self.state = State::Off;
        self.drop_all();
        self.filling.clear();
        self.eviction = None;
        self.fail_reads();
        self.events.push(Event::Noted(self.tombstones.requested()));
    }
}
