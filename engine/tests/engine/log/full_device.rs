//! Tests of a log without a size limit on a full device, and of its use of free space.

use evenkeel_engine::disk::Area;
use evenkeel_engine::disk::memory::MemoryDisk;
use evenkeel_engine::limits::SEGMENT_SIZE_AUTO;
use evenkeel_engine::{Checkpoint, Engine, Record, RecordKind, Sequence};

use crate::model::managed_log::ManagedLog;
use crate::model::{Encoding, History, Random, Run, drive, open, options, settle};

const VALUE_SIZE: usize = 100_000;

fn size_of(disk: &MemoryDisk) -> u64 {
    disk.sizes().iter().map(|(_, size)| size).sum()
}

fn state(payload: &[u8]) -> Record<'_> {
    Record { kind: RecordKind::State, stream: 0, position: 0, stamp: [0, 0], commit: 0, payload }
}

/// Returns a crashed log with some records and spare files, and the number of its records.
fn crashed_log(encoding: Encoding) -> (MemoryDisk, usize) {
    let disk = MemoryDisk::new();
    let (engine, ..) =
        open(&disk, options(encoding)).expect("the disk has power").expect("an empty disk");
    let mut run = Run::new(engine, History::default());
    let mut random = Random::new(1);
    while run.engine.log_segment() < 8 {
        run.work(&mut random, 1).expect("no disk faults");
    }
    (disk.process_killed(), run.history.log.len())
}

/// Writes provisional records to both streams and commits them as a checkpoint if `commits`.
fn write_provisional(engine: &mut Engine, commits: bool) {
    assert!(engine.begin_provisional(), "there is a segment to write to");
    let start = engine.mark();
    let (cold_upto, _) = engine.append_cold(&state(&[1; 9_000])).expect("free space");
    engine.append_cold(&state(&[1; 9_000])).expect("free space");
    let mut upto = Sequence(0);
    for _ in 0..3 {
        upto = engine.append(&state(b"checkpoint")).expect("free space").0;
        settle(engine).expect("no disk faults");
        engine.tick();
    }
    if commits {
        let victims = Vec::new();
        engine.commit_checkpoint(Checkpoint { start, upto, cold_upto, victims });
    }
    settle(engine).expect("no disk faults");
}

#[test]
fn deletes_make_room_after_another_program_fills_the_device_of_a_new_log() {
    let mut log = ManagedLog::new(SEGMENT_SIZE_AUTO, 0, false, |key| u16::from(key[0]));
    settle(&mut log.engine).unwrap();
    log.disk.limit_space(Some(size_of(&log.disk)));
    let put = |log: &mut ManagedLog, key: u16| {
        log.maintain();
        log.put(&key.to_le_bytes(), VALUE_SIZE)
    };
    let count = (0..).take_while(|key| put(&mut log, *key)).count() as u16;
    assert!(log.engine.is_using_reserve() && 100 < count, "{count} values; {}", log.state());
    for key in (0..count).step_by(2) {
        assert!(log.delete(&key.to_le_bytes()), "key {key}; {}", log.state());
    }
    for key in count..count + count / 4 {
        assert!(put(&mut log, key), "key {key} after {count}; {}", log.state());
    }
}

/// Writes 60 MB to random keys that take 20 MB, on a device of `capacity` bytes.
fn overwritten_log(segment_size: u64, quota: u64, capacity: u64) -> ManagedLog {
    let mut log = ManagedLog::new(segment_size, quota, false, |key| u16::from(key[0]));
    log.disk.limit_space(Some(capacity));
    overwrite(&mut log);
    log
}

fn overwrite(log: &mut ManagedLog) {
    let mut random = Random::new(1);
    for _ in 0..600 {
        log.engine.tick();
        log.maintain();
        assert!(log.put(&[random.below(200) as u8], VALUE_SIZE), "{}", log.state());
    }
}

#[test]
fn compaction_copies_nothing_while_a_small_log_has_ample_space() {
    for (segment_size, quota) in [(SEGMENT_SIZE_AUTO, 0), (4 << 20, 1 << 30)] {
        assert_eq!(overwritten_log(segment_size, quota, 100 << 30).moved, 0, "quota {quota}");
    }
}

#[test]
fn garbage_does_not_fill_a_small_device() {
    let log = overwritten_log(SEGMENT_SIZE_AUTO, 0, 104 << 20);
    assert!(0 < log.moved && log.taken_max < 100 << 20, "{} bytes", log.taken_max);
}

#[test]
fn postponed_compaction_catches_up_when_another_program_fills_the_device() {
    let mut log = overwritten_log(SEGMENT_SIZE_AUTO, 0, 100 << 30);
    log.disk.limit_space(Some(size_of(&log.disk)));
    overwrite(&mut log);
    assert!(0 < log.moved);
}

/// One log crashes again and again, each time one disk operation later, until the checkpoint takes
/// effect. No file can be created, and there are more crashes than spare files.
#[test]
fn crashes_during_a_provisional_checkpoint_use_no_space() {
    for (seed, encoding) in (0..8).map(|seed| (seed, Encoding::of(seed))) {
        let (mut disk, count) = crashed_log(encoding);
        let mut random = Random::new(seed);
        for steps in 0.. {
            assert!(steps < 1_000, "seed {seed}: the checkpoint never takes effect");
            disk.limit_space(Some(0));
            disk.fail_power_after(steps);
            if let Some(opened) = open(&disk, options(encoding)) {
                let (mut engine, _, replayed) = opened.unwrap();
                if engine.start_segment() != 1 {
                    assert!(20 < steps && replayed.0.len() == 3, "seed {seed}, step {steps}");
                    break;
                }
                assert_eq!(replayed.0.len(), count, "seed {seed}, step {steps}");
                write_provisional(&mut engine, true);
            }
            disk = match random.one_in(2) {
                true => disk.process_killed(),
                false => disk.power_cut(|_, _| random.one_in(2)),
            };
            assert_eq!(disk.rewrites(), 0, "seed {seed}, step {steps}");
        }
    }
}

#[test]
fn provisional_records_stay_after_a_clean_stop_or_with_one_superblock_copy() {
    let (disk, count) = crashed_log(Encoding::PLAIN);
    let reopen = |disk: &MemoryDisk| open(disk, options(Encoding::PLAIN)).unwrap().unwrap();
    let (mut engine, ..) = reopen(&disk);
    write_provisional(&mut engine, false);
    assert!(!engine.begin_provisional(), "this incarnation has written");
    assert_eq!(reopen(&disk.process_killed()).2.0.len(), count);
    for copy in [0, 4_096] {
        let damaged = disk.process_killed();
        damaged.overwrite(Area::Super, copy, &[0xff; 8]);
        assert_eq!(reopen(&damaged).2.0.len(), count + 3);
    }
    drive(engine.close()).unwrap().unwrap();
    assert_eq!(reopen(&disk).2.0.len(), count + 3);
}
