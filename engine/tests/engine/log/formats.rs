//! Compatibility tests with data written by earlier releases.

use evenkeel_engine::disk::Area;
use evenkeel_engine::disk::memory::MemoryDisk;
use evenkeel_engine::{EngineError, Event, Location, Options};

use crate::model::at_rest::encryption;
use crate::model::dump::disk;
use crate::model::{Encoding, History, Random, Run, open, settle};

/// A format 2 log after a crash and then a clean stop: records 1 to 3 in the first segment, record
/// 4 in the second, and one cold record.
const FORMAT_2: &str = include_str!("../../../testdata/format-2.txt");

const COLD_RECORD: Location = Location { segment: 3, offset: 128, size: 17 };

fn options() -> Options {
    Options { segment_size: 16 * 1024, chunk_size: 8 * 1024, ..Options::default() }
}

#[test]
fn a_format_2_log_opens_and_accepts_compressed_appends() {
    let disk = disk(FORMAT_2);
    let compressing = Options { compress: true, ..options() };
    let opened = open(&disk, compressing.clone()).expect("the disk has power");
    let (mut engine, opened, replayed) = opened.expect("format 2 is readable");
    let opened = opened.expect("an existing log");
    assert_eq!((opened.clean, opened.incarnation, opened.records), (true, 2, 4));
    let payloads: Vec<&[u8]> = replayed.0.iter().map(|(_, payload, _)| &payload[..]).collect();
    assert_eq!(payloads, [&b"the first record"[..], &[7; 300], b"", b"after a crash"]);
    let ticket = engine.read(COLD_RECORD);
    let events = settle(&mut engine).expect("no disk faults");
    assert_eq!(events, [Event::Read { ticket, result: Ok("aside".into()) }]);

    // New chunks use the current format, in the same segment.
    let mut run = Run::new(engine, History::default());
    let random = &mut Random::new(17);
    for _ in 0..6 {
        run.append(random).expect("free space");
    }
    let location = run.append_payload(&[7; 1000]).expect("free space");
    assert!(location.size < 100, "the record is compressed");
    run.settle().expect("no disk faults");
    drop(run);
    let disk = disk.power_cut(|_, _| false);
    let (.., replayed) =
        open(&disk, compressing).expect("the disk has power").expect("both formats are readable");
    assert_eq!(replayed.0.len(), 4 + 7);
    assert_eq!(replayed.0.last().expect("there are records").1, [7; 1000]);
}

#[test]
fn a_format_2_log_rejects_a_root_key() {
    let disk = disk(FORMAT_2);
    let before = disk.bytes(Area::Super);
    let encrypting = Options { encryption: Some(encryption(1, 2)), ..options() };
    let error = open(&disk, encrypting).expect("the disk has power").err();
    assert!(matches!(error, Some(EngineError::KeyUnexpected)), "{error:?}");
    assert_eq!(disk.bytes(Area::Super), before, "nothing was changed");
}

#[test]
fn a_missing_or_wrong_key_is_reported_and_nothing_is_changed() {
    let disk = MemoryDisk::new();
    let options = |root| Options { encryption: Some(encryption(root, 2)), ..options() };
    let wanted = encryption(1, 2).root.id();
    drop(open(&disk, options(1)).expect("the disk has power").expect("an empty disk"));
    let before = disk.bytes(Area::Super);
    let plain = crate::model::options(Encoding::PLAIN);
    match open(&disk, plain).expect("the disk has power") {
        Err(error @ EngineError::KeyMissing { wanted: reported }) if reported == wanted => {
            assert!(error.to_string().contains(&wanted.to_string()), "{error}");
        }
        other => panic!("{:?}", other.map(|(_, opened, _)| opened)),
    }
    match open(&disk, options(3)).expect("the disk has power") {
        Err(error @ EngineError::KeyWrong { .. }) => {
            let given = encryption(3, 2).root.id();
            let text = error.to_string();
            assert!(
                text.contains(&wanted.to_string()) && text.ends_with(&given.to_string()),
                "{text}"
            );
        }
        other => panic!("{:?}", other.map(|(_, opened, _)| opened)),
    }
    assert_eq!(disk.bytes(Area::Super), before, "nothing was changed");
    open(&disk, options(1)).expect("the disk has power").expect("the right key");
}
