//! Tests of the reader with valid, corrupt and oversized inputs.

mod samples;

use std::io::{self, Read};
use std::ops::ControlFlow;

use evenkeel_rdb::{Error, Event, Key, Kind, STRING_BYTES_MAX, Skip, read_dump, read_file};
use proptest::prelude::*;
use proptest::sample::Index;
use proptest::test_runner::RngSeed;
use samples::*;

fn collect(events: &mut Vec<Event>) -> impl FnMut(Event) -> ControlFlow<()> {
    |event| {
        let is_in_key = matches!(events.last(), Some(Event::Begin(..) | Event::Element(_)));
        assert_ne!(is_in_key, matches!(event, Event::Begin(..) | Event::Function));
        events.push(event);
        ControlFlow::Continue(())
    }
}

fn file_events(input: &[u8]) -> Result<Vec<Event>, Error> {
    let mut events = Vec::new();
    read_file(input, &mut collect(&mut events))?;
    Ok(events)
}

fn dump_events(mut input: &[u8]) -> Result<Vec<Event>, Error> {
    let mut events = Vec::new();
    let result = read_dump(&mut input, key(), &mut collect(&mut events));
    assert!(input.is_empty());
    assert_eq!(result.is_ok(), matches!(events.last(), Some(Event::End | Event::Skipped(_))));
    result.map(|()| events)
}

/// Returns one byte per read, with an error before each byte.
struct Failing<'a>(&'a [u8], io::ErrorKind, bool);

impl Read for Failing<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.2 = !self.2;
        if self.2 { Err(self.1.into()) } else { self.0.read(&mut buffer[..1]) }
    }
}

#[test]
fn every_encoding_is_read_from_files_and_payloads() {
    for sample in all() {
        assert_eq!(file_events(&file(&sample.record())).unwrap(), sample.events);
        assert_eq!(dump_events(&sample.dump(14)).unwrap(), sample.events);
    }
}

#[test]
fn short_and_interrupted_reads_give_the_same_events() {
    for sample in all() {
        let dump = sample.dump(14);
        let mut events = Vec::new();
        let input = Failing(&dump, io::ErrorKind::Interrupted, false);
        read_dump(input, key(), &mut collect(&mut events)).unwrap();
        assert_eq!(events, sample.events);
    }
}

#[test]
fn types_22_and_23_depend_on_the_server() {
    let hash = |code, value: &[u8]| Sample::new(code, value, Kind::Hash, &expiring_fields());
    let valkey = hash(22, &join![b"\x02\x01a\x01v", time(50), b"\x01b\x01v", time(-1)]);
    let input = with_checksum(&join![b"VALKEY080\xf3\x01j\x01\0\x05", valkey.record(), [0xff]]);
    assert_eq!(file_events(&input).unwrap(), valkey.events);
    assert_eq!(dump_events(&valkey.dump(80)).unwrap(), valkey.events);
    for redis in [
        hash(22, b"\x02\x32\x01a\x01v\0\x01b\x01v"),
        hash(23, &listpack(b"\x81a \x81v \x32 \x81b \x81v \0")),
    ] {
        assert_eq!(file_events(&file(&redis.record())).unwrap(), redis.events);
        let last = dump_events(&redis.dump(12)).unwrap().pop();
        assert_eq!(last, Some(Event::Skipped(Skip::UnknownType(redis.code))));
    }
}

#[test]
fn an_expiry_applies_to_one_key_and_other_opcodes_are_passed_over() {
    let records = join![
        b"\xfa\x01a\xc0\x01\xf7\x09\x02\x01\x05\x01s\0\xf5\x01f\xf6\x01n\x01e\x01\x01d\x01f",
        b"\xfe\x03\xfb\x03\x02\xf4\x01\x02\x03\xfc",
        time(1234),
        b"\xf8\x09\xf9\xff\xf3\x01meta\x02\x05\0\x02\x01a\0\xfd\x02\0\0\0\x02\x01b\0\x02\x01c\0",
    ];
    let mut expected = vec![Event::Function; 2];
    for (name, expiry) in [("a", Some(1234)), ("b", Some(2000)), ("c", None)] {
        expected.extend([Event::Begin(Key::new(3, name.into(), expiry), Kind::Set), Event::End]);
    }
    assert_eq!(file_events(&file(&records)).unwrap(), expected);
}

#[test]
fn a_listpack_item_size_may_have_a_leading_zero() {
    let text = "x".repeat(16378);
    for size in [&b"\x7f\xff"[..], b"\0\xff\xff"] {
        let body = join![[0xf0], 16378u32.to_le_bytes(), text.as_bytes(), size];
        let sample = Sample::new(20, &raw_listpack(0xffff, &body), Kind::Set, &words(&text));
        assert_eq!(dump_events(&sample.dump(11)).unwrap(), sample.events);
    }
}

#[test]
fn compact_hashes_get_their_names_from_the_templates_of_the_file() {
    let templates = b"\xf2\x07\x02\x01a\x01b\xf2\x09\x01\x01c";
    let fields = ["a", "b", "c"].map(|name| field(name, None));
    let packed = Sample::new(30, &listpack(b"\x07 \x81v \x81v"), Kind::Hash, &fields[..2]);
    let plain = Sample::new(32, b"\x09\x01v", Kind::Hash, &fields[2..]);
    let events = file_events(&file(&join![templates, packed.record(), plain.record()])).unwrap();
    assert_eq!(events, join![packed.events, plain.events]);

    let with_values = |items| join![templates, b"\x1e\x01k", listpack(items)];
    for (records, message) in [
        (plain.record(), "unknown template"),
        (join![templates, templates], "two hash templates have one id"),
        (with_values(b"\x07 \x81v"), "fewer values than fields"),
        (with_values(b"\x09 \x81v \x81v"), "more values than fields"),
        (join![b"\xf2\0", length(u64::MAX), vec![0; 5 << 20]], "too large"),
    ] {
        let error = file_events(&file(&records)).unwrap_err();
        assert!(error.to_string().contains(message), "{error}");
    }
    assert!(dump_events(&plain.dump(15)).unwrap_err().to_string().contains("unknown template"));
}

#[test]
fn a_checksum_may_be_absent_or_disabled() {
    assert_eq!(file_events(b"REDIS0004\xff").unwrap(), []);
    assert_eq!(file_events(&join![b"REDIS0005\xff", [0; 8]]).unwrap(), []);
}

#[test]
fn a_payload_of_an_unknown_type_is_skipped() {
    for (code, reason) in [(99, Skip::UnknownType(99)), (6, Skip::Module("A".repeat(9)))] {
        let sample = Sample::new(code, &[1; 2000], Kind::Other, &[]).skipped(reason);
        assert_eq!(dump_events(&sample.dump(30)).unwrap(), sample.events);
    }
}

#[test]
fn a_large_string_skips_only_the_rest_of_its_value() {
    let size = STRING_BYTES_MAX + 1;
    let large = join![[0xc3, 1], length(size), [0]];
    let value = join![b"\x03\x01\x01a\x02", large, [2], listpack(b"\x81b")];
    let list = Sample::new(18, &value, Kind::List, &words("a")).skipped(Skip::TooLarge { size });
    assert_eq!(dump_events(&list.dump(11)).unwrap(), list.events);
    for next in all() {
        let large_name = join![[next.code], large, next.value];
        let events = file_events(&file(&join![large_name, list.record(), next.record()])).unwrap();
        assert!(matches!(events[1], Event::Skipped(_)));
        assert_eq!(events[2..], join![list.events, next.events]);
    }
}

#[test]
fn errors_name_the_cause_and_the_place() {
    let long_key = join![b"REDIS0009\0", string(&[b'x'; 100])];
    let cases: &[(&[u8], &str)] = &[
        (b"", "the file is empty"),
        (b"hello", "not an RDB file"),
        (b"\x1f\x8b\x08", "gzip"),
        (b"*2\r\n$6\r\nSELECT", "append-only file"),
        (b"file appendonly.aof.1.base.rdb", "AOF manifest"),
        (b"REDIS0016", "version 16 is too new"),
        (b"VALKEY081", "version 81 is too new"),
        (b"REDIS0009\0\x02k\n\x05a", r#"truncated (at byte 15, in key "k\n")"#),
        (&long_key, "xxx...\")"),
        (b"REDIS0009\0\x01k\0\xff12345678", "wrong checksum: the data is corrupt (at byte 22)"),
        (&join![file(b""), b"*2\r\n"], "RDB preamble"),
        (&join![file(b""), [0]], "trailing bytes"),
        (&file(b"\x63"), "unknown value type or opcode 99"),
        (&file(b"\x03\x01k\x01\x01a\xfd"), "not a number"),
        (&file(&join![b"\0\x01k", length(u64::MAX)]), "truncated"),
        (&join![b"REDIS0009\x01\x01k", length(u64::MAX)], "truncated"),
    ];
    for (input, message) in cases {
        let error = file_events(input).unwrap_err();
        assert!(error.to_string().contains(message), "{error}");
        assert!(!error.is_io() && !error.is_stopped());
    }
}

#[test]
fn a_stop_and_a_failed_read_are_recognized() {
    let mut stop = |_| ControlFlow::Break(());
    assert!(read_file(&file(&all()[0].record())[..], &mut stop).unwrap_err().is_stopped());
    assert!(read_dump(&all()[0].dump(9)[..], key(), &mut stop).unwrap_err().is_stopped());
    for (kind, is_io) in [(io::ErrorKind::TimedOut, true), (io::ErrorKind::UnexpectedEof, false)] {
        assert_eq!(read_file(Failing(b"", kind, false), &mut stop).unwrap_err().is_io(), is_io);
    }
}

#[test]
fn every_truncation_and_changed_byte_is_an_error() {
    let check = |valid: Vec<u8>, read: fn(&[u8]) -> Result<Vec<Event>, Error>| {
        for index in 0..valid.len() {
            assert!(read(&valid[..index]).is_err(), "{valid:?} truncated at {index}");
            let mut changed = valid.clone();
            for mask in 1..=255 {
                changed[index] = valid[index] ^ mask;
                assert!(read(&changed).is_err(), "{changed:?}");
            }
        }
    };
    // The newest stream version has all fields of the others.
    for sample in all().iter().filter(|sample| ![15, 19, 21, 26].contains(&sample.code)) {
        check(sample.dump(14), dump_events);
    }
    check(file(&all()[..8].iter().flat_map(Sample::record).collect::<Vec<_>>()), file_events);
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: 1000,
        rng_seed: RngSeed::Fixed(1),
        failure_persistence: None,
        ..ProptestConfig::default()
    })]

    #[test]
    fn an_edited_value_reads_the_same_from_a_payload_and_a_file(
        choice: Index,
        edits in prop::collection::vec(any::<(Index, u8)>(), 1..4),
    ) {
        let mut samples = all();
        let sample = choice.get_mut(&mut samples);
        for (index, byte) in edits {
            *index.get_mut(&mut sample.value) = byte;
        }
        let from_file = file_events(&file(&sample.record()));
        if let Ok(events) = dump_events(&sample.dump(14)) && events.last() == Some(&Event::End) {
            prop_assert_eq!(from_file.ok(), Some(events));
        }
    }
}
