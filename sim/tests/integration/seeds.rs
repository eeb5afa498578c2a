//! Runs whole-cluster simulations under plain `cargo test`, each seed in its own process: the
//! main fault profiles, the scenario files, and a selection of planted bugs.

use std::process::Command;
use std::sync::Mutex;
use std::sync::atomic::{AtomicUsize, Ordering};

use crate::simulator::{simulator, value};

/// Runs `evenkeel-sim run` with these arguments. Returns whether it passed, and its output.
pub(crate) fn run(arguments: &[&str]) -> (bool, String) {
    let output = Command::new(simulator()).arg("run").args(arguments).output();
    let output = output.expect("the simulator can be started");
    let text = String::from_utf8_lossy(&output.stdout).into_owned();
    (output.status.success(), text + &String::from_utf8_lossy(&output.stderr))
}

/// Runs the seeds with their scenarios, one per core at a time. Returns the output of those that
/// failed.
fn all(seeds: Vec<(&str, &str)>) -> Vec<String> {
    let next = AtomicUsize::new(0);
    let failed = Mutex::new(Vec::new());
    let jobs = std::thread::available_parallelism().map_or(1, usize::from);
    std::thread::scope(|scope| {
        for _ in 0..jobs {
            scope.spawn(|| {
                while let Some((seed, scenario)) = seeds.get(next.fetch_add(1, Ordering::Relaxed)) {
                    let (is_ok, text) = run(&[seed, "--scenario", scenario]);
                    if !is_ok {
                        failed.lock().expect("no worker panics").push(text);
                    }
                }
            });
        }
    });
    failed.into_inner().expect("no worker panics")
}

/// These profiles have no scenario file.
#[test]
fn the_main_fault_profiles_pass_with_seed_1() {
    simulator();
    let profiles = [
        "swarm",
        "quiet",
        "partition",
        "leader-kill",
        "power-cut-all",
        "clock-jump",
        "disk-slow",
        "wipe-and-rejoin",
        "rot",
    ];
    let failed = all(profiles.map(|profile| ("1", profile)).to_vec());
    assert!(failed.is_empty(), "{}", failed.join("\n\n"));
}

#[test]
fn every_scenario_file_passes_with_seed_1() {
    simulator();
    let entries = std::fs::read_dir("scenarios").unwrap().map(|entry| entry.unwrap().path());
    let files = entries.filter(|path| path.extension().is_some_and(|ending| ending == "yaml"));
    let names: Vec<String> =
        files.map(|path| path.file_stem().unwrap().to_str().unwrap().to_owned()).collect();
    // That one takes minutes, so `.ci/run` runs it beside the tests.
    let failed = all(names
        .iter()
        .filter(|name| *name != "hundred-nodes")
        .map(|name| ("1", name.as_str()))
        .collect());
    assert!(failed.is_empty(), "{}", failed.join("\n\n"));
}

/// The canary falsifies one answer, which the history checker must report.
#[test]
fn the_canary_fails() {
    let (is_ok, text) = run(&["3", "--scenario", "quiet", "--planted", "canary"]);
    assert!(!is_ok, "{text}");
    let oracle = value(&text, "oracle");
    assert!(["linearizability", "durability"].contains(&oracle), "found by `{oracle}`: {text}");
    assert!(text.contains("cargo sim 3 --scenario quiet --planted canary"), "{text}");
}

/// Two processes, one with all logging enabled, produce the same event hash.
#[test]
fn a_seed_replays_event_by_event() {
    let (_, once) = run(&["2"]);
    let (_, again) = run(&["2", "--log"]);
    assert!(value(&once, "hash").len() == 64, "{once}");
    assert_eq!(value(&once, "hash"), value(&again, "hash"));
}

/// The bug acknowledges entries before they are flushed.
#[test]
fn a_planted_bug_is_found() {
    let found =
        (1..=5).any(|seed| !run(&[&seed.to_string(), "--planted", "core/accepted-before-flush"]).0);
    assert!(found);
}

/// Keys are so long that the index takes most of the log, and the bug reserves no space for
/// rewriting it. Depending on the seed, a node exits or stops accepting writes and blocks its
/// shards. Seed 1 of every scenario also runs without the bug.
#[test]
fn a_log_that_fills_up_is_detected() {
    let bug = ["--planted", "engine/room-not-granted"];
    let oracles = ["room", "service", "convergence"];
    let is_detected = ["1", "2", "3", "4"].into_iter().any(|seed| {
        let (is_ok, text) = run(&[seed, "--scenario", "long-keys", bug[0], bug[1]]);
        !is_ok && oracles.contains(&value(&text, "oracle"))
    });
    assert!(is_detected);
}

/// With the bug, leaders answer for shards that they do not lead. A kill in the first seeds exposes
/// that.
#[test]
fn a_range_that_skips_a_shard_is_detected() {
    let is_detected = |seed: u32| {
        let bug = ["--planted", "node/range-skips-a-shard"];
        let (is_ok, text) = run(&[&seed.to_string(), "--scenario", "ranges", bug[0], bug[1]]);
        !is_ok && value(&text, "oracle") == "range"
    };
    assert!((1..=8).any(is_detected));
}

/// With the bug, the disk tier writes no tombstones. A kill in the first seeds exposes that.
#[test]
fn a_cache_that_revives_old_values_is_detected() {
    let is_detected = |seed: u32| {
        let bug = ["--planted", "engine/death-not-noted"];
        let (is_ok, text) =
            run(&[&seed.to_string(), "--scenario", "cache-on-disk", bug[0], bug[1]]);
        !is_ok && value(&text, "oracle") == "cache"
    };
    assert!((1..=8).any(is_detected));
}

/// With the bug, clocks stop while a machine is suspended, so a resumed leader trusts its expired
/// lease.
#[test]
fn a_lease_that_outlives_a_suspension_is_detected() {
    let is_detected = |seed: u32| {
        let bug = ["--planted", "runtime/sleep-not-counted"];
        let (is_ok, text) = run(&[&seed.to_string(), "--scenario", "closed-lid", bug[0], bug[1]]);
        !is_ok && value(&text, "oracle") == "one-lease-at-a-time"
    };
    assert!((1..=4).any(is_detected));
}

/// With the bug, a shard's time stops after its leader's clock was an hour ahead.
#[test]
fn keys_that_outlive_their_ttl_are_detected() {
    let is_detected = |seed: u32| {
        let bug = ["--planted", "node/time-stands-still"];
        let (is_ok, text) =
            run(&[&seed.to_string(), "--scenario", "clocks-set-right", bug[0], bug[1]]);
        !is_ok && value(&text, "oracle") == "deadlines"
    };
    assert!((1..=8).any(is_detected));
}

/// With the bug, a node reports a key as expired although its log cannot record the time.
#[test]
fn keys_that_reappear_after_their_expiry_are_detected() {
    let scenario = ["--scenario", "expiry-on-a-hung-disk"];
    let is_detected = |seed: u32| {
        let bug = ["--planted", "node/end-not-kept"];
        let (is_ok, text) = run(&[&seed.to_string(), scenario[0], scenario[1], bug[0], bug[1]]);
        !is_ok && value(&text, "oracle") == "deadlines"
    };
    assert!((1..=4).any(is_detected));
}

/// Covers bugs that clients can hardly observe, each in its preferred scenario.
#[test]
fn nonce_reuse_memory_leaks_and_late_expiry_are_detected() {
    for (bug, scenario, oracle) in [
        ("engine/reused-nonce", "encrypted-power-cut", "nonce-used-once"),
        ("engine/budget-leak", "large-values", "bounds"),
        ("node/expired-key-served", "short-lives", "deadlines"),
    ] {
        let is_detected = |seed: u32| {
            let (_, text) = run(&[&seed.to_string(), "--scenario", scenario, "--planted", bug]);
            value(&text, "oracle") == oracle
        };
        assert!((1..=8).any(is_detected), "{bug}");
    }
}
