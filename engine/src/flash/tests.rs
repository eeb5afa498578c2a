use std::collections::BTreeMap;

use super::KeyHash;
use super::key_index::{Fingerprint, ItemLocation, KeyFilter, KeyIndex, Span};
use super::rate::Rate;
use super::stream::{ITEM_PAGES_MAX, Item, Search, Stream};
use crate::ValueType;

#[test]
fn a_span_is_exact_for_small_items_and_an_eighth_too_long_at_most() {
    for pages in 1..=ITEM_PAGES_MAX {
        let span = Span::of(pages);
        assert_eq!(Span::from_number(span.number() | 1 << 6), span);
        let read = span.pages();
        assert!(pages <= read && (pages == read || 16 < pages && read <= pages + pages / 8 + 1));
    }
}

/// Inserts half a million keys and removes some, checking memory use and map semantics.
#[test]
fn a_key_on_disk_takes_less_than_ten_bytes_of_memory() {
    let mut key_index = KeyIndex::new();
    let fingerprint = |number: u64| Fingerprint::of(&number.to_le_bytes(), u64::MAX);
    let location = |number: u64| ItemLocation {
        segment: number as u16 & 1023,
        page: (number >> 3) as u16 & 1023,
        span: Span::of(1 + number as usize % 40),
        used: number.is_multiple_of(3),
    };
    for number in 0..500_000 {
        assert_eq!(key_index.put(fingerprint(number), location(number + 1)), None);
        assert_eq!(
            key_index.put(fingerprint(number), location(number)),
            Some(location(number + 1))
        );
    }
    assert!(key_index.bytes() <= 500_000 * 10, "{}", key_index.bytes());
    for number in (0..500_000).step_by(2) {
        assert_eq!(key_index.remove(fingerprint(number)), Some(location(number)));
    }
    for number in 0..1_000 {
        let is_present = !number % 2 == 0;
        assert_eq!(
            key_index.get(fingerprint(number)),
            is_present.then(|| location(number)),
            "{number}"
        );
    }
    let mut next = Some(0);
    while let Some(first) = next {
        next = key_index.sweep_from(first, 1, |location| location.segment == 1);
    }
    assert_eq!(key_index.get(fingerprint(1025)), None);
    assert_eq!(key_index.get(fingerprint(1027)), Some(location(1027)));
}

#[test]
fn items_are_found_from_the_page_in_which_they_begin() {
    let mut stream = Stream::at(1);
    let mut pages = BTreeMap::new();
    for number in 0_u64..300 {
        let key = number.to_le_bytes();
        let value = vec![number as u8; (number * 37 % 9_000) as usize];
        let item = Item {
            value_type: ValueType::from_byte(3),
            key: &key,
            value: &value,
            expires_at_ms: number % 2 * number,
        };
        pages.insert(number, stream.push(&item));
    }
    stream.drop_front(3);
    for (number, (page, span)) in pages {
        let key = number.to_le_bytes();
        let found = stream.find_last(page, Span::of(span), |item| item.key == key);
        if page < 4 {
            assert_eq!(found, Search::Broken);
            continue;
        }
        let Search::Found(item) = found else { panic!("{number} is {found:?}") };
        assert_eq!(item.value.len(), (number * 37 % 9_000) as usize);
        assert_eq!(item.expires_at_ms, number % 2 * number);
        assert!(item.value.len().div_ceil(4072) <= span && span <= item.value.len() / 4072 + 2);
        assert_eq!(
            stream.find_last(page, Span::of(1), |item| item.key == b"another"),
            Search::Absent
        );
    }
    let mut count = 0;
    stream.walk(|_, _, _| count += 1);
    assert!(250 < count, "{count}");
}

/// The old and the new value start in the same page, and the page with the end of the new value is
/// missing.
#[test]
fn a_truncated_value_does_not_expose_an_older_one_in_the_same_page() {
    let mut stream = Stream::at(1);
    let item =
        |value| Item { value_type: ValueType::from_byte(3), key: b"key", value, expires_at_ms: 0 };
    let (page, _) = stream.push(&item(&[1; 100]));
    let (same_page, span) = stream.push(&item(&[2; 6_000]));
    assert_eq!((page, same_page, span), (1, 1, 2));
    let is_key = |item: &Item<'_>| item.key == b"key";
    let Search::Found(found) = stream.find_last(1, Span::of(2), is_key) else {
        panic!("not found")
    };
    assert_eq!(found.value[0], 2);
    stream.truncate(1);
    assert_eq!(stream.find_last(1, Span::of(2), is_key), Search::Broken);
}

#[test]
fn the_write_rate_is_limited() {
    let mut rate = Rate::new(1_000_000);
    let mut written = 0;
    for step in 0..10_000 {
        rate.tick(step * 1_000);
        written += if rate.take(3_000) { 3_000 } else { 0 };
    }
    assert!((10_000_000..11_010_000).contains(&written), "{written}");
    assert!((0..100).all(|_| Rate::new(0).take(1 << 30)));
}

/// Keys written during startup invalidate few other keys. Adds a million keys and probes a million
/// absent ones.
#[test]
fn a_key_filter_has_no_false_negatives_and_few_false_positives() {
    let mut filter = KeyFilter::new();
    (0..1_000_000_u32).for_each(|key| filter.add(KeyHash::of(&key.to_le_bytes())));
    let has = |key: &u32| filter.may_contain(Fingerprint::of(&key.to_le_bytes(), u64::MAX));
    assert_eq!((0..1_000_000).filter(has).count(), 1_000_000);
    let false_positives = (1_000_000..2_000_000).filter(has).count();
    assert!(false_positives < 2_000, "{false_positives}");
}
