use super::*;
use crate::ValueType;
use crate::index::TWO_TAGS_MASK;
use crate::store::{Allowance, Eviction, SLOT_COUNT, StoreOptions, Tier};

const ALL: Range<u16> = 0..SLOT_COUNT;

fn slot_of(key: &[u8]) -> u16 {
    match key.first() {
        Some(b'{') => 7,
        _ => (crc32fast::hash(key) % u32::from(SLOT_COUNT)) as u16,
    }
}

/// A store and its index pages.
struct Keys {
    store: Store,
    pages: Vec<Vec<u8>>,
}

/// Returns the pointer of value `number`, for 1,100-byte records in 64 MiB segments.
fn pointer(number: u32) -> (Location, u32) {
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
        let tier = Tier::BackedByLog;
        let eviction = Eviction::S3Fifo;
        let mut store = Store::new(StoreOptions { tier, memory_bytes_max, eviction, slot_of });
        store.track_changes(&[ALL]);
        Keys { store, pages: Vec::new() }
    }

    fn put(&mut self, key: &str, number: u32) {
        let key = key.as_bytes();
        self.store.put_pointer(slot_of(key), key, 1_000, number.into(), 0, pointer(number));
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

    fn spill(&mut self) -> usize {
        self.store.spill(usize::MAX, |_| false)
    }

    /// Creates a store with `count` keys, all spilled.
    fn spilled(count: u32) -> Keys {
        let mut keys = Keys::new(0);
        (0..count).for_each(|number| keys.put(&format!("key:{number:012}"), number));
        keys.checkpoint();
        keys.spill();
        keys
    }
}

/// Checks the memory per spilled key and the false positive rate for absent keys.
#[test]
fn a_spilled_key_takes_ten_bytes_and_false_positives_are_rare() {
    let count = 1_000_000;
    let Keys { store, .. } = Keys::spilled(count);
    assert_eq!(store.spilled_len(), count as usize);
    assert!(store.bytes_used() <= 10 * u64::from(count), "{}", store.bytes_used());
    let absent = (0..count).map(|number| format!("absent:{number}").into_bytes());
    let false_positives = absent.filter(|key| store.may_be_spilled(slot_of(key), key)).count();
    assert!(
        false_positives <= 20,
        "{false_positives} false positives, expected 3.6 at 61 keys per slot"
    );
}

#[test]
fn only_checkpointed_keys_that_are_not_needed_are_spilled() {
    let mut keys = Keys::new(0);
    ["plain", "held", "rewritten"].iter().zip(1..).for_each(|(key, number)| keys.put(key, number));
    keys.store.put_pointer(slot_of(b"volatile"), b"volatile", 1, 4, 99, pointer(4));
    assert_eq!(keys.spill(), 0);
    keys.checkpoint();
    keys.put("rewritten", 5);
    assert_eq!(keys.store.spill(usize::MAX, |slot| slot == slot_of(b"held")), 1);
    assert!(keys.store.may_be_spilled(slot_of(b"plain"), b"plain"));

    keys.store.replace_pages(0, |_| false);
    assert_eq!(keys.spill(), 0, "its page is corrupt");
    keys.store.choose_bases(Allowance { room: u64::MAX, usual: u64::MAX, is_short: false });
    let slot = keys.store.base_needing_reload(&ALL).expect("`plain` is needed");
    assert!(keys.store.bucket_slots(slot).contains(&slot_of(b"plain")));
    assert!(keys.store.reload(slot_of(b"plain"), b"plain", 1_000, 1, pointer(1)));
    assert_eq!((keys.store.base_needing_reload(&ALL), keys.spill()), (None, 0));
    keys.checkpoint();
    assert_eq!(keys.spill(), 3);
}

/// Reloading does not rely on tags: a slot has only two tags here, and pages with older versions
/// are applied in any order.
#[test]
fn a_key_is_reloaded_into_its_own_index_word() {
    let mut keys = Keys::new(0);
    keys.store.hash_mask = TWO_TAGS_MASK;
    for round in 0..3 {
        (0..10).for_each(|key| keys.put(&format!("{{{key}"), 10 * round + key));
        keys.checkpoint();
    }
    let live = keys.store.live().clone();
    for page_order in [[0, 1, 2], [2, 0, 1]] {
        assert_eq!(keys.spill(), 10);
        assert!(
            keys.store.refers_to(7, b"{3", pointer(23))
                && !keys.store.refers_to(7, b"{3", pointer(13))
        );
        assert!(!keys.store.reload(7, b"{3", 1_000, 13, pointer(13)));
        page_order.iter().for_each(|page| keys.store.reload_page(&keys.pages[*page]).unwrap());
        let version = |key| keys.store.peek(7, format!("{{{key}").as_bytes()).unwrap().version;
        assert!((0..10).map(version).eq(20..30));
        assert_eq!(&live, keys.store.live());
    }
}

#[test]
#[should_panic(expected = "reloaded first")]
fn looking_up_a_spilled_key_panics() {
    let key = b"key:000000000000";
    Keys::spilled(1).store.peek(slot_of(key), key);
}

/// Clearing spilled keys needs no reads and leaves exact accounting. Keys of many sizes share
/// groups; half are cleared while spilled, and the rest are reloaded and checked first.
#[test]
fn spilled_keys_are_cleared_without_reloading() {
    let mut keys = Keys::new(0);
    let name = |number: u32| format!("{number}{}", "k".repeat(number as usize % 50));
    (0..5_000).for_each(|number| keys.put(&name(number), number));
    keys.checkpoint();
    assert_eq!(keys.spill(), 5_000);
    keys.store.clear_slots(0..SLOT_COUNT / 2);
    assert_eq!(keys.store.live()[&1].count as usize, keys.store.len());
    keys.pages.iter().for_each(|page| keys.store.reload_page(page).unwrap());
    let left = (0..5_000).map(name).filter(|key| SLOT_COUNT / 2 <= slot_of(key.as_bytes()));
    let exact: usize = left.map(|key| key.len() + 1_000 + 32).sum();
    assert_eq!(keys.store.live()[&1].bytes as usize, exact);
    keys.spill();
    keys.store.clear_slots(ALL);
    assert!(keys.store.live().is_empty());
    assert_eq!((keys.store.bytes_used(), keys.store.bucket_bytes_max()), (0, 0));
}

#[test]
fn spilling_is_limited_per_bucket() {
    let mut keys = Keys::new(0);
    (0..70_000).for_each(|number| keys.put(&format!("{{{number}"), number));
    keys.checkpoint();
    assert_eq!(keys.spill(), BUCKET_COUNT_MIN);
}

/// An index word can encode any location in the log, and a key that gets no group stays in memory.
#[test]
fn keys_stay_in_memory_when_spill_groups_run_out() {
    let mut keys = Keys::new(0);
    let count = keys.store.spill_groups_left() as u32;
    let far =
        |operation| (Location { segment: u32::MAX, offset: (1 << 30) - 21, size: 20 }, operation);
    for operation in 0..=count {
        let key = operation.to_string().into_bytes();
        keys.store.put_pointer(slot_of(&key), &key, 3, 1, 0, far(operation));
    }
    keys.checkpoint();
    assert_eq!((keys.spill(), keys.store.spill_groups_left()), (count as usize, 0));
    let spilled = keys.store.spilled_at(slot_of(b"5"), keys.store.rank(b"5")).next().unwrap();
    let vicinity = ApproximateLocation { segment: u32::MAX, offset: (1 << 30) - 32, size_max: 20 };
    assert_eq!((spilled.vicinity, spilled.operation, spilled.value_size_max), (vicinity, 5, 3));
    assert!(keys.store.reload(slot_of(b"5"), b"5", 3, 1, far(5)));
    assert_eq!(keys.spill(), 1, "the freed group is reused");
}

/// Nothing is spilled while there is enough memory for all keys.
#[test]
fn keys_are_not_spilled_while_they_leave_half_to_values() {
    let mut keys = Keys::new(8 << 20);
    let mut count = 0;
    while !keys.store.wants_spill() {
        let key = format!("key:{count:012}").into_bytes();
        keys.store.put(slot_of(&key), &key, &[0; 100], 1, 0, Some(pointer(count)));
        count += 1;
    }
    let key_bytes = keys.store.arena.bytes(Queue::Keys);
    assert!((3 << 20..4 << 20).contains(&key_bytes), "{key_bytes} bytes of {count} keys");
    assert!(keys.store.wants_pages());
    keys.checkpoint();
    assert!(!keys.store.wants_pages());
    keys.store.set_memory_bytes_max(10 << 20);
    assert!(!keys.store.wants_spill());
}

/// Returns a store whose `count` spilled keys expire at 1,000 ms plus their number.
fn spilled_with_expiry(count: u32) -> Keys {
    let mut keys = Keys::new(0);
    keys.store.allow_extended_spill();
    for number in 0..count {
        let key = number.to_string().into_bytes();
        let at_ms = 1_000 + u64::from(number);
        keys.store.put_pointer(slot_of(&key), &key, 1_000, 7, at_ms, pointer(number));
    }
    keys.checkpoint();
    assert_eq!(keys.spill(), count as usize);
    keys
}

#[test]
fn a_spilled_key_leaves_the_expiry_index_and_returns_with_its_expiry_time() {
    let mut keys = spilled_with_expiry(100);
    let due_count = |store: &Store| store.due(Due::default(), 5_000).count();
    assert_eq!((keys.store.volatile_len(), due_count(&keys.store)), (100, 0));
    assert!(keys.store.may_be_spilled_with_expiry(slot_of(b"5"), b"5"));
    assert!(!keys.store.reload(slot_of(b"5"), b"5", 1_000, 7, pointer(5)), "it would never expire");
    assert!(keys.store.reload_expiring(slot_of(b"5"), b"5", 1_000, 7, 1_005, pointer(5)));
    assert_eq!((keys.store.volatile_len(), due_count(&keys.store)), (100, 1));
    keys.store.keep_keys_due_by(1_005);
    assert_eq!(keys.spill(), 0, "it is about to expire");

    keys.pages.iter().for_each(|page| keys.store.reload_page(page).unwrap());
    assert_eq!(keys.store.expire(1_049, usize::MAX), 50);
    assert_eq!(keys.spill(), 50);
    keys.store.clear_slots(ALL);
    assert_eq!((keys.store.volatile_len(), keys.store.due_segments(u64::MAX).count()), (0, 0));
}

#[test]
fn a_spilled_key_returns_with_its_type_and_only_plain_types_are_spilled() {
    let plain = [1, 2, 5].map(ValueType::from_byte);
    let kept = [plain[0].with_chunks(true), ValueType::WITH_TIMER, ValueType::CHUNK];
    let mut keys = Keys::new(0);
    keys.store.allow_extended_spill();
    for (number, value_type) in (0..).zip(plain.into_iter().chain(kept)) {
        let key = [number as u8];
        keys.store.put_typed(
            slot_of(&key),
            &key,
            (&[0; 8], value_type),
            7,
            0,
            Some(pointer(number)),
        );
    }
    keys.checkpoint();
    assert_eq!(keys.spill(), plain.len());

    assert!(keys.store.reload(slot_of(&[0]), &[0], 8, 7, pointer(0)));
    keys.pages.iter().for_each(|page| keys.store.reload_page(page).unwrap());
    assert_eq!([0, 1, 2].map(|key| keys.store.value_type(slot_of(&[key]), &[key])), plain);
}

#[test]
fn a_segment_is_due_with_its_first_key_and_urgent_with_half_of_them() {
    let Keys { mut store, .. } = spilled_with_expiry(1_000);
    let urgency = |store: &Store, at_ms| store.due_segments(at_ms).next().map(|due| due.is_urgent);
    let found = [999, 1_000, 1_400, 1_600].map(|at_ms| urgency(&store, at_ms));
    assert_eq!(found, [None, Some(false), Some(false), Some(true)]);

    store.begin_expiry_sweep(1);
    for number in 0..1_000 {
        let key = number.to_string().into_bytes();
        let at_ms = 1_000 + u64::from(number);
        if number < 900 {
            assert!(store.reload_expiring(slot_of(&key), &key, 1_000, 7, at_ms, pointer(number)));
        } else {
            store.note_spilled_expiry(1, at_ms);
        }
    }
    let found = [1_899, 1_990, 1_999].map(|at_ms| urgency(&store, at_ms));
    assert_eq!(found, [None, Some(false), Some(true)], "few keys are left");
}
