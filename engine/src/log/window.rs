//! Reads the log in large pieces, for whoever goes through it in order: the next one while this one is looked at.

use super::conversation::Conversation;
use super::fetch::{self, Fetch, Fetched};
use crate::Location;
use crate::disk::{Area, BLOCK_SIZE, Buffer};
use crate::format::chunk::{self, Extent, Header};
use crate::limits::{GROUP_SIZE_MAX, WINDOW_SIZE};

/// Holds one piece of one segment.
pub(super) struct Window<'a> {
    conversation: &'a mut Conversation,
    segment: u32,
    start: u64,
    bytes: Option<Buffer>,
    /// Memory for the next piece, and for two that are put together.
    spare: Option<Buffer>,
    joint: Option<Buffer>,
}

/// What the beginning of a segment tells about it.
pub(super) struct First {
    /// The first header that holds.
    pub(super) header: Option<Header>,
    /// Something was written in this life of the file.
    pub(super) written: bool,
    /// The file had another life.
    pub(super) recycled: bool,
}

impl<'a> Window<'a> {
    pub(super) fn new(conversation: &'a mut Conversation) -> Window<'a> {
        Window { conversation, segment: 0, start: 0, bytes: None, spare: None, joint: None }
    }

    /// The bytes from `offset` on: at least so many, or as many as the segment has.
    pub(super) async fn at(
        &mut self,
        segment: u32,
        size: u64,
        offset: u64,
        wanted: usize,
    ) -> &[u8] {
        assert!(offset < size, "there is something to read");
        let wanted = (size - offset).min(wanted as u64);
        let there = self.bytes.as_ref().map_or(0, |bytes| bytes.len() as u64);
        let inside = self.segment == segment
            && self.start <= offset
            && offset + wanted <= self.start + there;
        if !inside {
            self.go_on(segment, size, offset).await;
        }
        let bytes = self.bytes.as_ref().expect("loaded just now or before");
        &bytes[(offset - self.start) as usize..]
    }

    /// Looks for the first header: only in the first block, or, if that is `thorough`, wherever one may be whose
    /// predecessors a power cut took. That is not far: behind the first flush of a segment there is a header.
    pub(super) async fn first_header(&mut self, segment: u32, size: u64, thorough: bool) -> First {
        let mut first = First { header: None, written: false, recycled: false };
        let far = if thorough { GROUP_SIZE_MAX as u64 } else { 0 };
        let mut offset = 0;
        while offset < size && first.header.is_none() {
            if offset == 0 {
                self.load(segment, 0, BLOCK_SIZE).await;
            } else {
                // Nothing is read ahead that need not be looked at.
                let reach = if offset < far { far.min(size) } else { size };
                self.at(segment, reach, offset, BLOCK_SIZE).await;
            }
            let bytes = self.bytes.as_ref().expect("loaded just now");
            let block = &bytes[(offset - self.start) as usize..][..BLOCK_SIZE];
            match chunk::header(block, segment, offset as u32) {
                Ok((header, _)) => {
                    first.header = Some(header);
                    first.recycled = header.recycled;
                }
                Err(Extent::Stale) => first.recycled = true,
                Err(extent) => first.written |= extent != Extent::Blank,
            }
            offset += BLOCK_SIZE as u64;
            // In a file that had another life, what is no header may be as old.
            let holds_nothing = !first.written || thorough && first.recycled;
            if far <= offset && holds_nothing {
                break;
            }
        }
        // Of a file that had another life nothing but a header says that it was written again.
        let is_in_doubt = thorough && self.has_failed(segment, 0, BLOCK_SIZE);
        first.written = first.header.is_some() || first.written && (!first.recycled || is_in_doubt);
        first
    }

    /// Whether the disk could not read a part of these bytes.
    pub(super) fn has_failed(&self, segment: u32, offset: u64, size: usize) -> bool {
        self.conversation.has_failed(Area::Segment(segment), offset..offset + size as u64)
    }

    /// Begins to read records from wherever they are, past the window, which must not be moved until then.
    pub(super) fn begin_fetch(&mut self, wanted: &[Location]) -> Fetch {
        fetch::begin(self.conversation, wanted)
    }

    /// Waits for them.
    pub(super) async fn end_fetch(&mut self, fetch: Fetch) -> Fetched {
        fetch::end(self.conversation, fetch).await
    }

    /// Puts what is from `offset` on into the window. Whoever asks for what comes next does so again: then the piece
    /// behind that is read ahead.
    async fn go_on(&mut self, segment: u32, size: u64, offset: u64) {
        let piece = |from: u64| (size - from).min(WINDOW_SIZE as u64) as usize;
        let end = self.start + self.bytes.as_ref().map_or(0, |bytes| bytes.len() as u64);
        let is_next = self.segment == segment && self.start < offset && offset <= end;
        let ahead = self.conversation.place_ahead();
        let is_there =
            ahead.is_some_and(|(area, from, _)| (area, from) == (Area::Segment(segment), end));
        if !is_next || !is_there {
            self.load(segment, offset, piece(offset)).await;
        } else {
            let next = self.conversation.end_read_ahead().await.expect("it was begun");
            let last = self.bytes.take().expect("it ends somewhere");
            let left = &last[(offset - self.start) as usize..];
            let whole = match left.len() {
                0 => next,
                // Something that begins in one piece and ends in the other.
                more => {
                    let joint =
                        self.joint.take().unwrap_or_else(|| Buffer::zeroed(2 * WINDOW_SIZE));
                    let whole = joint.resized(more + next.len());
                    let mut whole = whole.expect("neither is larger than a window");
                    whole[..more].copy_from_slice(left);
                    whole[more..].copy_from_slice(&next);
                    self.keep(next);
                    whole
                }
            };
            (self.start, self.bytes) = (offset, Some(whole));
            self.keep(last);
        }
        let end = self.start + self.bytes.as_ref().map_or(0, |bytes| bytes.len() as u64);
        if is_next && end < size {
            let area = Area::Segment(segment);
            self.conversation.read_ahead(self.spare.take(), area, end, piece(end));
        }
    }

    /// Waits for what is read ahead, if anything is: from now on the disk is somebody else's.
    pub(super) async fn close(&mut self) {
        if let Some(memory) = self.conversation.drop_read_ahead().await {
            self.keep(memory);
        }
    }

    fn keep(&mut self, memory: Buffer) {
        let is_joint = 2 * WINDOW_SIZE <= memory.capacity();
        *(if is_joint { &mut self.joint } else { &mut self.spare }) = Some(memory);
    }

    async fn load(&mut self, segment: u32, offset: u64, size: usize) {
        self.close().await;
        let memory = self.bytes.take();
        let bytes = self.conversation.read_into(memory, Area::Segment(segment), offset, size).await;
        (self.segment, self.start, self.bytes) = (segment, offset, Some(bytes));
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;
    use std::task::{Context, Poll, Waker};

    use super::*;
    use crate::disk::memory::{MemoryDisk, finish};
    use crate::format::Place;

    const SIZE: u64 = 8 * GROUP_SIZE_MAX as u64;

    /// What `first_header` says of a segment, and how many reads that took.
    fn look(disk: &MemoryDisk) -> (First, u64) {
        let mut conversation = Conversation::new(Box::new(disk.clone()));
        let (mut window, before) = (Window::new(&mut conversation), disk.completed());
        let looking = pin!(window.first_header(1, SIZE, true));
        match looking.poll(&mut Context::from_waker(Waker::noop())) {
            Poll::Ready(first) => (first, disk.completed() - before),
            Poll::Pending => panic!("a disk in memory answers at once"),
        }
    }

    /// Goal: what is in the window is what the segment has there, however it is walked through. Method: a segment of
    /// several windows, each of its blocks with its number, in steps that end at a window's edge, and beyond it.
    #[test]
    fn pieces_that_are_read_ahead_are_put_together() {
        let block_count = 4 * WINDOW_SIZE / BLOCK_SIZE + 3;
        let mut blocks = Buffer::zeroed(block_count * BLOCK_SIZE);
        for (number, block) in (0u32..).zip(blocks.chunks_mut(BLOCK_SIZE)) {
            block[..4].copy_from_slice(&number.to_le_bytes());
        }
        for step in [1, 7, 100, WINDOW_SIZE / BLOCK_SIZE] {
            let disk = MemoryDisk::new();
            disk.put(Area::Segment(1), blocks.len() as u64);
            disk.overwrite(Area::Segment(1), 0, &blocks);
            let mut conversation = Conversation::new(Box::new(disk.clone()));
            let mut window = Window::new(&mut conversation);
            for offset in (0..blocks.len()).step_by(step * BLOCK_SIZE) {
                let wanted = (step * BLOCK_SIZE).min(blocks.len() - offset);
                let looking = window.at(1, blocks.len() as u64, offset as u64, wanted);
                let found = finish(looking);
                assert!(found[..wanted] == blocks[offset..offset + wanted], "{step}: at {offset}");
            }
            finish(window.close());
            assert!(disk.completed() <= 8, "{step}: each piece is read once");
        }
    }

    /// Goal: a segment that was made in advance is not read to its end, and a header is found wherever a power cut
    /// may have left the first one. Method: nothing, then the last chunk that a first group may have.
    #[test]
    fn a_segment_is_looked_through_as_far_as_a_first_write_gets() {
        let disk = MemoryDisk::new();
        disk.put(Area::Segment(1), SIZE);
        let (first, reads) = look(&disk);
        assert!(!first.written && first.header.is_none());
        // A window reaches as far as whole chunks may begin in it.
        let reads_max = 1 + GROUP_SIZE_MAX.div_ceil(WINDOW_SIZE);
        assert!(reads <= reads_max as u64, "{reads} reads");
        let offset = GROUP_SIZE_MAX - BLOCK_SIZE;
        let header = Header {
            place: Place { incarnation: 1, segment: 1, offset: offset as u32 },
            recycled: false,
            aside: false,
            incarnation_start: 1,
            number: 9,
            first_sequence: 9,
            last_sequence: 9,
            durable_upto: 0,
            cluster: 1,
            node: 1,
            previous_checksum: 0,
            payload_size: 1,
            salt: None,
        };
        let (chunk, _) = chunk::encode(&header, b"x", Buffer::zeroed(BLOCK_SIZE));
        disk.overwrite(Area::Segment(1), offset, &chunk);
        assert_eq!(look(&disk).0.header, Some(header));
    }
}
