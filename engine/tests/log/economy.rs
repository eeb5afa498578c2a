//! What keeping values costs in bytes written, by counting them, and what it must cost.

use crate::model::Random;
use crate::model::upkeep::{SLOT_COUNT, Upkeep};

const VALUE_SIZE: usize = 1024;
/// Writes that share a flush, as they do on a node that has something to do.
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

/// Puts values of 1 KiB into a log until it is 80 % full. Then, round after round, overwrites them once and a half as
/// often, and counts every byte that the engine writes into segments meanwhile: headers, padding, what is moved, and
/// checkpoints. Returns that for each byte put, in the last round: the first one lives off the room that was empty.
fn write_amplification(key_count: usize, segment_size: u64, round_count: u32) -> f64 {
    let live = key_count as u64 * (VALUE_SIZE as u64 + 32);
    let log_size_max = (live * 10 / 8).next_multiple_of(segment_size);
    let mut keys = Upkeep::new(segment_size, log_size_max, false, scattered_slot);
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
        let all = log + after.aside_bytes - before.aside_bytes;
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

fn put_all(keys: &mut Upkeep, numbers: impl Iterator<Item = u32>) {
    for (count, key) in (1_u64..).zip(numbers) {
        assert!(keys.put(&key.to_le_bytes(), VALUE_SIZE), "there is room: {}", keys.state());
        if count.is_multiple_of(GROUP_SIZE) {
            keys.rest();
        }
    }
}

/// Groups of keys that are written about equally often: how many, and what part of all writes goes to each.
fn groups(key_count: usize) -> Vec<(f64, f64)> {
    let (mut groups, mut start) = (Vec::new(), 0);
    while start < key_count {
        let end = key_count.min(start + 1 + start / 20);
        let rank = (start + 1 + end) as f64 / 2.0;
        groups.push(((end - start) as f64, rank.powf(-0.99)));
        start = end;
    }
    let sum: f64 = groups.iter().map(|(count, weight)| count * weight).sum();
    groups.into_iter().map(|(count, weight)| (count, weight / sum)).collect()
}

/// Where `grow` comes to `wanted`, from 0 on.
fn solve(wanted: f64, end: f64, grow: impl Fn(f64) -> f64) -> f64 {
    let halve = |(low, high): (f64, f64), _| {
        let middle = (low + high) / 2.0;
        if grow(middle) < wanted { (middle, high) } else { (low, middle) }
    };
    (0..60).fold((0.0, end), halve).1
}

/// What is written aside at least for each value put, if the room that is left beside the log's own lane is shared
/// out in the best way: each key lies among keys that are written as often.
///
/// After x of its mean lifetimes a value is dead with probability d = 1 - e^-x; moved then, again and again, it
/// takes x / d of room and 1 / d writes for each of its own. Where another value's room saves `price` writes,
/// the sum is least at e^x - 1 - x = rate / price. The first `lane` values lie in order of arrival.
fn moved_at_least(groups: &[(f64, f64)], room: f64, lane: f64) -> f64 {
    let sums = |price: f64| {
        groups.iter().fold((lane, 0.0), |(taken, written), (count, rate)| {
            let x = solve(rate / price, 60.0, |x| x.exp_m1() - x);
            let weight = count * (-rate * lane).exp() / -(-x).exp_m1();
            (taken + weight * x, written + weight * rate)
        })
    };
    let exponent = solve(-room, 35.0, |exponent| -sums((exponent - 35.0).exp()).0);
    sums((exponent - 35.0).exp()).1
}

/// Goal: know what is possible in a log that is 80 % full, without segments, headers and checkpoints. Where all that is
/// new goes into one lane, as one flush for everybody wants it, 1.5 is not, with any number of keys that a node can have.
/// With very many keys it would be for who knew each key's rate, and had a lane for each.
#[test]
fn a_write_amplification_of_one_and_a_half_is_out_of_reach() {
    let least = [80_000, 10_000_000, 1_000_000_000].map(|key_count| {
        let (groups, room) = (groups(key_count), key_count as f64 / 0.8);
        let apart = moved_at_least(&groups, room, 0.0);
        let lanes = (1..=12).map(|percent| room / 100.0 * f64::from(percent));
        let one_lane = lanes.map(|lane| 1.0 + moved_at_least(&groups, room, lane));
        let one_lane = one_lane.fold(f64::INFINITY, f64::min);
        println!("{key_count} keys: apart from the first write on {apart:.3}, behind one lane {one_lane:.3}");
        [apart, one_lane]
    });
    let known = [1.52, 1.90, 1.38, 1.71, 1.30, 1.59];
    assert!(
        least.as_flattened().iter().zip(known).all(|(least, known)| (least - known).abs() < 0.01)
    );
}

/// What is written at least for each value put, by who knows of a value only how old it is: with any number of lanes.
///
/// A value is moved at the ages that make its writes, and its room at `price`, least; they are found from the greatest age
/// backwards. Any price gives a bound, once the `room` that there is has been taken off. Ages are in writes for each key,
/// room in values for each key.
fn written_by_age_at_least(groups: &[(f64, f64)], room: f64) -> f64 {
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
        costs[0] - price * room
    };
    (10..=25).map(|fifths| bound(f64::from(fifths) / 5.0)).fold(0.0, f64::max)
}

/// Goal: know what lanes by age or by generation can give, and what is left of the best bound where pages, padding and
/// the segments that are held back take a twentieth of the log.
#[test]
fn neither_ages_nor_rates_bring_one_and_a_half_within_reach() {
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

/// Goal: know the write amplification in logs that are 80 % full, under Zipf 0.99. What bounds it is in
/// `docs/decisions/0023-many-segments-before-many-lanes.md`.
#[test]
#[ignore = "takes a minute or more; run it to measure"]
fn write_amplification_in_a_log_that_is_80_percent_full_is_known() {
    let logs = [(80_000, 512, 3.25), (80_000, 256, 3.0), (160_000, 256, 2.8)];
    let found = logs.map(|(key_count, kib, _)| write_amplification(key_count, kib * 1024, 4));
    assert!(found.iter().zip(logs).all(|(found, (.., known))| *found <= known), "{found:?}");
}

/// Goal: moves leave room to write the index anew. Method: in a log of so many segments each cycle wants to gain more
/// than it has room to move for; if it takes all of that, deltas pile up, and each round costs more than the last.
#[test]
fn deltas_do_not_fill_a_log_of_many_segments() {
    let amplification = write_amplification(40_000, 128 * 1024, 2);
    assert!(amplification <= 4.0, "{amplification}");
}

/// Goal: what is no room is not taken for garbage for ever. Method: of values of 90 kB two go into a segment, and
/// almost a third of it stays empty, in a log with plenty of room; then half of them are deleted.
#[test]
fn a_log_of_large_values_comes_to_rest() {
    let mut keys = Upkeep::new(256 * 1024, 100 * 256 * 1024, false, scattered_slot);
    for key in 0..80_u32 {
        assert!(keys.put(&key.to_le_bytes(), 90_000), "{}", keys.state());
    }
    (0..4).for_each(|_| keys.rest());
    let moved = keys.moved;
    (0..20).for_each(|_| keys.rest());
    assert_eq!(keys.moved, moved, "{}", keys.state());
    for key in 0..40_u32 {
        assert!(keys.delete(&key.to_le_bytes()), "{}", keys.state());
    }
    let full = keys.engine.room();
    (0..4).for_each(|_| keys.rest());
    assert!(full + 2_000_000 < keys.engine.room(), "{}", keys.state());
}
