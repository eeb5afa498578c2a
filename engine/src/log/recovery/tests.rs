//! Logs that are drawn block by block, each with what recovery makes of it: `testdata/recovery.txt`.

use std::fmt::Write as _;

use super::*;
use crate::disk::Operation;
use crate::disk::memory::{MemoryDisk, finish};
use crate::format::SECTOR_SIZE;
use crate::format::pack::Packer;
use crate::format::superblock::Reach;
use crate::log::gather::{Author, Gather};
use crate::record::{Record, RecordKind};
use crate::{Folded, Identity};

const STORIES: &str = include_str!("../../../testdata/recovery.txt");
const BLOCK: u64 = BLOCK_SIZE as u64;

/// Goal: torn tails, damage and remains are told apart, and each is reported with its exact place. Method: see the file.
#[test]
fn logs_are_recovered_as_their_stories_say() {
    let mut wrong = String::new();
    for (picture, expected) in STORIES.lines().filter_map(|line| line.split_once("=>")) {
        let mut log = Drawing::new();
        picture.split_whitespace().for_each(|word| log.draw(word));
        let found = log.recover();
        if found != expected.trim() {
            writeln!(wrong, "{picture}=> {found}, not{expected}").unwrap();
        }
    }
    assert!(wrong.is_empty(), "\n{wrong}");
}

struct Drawing {
    segments: Vec<Vec<u8>>,
    superblock: Superblock,
    author: Author,
    is_recycled: bool,
    /// Behind the last chunk.
    cursor: Cursor,
    wanted: Vec<Location>,
}

impl Drawing {
    fn new() -> Drawing {
        let (cluster, node, incarnation, incarnation_start) = (7, 3, 1, 1);
        Drawing {
            segments: vec![Vec::new()],
            superblock: Superblock {
                generation: 1,
                identity: Identity { cluster, node, name: "oslo".to_owned() },
                incarnation,
                incarnation_start,
                durable_upto: 0,
                tail: None,
                start: None,
                wrap: None,
                reach: None,
            },
            author: Author {
                cluster,
                node,
                incarnation,
                incarnation_start,
                aside: false,
                salt: None,
            },
            is_recycled: false,
            wanted: Vec::new(),
            cursor: Cursor { segment: 1, offset: 0, number: 0, checksum: 0, sequence: 0 },
        }
    }

    fn here(&self) -> Cursor {
        let offset = self.segments.last().unwrap().len() as u64;
        Cursor { segment: self.segments.len() as u32, offset, ..self.cursor }
    }

    fn draw(&mut self, word: &str) {
        let tail @ Tail { segment, offset, .. } = tail_of(self.here());
        let number: u64 =
            word.trim_matches(|sign: char| !sign.is_ascii_digit()).parse().unwrap_or(0);
        let (superblock, author) = (&mut self.superblock, &mut self.author);
        match word.split('=').next().unwrap() {
            "|" => {
                self.segments.push(Vec::new());
                (self.is_recycled, author.aside) = (false, false);
            }
            "recycled" => self.is_recycled = true,
            "nothing" => self.wanted.push(Location { segment, offset, size: 0 }),
            "aside" => author.aside = true,
            "life" => {
                (author.incarnation, author.incarnation_start) = (author.incarnation + 1, number);
                (superblock.incarnation, superblock.incarnation_start) =
                    (author.incarnation, number);
            }
            "durable" => superblock.durable_upto = number,
            "stop" => {
                (superblock.tail, superblock.durable_upto) = (Some(tail), self.cursor.sequence)
            }
            "start" => superblock.start = Some(Start { segment, offset, sequence: number }),
            "reach" => {
                superblock.reach =
                    Some(Reach { frontier: segment, segment, offset, fresh: number as u32 })
            }
            _ => {
                let blocks = self.blocks(word, number);
                self.segments.last_mut().unwrap().extend(blocks);
            }
        }
    }

    fn blocks(&mut self, word: &str, sequence: u64) -> Vec<u8> {
        match word {
            "." => vec![0; BLOCK_SIZE],
            "#" => vec![0x55; BLOCK_SIZE],
            "~" => [vec![0; SECTOR_SIZE], vec![0x55; BLOCK_SIZE - SECTOR_SIZE]].concat(),
            "%" => {
                let rest = [&b"EKCH\x09"[..], &[0; 119]].concat();
                [&crc32fast::hash(&rest).to_le_bytes()[..], &rest, &[0; BLOCK_SIZE - 128]].concat()
            }
            _ => self.chunk(sequence, |sign| word.contains(sign)),
        }
    }

    fn chunk(&mut self, sequence: u64, has: impl Fn(char) -> bool) -> Vec<u8> {
        let (mut author, mut cursor) =
            (self.author, Cursor { sequence: sequence - 1, ..self.here() });
        author.node += u64::from(has('n'));
        author.cluster += u64::from(has('c'));
        author.incarnation += u64::from(has('i'));
        cursor.checksum ^= u32::from(has('x'));
        cursor.segment -= u32::from(has('s'));
        let mut gather = Gather::new(author, Packer::new(false, None), BLOCK_SIZE, cursor);
        gather.open_chunk(cursor.segment);
        let payload = &vec![1; if has('+') || has('/') { 5_000 } else { 1_500 }];
        let (kind, stamp) = (RecordKind::Item, [0, 0]);
        let record =
            Record { kind, stream: sequence as u32, position: 0, stamp, commit: 0, payload };
        let location = gather.push(&record);
        self.wanted.extend(has('w').then_some(location));
        let (durable, mut writes) = (if has('?') { 0 } else { sequence - 1 }, Vec::new());
        gather.start_group(durable, self.is_recycled, u64::MAX, &mut writes);
        if !author.aside {
            self.cursor = gather.cursor();
        }
        let [Operation::Write { buffer, .. }] = &writes[..] else { panic!("it is one chunk") };
        let mut bytes = buffer[..if has('/') { BLOCK_SIZE } else { buffer.len() }].to_vec();
        bytes[SECTOR_SIZE] ^= u8::from(has('#'));
        if has('~') {
            bytes[SECTOR_SIZE..2 * SECTOR_SIZE].fill(0);
        }
        bytes
    }

    fn recover(&self) -> String {
        let (disk, mut sizes) = (MemoryDisk::new(), Vec::new());
        for (segment, bytes) in (1..).zip(&self.segments) {
            disk.put(Area::Segment(segment), bytes.len() as u64);
            disk.overwrite(Area::Segment(segment), 0, bytes);
            sizes.push((segment, bytes.len() as u64));
        }
        let mut conversation = Conversation::new(Box::new(disk));
        let mut told = Told { wanted: self.wanted.clone(), ..Told::default() };
        let keyring = Keyring::open(&self.superblock, None).unwrap();
        let recovery =
            Recovery::new(&mut conversation, &self.superblock, sizes, keyring, &mut told);
        let found = finish(recovery.run()).unwrap();
        assert_eq!(found.records, told.replayed_count);
        let Cursor { segment, offset, sequence, .. } = found.cursor;
        let mut text = format!("{:?} {sequence} at {segment}:{}", told.records, offset / BLOCK);
        for DamagedRange { segment, offset, size, first, last, acknowledged } in found.damaged {
            let what = if acknowledged { "lost" } else { "unexplained" };
            let (block, count) = (offset / BLOCK, size / BLOCK);
            write!(text, ", {what} {}-{} at {segment}:{block}+{count}", first.0, last.0).unwrap();
        }
        text.extend(found.torn.then_some(", torn"));
        text.extend(found.clean.then_some(", clean"));
        text.extend(found.recycled.iter().map(|segment| format!(", {segment} recycled")));
        text.extend(found.blank.iter().map(|segment| format!(", {segment} free")));
        text.extend(found.asides.iter().map(|segment| format!(", {segment} aside")));
        text
    }
}

#[derive(Default)]
struct Told {
    wanted: Vec<Location>,
    records: Vec<u32>,
    replayed_count: u64,
}

impl Replay for Told {
    fn record(&mut self, record: &Record<'_>, _: Location) {
        self.records.push(record.stream);
        self.replayed_count += 1;
    }

    fn wanted(&mut self, _: bool) -> Vec<Location> {
        std::mem::take(&mut self.wanted)
    }

    fn fetched(&mut self, _: RecordKind, stream: u32, _: Folded, _: Location) {
        self.records.push(stream);
    }
}
