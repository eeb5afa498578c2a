//! Sparse strings, against the set of their bits.

use evenkeel_rdb::{self as rdb, DumpWriter, StreamId, has_valid_footer};

use super::*;
use crate::evaluation::STRING_SIZE_MAX;

const CHUNK_BITS: usize = 8 * 8192;
const DIRECTORY_BITS: usize = 256 * CHUNK_BITS;

/// Returns an offset near the boundary of a chunk or a directory.
fn offset(keys: &mut Keys) -> usize {
    let boundary = [0, 1, 4, 5, 64, 255][keys.below(6)] * DIRECTORY_BITS
        + [0, 1, 2, 255][keys.below(4)] * CHUNK_BITS;
    (boundary + keys.below(20)).saturating_sub(10)
}

#[test]
fn a_bitmap_agrees_with_a_set_and_writes_only_what_changes() {
    for has_tables in [false, true] {
        let mut keys = Keys { has_tables, ..Keys::default() };
        let mut ones = BTreeSet::from([400_000]);
        keys.ask("SETBIT k 400000 1");
        keys.ask(&format!("SETBIT k {} 0", u32::MAX));
        assert_eq!(keys.ask("STRLEN k"), Reply::Integer(512 << 20));
        for _ in 0..150 {
            let at = offset(&mut keys);
            let bit = keys.below(3).min(1);
            let was_set = if bit == 1 { !ones.insert(at) } else { ones.remove(&at) };
            assert_eq!(keys.ask(&format!("SETBIT k {at} {bit}")), Reply::Integer(was_set.into()));
            assert!(keys.cost.0 <= 4 && keys.cost.1 < 9_000, "{:?}", keys.cost);

            let [one, other] = [(); 2].map(|()| offset(&mut keys));
            let first = one.min(other);
            let last = one.max(other);
            let count = ones.range(first..=last).count();
            assert_eq!(
                keys.ask(&format!("BITCOUNT k {first} {last} BIT")),
                Reply::Integer(count as i64)
            );
            let found = [
                (first..=last).find(|at| !ones.contains(at)),
                ones.range(first..=last).next().copied(),
            ];
            for (bit, found) in found.into_iter().enumerate() {
                let expected = Reply::Integer(found.map_or(-1, |at| at as i64));
                assert_eq!(keys.ask(&format!("BITPOS k {bit} {first} {last} BIT")), expected);
            }
        }
        keys.check_no_leak(|keys| drop(keys.ask("COPY k other")));
        for key in ["k", "other"] {
            assert_eq!(keys.ask(&format!("BITCOUNT {key}")), Reply::Integer(ones.len() as i64));
        }
        assert!(format!("{:?}", keys.ask("GET k")).contains("use GETRANGE"));
        assert!(format!("{:?}", keys.ask("APPEND k x")).contains("at most 536870912"));
    }
}

#[test]
fn a_search_for_a_clear_bit_passes_over_full_chunks() {
    let mut keys = Keys::default();
    keys.run(&OwnedCommand::of(&[b"SET", b"k", &vec![0xff; 3 << 20]]));
    keys.ask(&format!("SETRANGE k {STRING_SIZE_MAX} x"));
    assert_eq!(keys.ask("BITPOS k 0"), Reply::Integer(24 << 20));
    assert!(keys.loaded.len() < 5, "{}", keys.loaded.len());
}

#[test]
fn a_sparse_string_is_restored_from_its_chunks_in_few_parts() {
    let mut keys = Keys::default();
    let mut bytes = vec![0; 12 << 20];
    for at in [5, 300_000, 9 << 20] {
        bytes[at..at + 3].copy_from_slice(b"abc");
        keys.ask(&format!("SETRANGE k {at} abc"));
    }
    keys.ask(&format!("SETBIT k {} 0", 8 * bytes.len() - 1));
    let root = Entry { key: b"k", value: &keys.values[&b"k"[..]].0, expires_at_ms: 0 };
    let read =
        restore::large_string(&root, &|key| keys.values.get(key).map(|it| it.0.clone())).unwrap();
    assert!(read == bytes);

    let mut target = Keys::default();
    let parts = Vec::from_iter(restore::StringParts::new(b"k", read, 77, true));
    assert_eq!(parts.len(), 4);
    for part in parts.iter().flat_map(|part| [part, part]) {
        assert_eq!(target.run(part), Reply::OK);
    }
    assert!(target.ask("GET k") == Reply::bulk(&bytes));
    assert_eq!(target.ask("PEXPIRETIME k"), Reply::Integer(77));
    assert_eq!(target.run(&parts[0]), Reply::Null);
}

#[test]
fn a_payload_of_empty_compressed_nodes_is_refused() {
    // A node without entries, whose one shared field name is a megabyte of zeros.
    let mut node = DumpWriter::new(rdb::Kind::Stream, false);
    node.nodes(&[(StreamId::new(1, 0), vec![vec![0; 1 << 20], vec![]])]);
    let piece = node.into_piece();
    let mut listpack = piece[23..piece.len() - 2].to_vec();
    let flags_at = listpack.len() - 11;
    assert_eq!(listpack[flags_at], 2);
    listpack[flags_at] = 3; // The entry is deleted.

    let mut compressed = DumpWriter::new(rdb::Kind::String, false);
    compressed.compressed(&listpack);
    let string = DumpWriter::join(listpack.len() as u64, &[compressed.into_piece()]).unwrap();
    let node = [&piece[..18], &string[1..string.len() - 10], &piece[piece.len() - 2..]].concat();
    let payload = DumpWriter::join(600, &vec![node; 600]).unwrap();
    assert!(has_valid_footer(&payload) && payload.len() < STRING_SIZE_MAX);
    let reply = Keys::default().run(&OwnedCommand::of(&[b"RESTORE", b"k", b"0", &payload]));
    assert!(format!("{reply:?}").contains("expands to far more"), "{reply:?}");
}
