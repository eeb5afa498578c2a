//! Tests of single faults and unusual states of a log.

use std::io;

use evenkeel_engine::disk::memory::{Kind, MemoryDisk};
use evenkeel_engine::disk::{Area, BLOCK_SIZE};
use evenkeel_engine::limits::COLD_PENDING_SIZE_MAX;
use evenkeel_engine::{
    Checkpoint, Engine, EngineError, Event, Options, Record, RecordKind, Sequence,
};

use crate::model::damage::intact_log;
use crate::model::{
    Encoding, History, Random, Replayed, Run, drive, endurance, full_disk, identity, open, settle,
};

fn options() -> Options {
    crate::model::options(Encoding::PLAIN)
}

fn fresh() -> (MemoryDisk, Run) {
    let disk = MemoryDisk::new();
    let (engine, ..) = open(&disk, options()).expect("the disk has power").expect("an empty disk");
    (disk, Run::new(engine, History::default()))
}

fn open_error(disk: &MemoryDisk) -> EngineError {
    let mut replayed = Replayed::default();
    let opened = drive(Engine::open(Box::new(disk.clone()), options(), &mut replayed));
    opened.expect("the disk has power").expect_err("the log does not open")
}

#[test]
fn after_a_clean_stop_the_log_continues_in_place() {
    let mut random = Random::new(1);
    let (disk, history) = intact_log(Encoding::PLAIN, &mut random, 1, 4);
    let (engine, opened, replayed) =
        open(&disk, options()).expect("the disk has power").expect("an intact log");
    let opened = opened.expect("an existing log");
    assert!(opened.clean && !opened.torn);
    assert_eq!((opened.incarnation, opened.records), (1, history.log.len() as u64));
    assert_eq!(opened.identity, identity());
    let last = replayed.0.last().expect("there are records").2;
    let mut run = Run::new(engine, history);
    let next = run.append(&mut random).expect("free space");
    assert!(last < next && next.segment - last.segment <= 1, "the segment is not sealed");
    assert_eq!(disk.rewrites(), 0);
}

#[test]
fn a_crash_begins_a_new_incarnation_in_a_new_segment() {
    let mut random = Random::new(2);
    let (disk, mut run) = fresh();
    let before = run.append(&mut random).expect("free space");
    run.settle().expect("no disk faults");
    let disk = disk.power_cut(|_, _| false);
    let (engine, opened, _) =
        open(&disk, options()).expect("the disk has power").expect("an intact log");
    let opened = opened.expect("an existing log");
    assert_eq!((opened.clean, opened.incarnation), (false, 2));
    let mut run = Run::new(engine, run.history);
    let after = run.append(&mut random).expect("free space");
    assert!(before.segment < after.segment, "{before:?} {after:?}");
}

/// Replayed records count as durable, so recovery must flush them. A process is killed between a
/// record's write and its flush, the next one replays the record, and then the power fails. The
/// newest segments all belong to the cold stream.
#[test]
fn recovery_flushes_the_last_segment_of_the_main_stream() {
    let mut random = Random::new(8);
    let (disk, mut run) = fresh();
    let first = run.append(&mut random).expect("free space");
    run.settle().expect("no disk faults");
    let record = Record {
        kind: RecordKind::Page,
        stream: 1,
        position: 0,
        stamp: [0, 0],
        commit: 0,
        payload: &[7; 6000],
    };
    while run.engine.cold_segment() < first.segment + 6 {
        run.engine.append_cold(&record).expect("free space");
        run.settle().expect("no disk faults");
    }
    let last = run.append_payload(b"written, not flushed").expect("free space");
    assert_eq!(last.segment, first.segment, "the record is in an old segment");
    disk.fail_power_after(1);
    run.settle().expect("a stalled disk is not an error");
    let mut disk = disk.process_killed();
    for _ in 0..2 {
        let (_, opened, replayed) =
            open(&disk, options()).expect("the disk has power").expect("an intact log");
        assert_eq!((opened.expect("an existing log").records, replayed.0.len()), (2, 2));
        disk = disk.power_cut(|_, _| false);
    }
}

#[test]
fn the_cold_stream_does_not_take_the_first_segment_of_the_main_stream() {
    let mut random = Random::new(16);
    let (disk, mut run) = fresh();
    let kind = RecordKind::Page;
    let stamp = [0, 0];
    let payload = &[7; 6000];
    let record = Record { kind, stream: 1, position: 0, stamp, commit: 0, payload };
    for _ in 0..20 {
        run.engine.append_cold(&record).expect("free space");
        run.append(&mut random).expect("free space");
        run.settle().expect("no disk faults");
    }
    assert_ne!(run.engine.cold_segment(), run.engine.log_segment());
    assert_eq!(disk.rewrites(), 0);
    let disk = disk.power_cut(|_, _| false);
    let (.., replayed) =
        open(&disk, options()).expect("the disk has power").expect("an intact log");
    assert_eq!(replayed.0.len(), 20);
}

/// A restart remembers that a spare segment is all zeros, which distinguishes corruption from a
/// torn tail. Two crashes are followed by a flipped bit in the last commit.
#[test]
fn a_spare_segment_stays_fresh_through_a_crash() {
    let (disk, mut run) = fresh();
    run.append_payload(&[1; 30_000]).expect("free space");
    run.settle().expect("no disk faults");
    let disk = disk.power_cut(|_, _| false);
    assert_eq!(disk.sizes().len(), 3, "there is one spare segment");
    let (engine, ..) = open(&disk, options()).expect("the disk has power").expect("an intact log");
    let mut run = Run::new(engine, run.history);
    let last = run.append_payload(b"precious").expect("free space");
    run.settle().expect("no disk faults");
    let disk = disk.power_cut(|_, _| false);
    disk.overwrite(Area::Segment(last.segment), (last.offset + last.size - 1) as usize, b"r");
    assert!(matches!(open_error(&disk), EngineError::Damaged { .. }));
}

/// One lost block must not lose a whole segment. Here it is the first block of a cold segment after
/// the main stream's last segment, after a clean stop.
#[test]
fn a_cold_segment_without_its_first_block_is_not_treated_as_spare() {
    let (disk, mut run) = fresh();
    run.append_payload(b"first").expect("free space");
    let kind = RecordKind::Moved;
    let stamp = [0, 0];
    let payload = &[7; 6000];
    let record = Record { kind, stream: 1, position: 0, stamp, commit: 0, payload };
    let [_, last] = [(); 2].map(|()| run.engine.append_cold(&record).expect("free space").1);
    drive(run.engine.close()).expect("the disk has power").expect("no disk faults");
    disk.overwrite(Area::Segment(last.segment), 0, &[0; BLOCK_SIZE]);
    let (mut engine, ..) =
        open(&disk, options()).expect("the disk has power").expect("an intact log");
    let ticket = engine.read(last);
    let events = settle(&mut engine).expect("no disk faults");
    assert_eq!(events, [Event::Read { ticket, result: Ok(payload.to_vec().into()) }]);
}

#[test]
fn records_share_one_flush() {
    let mut random = Random::new(3);
    let (_disk, mut run) = fresh();
    for _ in 0..10 {
        run.append(&mut random).expect("free space");
    }
    assert_eq!(run.engine.durable().0, 0);
    run.settle().expect("no disk faults");
    let status = run.engine.status();
    assert_eq!(status.durable.0, 10);
    assert!(status.flushes <= status.segments, "{status:?}");
}

#[test]
fn appends_may_run_ahead_of_segment_creation() {
    let mut random = Random::new(14);
    let (_disk, mut run) = fresh();
    while run.engine.status().pending_bytes < 6 * options().segment_size {
        run.append(&mut random).expect("free space");
    }
    run.settle().expect("no disk faults");
    assert_eq!(run.history.acknowledged, run.history.log.len());
}

#[test]
fn a_read_that_fails_once_is_retried() {
    let mut random = Random::new(4);
    let (disk, mut run) = fresh();
    let location = run.append(&mut random).expect("free space");
    run.settle().expect("no disk faults");
    disk.fail(Kind::Read, 0, io::ErrorKind::Other);
    let ticket = run.engine.read(location);
    let events = run.settle().expect("a read error does not stop the engine");
    let expected = run.history.payloads[&1].clone();
    assert_eq!(events, [Event::Read { ticket, result: Ok(expected.into()) }]);
    assert_eq!(run.engine.status().read_retries, 1);
}

#[test]
fn a_damaged_record_is_an_error_and_not_another_record() {
    let (disk, mut run) = fresh();
    let location = run.append_payload(b"precious").expect("free space");
    run.settle().expect("no disk faults");
    let last = (location.offset + location.size - 1) as usize;
    disk.overwrite(Area::Segment(location.segment), last, b"X");
    run.engine.read(location);
    let events = run.settle().expect("a read error does not stop the engine");
    let [Event::Read { result: Err(error), .. }] = &events[..] else { panic!("{events:?}") };
    let text = error.to_string();
    assert!(text.contains("segment 1") && text.contains("checksum"), "{text}");
}

#[test]
fn a_full_device_refuses_appends_and_serves_reads() {
    let mut random = Random::new(5);
    let (disk, mut run) = fresh();
    disk.limit_space(Some(3 * options().segment_size));
    let mut locations = Vec::new();
    let error = loop {
        match run.append(&mut random) {
            Ok(location) => locations.push(location),
            Err(error) => break error,
        }
        run.settle().expect("a full device does not stop the engine");
        assert!(locations.len() < 10_000, "the device fills up");
    };
    assert!(error.contains("the log is full"), "{error}");
    assert!(run.engine.status().full);
    let ticket = run.engine.read(locations[0]);
    let events = run.settle().expect("reads still work");
    let expected = run.history.payloads[&1].clone();
    assert_eq!(events, [Event::Read { ticket, result: Ok(expected.into()) }]);

    disk.limit_space(None);
    for _ in 0..10 {
        run.engine.tick(); // An append is waiting, so the retry interval is short.
        run.settle().expect("free space");
    }
    run.append(&mut random).expect("free space");
}

#[test]
fn a_full_device_can_still_be_opened_and_read() {
    let mut random = Random::new(6);
    let (disk, mut run) = fresh();
    let location = run.append(&mut random).expect("free space");
    run.settle().expect("no disk faults");
    let disk = disk.power_cut(|_, _| false);
    disk.limit_space(Some(0));
    let (mut engine, ..) =
        open(&disk, options()).expect("the disk has power").expect("an intact log");
    assert!(engine.status().full);
    engine.read(location);
    let events = settle(&mut engine).expect("no disk faults");
    assert!(matches!(&events[..], [Event::Read { result: Ok(_), .. }]), "{events:?}");
    let mut run = Run::new(engine, run.history);
    let error = run.append(&mut random).expect_err("no free space");
    assert!(error.contains("full"), "{error}");
    drive(run.engine.close()).expect("the disk has power").expect("nothing to write");
}

/// A disk that fills up unexpectedly leaves reserve segments for compaction, and the log notices
/// new space without an append.
#[test]
fn a_log_without_a_limit_keeps_segments_in_reserve() {
    let mut random = Random::new(15);
    let (disk, mut run) = fresh();
    while run.engine.log_segment() < 14 {
        run.append(&mut random).expect("free space");
        run.settle().expect("no disk faults");
    }
    let segment_size = options().segment_size;
    disk.limit_space(Some(disk.sizes().iter().map(|(_, size)| size).sum()));
    while !run.engine.status().full {
        run.append(&mut random).expect("there is a reserve");
        run.settle().expect("a full device does not stop the engine");
    }
    assert!(
        4 * segment_size <= run.engine.free_space(),
        "{} bytes are left",
        run.engine.free_space()
    );
    disk.limit_space(None);
    full_disk::check_space_is_noticed(&mut run).unwrap_or_else(|error| panic!("{error}"));
}

#[test]
fn a_small_log_notices_that_the_disk_has_space_again() {
    full_disk::check_full_disk(Encoding::PLAIN, 17).unwrap_or_else(|error| panic!("{error}"));
}

/// A segment that lost all its headers is released like any other before the start of replay.
#[test]
fn an_unidentifiable_segment_is_released_when_unreferenced() {
    let mut random = Random::new(16);
    let (disk, mut run) = fresh();
    while run.engine.log_segment() < 6 {
        run.append(&mut random).expect("free space");
        run.settle().expect("no disk faults");
    }
    let start = run.engine.mark();
    let upto = Sequence(start.sequence.0 - 1);
    let checkpoint = Checkpoint { start, upto, cold_upto: 0, victims: Vec::new() };
    run.engine.commit_checkpoint(checkpoint);
    run.settle().expect("no disk faults");
    for block in (0..options().segment_size as usize).step_by(BLOCK_SIZE) {
        disk.overwrite(Area::Segment(3), block, &[0x55; 512]);
    }
    let disk = disk.power_cut(|_, _| false);
    let (mut engine, ..) =
        open(&disk, options()).expect("the disk has power").expect("an intact log");
    engine.release_unneeded(|segment| segment == 2);
    settle(&mut engine).expect("no disk faults");
    let kept: Vec<u32> = engine.segments().map(|(segment, _)| segment).collect();
    assert_eq!(kept.first_chunk(), Some(&[2, 6]), "replay starts at segment 6");
    assert_eq!(engine.status().segments_free, 4, "segments 1, 3, 4 and 5 are free");
}

/// A file whose creation was interrupted is never written to. Tries files of every smaller size
/// after the last segment.
#[test]
fn a_short_segment_file_is_recreated() {
    for blocks in 0..options().segment_size / BLOCK_SIZE as u64 {
        let mut random = Random::new(blocks + 1);
        let (disk, mut run) = fresh();
        run.append(&mut random).expect("free space");
        run.settle().expect("no disk faults");
        let last = run.engine.status().segments as u32;
        let history = run.history;
        let disk = disk.power_cut(|_, _| true);
        disk.put(Area::Segment(last + 1), blocks * BLOCK_SIZE as u64);
        let opened = open(&disk, options()).expect("the disk has power");
        let (engine, ..) = opened.unwrap_or_else(|error| panic!("{blocks} blocks: {error}"));
        let mut run = Run::new(engine, history);
        for _ in 0..40 {
            run.append_payload(&[7; 5_000]).expect("free space");
            run.settle().unwrap_or_else(|error| panic!("{blocks} blocks: {error}"));
        }
        let is_short = |(area, size): &(Area, u64)| {
            matches!(area, Area::Segment(_)) && *size < options().segment_size
        };
        assert!(!disk.sizes().iter().any(is_short), "{blocks} blocks: {:?}", disk.sizes());
    }
}

/// A bucket's pages are appended in one call, so they may exceed the cold stream's pending limit.
#[test]
fn pages_are_exempt_from_the_pending_limit() {
    let (_, mut run) = fresh();
    let payload = [1; 16 * 1024];
    let mut append = |kind| {
        let stream = 1;
        let position = 0;
        let stamp = [0, 0];
        let commit = 0;
        let record = Record { kind, stream, position, stamp, commit, payload: &payload };
        run.engine.append_cold(&record).map(drop)
    };
    let count = 2 * COLD_PENDING_SIZE_MAX / payload.len();
    (0..count).for_each(|_| append(RecordKind::Page).expect("pages are accepted"));
    let refused = append(RecordKind::Moved).expect_err("copies are refused");
    assert!(matches!(refused, EngineError::Busy { .. }), "{refused}");
    assert!(run.engine.is_cold_stream_busy());
}

#[test]
fn the_log_stays_within_its_limit() {
    let limit = 2 * options().segment_size;
    let limited = Options { log_size_max: limit, ..options() };
    let disk = MemoryDisk::new();
    let (engine, ..) = open(&disk, limited).expect("the disk has power").expect("an empty disk");
    let mut run = Run::new(engine, History::default());
    let mut random = Random::new(7);
    let error = loop {
        if let Err(error) = run.append(&mut random) {
            break error;
        }
        run.settle().expect("no disk faults");
    };
    assert!(error.contains("storage.disk_bytes_max"), "{error}");
    assert_eq!(run.engine.status().segment_bytes, limit);
}

/// Space granted at startup stays granted until as much is free within the limit. Here six segments
/// are reserved in a log of twelve.
#[test]
fn granted_space_is_not_revoked_too_early() {
    let segment = options().segment_size;
    let limited = Options { log_size_max: 12 * segment, ..options() };
    let disk = MemoryDisk::new();
    let (engine, ..) =
        open(&disk, limited.clone()).expect("the disk has power").expect("an empty disk");
    let mut run = Run::new(engine, History::default());
    let mut random = Random::new(7);
    while 8 * segment <= run.engine.free_space() {
        run.append(&mut random).expect("free space");
        run.settle().expect("no disk faults");
    }
    let history = run.history;
    let disk = disk.power_cut(|_, _| false);
    let (mut engine, ..) =
        open(&disk, limited).expect("the disk has power").expect("an intact log");
    let before = engine.free_space();
    let low = 5 * segment;
    assert!(
        low <= before && before < 9 * segment,
        "{before} bytes are enough without the reservation"
    );
    engine.grant_space(6 * segment);
    let free_space = engine.free_space();
    assert!(9 * segment <= free_space && 0 < engine.granted_space(), "{free_space} bytes");
    let mut run = Run::new(engine, history);
    run.append(&mut random).expect("free space");
    run.settle().expect("no disk faults");
    assert!(
        free_space <= run.engine.free_space() + segment / 2,
        "{} of {free_space} bytes",
        run.engine.free_space()
    );
}

#[test]
fn a_newer_superblock_format_is_reported() {
    let (disk, _) = intact_log(Encoding::PLAIN, &mut Random::new(8), 1, 2);
    for copy in [0, 4096] {
        let mut block = disk.bytes(Area::Super)[copy..copy + 4096].to_vec();
        block[12] = 9;
        let checksum = crc32fast::hash(&block[4..]);
        block[..4].copy_from_slice(&checksum.to_le_bytes());
        disk.overwrite(Area::Super, copy, &block);
    }
    let error = open_error(&disk).to_string();
    assert_eq!(error, "SUPER has format 9, this release reads format 3: use the newer release");
}

#[test]
fn a_newer_segment_format_is_reported() {
    let (disk, _) = intact_log(Encoding::PLAIN, &mut Random::new(9), 1, 2);
    let mut header = disk.bytes(Area::Segment(1))[..128].to_vec();
    header[8] = 4;
    let checksum = crc32fast::hash(&header[4..]);
    header[..4].copy_from_slice(&checksum.to_le_bytes());
    disk.overwrite(Area::Segment(1), 0, &header);
    let error = open_error(&disk).to_string();
    assert!(error.starts_with("segment-00000001.log has format 4"), "{error}");
}

#[test]
fn a_corruption_error_gives_the_position_and_the_remedy() {
    let (disk, _) = intact_log(Encoding::PLAIN, &mut Random::new(10), 1, 4);
    disk.overwrite(Area::Segment(1), 130, &[0xff; 4]);
    let error = open_error(&disk).to_string();
    for part in ["segment-00000001.log at byte 0", "serve_with_holes", "evenkeel export"] {
        assert!(error.contains(part), "{error}");
    }
}

#[test]
fn a_lost_superblock_is_not_an_empty_directory() {
    let (disk, _) = intact_log(Encoding::PLAIN, &mut Random::new(11), 1, 2);
    disk.overwrite(Area::Super, 0, &[0; 8192]);
    assert!(matches!(open_error(&disk), EngineError::Superblock { .. }));
    disk.remove(Area::Super);
    assert!(matches!(open_error(&disk), EngineError::Superblock { .. }));
    let created = drive(Engine::create(Box::new(disk), options(), identity()));
    assert!(matches!(created.expect("the disk has power"), Err(EngineError::NotEmpty)));
}

#[test]
fn a_log_cannot_be_created_twice() {
    let (disk, _) = intact_log(Encoding::PLAIN, &mut Random::new(12), 1, 2);
    let created = drive(Engine::create(Box::new(disk), options(), identity()));
    assert!(matches!(created.expect("the disk has power"), Err(EngineError::NotEmpty)));
}

#[test]
fn oversized_records_and_invalid_options_are_rejected() {
    let (_disk, mut run) = fresh();
    let payload = vec![0; 2 * 1024 * 1024];
    let kind = RecordKind::Item;
    let stamp = [0, 0];
    let record = Record { kind, stream: 0, position: 0, stamp, commit: 0, payload: &payload };
    let error = run.engine.append(&record).expect_err("the record is too large").to_string();
    assert!(error.contains("2097152 bytes, the limit is"), "{error}");
    for (segment_size, log_size_max, chunk_size) in
        [(4096, 0, 8192), (48 * 1024 + 1, 0, 8192), (48 * 1024, 1, 8192), (48 * 1024, 0, 1)]
    {
        let options = Options { segment_size, log_size_max, chunk_size, ..Options::default() };
        let created = drive(Engine::create(Box::new(MemoryDisk::new()), options, identity()));
        let created = created.expect("the disk has power");
        assert!(matches!(created, Err(EngineError::Option { .. })), "{created:?}");
    }
}

#[test]
fn a_tick_records_the_durable_sequence_once() {
    let mut random = Random::new(13);
    let (disk, mut run) = fresh();
    run.append(&mut random).expect("free space");
    run.settle().expect("no disk faults");
    for _ in 0..3 {
        run.engine.tick();
        run.settle().expect("no disk faults");
    }
    assert_eq!(run.engine.status().watermarks, 1);
    // Now even a lost last chunk is corruption, not a torn tail.
    let disk = disk.power_cut(|_, _| false);
    disk.overwrite(Area::Segment(1), 0, &[0; 8192]);
    assert!(matches!(open_error(&disk), EngineError::Damaged { .. }));
}

/// Converts a single-segment log to format 1 by rewriting the format numbers and the chain of
/// checksums.
fn as_format_1(disk: &MemoryDisk) {
    let seal = |bytes: &mut [u8]| {
        let checksum = crc32fast::hash(&bytes[4..]);
        bytes[..4].copy_from_slice(&checksum.to_le_bytes());
        checksum
    };
    let segment = disk.bytes(Area::Segment(1));
    let mut offset = 0;
    let mut previous = 0_u32;
    while offset < segment.len() && segment[offset + 4..offset + 8] == *b"EKCH" {
        let mut header = segment[offset..offset + 128].to_vec();
        let size = u32::from_le_bytes(*header[12..].first_chunk().expect("four bytes"));
        header[8] = 1;
        header[20..24].copy_from_slice(&previous.to_le_bytes());
        previous = seal(&mut header);
        disk.overwrite(Area::Segment(1), offset, &header);
        offset += (128 + size as usize).next_multiple_of(4096);
    }
    for copy in [0, 4096] {
        let mut block = disk.bytes(Area::Super)[copy..copy + 4096].to_vec();
        block[12] = 1;
        block[80..84].copy_from_slice(&previous.to_le_bytes());
        seal(&mut block);
        disk.overwrite(Area::Super, copy, &block);
    }
}

#[test]
fn a_format_1_log_opens_and_accepts_appends() {
    let mut random = Random::new(15);
    let (disk, mut run) = fresh();
    for _ in 0..6 {
        run.append_payload(b"as it was").expect("free space");
        run.settle().expect("no disk faults");
    }
    let history = run.history;
    drive(run.engine.close()).expect("the disk has power").expect("no disk faults");
    as_format_1(&disk);
    let (engine, opened, replayed) =
        open(&disk, options()).expect("the disk has power").expect("format 1 is readable");
    assert!(opened.expect("an existing log").clean);
    assert_eq!(replayed.0.len(), history.log.len());
    // New chunks use the current format, in the same segment.
    let mut run = Run::new(engine, history);
    run.append(&mut random).expect("free space");
    run.settle().expect("no disk faults");
    let count = run.history.log.len();
    drop(run);
    let disk = disk.power_cut(|_, _| false);
    let (.., replayed) =
        open(&disk, options()).expect("the disk has power").expect("both formats are readable");
    assert_eq!(replayed.0.len(), count);
}

#[test]
#[ignore = "ci"]
fn a_full_log_accepts_puts_after_deletes() {
    for workload in endurance::workloads() {
        let percent = workload.run().unwrap();
        println!("{percent:>3} % {workload:?}");
        // The index and compaction headroom take the rest.
        assert!(8 <= percent, "{workload:?} filled only {percent}%");
    }
}

/// Here the disk fills before the log's limit, so no space can be granted and the reserve segments
/// must suffice. They do not when long keys make the index larger than the values, so those
/// workloads are excluded.
#[test]
fn a_full_disk_accepts_puts_after_deletes() {
    for workload in endurance::workloads().filter(|workload| !workload.is_all_index()) {
        workload.run_on(Some(24)).unwrap();
    }
}
