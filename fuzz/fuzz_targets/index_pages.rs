//! Pages of the index, perhaps another release's: reading them must not panic, and the keys that are understood
//! are there again when they are written and read once more.
#![no_main]

use std::collections::BTreeMap;
use std::ops::Range;

use evenkeel_engine::Location;
use evenkeel_engine::store::{Eviction, SLOT_COUNT, Store, StoreOptions, Tier};
use libfuzzer_sys::fuzz_target;

const SLOTS: Range<u16> = 0..SLOT_COUNT;

// The input is a list of pages, after its length, and then a page.
fuzz_target!(|input: &[u8]| {
    let Some((&list_size, rest)) = input.split_first() else { return };
    let Some((list, page)) = rest.split_at_checked(list_size.into()) else { return };
    let _may_be_none = store().adopt_pages(&SLOTS, list);
    let _may_be_none = store().unshelve_page(page);
    let mut store = store();
    if store.restore_page(page).is_none() {
        return;
    }
    let known = everything(&store);
    let mut other = self::store();
    for (key, (version, expires_at_ms, size, home)) in &known {
        let home = home.expect("a page says where values lie");
        other.put_away(slot_of(key), key, *size, *version, *expires_at_ms, home);
    }
    let mut pages = BTreeMap::new();
    let append = &mut |page: &[u8]| {
        let location = Location { segment: 1, offset: pages.len() as u32, size: page.len() as u32 };
        pages.insert(location.offset, page.to_vec());
        Ok(location)
    };
    other.write_pages(&SLOTS, 0, append).expect("nothing refuses a page");
    let mut again = self::store();
    let wanted = again.adopt_pages(&SLOTS, &other.page_list(&SLOTS)).expect("written just now");
    for page in wanted {
        again.restore_page(&pages[&page.offset]).expect("written just now");
    }
    assert_eq!(everything(&again), known);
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

/// Each key with its version, deadline and size, and where its value lies.
fn everything(store: &Store) -> BTreeMap<Vec<u8>, (u64, u64, u32, Option<(Location, u32)>)> {
    let keys = SLOTS.flat_map(|slot| store.keys_in(slot).map(move |key| (slot, key)));
    let keys = keys.map(|(slot, (key, found))| {
        let home = store.home(slot, key);
        (key.to_vec(), (found.version, found.expires_at_ms, found.size, home))
    });
    keys.collect()
}
