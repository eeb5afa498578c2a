//! Talking with a disk when there is nothing else to do: for opening and closing. One operation at a time, or
//! many reads.

use std::collections::{BTreeMap, BTreeSet};
use std::future::poll_fn;
use std::io;
use std::ops::Range;
use std::task::Poll;

use crate::disk::{Area, BLOCK_SIZE, Buffer, Completion, Disk, Operation, Ticket};
use crate::error::EngineError;
use crate::limits::READ_COUNT_MAX;

/// What a block is filled with that cannot be read: neither zeros nor anything that was written.
const UNREADABLE: u8 = 0xbd;

pub(crate) struct Conversation {
    pub(crate) disk: Box<dyn Disk>,
    ticket: u64,
    ahead: Option<Ahead>,
    /// Blocks that `read` has given up on, by area and offset. Their filling does not say so: a value may look like it.
    unreadable: BTreeSet<(Area, u64)>,
}

/// A read that nobody waits for yet.
struct Ahead {
    ticket: Ticket,
    place: (Area, u64, usize),
    done: Option<Completion>,
}

/// Reads that are under way.
pub(crate) struct Reads {
    places: Vec<(Area, u64, usize)>,
    /// Of the first ones; the others have to wait.
    tickets: Vec<Ticket>,
}

impl Conversation {
    pub(crate) fn new(disk: Box<dyn Disk>) -> Conversation {
        Conversation { disk, ticket: 0, ahead: None, unreadable: BTreeSet::new() }
    }

    /// A ticket that was never used before.
    pub(crate) fn ticket(&mut self) -> Ticket {
        self.ticket += 1;
        Ticket(self.ticket)
    }

    pub(crate) fn submit(&mut self, operation: Operation) -> Ticket {
        let ticket = self.ticket();
        self.disk.submit(ticket, operation);
        ticket
    }

    pub(crate) fn submit_background(&mut self, operation: Operation) -> Ticket {
        let ticket = self.ticket();
        self.disk.submit_background(ticket, operation);
        ticket
    }

    /// Completions of anything else are dropped, but for a read ahead.
    pub(crate) async fn ask(&mut self, operation: Operation) -> Completion {
        let ticket = self.submit(operation);
        self.completion(ticket).await
    }

    async fn completion(&mut self, ticket: Ticket) -> Completion {
        let (mut completions, mut found) = (Vec::new(), None);
        poll_fn(|context| {
            while self.disk.poll(context, &mut completions).is_ready() {
                for completion in completions.drain(..) {
                    match completion.ticket == ticket {
                        true => found = Some(completion),
                        false => self.keep(completion),
                    }
                }
                if let Some(completion) = found.take() {
                    return Poll::Ready(completion);
                }
            }
            Poll::Pending
        })
        .await
    }

    fn keep(&mut self, completion: Completion) {
        if let Some(ahead) = self.ahead.as_mut().filter(|ahead| ahead.ticket == completion.ticket) {
            ahead.done = Some(completion);
        }
    }

    /// Begins to read what will be wanted next, beside all else; `end_read_ahead` waits for it.
    pub(crate) fn read_ahead(
        &mut self,
        memory: Option<Buffer>,
        area: Area,
        offset: u64,
        size: usize,
    ) {
        let buffer = memory.and_then(|buffer| buffer.resized(size));
        let buffer = buffer.unwrap_or_else(|| Buffer::zeroed(size));
        assert!(self.ahead.is_none(), "there is one such read at a time");
        let ticket = self.submit(Operation::Read { area, offset, buffer });
        self.ahead = Some(Ahead { ticket, place: (area, offset, size), done: None });
    }

    /// Where the next bytes are read already: area, offset and size.
    pub(crate) fn place_ahead(&self) -> Option<(Area, u64, usize)> {
        self.ahead.as_ref().map(|ahead| ahead.place)
    }

    /// What was read ahead, as `read` gives it. `None`: nothing was.
    pub(crate) async fn end_read_ahead(&mut self) -> Option<Buffer> {
        let (area, offset, size) = self.place_ahead()?;
        let completion = self.ahead_completion().await?;
        match (completion.result, completion.buffer) {
            (Ok(()), Some(buffer)) => Some(buffer),
            (Ok(()) | Err(_), memory) => Some(self.read_into(memory, area, offset, size).await),
        }
    }

    /// Nobody wants what was read ahead: only its memory comes back, whether it could be read or not.
    pub(crate) async fn drop_read_ahead(&mut self) -> Option<Buffer> {
        self.ahead_completion().await?.buffer
    }

    async fn ahead_completion(&mut self) -> Option<Completion> {
        let Ahead { ticket, done, .. } = self.ahead.take()?;
        match done {
            Some(completion) => Some(completion),
            None => Some(self.completion(ticket).await),
        }
    }

    pub(crate) async fn create(&mut self, area: Area, size: u64) -> io::Result<()> {
        self.ask(Operation::Create { area, size }).await.result
    }

    pub(crate) async fn write(
        &mut self,
        area: Area,
        offset: u64,
        buffer: Buffer,
    ) -> Result<(), EngineError> {
        let completion = self.ask(Operation::Write { area, offset, buffer }).await;
        completion.result.map_err(|source| EngineError::disk("write", area, source))
    }

    pub(crate) async fn flush(&mut self, area: Area) -> Result<(), EngineError> {
        let completion = self.ask(Operation::Flush { area }).await;
        completion.result.map_err(|source| EngineError::disk("flush", area, source))
    }

    /// Reads `size` bytes, a multiple of `BLOCK_SIZE`. A block that cannot be read, twice, comes back
    /// filled with `UNREADABLE`: no checksum holds for it, and nobody takes it for unwritten.
    pub(crate) async fn read(&mut self, area: Area, offset: u64, size: usize) -> Buffer {
        self.read_into(None, area, offset, size).await
    }

    /// The same, in memory that somebody has done with, if it is large enough: new memory has to be cleared first.
    pub(crate) async fn read_into(
        &mut self,
        mut memory: Option<Buffer>,
        area: Area,
        offset: u64,
        size: usize,
    ) -> Buffer {
        for _ in 0..2 {
            let used = memory.take().and_then(|buffer| buffer.resized(size));
            let buffer = used.unwrap_or_else(|| Buffer::zeroed(size));
            let mut completion = self.ask(Operation::Read { area, offset, buffer }).await;
            if completion.result.is_ok() {
                return completion.buffer.take().expect("a read gives its buffer back");
            }
        }
        let mut whole = Buffer::zeroed(size);
        for start in (0..size).step_by(BLOCK_SIZE) {
            let buffer = Buffer::zeroed(BLOCK_SIZE);
            let offset = offset + start as u64;
            let completion = self.ask(Operation::Read { area, offset, buffer }).await;
            let block = &mut whole[start..start + BLOCK_SIZE];
            match (completion.result, completion.buffer) {
                (Ok(()), Some(read)) => block.copy_from_slice(&read),
                (Ok(()) | Err(_), _) => {
                    block.fill(UNREADABLE);
                    self.unreadable.insert((area, offset));
                }
            }
        }
        whole
    }

    /// Whether `read` has given up on a block that begins among these bytes.
    pub(crate) fn has_failed(&self, area: Area, bytes: Range<u64>) -> bool {
        self.unreadable.range((area, bytes.start)..(area, bytes.end)).next().is_some()
    }

    /// Begins to read at many places: area, offset and size of each. As many as the engine ever reads at once
    /// are under way from now on; nothing else may be asked before `end_reads`.
    pub(crate) fn begin_reads(&mut self, places: Vec<(Area, u64, usize)>) -> Reads {
        let tickets = self.submit_reads(&places);
        Reads { places, tickets }
    }

    fn submit_reads(&mut self, places: &[(Area, u64, usize)]) -> Vec<Ticket> {
        let submit = |&(area, offset, size): &(Area, u64, usize)| {
            self.submit(Operation::Read { area, offset, buffer: Buffer::zeroed(size) })
        };
        places.iter().take(READ_COUNT_MAX).map(submit).collect()
    }

    /// What is there, as `read` gives it, in the order in which it was asked for.
    pub(crate) async fn end_reads(&mut self, reads: Reads) -> Vec<Buffer> {
        let Reads { places, mut tickets } = reads;
        let mut all = Vec::with_capacity(places.len());
        while all.len() < places.len() {
            let mut buffers = self.answers(&tickets).await;
            for ticket in &tickets {
                let (area, offset, size) = places[all.len()];
                all.push(match buffers.remove(ticket) {
                    Some(buffer) => buffer,
                    None => self.read(area, offset, size).await, // It was refused: block by block, if need be.
                });
            }
            tickets = self.submit_reads(&places[all.len()..]);
        }
        all
    }

    /// Waits for all of these reads; what could not be read is not among the answers.
    async fn answers(&mut self, tickets: &[Ticket]) -> BTreeMap<Ticket, Buffer> {
        let (mut buffers, mut left) = (BTreeMap::new(), tickets.len());
        let mut completions = Vec::new();
        poll_fn(|context| {
            while 0 < left {
                if self.disk.poll(context, &mut completions).is_pending() {
                    return Poll::Pending;
                }
                for completion in completions.drain(..) {
                    if !tickets.contains(&completion.ticket) {
                        self.keep(completion);
                        continue;
                    }
                    left -= 1;
                    let Completion { ticket, result, buffer } = completion;
                    buffers.extend(buffer.filter(|_| result.is_ok()).map(|read| (ticket, read)));
                }
            }
            Poll::Ready(())
        })
        .await;
        buffers
    }
}

impl std::fmt::Debug for Conversation {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(formatter, "Conversation({})", self.disk.name())
    }
}
