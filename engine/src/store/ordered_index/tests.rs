use std::collections::BTreeSet;
use std::ops::RangeBounds;

use proptest::prelude::*;

use super::*;

fn keys(ordered_index: &OrderedIndex, range: KeyRange<'_>, is_reverse: bool) -> Vec<Vec<u8>> {
    let mut keys = Vec::new();
    ordered_index.walk(range, is_reverse, &mut |key| {
        keys.push(key.to_vec());
        ControlFlow::Continue(())
    });
    keys
}

/// Checks the memory accounting, that every key is in the right page, and that no page is oversized
/// or needlessly empty.
fn check_pages(ordered_index: &OrderedIndex) {
    let mut bytes = 0;
    let mut floors = ordered_index.pages.keys().skip(1);
    for (floor, page) in &ordered_index.pages {
        let next = floors.next();
        let _all = page.walk(|key| {
            let is_here = **floor <= *key && next.is_none_or(|next| *key < **next);
            assert!(is_here, "a key lies between its page's floor and the next");
            ControlFlow::Continue(())
        });
        bytes += page.bytes() + floor.len() as u64;
        // The bound allows for half a page plus a new key, and a key that straddles the split or
        // loses its shared prefix.
        assert!(page.size() <= 3 * KEY_SIZE_MAX, "{} bytes", page.size());
        assert!(page.size() != 0 || ordered_index.pages.len() == 1, "empty pages are removed");
    }
    bytes += PAGE_OVERHEAD * (ordered_index.pages.len() as u64 - 1);
    assert_eq!(ordered_index.bytes(), bytes);
}

/// Maximum size of a test key including its entry overhead, in bytes.
const KEY_SIZE_MAX: usize = 4096 + 16;

#[derive(Debug, Clone)]
enum Step {
    /// Inserts the key, or removes it if it is present.
    Toggle(Vec<u8>),
    Range(Bound<Vec<u8>>, Bound<Vec<u8>>),
}

/// Keys from a small alphabet, so that they share long prefixes. Some take half a page and some
/// exceed a page.
fn any_key() -> impl Strategy<Value = Vec<u8>> {
    let letters = prop::sample::select(vec![0, b'a', b'b', 0xff]);
    let padding = prop_oneof![12 => Just(0_usize), 2 => 0_usize..600, 1 => 600_usize..4096];
    (prop::collection::vec(letters, 0..8), padding, any::<bool>()).prop_map(
        |(letters, padding, is_before)| match is_before {
            true => [vec![b'a'; padding], letters].concat(),
            false => [letters, vec![b'a'; padding]].concat(),
        },
    )
}

fn any_bound() -> impl Strategy<Value = Bound<Vec<u8>>> {
    prop_oneof![Just(Unbounded), any_key().prop_map(Included), any_key().prop_map(Excluded),]
}

fn any_step() -> impl Strategy<Value = Step> {
    prop_oneof![
        9 => any_key().prop_map(Step::Toggle),
        1 => (any_bound(), any_bound()).prop_map(|(low, high)| Step::Range(low, high)),
    ]
}

fn slice(bound: &Bound<Vec<u8>>) -> Bound<&[u8]> {
    bound.as_ref().map(Vec::as_slice)
}

proptest! {
    #[test]
    fn the_ordered_index_matches_a_sorted_set(steps in prop::collection::vec(any_step(), 0..1500)) {
        let mut ordered_index = OrderedIndex::default();
        let mut model = BTreeSet::new();
        for (index, step) in steps.into_iter().enumerate() {
            match step {
                Step::Toggle(key) if model.remove(&key) => ordered_index.remove(&key),
                Step::Toggle(key) => {
                    ordered_index.insert(&key);
                    model.insert(key);
                }
                Step::Range(low, high) => {
                    let range = (slice(&low), slice(&high));
                    let here = model.iter().filter(|key| RangeBounds::<[u8]>::contains(&range, &key[..]));
                    let mut expected: Vec<Vec<u8>> = here.cloned().collect();
                    assert_eq!(keys(&ordered_index, range, false), expected);
                    expected.reverse();
                    assert_eq!(keys(&ordered_index, range, true), expected);
                }
            }
            if index % 16 == 0 {
                check_pages(&ordered_index);
            }
        }
        assert!(keys(&ordered_index, (Unbounded, Unbounded), false).iter().eq(&model));
        for key in &model {
            ordered_index.remove(key);
        }
        assert_eq!((ordered_index.pages.len(), ordered_index.bytes()), (1, 0));
    }
}

fn user(number: u64) -> String {
    format!("user:{number:08}:name")
}

/// Checks the documented memory per key for 18-byte keys, inserted in order and shuffled, and again
/// after most are removed.
#[test]
fn an_eighteen_byte_key_takes_ten_or_eleven_bytes() {
    const COUNT: u64 = 100_000;
    // A prime multiplier makes this a permutation.
    let mixed = |number: u64| number * 7_919 % COUNT;
    for (permute, tenths_max) in [(&(|number| number) as &dyn Fn(u64) -> u64, 100), (&mixed, 115)] {
        let mut ordered_index = OrderedIndex::default();
        (0..COUNT).for_each(|number| ordered_index.insert(user(permute(number)).as_bytes()));
        let tenths = ordered_index.bytes() * 10 / COUNT;
        println!("{} pages, {tenths} tenths of a byte a key", ordered_index.pages.len());
        assert!(tenths <= tenths_max, "{tenths} tenths of a byte a key");

        let stays = |number: &u64| number.is_multiple_of(50);
        let deleted = (0..COUNT).map(permute).filter(|number| !stays(number));
        deleted.for_each(|number| ordered_index.remove(user(number).as_bytes()));
        let left = ordered_index.bytes() * 50 / COUNT;
        println!("{left} bytes a key when one in fifty is left");
        assert!(left <= 16, "{left} bytes a key when one in fifty is left");
    }
}

/// A queue workload, which inserts at one end and removes at the other, leaves no pages behind.
#[test]
fn a_queue_workload_leaves_no_empty_pages() {
    let mut ordered_index = OrderedIndex::default();
    for number in 0..20_000 {
        ordered_index.insert(user(number).as_bytes());
        if let Some(old) = u64::checked_sub(number, 100) {
            ordered_index.remove(user(old).as_bytes());
        }
    }
    assert!(ordered_index.pages.len() <= 4, "{} pages for 100 keys", ordered_index.pages.len());
}
