//! What the ring does with its disk: whatever is ready starts, and what has ended has consequences.

use std::io;
use std::task::{Context, Poll};

use super::claim::Standing;
use super::notes::{self, Note};
use super::reads::Reading;
use super::{Event, Flash, Slot, State};
use crate::disk::{Area, Completion, Operation};

/// A disk without room for another segment is asked again after this, in microseconds.
const FULL_PAUSE_US: u64 = 60_000_000;
/// A disk that refuses to make the ring void, likewise.
const VOID_PAUSE_US: u64 = 100_000;

/// What a completion is about.
pub(super) enum Purpose {
    Read(Reading),
    Note,
    Fill,
    /// A segment's files are made, first that for its notes.
    Make(Area),
    /// The first notes beside a segment that is being made.
    Begin(u16),
    /// A part of the segment that is being emptied.
    Walk,
    /// The ring is valid for the next process.
    Claim,
    /// It is no more, or its claim is gone.
    Void,
}

/// What is under way, of what there is one at a time.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(super) struct Busy {
    pub(super) fills: bool,
    pub(super) makes: bool,
    pub(super) claims: bool,
    pub(super) voids: bool,
}

impl Flash {
    /// Drives everything, and appends what has happened to `events`. `Pending` when nothing has.
    pub fn poll(&mut self, context: &mut Context<'_>, events: &mut Vec<Event>) -> Poll<()> {
        let mut completions = Vec::new();
        loop {
            self.start_work();
            if self.conversation.disk.poll(context, &mut completions).is_pending() {
                break;
            }
            for completion in completions.drain(..) {
                self.complete(completion);
            }
        }
        if self.has_more_to_forget() {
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
            Purpose::Fill | Purpose::Walk => self.conversation.submit_background(operation),
            _ => self.conversation.submit(operation),
        };
        self.purposes.insert(ticket, purpose);
    }

    /// Reads first, then what clients wait for, then the rest.
    fn start_work(&mut self) {
        match self.state {
            State::Off => return,
            State::Failing => {
                self.start_reads(); // What is there is still true: no change is acknowledged meanwhile.
                return self.start_void();
            }
            State::Unclaimed | State::Claimed => (),
        }
        self.start_reads();
        loop {
            // What one of them ends, another one may have waited for.
            self.moves = false;
            self.start_fill();
            self.prepare_segment();
            self.start_eviction();
            self.start_note();
            if !self.moves {
                break;
            }
        }
        let has_home = !self.filling.is_empty();
        if self.state == State::Unclaimed && self.notes.is_quiet() && has_home {
            self.start_claim();
        }
    }

    fn start_note(&mut self) {
        if self.notes.is_full() {
            // If none is free now, one will be; what frees it may have to be noted here.
            self.begin_segment();
        }
        let author = notes::Author::of(&self.author, self.notes_key.as_ref());
        if let Some(write) = self.notes.next(author) {
            self.status.note_writes += 1;
            self.submit(write, Purpose::Note);
        }
    }

    /// What lies beside a segment from the beginning.
    pub(super) fn first_notes(&mut self, segment: u16) -> Operation {
        let author = notes::Author::of(&self.author, self.notes_key.as_ref());
        self.notes.first(segment, author)
    }

    pub(super) fn start_fill(&mut self) {
        while !self.busy.fills
            && let Some(filling) = self.filling.front_mut()
        {
            if self.notes.is_owed() && filling.generation == self.newest {
                return; // Its notes come first.
            }
            if let Some(write) = filling.next(&self.author) {
                if let Operation::Write { buffer, .. } = &write {
                    self.status.written_bytes += buffer.len() as u64;
                }
                self.busy.fills = true;
                return self.submit(write, Purpose::Fill);
            }
            if !filling.is_done() {
                return;
            }
            let filling = self.filling.pop_front().expect("looked at just now");
            let slot = self.slots.get_mut(&filling.segment).expect("its files are there");
            slot.end = filling.end();
        }
    }

    /// Sees to it that there is a segment to go on with when this one is full.
    fn prepare_segment(&mut self) {
        if self.is_closing && !self.notes.is_full() {
            return; // Only a death that must be noted needs more room now.
        }
        if self.filling.is_empty() && !self.is_closing {
            self.begin_segment();
        }
        if !self.free.is_empty() || self.busy.makes || self.eviction.is_some() {
            return;
        }
        let has_room = self.full_until_us.is_none_or(|until_us| until_us <= self.now_us);
        if (self.slots.len() as u64) < self.options.segment_count_max() && has_room {
            let mut numbers = 1..=self.options.segment_count_max() as u16;
            let number = numbers.find(|number| !self.slots.contains_key(number));
            let number = number.expect("there are fewer than that").into();
            self.make(Area::Notes(number), self.options.notes_size());
        } else if 1 < self.slots.len() {
            self.begin_eviction();
        }
    }

    fn make(&mut self, area: Area, size: u64) {
        self.busy.makes = true;
        self.submit(Operation::Create { area, size }, Purpose::Make(area));
    }

    /// From the moment on in which this is asked for, the next process may take the ring.
    fn start_claim(&mut self) {
        self.state = State::Claimed;
        self.claim.standing = Standing::Open;
        self.busy.claims = true;
        let (area, buffer) = (Area::Super, self.claim.encode());
        self.submit(Operation::Write { area, offset: 0, buffer }, Purpose::Claim);
    }

    fn complete(&mut self, completion: Completion) {
        let Some(purpose) = self.purposes.remove(&completion.ticket) else { return };
        self.busy.claims &= !matches!(purpose, Purpose::Claim);
        match purpose {
            Purpose::Read(reading) => self.end_read(&reading, &completion),
            Purpose::Void => self.end_void(&completion.result),
            _ if !matches!(self.state, State::Unclaimed | State::Claimed) => (),
            Purpose::Make(area) => self.end_make(area, &completion.result),
            Purpose::Walk => self.end_walk(&completion),
            Purpose::Begin(_) | Purpose::Note | Purpose::Fill | Purpose::Claim => {
                match completion.result {
                    Err(error) => self.fail(&error),
                    Ok(()) => match purpose {
                        Purpose::Begin(number) => {
                            self.make(Area::Segment(number.into()), self.options.segment_size);
                        }
                        Purpose::Note => self.end_note(),
                        Purpose::Fill => {
                            self.busy.fills = false;
                            self.filling.front_mut().expect("it was being written").written();
                        }
                        _ => (),
                    },
                }
            }
        }
    }

    fn end_note(&mut self) {
        for note in self.notes.end() {
            match note {
                Note::Death(mark, upto) => {
                    let spot = self.known.get(mark);
                    if spot.is_some_and(|spot| self.position_of(spot) <= upto) {
                        self.unlink(mark);
                    }
                }
                Note::All(upto) => self.drop_upto(upto),
            }
        }
        self.events.push(Event::Noted(self.notes.written()));
    }

    fn end_make(&mut self, area: Area, result: &io::Result<()>) {
        self.busy.makes = false;
        match (area, result) {
            (Area::Notes(number), Ok(())) => {
                self.busy.makes = true;
                let first = self.first_notes(number as u16);
                self.submit(first, Purpose::Begin(number as u16));
            }
            (Area::Segment(number), Ok(())) => {
                self.slots.insert(number as u16, Slot::default());
                self.free.push_back(number as u16);
            }
            (_, Ok(())) => unreachable!("segments and notes are made, and nothing else"),
            // With one segment alone there would be none to fill while that is emptied.
            (_, Err(error)) if self.slots.len() < 2 => self.fail(error),
            (area, Err(error)) => {
                if self.full_until_us.is_none() {
                    let segments = self.slots.len();
                    tracing::warn!(%error, segments, "the disk has no room for more of the keyspace `cache`");
                }
                self.full_until_us = Some(self.now_us + FULL_PAUSE_US);
                if let Area::Segment(number) = area {
                    // Its notes are there, and would be in the way of the next try.
                    let area = Area::Notes(number);
                    let _unheard = self.conversation.submit(Operation::Remove { area });
                }
            }
        }
    }

    /// The disk has refused a write. What it says of the ring may lack a death from now on.
    pub(super) fn fail(&mut self, error: &io::Error) {
        tracing::warn!(
            %error,
            "the disk refuses what the keyspace `cache` writes: until the next start it is in memory only"
        );
        self.full_until_us = None; // To make the ring void is more urgent than another segment.
        match self.state {
            State::Claimed => self.state = State::Failing,
            _ => self.turn_off(),
        }
    }

    /// Writes that the ring is void, or else removes the claim; again and again.
    fn start_void(&mut self) {
        let is_early = self.full_until_us.is_some_and(|until_us| self.now_us < until_us);
        // A claim that is being written must not come last.
        if self.busy.voids || self.busy.claims || is_early {
            return;
        }
        self.busy.voids = true;
        let area = Area::Super;
        let operation = match self.claim.standing {
            Standing::Void => {
                self.claim.standing = Standing::Open; // Should this fail too, it is written again.
                Operation::Remove { area }
            }
            Standing::Open | Standing::Clean => {
                self.claim.standing = Standing::Void;
                Operation::Write { area, offset: 0, buffer: self.claim.encode() }
            }
        };
        self.full_until_us = None;
        self.submit(operation, Purpose::Void);
    }

    fn end_void(&mut self, result: &io::Result<()>) {
        self.busy.voids = false;
        match result {
            Ok(()) => self.turn_off(),
            Err(error) if error.kind() == io::ErrorKind::NotFound => self.turn_off(),
            Err(_) => self.full_until_us = Some(self.now_us + VOID_PAUSE_US),
        }
    }

    fn turn_off(&mut self) {
        self.state = State::Off;
        self.drop_all();
        self.filling.clear();
        self.eviction = None;
        self.give_up_reads();
        self.events.push(Event::Noted(self.notes.asked()));
    }
}
