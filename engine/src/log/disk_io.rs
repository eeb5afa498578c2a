//! A disk handle that issues tickets, with async I/O helpers for startup and shutdown. The helpers
//! run one operation at a time, or a batch of reads.

use std::collections::{BTreeMap, BTreeSet};
use std::future::poll_fn;
use std::io;
use std::ops::Range;
use std::task::Poll;

use crate::disk::{Area, BLOCK_SIZE, Buffer, Completion, Disk, Operation, Ticket};
use crate::error::EngineError;
use crate::limits::READ_COUNT_MAX;

/// Fill byte for unreadable blocks, so that they look neither blank nor valid.
const UNREADABLE: u8 = 0xbd;

pub(crate) struct DiskIo {
    pub(crate) disk: Box<dyn Disk>,
    ticket: u64,
    ahead: Option<ReadAhead>,
    /// Blocks that `read` could not read, by area and offset. The fill byte cannot tell, because a
    /// value may consist of it.
    unreadable: BTreeSet<(Area, u64)>,
}

/// A pending read-ahead.
struct ReadAhead {
    ticket: Ticket,
    range: (Area, u64, usize),
    done: Option<Completion>,
}

/// A batch of reads in progress.
pub(crate) struct ReadBatch {
    ranges: Vec<(Area, u64, usize)>,
    /// Tickets of the reads submitted so far. The remaining reads are submitted later.
    tickets: Vec<Ticket>,
}

impl DiskIo {
    pub(crate) fn new(disk: Box<dyn Disk>) -> DiskIo {
        DiskIo { disk, ticket: 0, ahead: None, unreadable: BTreeSet::new() }
    }

    /// Returns a new, unique ticket.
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

    /// Runs one operation to completion. Drops all other completions except that of a read-ahead.
    pub(crate) async fn run(&mut self, operation: Operation) -> Completion {
        let ticket = self.submit(operation);
        self.completion(ticket).await
    }

    async fn completion(&mut self, ticket: Ticket) -> Completion {
        let mut completions = Vec::new();
        let mut found = None;
        poll_fn(|context| {
            while self.disk.poll(context, &mut completions).is_ready() {
                for completion in completions.drain(..) {
                    match completion.ticket == ticket {
                        true => found = Some(completion),
                        false => self.store_if_read_ahead(completion),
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

    fn store_if_read_ahead(&mut self, completion: Completion) {
        if let Some(ahead) = self.ahead.as_mut().filter(|ahead| ahead.ticket == completion.ticket) {
            ahead.done = Some(completion);
        }
    }

    /// Starts a read-ahead, which runs concurrently with other operations. `end_read_ahead` waits
    /// for it.
    pub(crate) fn read_ahead(
        &mut self,
        memory: Option<Buffer>,
        area: Area,
        offset: u64,
        size: usize,
    ) {
        let buffer = memory.and_then(|buffer| buffer.resized(size));
        let buffer = buffer.unwrap_or_else(|| Buffer::zeroed(size));
        assert!(self.ahead.is_none(), "there is one read-ahead at a time");
        let ticket = self.submit(Operation::Read { area, offset, buffer });
        self.ahead = Some(ReadAhead { ticket, range: (area, offset, size), done: None });
    }

    /// Returns the area, offset and size of the pending read-ahead.
    pub(crate) fn read_ahead_range(&self) -> Option<(Area, u64, usize)> {
        self.ahead.as_ref().map(|ahead| ahead.range)
    }

    /// Waits for the read-ahead and returns its data as `read` would. Returns `None` if there is no
    /// read-ahead.
    pub(crate) async fn end_read_ahead(&mut self) -> Option<Buffer> {
        let (area, offset, size) = self.read_ahead_range()?;
        let completion = self.ahead_completion().await?;
        match (completion.result, completion.buffer) {
            (Ok(()), Some(buffer)) => Some(buffer),
            (Ok(()) | Err(_), memory) => Some(self.read_into(memory, area, offset, size).await),
        }
    }

    /// Waits for the read-ahead, ignores its result and returns its buffer for reuse.
    pub(crate) async fn drop_read_ahead(&mut self) -> Option<Buffer> {
        self.ahead_completion().await?.buffer
    }

    async fn ahead_completion(&mut self) -> Option<Completion> {
        let ReadAhead { ticket, done, .. } = self.ahead.take()?;
        match done {
            Some(completion) => Some(completion),
            None => Some(self.completion(ticket).await),
        }
    }

    pub(crate) async fn create(&mut self, area: Area, size: u64) -> io::Result<()> {
        self.run(Operation::Create { area, size }).await.result
    }

    pub(crate) async fn write(
        &mut self,
        area: Area,
        offset: u64,
        buffer: Buffer,
    ) -> Result<(), EngineError> {
        let completion = self.run(Operation::Write { area, offset, buffer }).await;
        completion.result.map_err(|source| EngineError::disk("write", area, source))
    }

    pub(crate) async fn flush(&mut self, area: Area) -> Result<(), EngineError> {
        let completion = self.run(Operation::Flush { area }).await;
        completion.result.map_err(|source| EngineError::disk("flush", area, source))
    }

    /// Reads `size` bytes, a multiple of `BLOCK_SIZE`. After two failed attempts it reads block by
    /// block and fills unreadable blocks with `UNREADABLE`, which fails every checksum and does not
    /// look blank.
    pub(crate) async fn read(&mut self, area: Area, offset: u64, size: usize) -> Buffer {
        self.read_into(None, area, offset, size).await
    }

    /// Like `read`, but reuses `memory` if it is large enough, which saves zeroing a new buffer.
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
            let mut completion = self.run(Operation::Read { area, offset, buffer }).await;
            if completion.result.is_ok() {
                return completion.buffer.take().expect("a read returns its buffer");
            }
        }
        let mut whole = Buffer::zeroed(size);
        for start in (0..size).step_by(BLOCK_SIZE) {
            let buffer = Buffer::zeroed(BLOCK_SIZE);
            let offset = offset + start as u64;
            let completion = self.run(Operation::Read { area, offset, buffer }).await;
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

    /// Returns whether `read` failed on a block that starts in this range.
    pub(crate) fn has_failed(&self, area: Area, bytes: Range<u64>) -> bool {
        self.unreadable.range((area, bytes.start)..(area, bytes.end)).next().is_some()
    }

    /// Starts reading the given (area, offset, size) ranges, up to `READ_COUNT_MAX` at a time. No
    /// other operation may be started before `end_reads`.
    pub(crate) fn begin_reads(&mut self, ranges: Vec<(Area, u64, usize)>) -> ReadBatch {
        let tickets = self.submit_reads(&ranges);
        ReadBatch { ranges, tickets }
    }

    fn submit_reads(&mut self, ranges: &[(Area, u64, usize)]) -> Vec<Ticket> {
        let submit = |&(area, offset, size): &(Area, u64, usize)| {
            self.submit(Operation::Read { area, offset, buffer: Buffer::zeroed(size) })
        };
        ranges.iter().take(READ_COUNT_MAX).map(submit).collect()
    }

    /// Waits for a batch of reads and returns their data in request order, as `read` would.
    pub(crate) async fn end_reads(&mut self, reads: ReadBatch) -> Vec<Buffer> {
        let ReadBatch { ranges, mut tickets } = reads;
        let mut all = Vec::with_capacity(ranges.len());
        while all.len() < ranges.len() {
            let mut buffers = self.wait_for_reads(&tickets).await;
            for ticket in &tickets {
                let (area, offset, size) = ranges[all.len()];
                all.push(match buffers.remove(ticket) {
                    Some(buffer) => buffer,
                    // Retry a failed read, block by block if necessary.
                    None => self.read(area, offset, size).await,
                });
            }
            tickets = self.submit_reads(&ranges[all.len()..]);
        }
        all
    }

    /// Waits for these reads and returns the buffers of those that succeeded.
    async fn wait_for_reads(&mut self, tickets: &[Ticket]) -> BTreeMap<Ticket, Buffer> {
        let mut buffers = BTreeMap::new();
        let mut left = tickets.len();
        let mut completions = Vec::new();
        poll_fn(|context| {
            while 0 < left {
                if self.disk.poll(context, &mut completions).is_pending() {
                    return Poll::Pending;
                }
                for completion in completions.drain(..) {
                    if !tickets.contains(&completion.ticket) {
                        self.store_if_read_ahead(completion);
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

impl std::fmt::Debug for DiskIo {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(formatter, "DiskIo({})", self.disk.name())
    }
}
