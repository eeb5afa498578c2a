//! Random and exhaustive power cuts and damage; see `model` for goals and methods.

use evenkeel_engine::Engine;
use evenkeel_engine::disk::Area;

use crate::model::damage::{self, check_account, holes, sound_log};
use crate::model::{Dress, Random, Replayed, at_rest, drive, keep, power, reach, room};

fn seeds(count: u64, check: impl Fn(Dress, u64) -> Result<(), String>) {
    for seed in 1..=count {
        check(Dress::of(seed), seed).unwrap_or_else(|error| panic!("{error}"));
    }
}

/// The same for a check that says how many points it has been through; their sum.
fn points(count: u64, check: impl Fn(Dress, u64) -> Result<u64, String>) -> u64 {
    (1..=count)
        .map(|seed| check(Dress::of(seed), seed).unwrap_or_else(|error| panic!("{error}")))
        .sum()
}

#[test]
fn a_power_cut_at_any_sector_loses_nothing_acknowledged() {
    let cuts = points(4, power::check_every_cut);
    assert!(5_000 < cuts, "the workload leaves something to tear, not {cuts} cuts");
}

#[test]
fn a_log_survives_life_after_life() {
    seeds(100, power::check_lives);
}

#[test]
fn compaction_survives_life_after_life() {
    let (mut checkpoints, mut recycled, mut compressed) = (0, 0, 0);
    for seed in 1..=32 {
        let work = keep::check_compaction(Dress::of(seed), seed);
        let work = work.unwrap_or_else(|error| panic!("{error}"));
        compressed += work.compressed;
        checkpoints += work.checkpoints;
        recycled += work.recycled;
    }
    assert!(1_000 < checkpoints && 1_000 < recycled, "{checkpoints} {recycled}");
    assert!(1_000 < compressed, "half of the values can be compressed, not {compressed}");
}

#[test]
fn crashes_on_a_full_log_leave_room_to_give_space_back() {
    for crashes in [1, 3, 20] {
        let checked = keep::Keeper::check_crashes_on_a_full_log(Dress::of(2 * crashes), crashes);
        checked.unwrap_or_else(|error| panic!("{crashes} crashes: {error}"));
    }
}

#[test]
fn compaction_survives_a_power_cut_at_any_sector() {
    for (seed, dress) in [(1, Dress::PLAIN), (3, Dress::of(3))] {
        let work = keep::check_every_compaction_cut(dress, seed);
        let work = work.unwrap_or_else(|error| panic!("{error}"));
        assert!(1_000 < work.cuts && 3 <= work.recycled && 2 < work.checkpoints, "{work:?}");
    }
}

#[test]
fn a_scrubbed_log_has_everything_after_a_restart() {
    let check = |seed| keep::scrub::check_scrub(Dress::of(seed), seed);
    // The last one has a segment without headers that the start of replay must get behind.
    let seeds = (1..=128).chain([4_407]);
    let lost: u64 = seeds.map(|seed| check(seed).unwrap_or_else(|error| panic!("{error}"))).sum();
    assert!(200 < lost, "damage takes values, not {lost}");
}

#[test]
fn names_that_have_left_memory_come_back() {
    let count = points(32, keep::shelves::check_shelves);
    assert!(2_000 < count, "names leave, not {count}");
}

#[test]
fn a_sound_log_is_not_suspect() {
    for seed in 1..=16 {
        let work = keep::scrub::check_sound(Dress::of(seed), seed);
        let work = work.unwrap_or_else(|error| panic!("{error}"));
        assert!(50 < work.cuts && 3 < work.recycled, "{work:?}");
        keep::scrub::check_overtaken(Dress::of(seed), seed)
            .unwrap_or_else(|error| panic!("{error}"));
    }
}

#[test]
fn any_flipped_bit_is_harmless_or_reported() {
    for dress in Dress::ALL {
        let (_, reported) = check_every_bit(dress, 5).unwrap_or_else(|error| panic!("{error}"));
        assert!(2_000 < reported, "headers and records are reported, not {reported} bits");
    }
}

#[test]
fn random_damage_is_reported_and_nothing_is_ever_wrong() {
    let mut reported = 0;
    for seed in 1..=600 {
        let found = damage::check_random_damage(Dress::of(seed), seed);
        reported += found.unwrap_or_else(|error| panic!("{error}"));
    }
    assert!(300 < reported, "the damage hits something, not {reported} times");
}

#[test]
fn no_hole_hides_anything_beyond_the_reach() {
    seeds(60, reach::check_holes);
}

#[test]
fn a_misdirected_block_is_not_read_as_another() {
    seeds(10, damage::check_misdirected);
}

#[test]
fn a_failed_write_or_flush_ends_the_engine_and_vouches_for_nothing() {
    assert!(100 < points(4, damage::check_every_failure));
}

#[test]
fn any_misdirected_block_is_harmless_or_reported() {
    assert!(400 < points(4, damage::check_every_misdirection));
}

#[test]
fn a_disk_that_fills_up_at_any_step_loses_nothing() {
    assert_eq!(points(4, room::check_every_filling), 160);
}

#[test]
fn no_key_and_nonce_are_ever_used_twice() {
    seeds(40, |_, seed| at_rest::check_key_streams(seed));
}

#[test]
fn a_folder_that_was_copied_encrypts_nothing_as_its_original_does() {
    seeds(40, |_, seed| at_rest::check_copies(seed));
}

#[test]
fn what_somebody_else_put_on_an_encrypted_disk_is_not_read() {
    seeds(40, |_, seed| at_rest::check_forgery(seed));
}

#[test]
fn a_change_of_keys_survives_a_power_cut_at_any_sector() {
    let check = |seed| at_rest::check_rotation(seed).unwrap_or_else(|error| panic!("{error}"));
    let cuts: u64 = (1..=4).map(check).sum();
    assert!(100 < cuts, "there is something to tear, not {cuts} cuts");
}

#[test]
fn a_log_of_compressed_values_knows_its_garbage() {
    seeds(4, |_, seed| at_rest::check_room(seed));
}

/// Goal: any single flipped bit is either harmless or reported. Returns how many there are, and how many
/// were reported.
fn check_every_bit(dress: Dress, seed: u64) -> Result<(u64, u64), String> {
    let (disk, ledger) = sound_log(dress, &mut Random::new(seed), 1, 3);
    let area = Area::Segment(1);
    let bytes = disk.bytes(area);
    let used = bytes.iter().rposition(|&byte| byte != 0).map_or(0, |last| last + 1);
    let mut reported = 0;
    for bit in 0..used * 8 {
        let flipped = bytes[bit / 8] ^ (1 << (bit % 8));
        disk.overwrite(area, bit / 8, &[flipped]);
        let mut replayed = Replayed::default();
        let copy = disk.power_cut(|_, _| true);
        let opened = drive(Engine::open(Box::new(copy), holes(dress), &mut replayed));
        let fail = |error: String| format!("{dress:?}, seed {seed}, bit {bit} flipped: {error}");
        let (_, opened) = opened.expect("there is power").map_err(|e| fail(e.to_string()))?;
        check_account(&ledger, &opened, &replayed).map_err(fail)?;
        if replayed.0.len() < ledger.log.len() && opened.damaged.is_empty() {
            return Err(fail("records are gone".to_owned()));
        }
        reported += u64::from(!opened.damaged.is_empty());
        disk.overwrite(area, bit / 8, &[bytes[bit / 8]]);
    }
    Ok((used as u64 * 8, reported))
}

/// Goal: more than a hundred thousand points at which something goes wrong, each against the model. The
/// other tests take a sample of them at every change.
#[test]
#[ignore = "takes minutes; run it to count"]
fn a_hundred_thousand_fault_points() {
    let compaction =
        |dress, seed| keep::check_every_compaction_cut(dress, seed).map(|work| work.cuts);
    let flips = |dress, seed| check_every_bit(dress, seed).map(|(bits, _)| bits);
    let damage = |dress, seed| damage::check_random_damage(dress, seed).map(|ranges| ranges as u64);
    let kinds = [
        ("power cuts", points(60, power::check_every_cut)),
        ("in compaction", points(24, compaction)),
        ("while keys change", points(40, |_, seed| at_rest::check_rotation(seed))),
        ("flipped bits", points(8, flips)),
        ("misdirected blocks", points(100, damage::check_every_misdirection)),
        ("failed writes and flushes", points(200, damage::check_every_failure)),
        ("full disks", points(100, room::check_every_filling)),
        ("damaged ranges reported", points(600, damage)),
        ("lost values mended", points(2_000, keep::scrub::check_scrub)),
    ];
    println!("{kinds:#?}");
    let all: u64 = kinds.iter().map(|(_, count)| count).sum();
    assert!(100_000 <= all, "{all} points");
}
