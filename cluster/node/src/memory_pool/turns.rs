//! Makes several stores evict as one store with all their items would. It is pure.
//!
//! The queues Young of all stores act as one queue, and so do their queues Main: the store with the oldest first item
//! has its turn, until that of another store is older. As in one store, Main is spared while Young has more than its
//! share, except that each miss of an evicted key has one item of Main examined.

use evenkeel_engine::store::{Order, Turn, Usage};

/// A turn also takes the items that are younger than the next store's by one part in this many of their age.
/// Otherwise busy stores would change turns after every item.
const TOLERANCE_PARTS: u64 = 64;
const EXPIRY_TOLERANCE_MS: u64 = 100;

/// The time of a store's first item in an order, and the store's index.
type Offer = (u64, usize, Order);

/// Returns the index of the store whose turn it is, or `None` if none has an item.
pub(super) fn next_turn(stores: &[&Usage], now_us: u64) -> Option<(usize, Turn)> {
    let expiring = offers(stores, Order::Expiry, |_| true);
    if expiring.len() == stores.len() {
        return first_turn(expiring, |next_ms| next_ms.saturating_add(EXPIRY_TOLERANCE_MS));
    }

    let with_tolerance = |next_us: u64| next_us + now_us.saturating_sub(next_us) / TOLERANCE_PARTS;
    let miss_count = stores.iter().map(|it| it.open_miss_count).sum();
    if miss_count != 0
        && let Some((index, turn)) =
            first_turn(offers(stores, Order::Main, has_young), with_tolerance)
    {
        return Some((index, Turn { miss_count: Some(miss_count), ..turn }));
    }

    let young_bytes: u64 = stores.iter().map(|it| it.young_bytes).sum();
    let young_excess = young_bytes.saturating_sub(stores.iter().map(|it| it.young_bytes_max).sum());
    let mut all = offers(stores, Order::Young, |_| true);
    let young_age_us = all.iter().map(|offer| now_us.saturating_sub(offer.0)).max().unwrap_or(0);

    // A store is idle if new items that could fill all the memory have arrived since its last use.
    let evictable_bytes: u64 = stores.iter().map(|it| it.evictable_bytes).sum();
    let idle_us = young_age_us.saturating_mul(evictable_bytes / young_bytes.max(1));
    let is_idle = |store: &Usage| idle_us < now_us.saturating_sub(store.accessed_us);
    all.extend(offers(stores, Order::Main, |it| {
        young_excess == 0 || !has_young(it) || is_idle(it)
    }));

    let (index, turn) = first_turn(all, with_tolerance)?;
    let young_bytes_min = match young_excess {
        0 => 0,
        excess => stores[index].young_bytes.saturating_sub(excess),
    };
    Some((index, Turn { young_bytes_min, ..turn }))
}

/// Returns whether the store's policy puts new items into Young.
fn has_young(store: &Usage) -> bool {
    store.young_bytes_max != 0
}

fn offers(stores: &[&Usage], order: Order, is_included: impl Fn(&Usage) -> bool) -> Vec<Offer> {
    let included = stores.iter().enumerate().filter(|(_, store)| is_included(store));
    included
        .filter_map(|(index, store)| Some((store.first_times[order as usize]?, index, order)))
        .collect()
}

/// Returns the turn of the earliest offer. `last_time` derives its end from the time of the next one.
fn first_turn(mut offers: Vec<Offer>, last_time: impl Fn(u64) -> u64) -> Option<(usize, Turn)> {
    offers.sort_unstable();
    let &(_, index, order) = offers.first()?;
    let last_time = offers.get(1).map_or(u64::MAX, |next| last_time(next.0));
    Some((index, Turn { order, last_time, young_bytes_min: 0, miss_count: None }))
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: u64 = 10_000;

    fn lru(main_us: u64) -> Usage {
        let first_times = [None, Some(main_us), None];
        Usage { evictable_bytes: 1_000, accessed_us: NOW, first_times, ..Usage::default() }
    }

    fn s3_fifo(young_bytes: u64, young_us: u64, main_us: u64) -> Usage {
        let first_times = [Some(young_us), Some(main_us), None];
        Usage { young_bytes, young_bytes_max: 100, first_times, ..lru(0) }
    }

    fn turn(stores: [Usage; 2]) -> (usize, Order, u64) {
        let (index, turn) = next_turn(&stores.each_ref(), NOW).unwrap();
        (index, turn.order, turn.last_time)
    }

    #[test]
    fn the_store_with_the_oldest_item_evicts_until_another_has_an_older_one() {
        assert_eq!(turn([lru(3_600), lru(100)]), (1, Order::Main, 3_700));
        assert_eq!(turn([s3_fifo(500, 3_600, 0), lru(100)]), (1, Order::Main, 3_700));
    }

    #[test]
    fn main_is_spared_while_all_young_queues_together_exceed_their_share() {
        let other = s3_fifo(10, 9_360, 100);
        assert_eq!(turn([s3_fifo(190, 9_000, 3_600), other]), (1, Order::Main, 3_700));
        assert_eq!(turn([s3_fifo(191, 9_000, 3_600), other]), (0, Order::Young, 9_370));
    }

    #[test]
    fn misses_and_long_disuse_end_that() {
        let busy = s3_fifo(500, 9_000, 3_600);
        let other = s3_fifo(0, 9_360, 100);
        assert_eq!(turn([Usage { open_miss_count: 1, ..busy }, other]), (1, Order::Main, 3_700));
        assert_eq!(turn([busy, Usage { accessed_us: 6_000, ..other }]).0, 0);
        assert_eq!(turn([busy, Usage { accessed_us: 5_999, ..other }]).0, 1);
    }

    #[test]
    fn stores_that_evict_by_expiry_compare_expiry_times() {
        let by_ttl =
            |main_us, at_ms| Usage { first_times: [None, Some(main_us), Some(at_ms)], ..lru(0) };
        assert_eq!(turn([by_ttl(100, 900), by_ttl(3_600, 700)]), (1, Order::Expiry, 1_000));
        assert_eq!(turn([by_ttl(100, 900), lru(3_600)]), (0, Order::Main, 3_700));
    }
}
