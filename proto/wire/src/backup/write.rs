//! Encodes the frames of a backup in file order.

use alloc::vec::Vec;

use crc32fast::Hasher;

use super::{
    BODY_SIZE_MAX, End, HEAD_SIZE, Header, KIND_END, KIND_HEADER, KIND_PART, KIND_SHARD_END, MAGIC,
    SHARD_COUNT_MAX, SOFTWARE_SIZE_MAX, ShardEnd, Size, TYPES_VERSION, VERSION, entries,
    head_checksum,
};

/// The state of a `Writer` at a frame boundary.
#[derive(Debug, Clone)]
pub struct Progress {
    /// File offset of the next frame.
    pub offset: u64,
    /// Totals over the parts written so far.
    pub size: Size,
    index: u64,
    shard: u32,
    shard_total: Size,
    digest: Hasher,
}

/// Appends frames to a buffer, which the caller writes to the file sequentially.
#[derive(Debug, Clone)]
pub struct Writer {
    id: u64,
    shard_count: u32,
    progress: Progress,
}

impl Writer {
    /// Starts a backup by appending its header frame.
    ///
    /// # Panics
    /// If the id is 0 or a header field exceeds its limit.
    pub fn begin(header: &Header, target: &mut Vec<u8>) -> Writer {
        assert!(header.id != 0, "backup id 0 is reserved");
        assert!(header.shard_count <= SHARD_COUNT_MAX, "too many shards");
        assert!(header.software.len() <= SOFTWARE_SIZE_MAX, "the software name is too long");
        let mut body = Vec::new();
        for number in [header.id, header.cluster, header.epoch, header.started_ms] {
            body.extend_from_slice(&number.to_le_bytes());
        }
        body.extend_from_slice(&header.shard_count.to_le_bytes());
        body.extend_from_slice(&(header.software.len() as u32).to_le_bytes());
        body.extend_from_slice(header.software.as_bytes());
        let progress = Progress {
            offset: 0,
            size: Size::default(),
            index: 0,
            shard: 0,
            shard_total: Size::default(),
            digest: Hasher::new(),
        };
        let mut writer = Writer { id: 0, shard_count: header.shard_count, progress };
        writer.frame(KIND_HEADER, &body, target);
        writer.id = header.id;
        writer
    }

    /// Returns the current progress.
    pub fn progress(&self) -> &Progress {
        &self.progress
    }

    /// Appends a part of the current shard, as received from a node. Returns false and writes
    /// nothing if the part is malformed, is empty or belongs to another shard.
    pub fn part(&mut self, part: &[u8], target: &mut Vec<u8>) -> bool {
        let Some((shard, entries)) = entries::part(part) else { return false };
        if shard != self.progress.shard || self.shard_count <= shard || entries.count() == 0 {
            return false;
        }
        let key_count = entries.key_count();
        self.progress.size.add(key_count, entries.size());
        self.progress.shard_total.add(key_count, entries.size());
        let has_types = entries.typed().any(|(_, value_type)| value_type != 0);
        self.frame_in(if has_types { TYPES_VERSION } else { VERSION }, KIND_PART, part, target);
        true
    }

    /// Appends the end frame of the current shard and returns its contents.
    pub fn end_shard(&mut self, position: u64, taken_ms: u64, target: &mut Vec<u8>) -> ShardEnd {
        let Progress { shard, shard_total: size, .. } = self.progress;
        assert!(shard < self.shard_count, "all shards have already ended");
        let mut body = Vec::new();
        body.extend_from_slice(&shard.to_le_bytes());
        body.extend_from_slice(&position.to_le_bytes());
        body.extend_from_slice(&taken_ms.to_le_bytes());
        put_size(&size, &mut body);
        self.frame(KIND_SHARD_END, &body, target);
        self.progress.shard += 1;
        self.progress.shard_total = Size::default();
        ShardEnd { shard, position, taken_ms, size }
    }

    /// Appends the last frame. Panics unless all shards have ended.
    pub fn end(mut self, finished_ms: u64, target: &mut Vec<u8>) -> End {
        assert!(
            self.progress.shard == self.shard_count,
            "all shards must end before the backup does"
        );
        let size = self.progress.size;
        let mut body = Vec::new();
        body.extend_from_slice(&finished_ms.to_le_bytes());
        put_size(&size, &mut body);
        let digest = self.progress.digest.clone().finalize();
        body.extend_from_slice(&digest.to_le_bytes());
        self.frame(KIND_END, &body, target);
        End { finished_ms, size }
    }

    fn frame(&mut self, kind: u8, body: &[u8], target: &mut Vec<u8>) {
        self.frame_in(VERSION, kind, body, target);
    }

    fn frame_in(&mut self, version: u8, kind: u8, body: &[u8], target: &mut Vec<u8>) {
        assert!(body.len() <= BODY_SIZE_MAX, "the frame body is too large");
        let start = target.len();
        target.extend_from_slice(&MAGIC.to_le_bytes());
        target.extend_from_slice(&[version, kind, 0, 0]);
        target.extend_from_slice(&(body.len() as u32).to_le_bytes());
        target.extend_from_slice(&crc32fast::hash(body).to_le_bytes());
        target.extend_from_slice(&self.progress.index.to_le_bytes());
        let checksum = head_checksum(self.id, self.progress.offset, &target[start..]);
        target.extend_from_slice(&checksum.to_le_bytes());
        assert!(target.len() - start == HEAD_SIZE, "the head must match the format");
        target.extend_from_slice(body);
        self.progress.digest.update(&target[start..]);
        self.progress.index += 1;
        self.progress.offset += (HEAD_SIZE + body.len()) as u64;
    }
}

fn put_size(size: &Size, body: &mut Vec<u8>) {
    for number in [size.key_count, size.part_count, size.entry_bytes] {
        body.extend_from_slice(&number.to_le_bytes());
    }
}
