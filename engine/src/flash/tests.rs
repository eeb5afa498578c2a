use std::collections::BTreeMap;

use super::KeyHash;
use super::known::{Crowd, Known, Mark, Span, Spot};
use super::rate::Rate;
use super::stream::{ITEM_PAGES_MAX, Item, Search, Stream};

#[test]
fn a_span_is_exact_for_small_items_and_an_eighth_too_long_at_most() {
    for pages in 1..=ITEM_PAGES_MAX {
        let span = Span::of(pages);
        assert_eq!(Span::from_number(span.number() | 1 << 6), span);
        let read = span.pages();
        assert!(pages <= read && (pages == read || 16 < pages && read <= pages + pages / 8 + 1));
    }
}

/// Goal: at most ten bytes a key, and the index is a map. Method: half a million keys, some of which go.
#[test]
fn a_key_on_disk_takes_less_than_ten_bytes_of_memory() {
    let mut known = Known::new();
    let mark = |number: u64| Mark::of(&number.to_le_bytes(), u64::MAX);
    let spot = |number: u64| Spot {
        segment: number as u16 & 1023,
        page: (number >> 3) as u16 & 1023,
        span: Span::of(1 + number as usize % 40),
        used: number.is_multiple_of(3),
    };
    for number in 0..500_000 {
        assert_eq!(known.put(mark(number), spot(number + 1)), None);
        assert_eq!(known.put(mark(number), spot(number)), Some(spot(number + 1)));
    }
    assert!(known.bytes() <= 500_000 * 10, "{}", known.bytes());
    for number in (0..500_000).step_by(2) {
        assert_eq!(known.remove(mark(number)), Some(spot(number)));
    }
    for number in 0..1_000 {
        let there = !number % 2 == 0;
        assert_eq!(known.get(mark(number)), there.then(|| spot(number)), "{number}");
    }
    let mut next = Some(0);
    while let Some(first) = next {
        next = known.sweep_from(first, 1, |spot| spot.segment == 1);
    }
    assert_eq!(known.get(mark(1025)), None);
    assert_eq!(known.get(mark(1027)), Some(spot(1027)));
}

#[test]
fn items_are_found_from_the_page_in_which_they_begin() {
    let mut stream = Stream::at(1);
    let mut pages = BTreeMap::new();
    for number in 0_u64..300 {
        let (key, value) =
            (number.to_le_bytes(), vec![number as u8; (number * 37 % 9_000) as usize]);
        let item = Item { key: &key, value: &value, expires_at_ms: number % 2 * number };
        pages.insert(number, stream.push(&item));
    }
    stream.drop_front(3);
    for (number, (page, span)) in pages {
        let key = number.to_le_bytes();
        let found = stream.meant(page, Span::of(span), |item| item.key == key);
        if page < 4 {
            assert_eq!(found, Search::Broken);
            continue;
        }
        let Search::Found(item) = found else { panic!("{number} is {found:?}") };
        assert_eq!(item.value.len(), (number * 37 % 9_000) as usize);
        assert_eq!(item.expires_at_ms, number % 2 * number);
        assert!(item.value.len().div_ceil(4072) <= span && span <= item.value.len() / 4072 + 2);
        assert_eq!(stream.meant(page, Span::of(1), |item| item.key == b"another"), Search::Absent);
    }
    let mut count = 0;
    stream.walk(|_, _, _| count += 1);
    assert!(250 < count, "{count}");
}

/// Goal: half of a new value is not taken for the old one. Method: both begin in one page, and the next page
/// is missing.
#[test]
fn an_older_value_in_the_same_page_is_not_taken_for_one_that_is_cut_short() {
    let mut stream = Stream::at(1);
    let item = |value| Item { key: b"key", value, expires_at_ms: 0 };
    let (page, _) = stream.push(&item(&[1; 100]));
    let (same_page, span) = stream.push(&item(&[2; 6_000]));
    assert_eq!((page, same_page, span), (1, 1, 2));
    let is_key = |item: &Item<'_>| item.key == b"key";
    let Search::Found(found) = stream.meant(1, Span::of(2), is_key) else { panic!("it is there") };
    assert_eq!(found.value[0], 2);
    stream.cut(1);
    assert_eq!(stream.meant(1, Span::of(2), is_key), Search::Broken);
}

#[test]
fn no_more_is_written_in_a_second_than_may_be() {
    let mut rate = Rate::new(1_000_000);
    let mut written = 0;
    for step in 0..10_000 {
        rate.tick(step * 1_000);
        written += if rate.take(3_000) { 3_000 } else { 0 };
    }
    assert!((10_000_000..11_010_000).contains(&written), "{written}");
    assert!((0..100).all(|_| Rate::new(0).take(1 << 30)));
}

/// Goal: what is written during a restart takes few others with it. Method: a million keys, and as many strangers.
#[test]
fn a_crowd_has_its_own_and_few_others() {
    let mut crowd = Crowd::new();
    (0..1_000_000_u32).for_each(|key| crowd.add(KeyHash::of(&key.to_le_bytes())));
    let has = |key: &u32| crowd.may_have(Mark::of(&key.to_le_bytes(), u64::MAX));
    assert_eq!((0..1_000_000).filter(has).count(), 1_000_000);
    let strangers = (1_000_000..2_000_000).filter(has).count();
    assert!(strangers < 2_000, "{strangers}");
}
