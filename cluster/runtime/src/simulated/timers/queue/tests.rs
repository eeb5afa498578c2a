use std::collections::BTreeMap;

use super::*;
use crate::simulated::streams::{Purpose, Stream};

/// Compares the queue with a `BTreeMap` over 100,000 steps. Most timers are cancelled, like request
/// timeouts, and their table entries must be reused.
#[test]
fn timers_match_btree_map() {
    let mut timers = Queue::default();
    let mut model = BTreeMap::new();
    let mut random = Stream::new(1, Purpose::Workload, 0);
    let mut now_ns = 0;
    let mut count_max = 0;
    for number in 0..100_000 {
        let at_ns = now_ns + random.below(4 * HORIZON_NS);
        let id = timers.insert(at_ns, Action::Deliver { connection: number, side: 0 });
        model.insert(id, number);
        count_max = model.len().max(count_max);
        if random.chance(900_000) {
            let picked = random.below(model.len() as u64) as usize;
            let id = *model.keys().nth(picked).unwrap();
            assert_eq!(connection(timers.take(id)), model.remove(&id));
            assert!(timers.take(id).is_none(), "a timer is cancelled only once");
        }
        now_ns += random.below(HORIZON_NS / 2_000);
        while let Some(entry) = model.first_entry().filter(|entry| entry.key().at_ns() <= now_ns) {
            assert_eq!(connection(timers.pop_due(now_ns)), Some(entry.remove()));
        }
        assert!(timers.pop_due(now_ns).is_none());
        assert_eq!(timers.next_ns(), model.keys().next().map(|id| id.at_ns()));
        assert_eq!(timers.ids.len(), count_max, "table entries are reused");
        assert!(timers.sorted.len() <= model.len(), "{}", timers.sorted.len());
    }
    assert!(10 * HORIZON_NS < now_ns, "the horizon has moved");
}

/// Distant timeouts stay unsorted even if one of them is added first, as the timer for the end of a
/// run is.
#[test]
fn distant_timers_stay_beyond_horizon() {
    let mut timers = Queue::default();
    timers.insert(60_000_000_000, Action::Deliver { connection: 0, side: 0 });
    assert!(timers.pop_due(100).is_none());
    timers.insert(1_000_000_000, Action::Deliver { connection: 1, side: 0 });
    assert_eq!(timers.next_ns(), Some(1_000_000_000));
    assert!(timers.sorted.is_empty());
}

fn connection(action: Option<Action>) -> Option<u64> {
    match action? {
        Action::Deliver { connection, .. } => Some(connection),
        Action::Wake(_) | Action::Run(_) => None,
    }
}
