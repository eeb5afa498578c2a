//! Writes `DUMP` payloads, in plain encodings and with the oldest RDB version that has them.
#![expect(clippy::big_endian_bytes, reason = "the format has big-endian lengths and ids")]

use crate::header::VALKEY_VERSION;
use crate::input::{CRC, FOOTER_BYTES};
use crate::{Kind, StreamId, lzf};

const PLAIN_VERSION: u16 = 9;
/// A node of a stream has at most this many entries, as in Redis.
const NODE_LEN_MAX: usize = 100;

/// Appends the fields of a value, in the order that the reader's modules describe.
#[derive(Debug)]
pub struct DumpWriter {
    bytes: Vec<u8>,
    version: u16,
}

/// Returns whether a payload ends with its checksum.
pub fn has_valid_footer(payload: &[u8]) -> bool {
    FOOTER_BYTES < payload.len() && CRC.checksum(payload) == 0
}

impl DumpWriter {
    /// With `has_times`, each field of a hash ends with its expiry time, and each consumer has its active time.
    pub fn new(kind: Kind, has_times: bool) -> DumpWriter {
        let (code, version) = match kind {
            Kind::String | Kind::Other => (0, PLAIN_VERSION),
            Kind::List => (1, PLAIN_VERSION),
            Kind::Set => (2, PLAIN_VERSION),
            Kind::Hash if has_times => (22, VALKEY_VERSION),
            Kind::Hash => (4, PLAIN_VERSION),
            Kind::SortedSet => (5, PLAIN_VERSION),
            Kind::Stream if has_times => (21, 11),
            Kind::Stream => (19, 10),
        };
        DumpWriter { bytes: vec![code], version }
    }

    pub fn number(&mut self, number: u64) -> &mut Self {
        match number {
            ..0x40 => self.raw(&[number as u8]),
            0x40..0x4000 => self.raw(&(0x4000 | number as u16).to_be_bytes()),
            0x4000..=0xffff_ffff => self.raw(&[0x80]).raw(&(number as u32).to_be_bytes()),
            _ => self.raw(&[0x81]).raw(&number.to_be_bytes()),
        }
    }

    pub fn count(&mut self, count: usize) -> &mut Self {
        self.number(count as u64)
    }

    pub fn string(&mut self, bytes: &[u8]) -> &mut Self {
        self.count(bytes.len()).raw(bytes)
    }

    pub fn score(&mut self, score: f64) -> &mut Self {
        self.raw(&score.to_le_bytes())
    }

    pub fn time(&mut self, ms: Option<u64>) -> &mut Self {
        self.raw(&ms.unwrap_or(u64::MAX).to_le_bytes())
    }

    pub fn id(&mut self, id: StreamId) -> &mut Self {
        self.number(id.ms).number(id.sequence)
    }

    pub fn raw_id(&mut self, id: StreamId) -> &mut Self {
        self.raw(&id.ms.to_be_bytes()).raw(&id.sequence.to_be_bytes())
    }

    /// Appends the nodes of a stream. Each field of an entry is followed by its value.
    pub fn entries<B: AsRef<[u8]> + PartialEq>(&mut self, all: &[(StreamId, Vec<B>)]) -> &mut Self {
        self.count(DumpWriter::node_count(all.len())).nodes(all)
    }

    pub fn node_count(entry_count: usize) -> usize {
        entry_count.div_ceil(NODE_LEN_MAX)
    }

    /// Like `entries`, without the number of nodes.
    pub fn nodes<B: AsRef<[u8]> + PartialEq>(&mut self, all: &[(StreamId, Vec<B>)]) -> &mut Self {
        for entries in all.chunks(NODE_LEN_MAX) {
            let base = entries[0].0;
            let names = entries[0].1.iter().step_by(2);
            let mut node = Listpack::default();
            node.integers([entries.len() as u64, 0, names.len() as u64])
                .strings(names.clone())
                .integers([0]);
            for (id, fields) in entries {
                let has_names = fields.iter().step_by(2).eq(names.clone());
                let count = fields.len() as u64 / 2;
                node.integers([
                    if has_names { 2 } else { 0 },
                    id.ms.wrapping_sub(base.ms),
                    id.sequence.wrapping_sub(base.sequence),
                ]);
                match has_names {
                    true => node.strings(fields.iter().skip(1).step_by(2)).integers([count + 3]),
                    false => node.integers([count]).strings(fields).integers([2 * count + 4]),
                };
            }
            if node.needs_valkey_9 {
                self.version = VALKEY_VERSION;
            }
            let size = node.items.len() + 7;
            self.count(16).raw_id(base).count(size).raw(&(size as u32).to_le_bytes());
            self.raw(&node.count.to_le_bytes()).raw(&node.items).raw(&[0xff]);
        }
        self
    }

    /// Appends a part of a string, for `join`.
    pub fn compressed(&mut self, bytes: &[u8]) -> &mut Self {
        lzf::compress_zeros(bytes, &mut self.bytes);
        self
    }

    /// Returns a piece of a value for `join`: the type, what was written, and the version.
    pub fn into_piece(mut self) -> Vec<u8> {
        self.bytes.extend(self.version.to_le_bytes());
        self.bytes
    }

    pub fn is_of_stream(piece: &[u8]) -> bool {
        [false, true]
            .into_iter()
            .any(|it| piece.starts_with(&DumpWriter::new(Kind::Stream, it).bytes))
    }

    /// Returns the payload of a value whose pieces lack the leading count: that of its elements, nodes or bytes.
    /// Returns `None` if a piece is malformed.
    pub fn join<B: AsRef<[u8]>>(count: u64, pieces: &[B]) -> Option<Vec<u8>> {
        let mut bodies = Vec::new();
        let mut version = 0;
        for piece in pieces {
            let (body, own_version) = piece.as_ref().get(1..)?.split_last_chunk()?;
            version = version.max(u16::from_le_bytes(*own_version));
            bodies.push(body);
        }
        let code = *pieces.first()?.as_ref().first()?;
        let size = bodies.iter().map(|it| it.len()).sum();
        let mut writer = DumpWriter { bytes: Vec::with_capacity(size + 64), version };
        writer.raw(&[code]);
        if code == 0 {
            writer.raw(&[0xc3]).count(size);
        }
        writer.number(count);
        bodies.into_iter().for_each(|body| _ = writer.raw(body));
        Some(writer.finish())
    }

    pub fn finish(mut self) -> Vec<u8> {
        self.bytes.extend(self.version.to_le_bytes());
        self.bytes.extend(CRC.checksum(&self.bytes).to_le_bytes());
        self.bytes
    }

    fn raw(&mut self, bytes: &[u8]) -> &mut Self {
        self.bytes.extend_from_slice(bytes);
        self
    }
}

#[derive(Default)]
struct Listpack {
    items: Vec<u8>,
    /// The maximum stands for any more.
    count: u16,
    /// An item's size fills its groups of 7 bits. Redis 7 expects another group then, and would misread the node.
    needs_valkey_9: bool,
}

impl Listpack {
    fn integers(&mut self, all: impl IntoIterator<Item = u64>) -> &mut Self {
        for number in all {
            match number {
                ..0x80 => self.push(&[number as u8], &[]),
                0x80..0x80_0000 => self.push(&[0xf2], &number.to_le_bytes()[..3]),
                _ => self.push(&[0xf4], &number.to_le_bytes()),
            }
        }
        self
    }

    fn strings(&mut self, all: impl IntoIterator<Item: AsRef<[u8]>>) -> &mut Self {
        for string in all {
            let bytes = string.as_ref();
            match (bytes.len() as u32).to_le_bytes() {
                [size @ ..0x40, 0, 0, 0] => self.push(&[0x80 | size], bytes),
                [low, high @ ..0x10, 0, 0] => self.push(&[0xe0 | high, low], bytes),
                [a, b, c, d] => self.push(&[0xf0, a, b, c, d], bytes),
            }
        }
        self
    }

    fn push(&mut self, tag: &[u8], data: &[u8]) {
        let size = tag.len() + data.len();
        let last = size.ilog2() / 7;
        self.needs_valkey_9 |= last != 0 && size + 1 == 128 << (7 * last);
        let groups =
            (0..=last).rev().map(|at| (size >> (7 * at)) as u8 & 0x7f | u8::from(at != last) << 7);
        self.items.extend(tag.iter().chain(data).copied().chain(groups));
        self.count = self.count.saturating_add(1);
    }
}
