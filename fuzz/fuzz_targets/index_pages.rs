//! Fuzzes the decoder of index pages, which another release may have written. It must not panic,
//! and the decoded keys must round-trip.
#![no_main]

use std::collections::BTreeMap;
use std::ops::Range;

use evenkeel_engine::Location;
use evenkeel_engine::store::{Eviction, SLOT_COUNT, Store, StoreOptions, Tier};
use libfuzzer_sys::fuzz_target;

const SLOTS: Range<u16> = 0..SLOT_COUNT;

// Input: one length byte, a page list of that length, and then a page.
fuzz_target!(|input: &[u8]| {
    let Some((&list_size, rest)) = input.split_first() else { return };
    let Some((list, page)) = rest.split_at_checked(list_size.into()) else { return };
    let _may_be_none = store().adopt_pages(&SLOTS, list);
    let _may_be_none = store().reload_page(page);
    let mut store = store();
    if store.restore_page(page).is_none() {
        return;
    }
    let known = all_keys(&store);
    let mut other = self::store();
    for (key, (version, expires_at_ms, size, pointer)) in &known {
        let pointer = pointer.expect("a restored key has a value location");
        other.put_pointer(slot_of(key), key, *size, *version, *expires_at_ms, pointer);
    }
    let mut pages = BTreeMap::new();
    let append = &mut |page: &[u8]| {
        let location = Location { segment: 1, offset: pages.len() as u32, size: page.len() as u32 };
        pages.insert(location.offset, page.to_vec());
        Ok(location)
    };
    other.write_pages(&SLOTS, 0, append).expect("appending a page cannot fail");
    let mut again = self::store();
    let wanted = again.adopt_pages(&SLOTS, &other.page_list(&SLOTS)).expect("the page is valid");
    for page in wanted {
        again.restore_page(&pages[&page.offset]).expect("the page is valid");
    }
    assert_eq!(all_keys(&again), known);
});

fn slot_of(key: &[u8]) -> u16 {
    key.len() as u16
}

fn store() -> Store {
    let mut store = Store::new(StoreOptions {
        tier: Tier::BackedByLog,
        memory_bytes_max: 1 << 40,
        eviction: Eviction::S3Fifo,
        slot_of,
    });
    store.track_changes(&[SLOTS]);
    store
}

/// Returns every key with its version, expiry, size and value location.
fn all_keys(store: &Store) -> BTreeMap<Vec<u8>, (u64, u64, u32, Option<(Location, u32)>)> {
    let keys = SLOTS.flat_map(|slot| store.keys_in(slot).map(move |key| (slot, key)));
    let keys = keys.map(|(slot, (key, found))| {
        let pointer = store.value_pointer(slot, key);
        (key.to_vec(), (found.version, found.expires_at_ms, found.size, pointer))
    });
    keys.collect()
}
