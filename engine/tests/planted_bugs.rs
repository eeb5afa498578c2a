//! Verifies that some check detects every planted bug. A planted bug affects the whole process, so
//! this is a separate binary with a single test.

#[allow(dead_code, reason = "this test runs only the checks in `CHECKS`")]
#[path = "engine/flash/check.rs"]
mod flash;
#[path = "engine/memory/check.rs"]
mod memory;
#[allow(dead_code, reason = "this test skips the slowest checks")]
#[path = "engine/model/mod.rs"]
mod model;

use std::panic::catch_unwind;
use std::sync::mpsc;
use std::thread;
use std::time::Duration;

use evenkeel_engine::bugs::{Bug, plant};
use model::{Encoding, at_rest, damage, endurance, full_disk, high_water, kv, power};

type Check = fn(u64) -> Result<(), String>;

/// Timeout for one check, which normally takes a second or two.
const TIMEOUT: Duration = Duration::from_secs(120);

const CHECKS: &[(&str, Check)] = &[
    ("misdirected blocks", |seed| damage::check_misdirected(Encoding::of(seed), seed)),
    ("failing operations", |seed| damage::check_every_failure(Encoding::of(seed), seed).map(drop)),
    ("power losses", |seed| power::check_every_power_loss(Encoding::of(seed), seed).map(drop)),
    ("repeated power loss", |seed| power::check_runs(Encoding::of(seed), seed)),
    ("compaction", |seed| kv::check_compaction(Encoding::of(seed), seed).map(drop)),
    ("random damage", |seed| damage::check_random_damage(Encoding::of(seed), seed).map(drop)),
    ("high-water mark", |seed| high_water::check_zeroed_ranges(Encoding::of(seed), seed)),
    ("key streams", at_rest::check_key_streams),
    ("copied directories", at_rest::check_copies),
    ("forged records", at_rest::check_forgery),
    ("key rotation", |seed| at_rest::check_rotation(seed).map(drop)),
    ("compressed live bytes", at_rest::check_compressed_live_bytes),
    ("scrubbing", |seed| kv::scrub::check_scrub(Encoding::of(seed), seed).map(drop)),
    ("spilled keys", |seed| kv::spill::check_spill(Encoding::of(seed), seed).map(drop)),
    ("full log", check_full_log),
    ("full disk", |seed| full_disk::check_full_disk(Encoding::of(seed), seed)),
];

/// The bugs that need several seeds, each with the check to try first.
const FIRST_CHECKS: &[(&str, &str)] = &[
    ("compressed-counts-whole", "full log"),
    ("data-key-outlives-process", "copied directories"),
    ("room-not-granted", "full log"),
    ("victim-freed-early", "compaction"),
    ("wrong-tail-decision", "random damage"),
];

fn check_full_log(seed: u64) -> Result<(), String> {
    endurance::workloads()
        .nth(seed as usize % 4)
        .expect("there are at least four workloads")
        .run()
        .map(drop)
}

#[test]
fn every_planted_bug_is_found() {
    let checks: Vec<(&str, Check)> = [CHECKS, memory::CHECKS, flash::CHECKS].concat();
    for &(name, check) in &checks {
        check(1).unwrap_or_else(|error| panic!("{name} fails without a bug: {error}"));
    }
    for &bug in Bug::ALL {
        plant(Some(bug));
        // Run all checks for one seed before the next seed, so that a check that cannot detect the
        // bug does not run 40 times first.
        let rounds = (1..=40).flat_map(|seed| checks.iter().map(move |check| (seed, check)));
        let first =
            rounds.clone().filter(|(_, check)| FIRST_CHECKS.contains(&(bug.name(), check.0)));
        let found = first.chain(rounds).find_map(|(seed, &(name, check))| {
            let how = fails(check, seed)?;
            Some(format!("by {name}, seed {seed}{how}"))
        });
        plant(None);
        let found = found.unwrap_or_else(|| panic!("no check detects {}", bug.name()));
        println!("{} is found {found}", bug.name());
    }
}

/// Runs a check and returns a description if it fails, by an error, a panic (such as an assertion
/// in the engine) or a timeout.
fn fails(check: Check, seed: u64) -> Option<&'static str> {
    let (sender, receiver) = mpsc::channel();
    thread::spawn(move || {
        let result = catch_unwind(|| check(seed));
        sender.send(matches!(result, Ok(Ok(())))).ok();
    });
    match receiver.recv_timeout(TIMEOUT) {
        Ok(true) => None,
        Ok(false) => Some(""),
        Err(_) => Some(", by timeout"),
    }
}
