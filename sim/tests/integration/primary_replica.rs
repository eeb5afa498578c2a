//! Tests of the `primary-replica` workload. None depends on what a particular seed does.

use std::process::Command;

use crate::simulator::{simulator, value};

/// About one seed in three finds each bug.
const SEED_COUNT: u64 = 30;

fn run(arguments: &[&str]) -> String {
    let output = Command::new(simulator()).args(arguments).output();
    String::from_utf8_lossy(&output.expect("the simulator can be started").stdout).into_owned()
}

#[test]
fn the_checker_finds_every_planted_replication_bug() {
    for (bug, scenario) in [
        ("core/old-primary-answers", "primary-partitioned"),
        ("core/out-of-sync-replica-promoted", "primary-partitioned"),
        ("core/former-voters-grant-leases", "lease-voters-changed"),
        ("core/gap-unnoticed", "lost-batches"),
        ("core/handover-clears-copy", "crash-after-handover"),
    ] {
        let is_found = (1..=SEED_COUNT).any(|seed| {
            let text = run(&["run", &seed.to_string(), "--scenario", scenario, "--planted", bug]);
            value(&text, "oracle") == "stale-reads"
        });
        assert!(is_found, "{SEED_COUNT} seeds did not find {bug}");
    }
}

/// The canary makes the run fail at its end, so the repro file has the whole decision log.
#[test]
fn recorded_steps_reproduce_the_run() {
    let path = format!("{}/primary-{}.json", env!("CARGO_TARGET_TMPDIR"), std::process::id());
    let case = ["run", "1", "--scenario", "primary-failover", "--planted", "canary"];
    let first = run(&[&case[..], &["--requests", "--capsule", &path]].concat());
    assert!(std::fs::read_to_string(&path).unwrap().contains("KEYSPACE CREATE"), "{first}");
    assert_ne!(value(&first, "hash"), "");
    assert_eq!(value(&first, "hash"), value(&run(&["replay", &path]), "hash"));
}
