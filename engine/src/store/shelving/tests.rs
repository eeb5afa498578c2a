use super::*;
use crate::index::TWO_TAGS_MASK;
use crate::store::{Allowance, Eviction, SLOT_COUNT, StoreOptions, Tier};

const ALL: Range<u16> = 0..SLOT_COUNT;

fn slot_of(key: &[u8]) -> u16 {
    match key.first() {
        Some(b'{') => 7,
        _ => (crc32fast::hash(key) % u32::from(SLOT_COUNT)) as u16,
    }
}

/// Keys, and their pages.
struct Keys {
    store: Store,
    pages: Vec<Vec<u8>>,
}

/// Where the value of this number is: in segments of 64 MiB, records of 1,100 bytes.
fn home(number: u32) -> (Location, u32) {
    (
        Location {
            segment: 1 + number / 61_000,
            offset: number % 61_000 * 1_100 + 128,
            size: 1_100,
        },
        0,
    )
}

impl Keys {
    fn new(memory_bytes_max: u64) -> Keys {
        let (tier, eviction) = (Tier::BackedByLog, Eviction::S3Fifo);
        let mut store = Store::new(StoreOptions { tier, memory_bytes_max, eviction, slot_of });
        store.track_changes(&[ALL]);
        Keys { store, pages: Vec::new() }
    }

    fn put(&mut self, key: &str, number: u32) {
        let key = key.as_bytes();
        self.store.put_away(slot_of(key), key, 1_000, number.into(), 0, home(number));
    }

    fn checkpoint(&mut self) {
        let mut append = |page: &[u8]| {
            self.pages.push(page.to_vec());
            Ok(Location {
                segment: 0,
                offset: self.pages.len() as u32 - 1,
                size: page.len() as u32,
            })
        };
        self.store.write_pages(&ALL, 0, &mut append).unwrap();
    }

    fn shelve(&mut self) -> usize {
        self.store.shelve(usize::MAX, |_| false)
    }

    /// So many, all shelved.
    fn shelved(count: u32) -> Keys {
        let mut keys = Keys::new(0);
        (0..count).for_each(|number| keys.put(&format!("key:{number:012}"), number));
        keys.checkpoint();
        keys.shelve();
        keys
    }
}

/// Goal: the aims for an index. Method: all that the store counts; and keys that were never put.
#[test]
fn a_shelved_key_takes_ten_bytes_and_is_seldom_taken_for_another() {
    let count = 1_000_000;
    let Keys { store, .. } = Keys::shelved(count);
    assert_eq!(store.shelved_len(), count as usize);
    assert!(store.bytes_used() <= 10 * u64::from(count), "{}", store.bytes_used());
    let absent = (0..count).map(|number| format!("absent:{number}").into_bytes());
    let strangers = absent.filter(|key| store.may_be_shelved(slot_of(key), key)).count();
    assert!(strangers <= 20, "{strangers}, where 61 keys a slot make 3.6");
}

#[test]
fn only_what_a_page_has_is_shelved_and_only_what_nobody_needs() {
    let mut keys = Keys::new(0);
    ["plain", "held", "rewritten"].iter().zip(1..).for_each(|(key, number)| keys.put(key, number));
    keys.store.put_away(slot_of(b"volatile"), b"volatile", 1, 4, 99, home(4));
    assert_eq!(keys.shelve(), 0);
    keys.checkpoint();
    keys.put("rewritten", 5);
    assert_eq!(keys.store.shelve(usize::MAX, |slot| slot == slot_of(b"held")), 1);
    assert!(keys.store.may_be_shelved(slot_of(b"plain"), b"plain"));

    keys.store.replace_pages(0, |_| false);
    assert_eq!(keys.shelve(), 0, "its page is spoiled");
    keys.store.choose_bases(Allowance { room: u64::MAX, usual: u64::MAX, is_short: false });
    let slot = keys.store.nameless_base(&ALL).expect("`plain` is needed");
    assert!(keys.store.slots_around(slot).contains(&slot_of(b"plain")));
    assert!(keys.store.unshelve(slot_of(b"plain"), b"plain", 1_000, 1, home(1)));
    assert_eq!((keys.store.nameless_base(&ALL), keys.shelve()), (None, 0));
    keys.checkpoint();
    assert_eq!(keys.shelve(), 3);
}

/// Goal: a tag decides nothing. Method: two tags for all keys of a slot; pages that have older versions, in any order.
#[test]
fn a_name_comes_back_to_its_own_word() {
    let mut keys = Keys::new(0);
    keys.store.hash_mask = TWO_TAGS_MASK;
    for round in 0..3 {
        (0..10).for_each(|key| keys.put(&format!("{{{key}"), 10 * round + key));
        keys.checkpoint();
    }
    let live = keys.store.live().clone();
    for order in [[0, 1, 2], [2, 0, 1]] {
        assert_eq!(keys.shelve(), 10);
        assert!(
            keys.store.refers_to(7, b"{3", home(23)) && !keys.store.refers_to(7, b"{3", home(13))
        );
        assert!(!keys.store.unshelve(7, b"{3", 1_000, 13, home(13)));
        order.iter().for_each(|page| keys.store.unshelve_page(&keys.pages[*page]).unwrap());
        let version = |key| keys.store.peek(7, format!("{{{key}").as_bytes()).unwrap().version;
        assert!((0..10).map(version).eq(20..30));
        assert_eq!(&live, keys.store.live());
    }
}

#[test]
#[should_panic(expected = "unshelved first")]
fn nobody_is_told_that_a_shelved_key_is_absent() {
    let key = b"key:000000000000";
    Keys::shelved(1).store.peek(slot_of(key), key);
}

/// Goal: a shard goes without a read, and then needs nothing of the log. Method: keys of all sizes share shelves; half go, the
/// others get their names back and go too.
#[test]
fn shelved_keys_are_cleared_without_their_names() {
    let mut keys = Keys::new(0);
    let name = |number: u32| format!("{number}{}", "k".repeat(number as usize % 50));
    (0..5_000).for_each(|number| keys.put(&name(number), number));
    keys.checkpoint();
    assert_eq!(keys.shelve(), 5_000);
    keys.store.clear_slots(0..SLOT_COUNT / 2);
    assert_eq!(keys.store.live()[&1].count as usize, keys.store.len());
    keys.pages.iter().for_each(|page| keys.store.unshelve_page(page).unwrap());
    let left = (0..5_000).map(name).filter(|key| SLOT_COUNT / 2 <= slot_of(key.as_bytes()));
    let exact: usize = left.map(|key| key.len() + 1_000 + 32).sum();
    assert_eq!(keys.store.live()[&1].bytes as usize, exact);
    keys.shelve();
    keys.store.clear_slots(ALL);
    assert!(keys.store.live().is_empty());
    assert_eq!((keys.store.bytes_used(), keys.store.bucket_bytes_max()), (0, 0));
}

#[test]
fn of_one_hash_tag_only_so_many_are_shelved() {
    let mut keys = Keys::new(0);
    (0..70_000).for_each(|number| keys.put(&format!("{{{number}"), number));
    keys.checkpoint();
    assert_eq!(keys.shelve(), BUCKET_COUNT_MIN);
}

/// Goal: a word says any place of a log, and a key for which there is no shelf keeps its name.
#[test]
fn shelves_come_to_an_end() {
    let mut keys = Keys::new(0);
    let count = keys.store.shelves_left() as u32;
    let far =
        |operation| (Location { segment: u32::MAX, offset: (1 << 30) - 21, size: 20 }, operation);
    for operation in 0..=count {
        let key = operation.to_string().into_bytes();
        keys.store.put_away(slot_of(&key), &key, 3, 1, 0, far(operation));
    }
    keys.checkpoint();
    assert_eq!((keys.shelve(), keys.store.shelves_left()), (count as usize, 0));
    let shelved = keys.store.shelved_at(slot_of(b"5"), keys.store.rank(b"5")).next().unwrap();
    let vicinity = Vicinity { segment: u32::MAX, offset: (1 << 30) - 32, size_max: 20 };
    assert_eq!((shelved.vicinity, shelved.operation, shelved.value_size_max), (vicinity, 5, 3));
    assert!(keys.store.unshelve(slot_of(b"5"), b"5", 3, 1, far(5)));
    assert_eq!(keys.shelve(), 1, "its shelf is another's now");
}

/// Goal: nothing changes for whoever has memory for all names.
#[test]
fn names_stay_while_they_leave_half_to_values() {
    let mut keys = Keys::new(8 << 20);
    let mut count = 0;
    while !keys.store.wants_shelving() {
        let key = format!("key:{count:012}").into_bytes();
        keys.store.put(slot_of(&key), &key, &[0; 100], 1, 0, Some(home(count)));
        count += 1;
    }
    let names = keys.store.arena.bytes(Queue::Keys);
    assert!((3 << 20..4 << 20).contains(&names), "{names} bytes of {count} keys");
    assert!(keys.store.wants_pages());
    keys.checkpoint();
    assert!(!keys.store.wants_pages());
    keys.store.set_memory_bytes_max(10 << 20);
    assert!(!keys.store.wants_shelving());
}
