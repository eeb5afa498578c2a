//! Tests of the `SCAN` cursor, filter and reply.

use super::*;

#[test]
fn a_cursor_encodes_a_slot_and_a_hash() {
    assert_eq!(Place::of(0), Some(Place::start(0)));
    assert_eq!(Place::start(1).cursor(), 1);
    assert_eq!(Place::start(SLOT_COUNT).cursor(), 0);
    let last = SLOT_COUNT - 1;
    for place in
        [Place::start(last), Place { slot: 7, hash: 1 }, Place { slot: last, hash: HASH_MAX }]
    {
        assert_eq!(Place::of(place.cursor()), Some(place));
    }
    assert_eq!(Place::of(u64::MAX), None);
}

#[test]
fn the_key_hash_is_stable() {
    assert_eq!(
        [hash(b""), hash(b"k"), hash(b"{tag}:12345")],
        [0, 506_143_192_042, 306_777_668_569]
    );
}

#[test]
fn a_filter_matches_by_pattern_and_type() {
    let check = |pattern: Option<&str>, kind: Option<&str>, key: &str, expected| {
        let filter = Filter::new(pattern.map(str::as_bytes), kind.map(str::as_bytes));
        assert_eq!(filter.shows(key.as_bytes()), expected, "{filter:?} {key}");
    };
    check(None, None, "k", true);
    check(Some("*"), None, "", true);
    check(Some("a*"), None, "ab", true);
    check(Some("a*"), None, "b", false);
    check(None, Some("STRING"), "k", true);
    check(None, Some("hash"), "k", false);
}

#[test]
fn the_reply_has_the_cursor_as_text() {
    let expected = Reply::Array(vec![Reply::text("12"), Reply::Array(vec![Reply::text("k")])]);
    assert_eq!(reply(12, vec![Bytes::from_static(b"k")]), expected);
}

#[test]
fn a_reply_round_trips() {
    let keys = vec![Bytes::from_static(b"k"), Bytes::new()];
    assert_eq!(parts(reply(12, keys)), Some((12, vec![Reply::text("k"), Reply::text("")])));
    for malformed in [Reply::OK, Reply::Array(Vec::new()), Reply::Array(vec![Reply::text("x"); 2])]
    {
        assert_eq!(parts(malformed), None);
    }
}
