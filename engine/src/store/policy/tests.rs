use std::collections::VecDeque;

use proptest::prelude::*;

use super::shadow::Shadow;
use super::*;
use crate::store::{Store, StoreOptions, Tier};

/// A simple reference implementation of the published policies, for items of equal size.
struct Reference {
    rule: Rule,
    capacity: usize,
    /// (key, usage) pairs, oldest first.
    young: VecDeque<(u64, u8)>,
    main: VecDeque<(u64, u8)>,
    /// Evicted keys, newest first.
    ghost: Vec<u64>,
    remembered: usize,
    eviction_count: usize,
    is_full: bool,
    /// The key of every 256th eviction. A cache this small has space for one.
    distant: Option<u64>,
}

impl Reference {
    fn new(rule: Rule, capacity: usize) -> Reference {
        let (young, main, ghost) = Default::default();
        Reference {
            rule,
            capacity,
            young,
            main,
            ghost,
            remembered: 0,
            eviction_count: 0,
            is_full: false,
            distant: None,
        }
    }

    /// Returns whether the key was cached, and inserts it if not.
    fn lookup(&mut self, key: u64) -> bool {
        let mut items = self.young.iter_mut().chain(&mut self.main);
        if let Some((_, usage)) = items.find(|(other, _)| *other == key) {
            *usage = match self.rule {
                Rule::Fifo => 0,
                Rule::Lru | Rule::Lfu(_) => 1,
                Rule::S3Fifo(_) => 3.min(*usage + 1),
            };
            return true;
        }
        let young_max = self.capacity / 10;
        let to_young = match self.rule {
            Rule::S3Fifo(_) if self.ghost[..self.remembered].contains(&key) => false,
            Rule::S3Fifo(_) => self.is_full && self.distant != Some(key),
            _ => false,
        };
        if to_young { &mut self.young } else { &mut self.main }.push_back((key, 0));
        while self.capacity < self.young.len() + self.main.len() {
            self.is_full = true;
            if self.main.is_empty() || young_max < self.young.len() {
                self.leave_young();
            } else {
                let (key, usage) = self.main.pop_front().unwrap();
                if 0 < usage {
                    self.main.push_back((key, usage - 1));
                }
            }
        }
        false
    }

    fn leave_young(&mut self) {
        let len = self.young.len() + self.main.len();
        let (key, usage) = self.young.pop_front().unwrap();
        if 2 <= usage {
            self.main.push_back((key, 0));
        } else {
            self.ghost.insert(0, key);
            self.ghost.resize(32, u64::MAX);
            self.remembered = len;
            self.eviction_count += 1;
            if self.eviction_count.is_multiple_of(256) {
                self.distant = Some(key);
            }
        }
    }
}

/// Hashes a key.
fn spread(key: u64) -> u64 {
    crate::index::hash(&key.to_le_bytes())
}

fn any_keys() -> impl Strategy<Value = Vec<u64>> {
    // Some keys are hot, the others occasional.
    prop::collection::vec(prop_oneof![0_u64..8, 0_u64..60], 0..600)
}

proptest! {
    #[test]
    fn policies_match_the_reference_implementation(keys in any_keys(), capacity in 10_usize..31) {
        for rule in [Rule::Fifo, Rule::Lru, Rule::S3Fifo(10)] {
            let mut shadow = Shadow::new(rule, capacity as u64);
            let mut reference = Reference::new(rule, capacity);
            for (index, key) in keys.iter().enumerate() {
                let hit = shadow.lookup(spread(*key), Some(1));
                prop_assert_eq!(hit, reference.lookup(*key), "{:?}, request {}", rule, index);
            }
        }
    }

    #[test]
    fn a_use_changes_one_byte_up_to_a_limit(usage in any::<u8>()) {
        for rule in [Rule::Fifo, Rule::Lru, Rule::Lfu(20), Rule::S3Fifo(10)] {
            let once = rule.used(usage.min(S3_USAGE_MAX));
            prop_assert!(once <= S3_USAGE_MAX);
            prop_assert_eq!(rule.used(S3_USAGE_MAX), S3_USAGE_MAX);
        }
    }
}

#[test]
fn names_match_the_configuration_values() {
    let names: Vec<&str> = Eviction::ALL.iter().map(|eviction| eviction.name()).collect();
    assert_eq!(names, ["fifo", "lru", "lfu", "s3-fifo", "none", "auto"]);
}

/// Returns the hits of a real store with capacity for about `capacity` keys.
fn hits(eviction: Eviction, capacity: u64, keys: impl Iterator<Item = u64>) -> u64 {
    run_workload(eviction, capacity, keys).stats().hits
}

fn run_workload(eviction: Eviction, capacity: u64, keys: impl Iterator<Item = u64>) -> Store {
    let slot_of = |_: &[u8]| 0;
    let memory_bytes_max = capacity * 1024;
    let options = StoreOptions { tier: Tier::MemoryOnly, memory_bytes_max, eviction, slot_of };
    let mut store = Store::new(options);
    for key in keys {
        let key = key.to_le_bytes();
        if store.get(0, &key).is_none() {
            store.put(0, &key, &[0; 1000], 1, 0, None);
        }
    }
    store
}

/// Keys with power-law popularity, mixed with a scan of keys that are never requested again.
fn popular_keys_and_scans() -> impl Iterator<Item = u64> {
    let mut state = 1_u64;
    (0..200_000_u64).map(move |index| {
        state =
            state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        let uniform = (state >> 11) as f64 / (1_u64 << 53) as f64;
        match index % 4 {
            0 => 1_000_000 + index,
            _ => (20_000.0_f64.powf(uniform)) as u64,
        }
    })
}

/// Keys that are each requested a few times in a short period, so only recency predicts hits.
fn passing_keys() -> impl Iterator<Item = u64> {
    let mut state = 1_u64;
    (0..200_000_u64).map(move |index| {
        state =
            state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        index / 3 + (state >> 33) % 700
    })
}

#[test]
fn s3_fifo_and_lfu_resist_scans() {
    let keys = popular_keys_and_scans;
    let of = |eviction| hits(eviction, 1000, keys());
    let fifo = of(Eviction::Fifo);
    let lru = of(Eviction::Lru);
    for (name, hits) in [("s3-fifo", of(Eviction::S3Fifo)), ("lfu", of(Eviction::Lfu))] {
        assert!(fifo + 6000 < hits && lru + 3000 < hits, "{name}: {hits}, {fifo}, {lru}");
    }
}

/// On two workloads with different best policies, `auto` is within two percentage points of the
/// best hit ratio.
#[test]
fn auto_is_about_as_good_as_the_best() {
    let workloads: [(&str, Vec<u64>); 2] = [
        ("popular keys", popular_keys_and_scans().collect()),
        ("passing keys", passing_keys().collect()),
    ];
    let mut winners = Vec::new();
    for (name, keys) in workloads {
        let of = |eviction| hits(eviction, 1000, keys.iter().copied());
        let fixed = [Eviction::Fifo, Eviction::Lru, Eviction::Lfu, Eviction::S3Fifo];
        let (best, winner) =
            fixed.map(|eviction| (of(eviction), eviction)).into_iter().max().unwrap();
        let auto = of(Eviction::Auto);
        assert!(best <= auto + keys.len() as u64 / 50, "{name}: {auto}, {winner:?} {best}");
        winners.push(winner);
    }
    assert!(winners[0] != winners[1], "{winners:?}: the workloads must differ");
    assert_eq!(run_workload(Eviction::Auto, 1000, passing_keys()).eviction_now(), Eviction::Lru);
}

#[test]
fn young_is_examined_once_it_exceeds_its_share() {
    let next = |young| Policy::of(Eviction::Lfu).next(QueueSizes { young, main: 1 }, 1_050);
    assert_eq!([210, 211].map(next), [Queue::Main, Queue::Young]);
}

#[test]
fn lfu_keeps_the_more_frequent_of_candidate_and_rival() {
    let candidate = spread(1);
    let rival = spread(2);
    let decision = |count| {
        let mut policy = Policy::of(Eviction::Lfu);
        policy.admit(candidate, 100);
        (0..count).for_each(|_| policy.record_access(candidate));
        (0..3).for_each(|_| policy.record_access(rival));
        policy.examine(Queue::Young, 0, candidate, Some(rival), 100)
    };
    assert_eq!([3, 4].map(decision), [Decision::Evict, Decision::Reinsert(Queue::Main, 0)]);
}

/// A cache for about 1,000 keys.
struct Cache(Store);

impl Cache {
    fn new(eviction: Eviction) -> Cache {
        Cache(run_workload(eviction, 1000, std::iter::empty()))
    }

    fn write(&mut self, keys: std::ops::Range<u64>) {
        keys.for_each(|key| self.0.put(0, &key.to_le_bytes(), &[0; 1000], 1, 0, None));
    }

    fn read(&mut self, keys: std::ops::Range<u64>) -> usize {
        keys.filter(|key| self.0.get(0, &key.to_le_bytes()).is_some()).count()
    }

    /// Writes each key once, and reads it `delay` writes later. Returns the number of hits.
    fn run_sessions(&mut self, keys: std::ops::Range<u64>, delay: u64) -> usize {
        let run = |key: u64| {
            self.write(key + delay..key + delay + 1);
            self.read(key..key + 1)
        };
        keys.map(run).sum()
    }
}

#[test]
fn keys_that_were_never_read_do_not_outlive_newer_ones() {
    for eviction in [Eviction::S3Fifo, Eviction::Auto, Eviction::Lfu] {
        let mut cache = Cache::new(eviction);
        cache.write(0..1300);
        if eviction != Eviction::Lfu {
            cache.write(0..1300); // A key that returns without a miss has not been read either.
        }
        cache.write(10_000..10_900);
        assert_eq!(cache.read(10_000..10_900), 900, "{eviction:?}");
    }
}

#[test]
fn sessions_displace_keys_that_are_no_longer_read_but_not_those_that_are() {
    for eviction in [Eviction::S3Fifo, Eviction::Auto] {
        let mut cache = Cache::new(eviction);
        for key in 0..1300 {
            cache.write(key..key + 1);
            (0..3).for_each(|_| _ = cache.read(key..key + 1));
        }
        for round in 0..30 {
            assert_eq!(cache.read(1200..1300), 100, "{eviction:?}, round {round}");
            let first = 10_000 + 100 * round;
            let hits = cache.run_sessions(first..first + 100, 400);
            assert!(round < 20 || 95 <= hits, "{eviction:?}, round {round}: {hits}");
        }
    }
}

#[test]
fn repeated_misses_of_one_key_evict_nothing_from_main() {
    let mut cache = Cache::new(Eviction::S3Fifo);
    cache.write(0..200);
    (0..2).for_each(|_| _ = cache.read(0..200));
    cache.write(1000..2000);
    for key in 2000..2400 {
        assert_eq!(cache.read(1100..1101), 0);
        cache.write(key..key + 1);
    }
    assert!(199 <= cache.read(0..200));
}

#[test]
fn s3_fifo_keeps_a_part_of_a_loop_over_four_times_its_size() {
    let keys = (0..100).flat_map(|_| 0..801);
    assert!(5_000 < hits(Eviction::S3Fifo, 200, keys));
}

#[test]
fn a_loop_has_hits_from_its_second_pass_on() {
    for eviction in [Eviction::S3Fifo, Eviction::Auto] {
        let hit_count = hits(eviction, 1000, (0..6).flat_map(|_| 0..4000));
        assert!(5 * 800 < hit_count, "{eviction:?}: {hit_count}");
    }
}

/// A shadow cache that stored the sessions that it missed would fill Main with them, and lose to `lru`.
#[test]
fn auto_keeps_its_policy_for_sessions() {
    let mut cache = Cache(run_workload(Eviction::Auto, 10_000, std::iter::empty()));
    for key in 0..20_000 {
        cache.write(key..key + 1);
        (0..3).for_each(|_| _ = cache.read(key..key + 1));
    }

    cache.write(100_000..105_000);
    let hit_count = cache.run_sessions(100_000..200_000, 5000);
    assert!(93_000 < hit_count, "{hit_count}");
}
