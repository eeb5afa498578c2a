//! An in-memory disk that can simulate power loss, for tests and benchmarks.
//!
//! Each area has two versions: the written content and the durable content. `MemoryDisk::power_cut`
//! decides per sector which unflushed and in-flight writes survive. Clones share the same disk, so
//! a test can keep a handle while an engine owns another.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::io;
use std::pin::pin;
use std::rc::Rc;
use std::task::{Context, Poll, Waker};

use super::{Area, Buffer, Completion, Disk, Operation, Ticket};

/// The unit of atomic writes on power loss, in bytes.
pub const SECTOR_SIZE: usize = 512;

/// Polls a future to completion in a busy loop. The future must wait only for a `MemoryDisk` that
/// has power.
pub fn finish<F: Future>(future: F) -> F::Output {
    let mut future = pin!(future);
    loop {
        if let Poll::Ready(output) = future.as_mut().poll(&mut Context::from_waker(Waker::noop())) {
            return output;
        }
    }
}

/// A class of operations, for fault injection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// `Operation::Create`, `Rename` and `Remove`.
    Create,
    /// `Operation::Read`.
    Read,
    /// `Operation::Write`, and the first half of a `Commit`.
    Write,
    /// `Operation::Flush`, and the second half of a `Commit`.
    Flush,
}

/// A handle to an in-memory disk.
#[derive(Debug, Clone, Default)]
pub struct MemoryDisk(Rc<RefCell<State>>);

#[derive(Debug, Default)]
struct State {
    areas: BTreeMap<Area, Content>,
    queue: VecDeque<Submitted>,
    /// Number of completions until the power fails, or `None` for never.
    power: Option<u64>,
    /// Random state that shuffles completions, or `None` for submission order.
    shuffle_state: Option<u64>,
    fault: Option<(Kind, u64, io::ErrorKind)>,
    /// Every read that covers this byte fails.
    unreadable_byte: Option<(Area, u64)>,
    capacity: Option<u64>,
    rewrites: u64,
    completed: u64,
    waker: Option<Waker>,
}

#[derive(Debug, Clone, Default)]
struct Content {
    /// The content that reads return.
    written: Vec<u8>,
    /// The content that is certain to survive a power loss.
    durable: Vec<u8>,
    /// Sectors in which `written` and `durable` may differ.
    unsynced: BTreeSet<usize>,
    /// The content when the area was created or last renamed.
    before: Vec<u8>,
    /// Sectors written since the area was created or last renamed.
    touched: BTreeSet<usize>,
}

#[derive(Debug)]
struct Submitted {
    ticket: Ticket,
    operation: Operation,
    /// For a flush, the sectors that it makes durable: those written before it was submitted.
    flushes: Vec<(usize, Vec<u8>)>,
}

impl MemoryDisk {
    /// Creates an empty disk without faults.
    pub fn new() -> MemoryDisk {
        MemoryDisk::default()
    }

    /// Makes the power fail after this many more completions. No operation completes after that.
    pub fn fail_power_after(&self, completions: u64) {
        self.0.borrow_mut().power = Some(completions);
    }

    /// Returns whether the power has failed.
    pub fn has_lost_power(&self) -> bool {
        self.0.borrow().power == Some(0)
    }

    /// Makes operations complete one at a time, in a random order determined by `seed`.
    pub fn shuffle(&self, seed: u64) {
        self.0.borrow_mut().shuffle_state = Some(seed | 1);
    }

    /// Makes the next operation of this kind fail, after `skip` successful ones. A failed write
    /// writes nothing. The data of a failed flush is lost at the next power loss, even if later
    /// flushes succeed.
    pub fn fail(&self, kind: Kind, skip: u64, error: io::ErrorKind) {
        self.0.borrow_mut().fault = Some((kind, skip, error));
    }

    /// Returns whether the fault set by `fail` is still pending.
    pub fn will_fail(&self) -> bool {
        self.0.borrow().fault.is_some()
    }

    /// Makes every read that covers this byte fail. Disks returned by `power_cut` and
    /// `process_killed` do not inherit the fault.
    pub fn fail_reads_of(&self, area: Area, offset: u64) {
        self.0.borrow_mut().unreadable_byte = Some((area, offset));
    }

    /// Limits the total size of all areas, in bytes. Exceeding it fails with `StorageFull`.
    pub fn limit_space(&self, bytes: Option<u64>) {
        self.0.borrow_mut().capacity = bytes;
    }

    /// Returns a new disk with the content that remains after a power loss now. `survives` decides
    /// the outcome of each unflushed sector write. It is called in area and sector order, first for
    /// completed writes and then for those in flight.
    pub fn power_cut(&self, mut survives: impl FnMut(Area, usize) -> bool) -> MemoryDisk {
        let state = self.0.borrow();
        let mut areas = state.areas.clone();

        for (&area, content) in &mut areas {
            for sector in std::mem::take(&mut content.unsynced) {
                if survives(area, sector) {
                    let range = range_of(sector);
                    content.durable[range.clone()].copy_from_slice(&content.written[range]);
                }
            }
        }

        for submitted in &state.queue {
            let (Operation::Write { area, offset, buffer }
            | Operation::Commit { area, offset, buffer }) = &submitted.operation
            else {
                continue;
            };
            let Some(content) = areas.get_mut(area) else { continue };
            for (sector, bytes) in sectors(*offset, buffer) {
                if survives(*area, sector) {
                    content.durable[range_of(sector)].copy_from_slice(bytes);
                }
            }
        }

        for content in areas.values_mut() {
            content.written.clone_from(&content.durable);
            // A sector that no write reached since the last rename counts as unwritten.
            let Content { durable, before, touched, .. } = content;
            touched.retain(|&sector| durable[range_of(sector)] != before[range_of(sector)]);
        }

        let state = State { areas, rewrites: state.rewrites, ..State::default() };
        MemoryDisk(Rc::new(RefCell::new(state)))
    }

    /// Returns a new disk as the next process sees it after a kill: the kernel completes all
    /// submitted operations but flushes nothing.
    pub fn process_killed(&self) -> MemoryDisk {
        let old = self.0.borrow();
        let mut state =
            State { areas: old.areas.clone(), rewrites: old.rewrites, ..State::default() };
        for submitted in &old.queue {
            // The process is dead, so errors are not reported.
            let _ignored = match &submitted.operation {
                Operation::Create { area, size } => state.create(*area, *size),
                Operation::Rename { area, to } => state.rename(*area, *to),
                Operation::Remove { area } => {
                    state.areas.remove(area);
                    Ok(())
                }
                Operation::Write { area, offset, buffer }
                | Operation::Commit { area, offset, buffer } => state.write(*area, *offset, buffer),
                Operation::Read { .. } | Operation::Flush { .. } => Ok(()),
            };
        }
        MemoryDisk(Rc::new(RefCell::new(state)))
    }

    /// Returns the number of sector writes that `power_cut` would decide on.
    pub fn unsynced(&self) -> usize {
        let mut count = 0;
        self.power_cut(|_, _| {
            count += 1;
            false
        });
        count
    }

    /// Returns how many times an already written sector of a segment was overwritten.
    pub fn rewrites(&self) -> u64 {
        self.0.borrow().rewrites
    }

    /// Returns the number of completed operations.
    #[cfg(test)]
    pub(crate) fn completed(&self) -> u64 {
        self.0.borrow().completed
    }

    /// Returns the areas with their sizes.
    pub fn sizes(&self) -> Vec<(Area, u64)> {
        let state = self.0.borrow();
        state.areas.iter().map(|(&area, content)| (area, content.written.len() as u64)).collect()
    }

    /// Returns the content of an area as a read would see it.
    pub fn bytes(&self, area: Area) -> Vec<u8> {
        self.0.borrow().areas.get(&area).map_or_else(Vec::new, |content| content.written.clone())
    }

    /// Durably creates a zero-filled area, bypassing the queue.
    pub fn put(&self, area: Area, size: u64) {
        let made = self.0.borrow_mut().create(area, size);
        made.expect("the area does not exist yet");
    }

    /// Overwrites both the written and the durable content, to simulate corruption.
    pub fn overwrite(&self, area: Area, offset: usize, bytes: &[u8]) {
        let mut state = self.0.borrow_mut();
        let content = state.areas.get_mut(&area).expect("the area exists");
        content.written[offset..offset + bytes.len()].copy_from_slice(bytes);
        content.durable[offset..offset + bytes.len()].copy_from_slice(bytes);
    }

    /// Removes an area, to simulate a lost file.
    pub fn remove(&self, area: Area) {
        self.0.borrow_mut().areas.remove(&area).expect("the area exists");
    }
}

impl Disk for MemoryDisk {
    fn areas(&mut self) -> io::Result<Vec<(Area, u64)>> {
        Ok(self.sizes())
    }

    fn available_bytes(&self) -> Option<u64> {
        let capacity = self.0.borrow().capacity?;
        Some(capacity.saturating_sub(self.sizes().iter().map(|(_, size)| size).sum()))
    }

    fn submit(&mut self, ticket: Ticket, operation: Operation) {
        let mut state = self.0.borrow_mut();
        state.accept(ticket, operation);
        if let Some(waker) = state.waker.take() {
            waker.wake();
        }
    }

    fn poll(&mut self, context: &mut Context<'_>, completions: &mut Vec<Completion>) -> Poll<()> {
        let mut state = self.0.borrow_mut();
        let before = completions.len();

        while let Some(submitted) = state.next() {
            let commits = match &submitted.operation {
                Operation::Commit { area, offset, buffer } => {
                    Some((*area, *offset as usize..*offset as usize + buffer.len()))
                }
                _ => None,
            };

            let completion = state.execute(submitted);
            match commits {
                Some((area, bytes)) if completion.result.is_ok() => {
                    let operation = Operation::Flush { area };
                    let mut flushes = state.on_submit(&operation);
                    flushes.retain(|(sector, _)| bytes.contains(&range_of(*sector).start));
                    state.queue.push_back(Submitted {
                        ticket: completion.ticket,
                        operation,
                        flushes,
                    });
                    continue;
                }
                _ => completions.push(completion),
            }
            if state.shuffle_state.is_some() {
                break;
            }
        }

        if completions.len() == before {
            state.waker = Some(context.waker().clone());
            return Poll::Pending;
        }
        Poll::Ready(())
    }

    fn name(&self) -> &'static str {
        "memory"
    }
}

impl State {
    fn accept(&mut self, ticket: Ticket, operation: Operation) {
        let flushes = self.on_submit(&operation);
        self.queue.push_back(Submitted { ticket, operation, flushes });
    }

    fn on_submit(&mut self, operation: &Operation) -> Vec<(usize, Vec<u8>)> {
        match operation {
            Operation::Write { area: area @ Area::Segment(_), offset, buffer }
            | Operation::Commit { area: area @ Area::Segment(_), offset, buffer } => {
                let Some(content) = self.areas.get_mut(area) else { return Vec::new() };
                for (sector, bytes) in sectors(*offset, buffer) {
                    // Writing zeros to an unwritten sector does not count as a write.
                    let is_blank = bytes.iter().all(|&byte| byte == 0);
                    let is_rewrite = match is_blank {
                        true => content.touched.contains(&sector),
                        false => !content.touched.insert(sector),
                    };
                    self.rewrites += u64::from(is_rewrite);
                }
                Vec::new()
            }
            Operation::Flush { area } => {
                let Some(content) = self.areas.get(area) else { return Vec::new() };
                let sector = |&sector: &usize| (sector, content.written[range_of(sector)].to_vec());
                content.unsynced.iter().map(sector).collect()
            }
            _ => Vec::new(),
        }
    }

    fn next(&mut self) -> Option<Submitted> {
        if self.queue.is_empty() || self.power == Some(0) {
            return None;
        }
        self.power = self.power.map(|left| left - 1);
        self.completed += 1;
        let index = self.shuffle_state.as_mut().map_or(0, |state| {
            // xorshift64 (Marsaglia, 2003), which is sufficient for shuffling.
            *state ^= *state << 13;
            *state ^= *state >> 7;
            *state ^= *state << 17;
            (*state % self.queue.len() as u64) as usize
        });
        self.queue.remove(index)
    }

    fn execute(&mut self, submitted: Submitted) -> Completion {
        let Submitted { ticket, operation, flushes } = submitted;
        let failed = self.fails(&operation);
        let (result, buffer) = match operation {
            Operation::Create { area, size } => {
                (failed.and_then(|()| self.create(area, size)), None)
            }
            Operation::Rename { area, to } => (failed.and_then(|()| self.rename(area, to)), None),
            Operation::Remove { area } => (
                failed
                    .and_then(|()| self.content(area).map(drop))
                    .map(|()| drop(self.areas.remove(&area))),
                None,
            ),
            Operation::Read { area, offset, mut buffer } => {
                let result = failed.and_then(|()| {
                    let content = self.content(area)?;
                    let bytes =
                        content.written.get(offset as usize..offset as usize + buffer.len());
                    buffer.copy_from_slice(bytes.ok_or(io::ErrorKind::UnexpectedEof)?);
                    Ok(())
                });
                (result, Some(buffer))
            }
            Operation::Write { area, offset, buffer }
            | Operation::Commit { area, offset, buffer } => {
                (failed.and_then(|()| self.write(area, offset, &buffer)), Some(buffer))
            }
            Operation::Flush { area } => (self.flush(area, flushes, failed), None),
        };
        Completion { ticket, result, buffer }
    }

    fn fails(&mut self, operation: &Operation) -> io::Result<()> {
        let kind = match operation {
            Operation::Create { .. } | Operation::Rename { .. } | Operation::Remove { .. } => {
                Kind::Create
            }
            Operation::Read { area, offset, buffer } => {
                let bytes = *offset..offset + buffer.len() as u64;
                if self.unreadable_byte.is_some_and(|(bad, at)| bad == *area && bytes.contains(&at))
                {
                    return Err(io::ErrorKind::Other.into());
                }
                Kind::Read
            }
            Operation::Write { .. } | Operation::Commit { .. } => Kind::Write,
            Operation::Flush { .. } => Kind::Flush,
        };
        match self.fault {
            Some((fault, 0, error)) if fault == kind => {
                self.fault = None;
                Err(error.into())
            }
            Some((fault, skip, error)) if fault == kind => {
                self.fault = Some((fault, skip - 1, error));
                Ok(())
            }
            Some(_) | None => Ok(()),
        }
    }

    fn content(&mut self, area: Area) -> io::Result<&mut Content> {
        self.areas.get_mut(&area).ok_or_else(|| io::ErrorKind::NotFound.into())
    }

    fn create(&mut self, area: Area, size: u64) -> io::Result<()> {
        if self.areas.contains_key(&area) {
            return Err(io::ErrorKind::AlreadyExists.into());
        }
        let used: usize = self.areas.values().map(|content| content.written.len()).sum();
        if self.capacity.is_some_and(|capacity| capacity < used as u64 + size) {
            return Err(io::ErrorKind::StorageFull.into());
        }
        let zeros = vec![0; size as usize];
        let written = zeros.clone();
        let durable = zeros.clone();
        let content = Content { written, durable, before: zeros, ..Content::default() };
        self.areas.insert(area, content);
        Ok(())
    }

    /// Renames an area and resets its overwrite tracking.
    fn rename(&mut self, area: Area, to: Area) -> io::Result<()> {
        if self.areas.contains_key(&to) {
            return Err(io::ErrorKind::AlreadyExists.into());
        }
        let mut content = self.areas.remove(&area).ok_or(io::ErrorKind::NotFound)?;
        content.touched.clear();
        content.before.clone_from(&content.written);
        self.areas.insert(to, content);
        Ok(())
    }

    fn write(&mut self, area: Area, offset: u64, buffer: &Buffer) -> io::Result<()> {
        let content = self.content(area)?;
        let range = offset as usize..offset as usize + buffer.len();
        content.written.get_mut(range).ok_or(io::ErrorKind::UnexpectedEof)?.copy_from_slice(buffer);
        content.unsynced.extend(sectors(offset, buffer).map(|(sector, _)| sector));
        Ok(())
    }

    fn flush(
        &mut self,
        area: Area,
        flushes: Vec<(usize, Vec<u8>)>,
        failed: io::Result<()>,
    ) -> io::Result<()> {
        let content = self.content(area)?;
        for (sector, bytes) in flushes {
            let range = range_of(sector);
            if content.written[range.clone()] == bytes[..] {
                content.unsynced.remove(&sector);
            }
            if failed.is_ok() {
                content.durable[range].copy_from_slice(&bytes);
            }
        }
        failed
    }
}

fn sectors(offset: u64, buffer: &Buffer) -> impl Iterator<Item = (usize, &[u8])> {
    let first = offset as usize / SECTOR_SIZE;
    buffer.chunks(SECTOR_SIZE).enumerate().map(move |(index, bytes)| (first + index, bytes))
}

fn range_of(sector: usize) -> std::ops::Range<usize> {
    sector * SECTOR_SIZE..(sector + 1) * SECTOR_SIZE
}
