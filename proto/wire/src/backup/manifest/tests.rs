use alloc::vec;

use super::*;
use crate::backup::{Header, Writer};

fn manifest() -> Manifest {
    let keyspace = |name: &str, has_keys| Keyspace {
        name: name.into(),
        number: 7,
        has_keys,
        replication: "paxos".into(),
        replicas: 3,
        shards: 1,
        memory_bytes_max: 1 << 40,
        eviction: "lru".into(),
        default_ttl_ms: 5,
        acks: "sync".into(),
        conflicts: "lww".into(),
        consistency: "one".into(),
    };
    let keyspaces = vec![keyspace("a", true), keyspace("b", false), keyspace("c", true)];
    Manifest { id: 40, keyspaces }
}

/// Returns a file that has one stream for each id.
fn file(manifest: &Manifest, ids: &[u64]) -> Vec<u8> {
    let mut bytes = manifest.encode();
    for &id in ids {
        let software = String::new();
        let header = Header { id, cluster: 1, epoch: 1, started_ms: 1, shard_count: 1, software };
        let mut writer = Writer::begin(&header, &mut bytes);
        writer.end_shard(1, 1, &mut bytes);
        writer.end(1, &mut bytes);
    }
    bytes
}

/// Reads a file that arrives byte by byte.
fn read(bytes: &[u8]) -> Result<Option<Manifest>, Fault> {
    let mut reader = FileReader::default();
    let mut used = 0;
    for end in 0..=bytes.len() {
        let next = reader.next(&bytes[used..end]).map_err(|damage| damage.fault)?;
        used += next.map_or(0, |(_, size)| size);
        assert_eq!(reader.offset(), used as u64);
    }
    reader.at_end(bytes.len() - used).map_err(|damage| damage.fault)?;
    Ok(reader.manifest)
}

#[test]
fn both_formats_are_read() {
    assert_eq!(read(&file(&manifest(), &[40, 41, 42])), Ok(Some(manifest())));
    assert_eq!(read(&file(&Manifest { id: 40, keyspaces: Vec::new() }, &[40])), Ok(None));
}

#[test]
fn a_format_1_reader_refuses_the_first_frame() {
    let refusal = Reader::new().next(&file(&manifest(), &[40, 41, 42])).unwrap_err();
    assert_eq!(refusal, Damage { offset: 0, fault: Fault::Newer(2) });
}

#[test]
fn missing_reordered_and_extra_streams_are_detected() {
    assert_eq!(read(&file(&manifest(), &[40, 41])), Err(Fault::Truncated));
    assert_eq!(read(&file(&manifest(), &[40, 42, 41])), Err(Fault::Order));
    assert_eq!(read(&file(&manifest(), &[40, 41, 42, 43])), Err(Fault::Trailing));
}

#[test]
fn a_flipped_bit_or_a_truncation_is_detected_at_every_offset() {
    let bytes = file(&manifest(), &[40, 41, 42]);
    for at in 0..bytes.len() {
        assert!(read(&bytes[..at]).is_err(), "truncated at {at}");
        let mut changed = bytes.clone();
        changed[at] ^= 1 << (at % 8);
        assert!(read(&changed).is_err(), "changed at {at}");
    }
}
