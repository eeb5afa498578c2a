//! Random and exhaustive power loss and corruption tests. The checks are documented in `model`.

use evenkeel_engine::Engine;
use evenkeel_engine::disk::Area;

use crate::model::damage::{self, check_recovery, intact_log, lenient};
use crate::model::{Encoding, Random, Replayed, at_rest, drive, full_disk, high_water, kv, power};

fn seeds(count: u64, check: impl Fn(Encoding, u64) -> Result<(), String>) {
    for seed in 1..=count {
        check(Encoding::of(seed), seed).unwrap_or_else(|error| panic!("{error}"));
    }
}

/// Like `seeds`, for a check that returns its number of fault points. Returns their sum.
fn points(count: u64, check: impl Fn(Encoding, u64) -> Result<u64, String>) -> u64 {
    (1..=count)
        .map(|seed| check(Encoding::of(seed), seed).unwrap_or_else(|error| panic!("{error}")))
        .sum()
}

#[test]
fn a_power_loss_at_any_sector_loses_nothing_acknowledged() {
    let losses = points(4, power::check_every_power_loss);
    assert!(5_000 < losses, "only {losses} power losses were tested");
}

#[test]
fn a_log_survives_repeated_power_loss() {
    seeds(100, power::check_runs);
}

#[test]
#[ignore = "ci"]
fn compaction_survives_repeated_power_loss() {
    let mut checkpoints = 0;
    let mut recycled = 0;
    let mut compressed = 0;
    for seed in 1..=32 {
        let work = kv::check_compaction(Encoding::of(seed), seed);
        let work = work.unwrap_or_else(|error| panic!("{error}"));
        compressed += work.compressed;
        checkpoints += work.checkpoints;
        recycled += work.recycled;
    }
    assert!(1_000 < checkpoints && 1_000 < recycled, "{checkpoints} {recycled}");
    assert!(1_000 < compressed, "only {compressed} values were compressed");
}

#[test]
fn crashes_on_a_full_log_leave_headroom_for_compaction() {
    for crashes in [1, 3, 20] {
        let checked = kv::KvModel::check_crashes_on_a_full_log(Encoding::of(2 * crashes), crashes);
        checked.unwrap_or_else(|error| panic!("{crashes} crashes: {error}"));
    }
}

#[test]
#[ignore = "ci"]
fn compaction_survives_a_power_loss_at_any_sector() {
    for (seed, encoding) in [(1, Encoding::PLAIN), (3, Encoding::of(3))] {
        let work = kv::check_every_compaction_power_loss(encoding, seed);
        let work = work.unwrap_or_else(|error| panic!("{error}"));
        assert!(1_000 < work.points && 3 <= work.recycled && 2 < work.checkpoints, "{work:?}");
    }
}

#[test]
fn a_scrubbed_log_has_everything_after_a_restart() {
    let check = |seed| kv::scrub::check_scrub(Encoding::of(seed), seed);
    // The last seed produces a segment without headers, which the start of replay must skip.
    let seeds = (1..=128).chain([4_407]);
    let lost: u64 = seeds.map(|seed| check(seed).unwrap_or_else(|error| panic!("{error}"))).sum();
    assert!(200 < lost, "only {lost} values were lost and repaired");
}

#[test]
fn spilled_keys_are_reloaded() {
    let count = points(32, kv::spill::check_spill);
    assert!(2_000 < count, "only {count} keys were reloaded");
}

#[test]
fn an_intact_log_is_not_suspect() {
    for seed in 1..=16 {
        let work = kv::scrub::check_intact(Encoding::of(seed), seed);
        let work = work.unwrap_or_else(|error| panic!("{error}"));
        assert!(50 < work.points && 3 < work.recycled, "{work:?}");
        kv::scrub::check_overtaken(Encoding::of(seed), seed)
            .unwrap_or_else(|error| panic!("{error}"));
    }
}

#[test]
#[ignore = "ci"]
fn any_flipped_bit_is_harmless_or_reported() {
    for encoding in Encoding::ALL {
        // Every seventh bit covers each byte and each position within a byte.
        let (_, reported) = check_bits(encoding, 5, 7).unwrap_or_else(|error| panic!("{error}"));
        assert!(280 < reported, "only {reported} flipped bits were reported");
    }
}

#[test]
fn random_damage_is_reported_and_nothing_is_ever_wrong() {
    let mut reported = 0;
    for seed in 1..=600 {
        let found = damage::check_random_damage(Encoding::of(seed), seed);
        reported += found.unwrap_or_else(|error| panic!("{error}"));
    }
    assert!(300 < reported, "only {reported} ranges were reported");
}

#[test]
fn the_high_water_mark_hides_no_data() {
    seeds(60, high_water::check_zeroed_ranges);
}

#[test]
fn a_misdirected_block_is_not_read_as_another() {
    seeds(10, damage::check_misdirected);
}

#[test]
fn a_failed_write_or_flush_stops_the_engine_and_acknowledges_nothing() {
    assert!(100 < points(4, damage::check_every_failure));
}

#[test]
fn any_misdirected_block_is_harmless_or_reported() {
    assert!(400 < points(4, damage::check_every_misdirection));
}

#[test]
fn a_disk_that_fills_up_at_any_step_loses_nothing() {
    assert_eq!(points(4, full_disk::check_every_filling), 160);
}

#[test]
fn no_key_and_nonce_are_ever_used_twice() {
    seeds(40, |_, seed| at_rest::check_key_streams(seed));
}

#[test]
fn a_copied_directory_shares_no_key_stream_with_its_original() {
    seeds(40, |_, seed| at_rest::check_copies(seed));
}

#[test]
fn forged_records_on_an_encrypted_disk_are_rejected() {
    seeds(40, |_, seed| at_rest::check_forgery(seed));
}

#[test]
fn key_rotation_survives_a_power_loss_at_any_sector() {
    let check = |seed| at_rest::check_rotation(seed).unwrap_or_else(|error| panic!("{error}"));
    let losses: u64 = (1..=4).map(check).sum();
    assert!(100 < losses, "only {losses} power losses were tested");
}

#[test]
fn garbage_is_found_in_a_log_of_compressed_values() {
    seeds(4, |_, seed| at_rest::check_compressed_live_bytes(seed));
}

/// Flips every `step`th bit, one at a time, and checks that each flip is harmless or reported.
/// Returns the number of flips and the number reported.
fn check_bits(encoding: Encoding, seed: u64, step: usize) -> Result<(u64, u64), String> {
    let (disk, history) = intact_log(encoding, &mut Random::new(seed), 1, 3);
    let area = Area::Segment(1);
    let bytes = disk.bytes(area);
    let used = bytes.iter().rposition(|&byte| byte != 0).map_or(0, |last| last + 1);
    let mut reported = 0;
    for bit in (0..used * 8).step_by(step) {
        let flipped = bytes[bit / 8] ^ (1 << (bit % 8));
        disk.overwrite(area, bit / 8, &[flipped]);
        let mut replayed = Replayed::default();
        let copy = disk.power_cut(|_, _| true);
        let opened = drive(Engine::open(Box::new(copy), lenient(encoding), &mut replayed));
        let fail = |error: String| format!("{encoding:?}, seed {seed}, bit {bit} flipped: {error}");
        let (_, opened) = opened.expect("the disk has power").map_err(|e| fail(e.to_string()))?;
        check_recovery(&history, &opened, &replayed).map_err(fail)?;
        if replayed.0.len() < history.log.len() && opened.damaged.is_empty() {
            return Err(fail("records were lost silently".to_owned()));
        }
        reported += u64::from(!opened.damaged.is_empty());
        disk.overwrite(area, bit / 8, &[bytes[bit / 8]]);
    }
    Ok(((used * 8).div_ceil(step) as u64, reported))
}

/// Checks more than 100,000 fault points against the model. The other tests run a sample of them.
#[test]
#[ignore = "takes minutes; run it to count"]
fn manual_a_hundred_thousand_fault_points() {
    let compaction = |encoding, seed| {
        kv::check_every_compaction_power_loss(encoding, seed).map(|work| work.points)
    };
    let flips = |encoding, seed| check_bits(encoding, seed, 1).map(|(bits, _)| bits);
    let damage =
        |encoding, seed| damage::check_random_damage(encoding, seed).map(|ranges| ranges as u64);
    let kinds = [
        ("power losses", points(60, power::check_every_power_loss)),
        ("power losses in compaction", points(24, compaction)),
        ("power losses in key rotation", points(40, |_, seed| at_rest::check_rotation(seed))),
        ("flipped bits", points(8, flips)),
        ("misdirected blocks", points(100, damage::check_every_misdirection)),
        ("failed writes and flushes", points(200, damage::check_every_failure)),
        ("full disks", points(100, full_disk::check_every_filling)),
        ("damaged ranges reported", points(600, damage)),
        ("lost values repaired", points(2_000, kv::scrub::check_scrub)),
    ];
    println!("{kinds:#?}");
    let all: u64 = kinds.iter().map(|(_, count)| count).sum();
    assert!(100_000 <= all, "{all} points");
}
