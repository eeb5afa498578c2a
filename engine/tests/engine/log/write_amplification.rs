//! Write amplification: measured values and theoretical lower bounds.

use crate::model::Random;
use crate::model::managed_log::{ManagedLog, SLOT_COUNT};

const VALUE_SIZE: usize = 1024;
/// Number of writes that share a flush, as on a busy node.
const GROUP_SIZE: u64 = 61;

fn scattered_slot(key: &[u8]) -> u16 {
    let number = u32::from_le_bytes(*key.first_chunk().expect("keys are numbers"));
    (number.wrapping_mul(0x9e37_79b9) >> 22) as u16 % SLOT_COUNT
}

/// Draws ranks from a Zipf distribution by its cumulative weights.
struct Zipf(Vec<f64>);

impl Zipf {
    fn new(count: usize, exponent: f64) -> Zipf {
        let mut sum = 0.0;
        let weights = (1..=count).map(|rank| {
            sum += (rank as f64).powf(-exponent);
            sum
        });
        Zipf(weights.collect())
    }

    fn draw(&self, random: &mut Random) -> u32 {
        let sum = self.0.last().expect("there are keys");
        let at = (random.next() >> 11) as f64 / (1_u64 << 53) as f64 * sum;
        self.0.partition_point(|weight| *weight < at) as u32
    }
}

/// Fills a log to 80% with 1 KiB values. Each round then makes 1.5 overwrites per key and counts
/// all bytes written to segments, including headers, padding, copies and checkpoints. Returns the
/// bytes written per byte put in the last round, because the first round still uses the initially
/// empty space.
fn write_amplification(key_count: usize, segment_size: u64, round_count: u32) -> f64 {
    let live = key_count as u64 * (VALUE_SIZE as u64 + 32);
    let log_size_max = (live * 10 / 8).next_multiple_of(segment_size);
    let mut keys = ManagedLog::new(segment_size, log_size_max, false, scattered_slot);
    put_all(&mut keys, 0..key_count as u32);
    let zipf = Zipf::new(key_count, 0.99);
    let mut random = Random::new(1);
    let mut scattered: Vec<u32> = (0..key_count as u32).collect();
    for index in (1..key_count).rev() {
        scattered.swap(index, random.below(index as u64 + 1) as usize);
    }
    println!("{key_count} keys in {} segments", log_size_max / segment_size);
    let mut amplification = 0.0;
    for round in 1..=round_count {
        let before = keys.engine.status();
        (keys.written, keys.pages, keys.moved) = (0, 0, 0);
        let drawn = (0..key_count * 3 / 2).map(|_| scattered[zipf.draw(&mut random) as usize]);
        put_all(&mut keys, drawn);
        let after = keys.engine.status();
        let log = after.chunk_bytes - before.chunk_bytes;
        let all = log + after.cold_bytes - before.cold_bytes;
        let [log, moved, pages, all] =
            [log, keys.moved, keys.pages, all].map(|bytes| bytes as f64 / keys.written as f64);
        println!(
            "  round {round}: log {log:.3}, moved {moved:.3}, pages {pages:.3} in {} checkpoints: {all:.3}",
            after.checkpoints - before.checkpoints,
        );
        amplification = all;
    }
    amplification
}

fn put_all(keys: &mut ManagedLog, numbers: impl Iterator<Item = u32>) {
    for (count, key) in (1_u64..).zip(numbers) {
        assert!(keys.put(&key.to_le_bytes(), VALUE_SIZE), "the put is accepted: {}", keys.state());
        if count.is_multiple_of(GROUP_SIZE) {
            keys.maintain();
        }
    }
}

/// Groups keys by write rate. Returns each group's key count and each of its keys' share of all
/// writes.
fn groups(key_count: usize) -> Vec<(f64, f64)> {
    let mut groups = Vec::new();
    let mut start = 0;
    while start < key_count {
        let end = key_count.min(start + 1 + start / 20);
        let rank = (start + 1 + end) as f64 / 2.0;
        groups.push(((end - start) as f64, rank.powf(-0.99)));
        start = end;
    }
    let sum: f64 = groups.iter().map(|(count, weight)| count * weight).sum();
    groups.into_iter().map(|(count, weight)| (count, weight / sum)).collect()
}

/// Solves `grow(x) = wanted` for x in `0..end` by bisection.
fn solve(wanted: f64, end: f64, grow: impl Fn(f64) -> f64) -> f64 {
    let halve = |(low, high): (f64, f64), _| {
        let middle = (low + high) / 2.0;
        if grow(middle) < wanted { (middle, high) } else { (low, middle) }
    };
    (0..60).fold((0.0, end), halve).1
}

/// Returns a lower bound on the cold writes per value put, if the space outside the main stream is
/// divided optimally and each key is stored with keys of the same write rate.
///
/// After x mean lifetimes, a value is dead with probability d = 1 - e^-x. If it is copied at that
/// interval, it takes x / d units of space and 1 / d writes per put. If one more unit of space
/// saves `price` writes, the total is minimal at e^x - 1 - x = rate / price. The newest `main`
/// values are stored in arrival order.
fn moved_at_least(groups: &[(f64, f64)], space: f64, main: f64) -> f64 {
    let sums = |price: f64| {
        groups.iter().fold((main, 0.0), |(taken, written), (count, rate)| {
            let x = solve(rate / price, 60.0, |x| x.exp_m1() - x);
            let weight = count * (-rate * main).exp() / -(-x).exp_m1();
            (taken + weight * x, written + weight * rate)
        })
    };
    let exponent = solve(-space, 35.0, |exponent| -sums((exponent - 35.0).exp()).0);
    sums((exponent - 35.0).exp()).1
}

/// Computes the lower bound for a log that is 80% full, ignoring segments, headers and checkpoints.
/// With a single stream for new writes, which group commit requires, 1.5 is unreachable for any
/// realistic key count. It would need very many keys, known write rates and one stream per rate.
#[test]
fn a_write_amplification_of_one_and_a_half_is_unreachable() {
    let least = [80_000, 10_000_000, 1_000_000_000].map(|key_count| {
        let groups = groups(key_count);
        let space = key_count as f64 / 0.8;
        let separated = moved_at_least(&groups, space, 0.0);
        let main_sizes = (1..=12).map(|percent| space / 100.0 * f64::from(percent));
        let one_stream = main_sizes.map(|main| 1.0 + moved_at_least(&groups, space, main));
        let one_stream = one_stream.fold(f64::INFINITY, f64::min);
        println!("{key_count} keys: separated from the first write {separated:.3}, after one stream {one_stream:.3}");
        [separated, one_stream]
    });
    let known = [1.52, 1.90, 1.38, 1.71, 1.30, 1.59];
    assert!(
        least.as_flattened().iter().zip(known).all(|(least, known)| (least - known).abs() < 0.01)
    );
}

/// Returns a lower bound on the writes per value put for a policy that knows only the age of
/// values, with any number of streams.
///
/// A value is copied at the ages that minimize its writes plus its space at `price`, computed
/// backwards from the greatest age. Every price yields a bound once the available `space` is
/// subtracted. Ages are in writes per key, and space is in values per key.
fn written_by_age_at_least(groups: &[(f64, f64)], space: f64) -> f64 {
    let key_count: f64 = groups.iter().map(|(count, _)| count).sum();
    let next = |age: &f64| Some(age + (age * 0.03).clamp(0.001, 0.1)).filter(|age| *age < 250.0);
    let ages: Vec<f64> = std::iter::successors(Some(0.0), next).collect();
    let alive_at = |age: &f64| {
        groups.iter().map(|(count, rate)| count * rate * (-rate * key_count * age).exp()).sum()
    };
    let alive: Vec<f64> = ages.iter().map(alive_at).collect();
    let bound = |price: f64| {
        let mut costs = vec![0.0; ages.len()];
        for from in (0..ages.len() - 1).rev() {
            let cost =
                |to: usize| alive[from] * (1.0 + price * (ages[to] - ages[from])) + costs[to];
            costs[from] = (from + 1..ages.len().min(from + 200)).map(cost).fold(f64::MAX, f64::min);
        }
        costs[0] - price * space
    };
    (10..=25).map(|fifths| bound(f64::from(fifths) / 5.0)).fold(0.0, f64::max)
}

/// Computes the bound for streams separated by age, and the bound by write rate when pages, padding
/// and headroom take 5% of the log.
#[test]
fn separating_by_age_or_rate_does_not_reach_one_and_a_half() {
    let least = [80_000, 10_000_000, 30_000_000].map(|key_count| {
        let groups = groups(key_count);
        let by_age = written_by_age_at_least(&groups, 1.0 / 0.8);
        let by_rate = moved_at_least(&groups, key_count as f64 / 0.8 * 0.95, 0.0);
        println!("{key_count} keys: by age {by_age:.3}, by rate in 95 % of the log {by_rate:.3}");
        [by_age, by_rate]
    });
    let known = [2.11, 1.74, 1.90, 1.54, 1.86, 1.51];
    assert!(
        least.as_flattened().iter().zip(known).all(|(least, known)| (least - known).abs() < 0.01)
    );
}

/// Measures the write amplification of logs that are 80% full, under Zipf 0.99. See
/// docs/internals/benchmarks/storage.md.
#[test]
#[ignore = "takes a minute or more; run it to measure"]
fn manual_write_amplification_at_80_percent_full_is_within_known_values() {
    let logs = [(80_000, 512, 3.25), (80_000, 256, 3.0), (160_000, 256, 2.8)];
    let found = logs.map(|(key_count, kib, _)| write_amplification(key_count, kib * 1024, 4));
    assert!(found.iter().zip(logs).all(|(found, (.., known))| *found <= known), "{found:?}");
}

/// Copies must leave headroom for rewriting the index. In a log with this many segments, each cycle
/// wants to reclaim more than its headroom allows; if copies took all of it, deltas would
/// accumulate and each round would cost more.
#[test]
#[ignore = "ci"]
fn deltas_do_not_fill_a_log_of_many_segments() {
    let amplification = write_amplification(40_000, 128 * 1024, 2);
    assert!(amplification <= 4.0, "{amplification}");
}

/// Unused segment ends are not compacted forever. Two 90 kB values fit into a segment and leave
/// almost a third of it empty. Deleting half of the values then frees space.
#[test]
fn compaction_of_large_values_stops() {
    let mut keys = ManagedLog::new(256 * 1024, 100 * 256 * 1024, false, scattered_slot);
    for key in 0..80_u32 {
        assert!(keys.put(&key.to_le_bytes(), 90_000), "{}", keys.state());
    }
    (0..4).for_each(|_| keys.maintain());
    let moved = keys.moved;
    (0..20).for_each(|_| keys.maintain());
    assert_eq!(keys.moved, moved, "{}", keys.state());
    for key in 0..40_u32 {
        assert!(keys.delete(&key.to_le_bytes()), "{}", keys.state());
    }
    let full = keys.engine.free_space();
    (0..4).for_each(|_| keys.maintain());
    assert!(full + 2_000_000 < keys.engine.free_space(), "{}", keys.state());
}
