//! The on-disk log: appends records and makes them durable with group commit.
//!
//! ```text
//! append ──────► open chunks ─► group: write, write, … ─► flush ─► Event::Durable
//!                     read ◄─────────┴─ from memory until durable, then from the device
//! append_cold ─► the same, in separate segments and small groups ─► Event::Housekeeping
//! ```
//!
//! While one group of chunks is written and flushed, new records accumulate in the next group. Each
//! write stream thus has one flush in flight, shared by all records that arrived during the
//! previous one. Reads never wait for a flush.
//!
//! The log has two write streams. The *main* stream holds the records that recovery replays in
//! order. The *cold* stream holds the output of compaction and checkpoints, because cold data mixed
//! with hot data would be copied repeatedly. It is not replayed and clients do not wait for it.
//!
//! Most groups have one chunk and are written with a single `Commit` operation, which avoids a
//! wake-up between the write and the flush.
//!
//! Invariant: `durable` advances past a group only when all earlier groups are durable, and either
//! its `Commit` has completed or a flush has completed that was submitted after all its writes
//! completed.

use std::collections::BTreeMap;
use std::future::poll_fn;
use std::mem;
use std::task::{Context, Poll, Waker};

use self::disk_io::DiskIo;
use self::keyring::Keyring;
pub use self::read_only::ReadOnlyLog;
use self::reads::{ReadTarget, Reads};
pub use self::report::{
    DamagedRange, EngineStatus, Event, Located, Opened, Options, ReadTicket, ScanTicket,
};
pub use self::scan::Piece;
use self::scan::Scans;
use self::segments::Segments;
use self::space::Retired;
pub use self::space::{Mark, Pin};
pub use self::superblock_update::Checkpoint;
use self::superblock_update::SuperblockUpdate;
use self::write_buffer::WriteBuffer;
use crate::bugs::{Bug, planted};
use crate::disk::{Area, Buffer, Completion, Disk, Operation, Ticket};
use crate::error::{EngineError, ReadError};
use crate::format::superblock::{HighWaterMark, Superblock};
use crate::limits::{
    CHUNK_HEADER_SIZE, COLD_PENDING_SIZE_MAX, PENDING_SIZE_MAX, RECORD_PAYLOAD_SIZE_MAX,
    RECORD_WEIGHT,
};
use crate::record::{Record, RecordKind, Replay, Sequence};
use crate::{ApproximateLocation, Identity, Location};

mod commit;
pub(crate) mod disk_io;
mod fetch;
mod high_water;
mod keyring;
mod open;
mod provisional;
mod read_only;
mod reads;
mod records;
mod recovery;
mod rekey;
mod report;
mod reserve;
mod scan;
mod segments;
mod space;
mod superblock_update;
mod unfinished;
mod window;
mod write_buffer;

/// Number of completions after which `poll` yields to other tasks.
const COMPLETION_COUNT_MAX: usize = 128;

/// An ordered stream of appended records and its durability state.
#[derive(Debug)]
struct WriteStream {
    write_buffer: WriteBuffer,
    group: Option<Group>,
    durable: u64,
    /// The segment and the offset up to which a commit has written zeros after its chunk.
    padded_until: (u32, u64),
    /// The number of small commits since the last large one.
    small_commit_count: u32,
}

impl WriteStream {
    fn new(write_buffer: WriteBuffer, durable: u64) -> WriteStream {
        WriteStream {
            write_buffer,
            group: None,
            durable,
            padded_until: (0, 0),
            small_commit_count: 0,
        }
    }
}

/// A group of chunks that is being written and flushed.
#[derive(Debug)]
struct Group {
    /// Distinguishes the group's write completions from those of other groups.
    number: u64,
    writes_left: usize,
    flushing: bool,
}

/// Selects one of the two write streams.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum StreamKind {
    Main,
    Cold,
}

/// The purpose of a disk operation other than a read.
#[derive(Debug, Clone, Copy)]
enum Purpose {
    Write {
        kind: StreamKind,
        group: u64,
        segment: u32,
    },
    /// The combined write and flush of a single-chunk group.
    Commit {
        kind: StreamKind,
        segment: u32,
    },
    Flush {
        kind: StreamKind,
        segment: u32,
    },
    SegmentFile {
        segment: u32,
    },
    SuperWrite,
    SuperFlush,
}

/// A node's on-disk log. It is single-threaded: the same thread appends, reads and calls `poll`.
#[derive(Debug)]
pub struct Engine {
    disk_io: DiskIo,
    superblock: Superblock,
    /// The high-water marks in the older and the newer on-disk copy of the superblock.
    high_water_marks: [HighWaterMark; 2],
    segments: Segments,
    keyring: Keyring,
    log: WriteStream,
    cold: WriteStream,
    groups: u64,
    reads: Reads,
    scans: Scans,
    /// The superblock update in progress, and the number of copies left to write.
    superblock_update: Option<(SuperblockUpdate, u8)>,
    /// Buffer of the last superblock write, kept for reuse.
    super_buffer: Option<Buffer>,
    /// Both copies of the superblock are due to be rewritten.
    rewrite_superblock: bool,
    /// A checkpoint that takes effect once everything it refers to is durable.
    checkpoint: Option<Checkpoint>,
    /// See `Engine::replay_weight`.
    replay_weight: u64,
    /// The next checkpoint should start replay after this segment.
    skip_segment: u32,
    retired: Vec<Retired>,
    pins: BTreeMap<Pin, ()>,
    next_pin: u64,
    /// The operations in flight, other than reads and scans.
    purposes: Vec<(Ticket, Purpose)>,
    read_ticket: u64,
    /// Events not yet returned by `poll`.
    events: Vec<Event>,
    /// `completions` and `writes` are empty between polls and kept only to reuse their memory.
    completions: Vec<Completion>,
    writes: Vec<Operation>,
    /// The waker of the polling task; `is_awaited` is set while that task waits.
    waker: Waker,
    is_awaited: bool,
    closing: bool,
    failed: bool,
    status: EngineStatus,
}

/// What `Engine::find` has found on a disk.
pub enum Found {
    /// A log, which is now open.
    Log(Box<Engine>, Opened),
    /// No log, so `Engine::create` can use the disk.
    Nothing(Box<dyn Disk>),
}

impl Found {
    fn into_log(self) -> Result<(Engine, Opened), EngineError> {
        match self {
            Found::Log(engine, opened) => Ok((*engine, opened)),
            Found::Nothing(_) => Err(EngineError::Empty),
        }
    }
}

impl Engine {
    /// Creates a log on an empty disk.
    ///
    /// # Errors
    /// `NotEmpty`, `Option`, `Size` (of the node name), `Full`, `Disk`.
    pub async fn create(
        disk: Box<dyn Disk>,
        options: Options,
        identity: Identity,
    ) -> Result<Engine, EngineError> {
        open::create(disk, options, identity).await
    }

    /// Recovers an existing log and passes its records to `replay` in order. Writes nothing until
    /// the log is known to be usable.
    ///
    /// # Errors
    /// `Empty`, `Format`, `Damaged`, `Superblock`, `Strange`, `KeyMissing`, `KeyWrong`,
    /// `KeyUnexpected`, `Option`, `Disk`.
    pub async fn open(
        disk: Box<dyn Disk>,
        options: Options,
        replay: &mut dyn Replay,
    ) -> Result<(Engine, Opened), EngineError> {
        Engine::find(disk, options, replay).await?.into_log()
    }

    /// Like `open`, but returns the disk if it has no log. That includes a log that it has erased because of
    /// `Replay::is_unfinished`.
    ///
    /// # Errors
    /// The same as for `open`.
    pub async fn find(
        disk: Box<dyn Disk>,
        options: Options,
        replay: &mut dyn Replay,
    ) -> Result<Found, EngineError> {
        open::open(disk, options, replay).await
    }

    fn new(
        disk_io: DiskIo,
        superblock: Superblock,
        segments: Segments,
        keyring: Keyring,
        write_buffer: WriteBuffer,
        cold: WriteBuffer,
    ) -> Engine {
        let durable = write_buffer.cursor().sequence;
        let status = EngineStatus { disk: disk_io.disk.name(), ..EngineStatus::default() };

        Engine {
            disk_io,
            high_water_marks: [superblock.high_water.unwrap_or_default(); 2],
            superblock,
            segments,
            keyring,
            log: WriteStream::new(write_buffer, durable),
            cold: WriteStream::new(cold, 0),
            groups: 0,
            reads: Reads::default(),
            scans: Scans::default(),
            superblock_update: None,
            super_buffer: None,
            rewrite_superblock: false,
            checkpoint: None,
            replay_weight: 0,
            skip_segment: 0,
            retired: Vec::new(),
            pins: BTreeMap::new(),
            next_pin: 0,
            purposes: Vec::new(),
            read_ticket: 0,
            events: Vec::new(),
            completions: Vec::new(),
            writes: Vec::new(),
            waker: Waker::noop().clone(),
            is_awaited: false,
            closing: false,
            failed: false,
            status,
        }
    }

    /// Appends a record to the main stream. The record is readable at once, and durable after an
    /// `Event::Durable` with its sequence or a higher one.
    ///
    /// Costs one copy and one checksum of the payload, and does no I/O.
    ///
    /// # Errors
    /// `Size`, `Full`, `Busy` or `Failed`. The record was not appended.
    pub fn append(&mut self, record: &Record<'_>) -> Result<(Sequence, Location), EngineError> {
        let (sequence, location) = self.append_to(StreamKind::Main, record)?;
        self.replay_weight += (record.payload.len() + RECORD_WEIGHT) as u64;
        Ok((Sequence(sequence), location))
    }

    /// Appends a record to the cold stream. Recovery does not replay it, so it can be found only by
    /// its location. Also returns the new value of `cold_appended`.
    ///
    /// # Errors
    /// The same as `append`.
    pub fn append_cold(&mut self, record: &Record<'_>) -> Result<(u64, Location), EngineError> {
        self.append_to(StreamKind::Cold, record)
    }

    fn append_to(
        &mut self,
        kind: StreamKind,
        record: &Record<'_>,
    ) -> Result<(u64, Location), EngineError> {
        if self.failed || self.closing {
            return Err(EngineError::Failed);
        }
        self.check_size(record.payload.len())?;

        let (stream, max) = match kind {
            StreamKind::Main => (&mut self.log, PENDING_SIZE_MAX),
            StreamKind::Cold => (&mut self.cold, COLD_PENDING_SIZE_MAX),
        };
        let pending = stream.write_buffer.pending();
        // Pages are exempt from the limit: all pages of a bucket are written at once, however many
        // keys share a hash tag.
        let is_bounded = record.kind != RecordKind::Page;
        if is_bounded && max < pending + record.payload.len() {
            return Err(EngineError::Busy { pending, max });
        }

        let size = stream.write_buffer.size_max(record.payload.len());
        let current = stream.write_buffer.cursor().segment;
        let segment_size = self.segments.size(current);
        if !stream.write_buffer.fits(size, segment_size) {
            let is_own_segment = self.segments.incarnation(current)
                == Some(stream.write_buffer.writer().incarnation);
            let segment = match stream.write_buffer.has_space(size, segment_size) && is_own_segment
            {
                true => current,
                false => self.allocate(kind)?,
            };
            self.stream(kind).write_buffer.open_chunk(segment);
        }

        let stream = self.stream(kind);
        let location = stream.write_buffer.push(record);
        let sequence = stream.write_buffer.cursor().sequence;
        self.wake();
        Ok((sequence, location))
    }

    fn check_size(&self, size: usize) -> Result<(), EngineError> {
        // The small segments used in tests cannot hold a record of the maximum size.
        let free_space = self.segments.size_min() as usize
            - CHUNK_HEADER_SIZE
            - self.log.write_buffer.size_max(0);
        let size_max = RECORD_PAYLOAD_SIZE_MAX.min(free_space);
        if size_max < size {
            return Err(EngineError::Size { what: "the record's payload", size, size_max });
        }
        Ok(())
    }

    /// Returns the sequence up to which the main stream is durable.
    pub fn durable(&self) -> Sequence {
        Sequence(self.log.durable)
    }

    /// Returns the number of records appended to the cold stream since the engine was opened.
    pub fn cold_appended(&self) -> u64 {
        self.cold.write_buffer.cursor().sequence
    }

    /// Starts a read of a record's payload, which completes with `Event::Read`. A record that is
    /// not yet durable is read from memory; any other takes one device read. The checksum is
    /// verified in both cases.
    pub fn read(&mut self, location: Location) -> ReadTicket {
        self.start_read(ReadTarget::At(location))
    }

    /// Like `read`, for a record that holds a value and whose location is approximate. Completes
    /// with `Event::Located`.
    pub fn locate(&mut self, location: ApproximateLocation) -> ReadTicket {
        self.start_read(ReadTarget::Near(location))
    }

    fn start_read(&mut self, target: ReadTarget) -> ReadTicket {
        self.read_ticket += 1;
        let ticket = ReadTicket(self.read_ticket);
        let in_memory = self.log.write_buffer.read(target);
        if let Some(located) = in_memory.or_else(|| self.cold.write_buffer.read(target)) {
            self.status.memory_reads += 1;
            self.events.push(target.event(ticket, Ok(located)));
        } else {
            let segment = target.start().0;
            let span = target.span(self.segments.size(segment));
            let span = span.filter(|_| self.segments.exists(segment));
            match span.zip(self.segments.incarnation(segment)) {
                Some((span, incarnation)) => {
                    let key = self.keyring.key(segment, Some(incarnation)).cloned();
                    self.reads.add(ticket, (target, span), incarnation, key);
                }
                None => {
                    let error = target.damaged("the location is outside the log".to_owned());
                    self.end_read(ticket, target, Err(error));
                }
            }
        }
        self.wake();
        ticket
    }

    /// Drives all I/O and appends the resulting events to `events`. Returns `Pending` if there are
    /// none.
    ///
    /// # Errors
    /// `Disk` once and `Failed` after that. The process must exit.
    pub fn poll(
        &mut self,
        context: &mut Context<'_>,
        events: &mut Vec<Event>,
    ) -> Poll<Result<(), EngineError>> {
        if self.failed {
            return Poll::Ready(Err(EngineError::Failed));
        }

        let mut completions = mem::take(&mut self.completions);
        let mut count = 0;
        loop {
            self.start_work();
            if self.disk_io.disk.poll(context, &mut completions).is_pending() {
                break;
            }

            count += completions.len();
            for completion in completions.drain(..) {
                if let Err(error) = self.complete(completion) {
                    self.failed = true;
                    return Poll::Ready(Err(error));
                }
            }
            if COMPLETION_COUNT_MAX <= count {
                // Yield, so that a fast disk cannot starve other tasks.
                context.waker().wake_by_ref();
                break;
            }
        }

        self.completions = completions;
        if self.events.is_empty() {
            self.waker.clone_from(context.waker());
            self.is_awaited = true;
            return Poll::Pending;
        }
        events.append(&mut self.events);
        Poll::Ready(Ok(()))
    }

    /// Starts a clean stop. Further appends fail and pending records become durable.
    /// `Event::Closed` follows once the superblock records the end of the log; reads work until
    /// then.
    pub fn begin_close(&mut self) {
        self.closing = true;
        self.wake();
    }

    /// Calls `begin_close` and waits for the stop. Unfinished reads are dropped.
    ///
    /// # Errors
    /// `Disk`, `Failed`.
    pub async fn close(mut self) -> Result<(), EngineError> {
        self.begin_close();
        let mut events = Vec::new();
        poll_fn(|context| {
            loop {
                match self.poll(context, &mut events) {
                    Poll::Ready(Err(error)) => return Poll::Ready(Err(error)),
                    Poll::Ready(Ok(())) => {
                        if events.drain(..).any(|event| matches!(event, Event::Closed)) {
                            return Poll::Ready(Ok(()));
                        }
                    }
                    Poll::Pending => return Poll::Pending,
                }
            }
        })
        .await
    }

    fn wake(&mut self) {
        if mem::take(&mut self.is_awaited) {
            self.waker.wake_by_ref();
        }
    }

    fn submit(&mut self, operation: Operation, purpose: Purpose) {
        let ticket = match purpose {
            Purpose::Write { kind: StreamKind::Cold, .. }
            | Purpose::Commit { kind: StreamKind::Cold, .. }
            | Purpose::Flush { kind: StreamKind::Cold, .. } => {
                self.disk_io.submit_background(operation)
            }
            _ => self.disk_io.submit(operation),
        };
        self.purposes.push((ticket, purpose));
    }

    /// Submits I/O in priority order: foreground reads, commits, background work.
    fn start_work(&mut self) {
        while let Some((read, operation)) = self.reads.next() {
            let size = read.span.size as usize;
            let ticket = self.disk_io.submit(operation);
            self.reads.submitted(ticket, read);
            self.scans.count_overtaking_read(size);
            self.status.device_reads += 1;
        }
        for kind in [StreamKind::Main, StreamKind::Cold] {
            if let Some(segment) = self.stream(kind).write_buffer.ready() {
                self.start_group(kind, segment);
            }
        }
        if let Some((scan, operation)) = self.scans.next(self.reads.is_quiet()) {
            let ticket = self.disk_io.submit_background(operation);
            self.scans.submitted(ticket, scan);
        }
        self.release_retired();
        let cursor = self.log.write_buffer.cursor();
        while let Some((segment, operation)) = self.segments.work(cursor.segment, cursor.offset) {
            self.status.segments_recycled +=
                u64::from(matches!(operation, Operation::Rename { .. }));
            self.submit(operation, Purpose::SegmentFile { segment });
        }
        self.start_superblock_update();
    }

    fn stream(&mut self, kind: StreamKind) -> &mut WriteStream {
        match kind {
            StreamKind::Main => &mut self.log,
            StreamKind::Cold => &mut self.cold,
        }
    }

    fn complete(&mut self, mut completion: Completion) -> Result<(), EngineError> {
        let Some(at) = self.purposes.iter().position(|(ticket, _)| *ticket == completion.ticket)
        else {
            if let Some((ticket, piece)) = self.scans.complete(&mut completion) {
                self.status.scan_bytes += piece.size() as u64;
                self.events.push(Event::Scanned { ticket, piece });
            } else if let Some((read, result)) = self.reads.complete(completion) {
                self.end_read(read.ticket, read.target, result);
            }
            return Ok(());
        };

        let (_, purpose) = self.purposes.swap_remove(at);
        let failed = |action, area| move |source| EngineError::disk(action, area, source);
        match purpose {
            Purpose::Write { kind, group, segment } => {
                completion.result.map_err(failed("write", Area::Segment(segment)))?;
                if let Some(buffer) = completion.buffer {
                    self.stream(kind).write_buffer.reuse(buffer);
                }
                self.on_written(kind, group, segment);
            }
            Purpose::Commit { kind, segment } => {
                completion.result.map_err(failed("write and flush", Area::Segment(segment)))?;
                if let Some(buffer) = completion.buffer {
                    self.stream(kind).write_buffer.reuse(buffer);
                }
                self.on_flushed(kind);
            }
            Purpose::Flush { kind, segment } => {
                if !planted(Bug::FlushErrorIgnored) {
                    completion.result.map_err(failed("flush", Area::Segment(segment)))?;
                }
                self.on_flushed(kind);
            }
            Purpose::SegmentFile { segment } => {
                let was_full = self.segments.is_full();
                let done = self.segments.done(segment, completion.result);
                done.map_err(failed("create", Area::Segment(segment)))?;
                if was_full && !self.segments.is_full() {
                    self.events.push(Event::Housekeeping);
                }
            }
            Purpose::SuperWrite => {
                completion.result.map_err(failed("write", Area::Super))?;
                self.super_buffer = completion.buffer;
                self.submit(Operation::Flush { area: Area::Super }, Purpose::SuperFlush);
            }
            Purpose::SuperFlush => {
                completion.result.map_err(failed("flush", Area::Super))?;
                self.continue_superblock_update();
            }
        }

        Ok(())
    }

    fn end_read(
        &mut self,
        ticket: ReadTicket,
        target: ReadTarget,
        result: Result<Located, ReadError>,
    ) {
        self.status.read_errors += u64::from(result.is_err());
        self.events.push(target.event(ticket, result));
    }
}
