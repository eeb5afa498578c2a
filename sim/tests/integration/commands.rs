//! Tests of the workloads that check replies against the reference model. None depends on what a
//! particular seed does.

use std::process::Command;

use evenkeel_node::command_bugs::CommandBug;

use crate::simulator::{simulator, value};

/// Most seeds find each bug, so this many suffice.
const SEED_COUNT: u64 = 5;

/// Runs the simulator and returns its output, followed by its log.
fn run(arguments: &[&str]) -> String {
    let mut command = Command::new(simulator());
    command.args(arguments).env("RUST_LOG", "evenkeel_node::maintenance::checkpoint=debug");
    let output = command.output().expect("the simulator can be started");
    String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned()
}

#[test]
fn the_model_finds_every_planted_command_bug() {
    for (_, bug) in CommandBug::ALL {
        let is_found = (1..=SEED_COUNT).any(|seed| {
            let text = run(&["run", &seed.to_string(), "--scenario", "commands", "--planted", bug]);
            value(&text, "oracle") == "commands"
        });
        assert!(is_found, "{SEED_COUNT} seeds did not find {bug}");
    }
}

#[test]
fn pipeline_orders_scripts_and_pushes_are_checked() {
    for (scenario, bug, oracle) in [
        ("connection-order", "node/key-order-by-default", "tallies"),
        ("key-order", "node/read-overtakes-logged-write", "pipelines"),
        ("scripts", "node/stopped-script-writes", "scripts"),
        ("scripts", "node/cold-value-treated-as-absent", "scripts"),
        ("pub-sub", "node/duplicate-delivered", "pub-sub"),
        ("tracking-gaps", "node/gap-keeps-caches", "tracking"),
        ("tracking-silence", "node/silence-keeps-caches", "tracking"),
    ] {
        let text = run(&["run", "1", "--scenario", scenario]);
        assert!(text.contains("seed=1 ok"), "{text}");
        let text = run(&["run", "1", "--scenario", scenario, "--planted", bug]);
        assert_eq!(value(&text, "oracle"), oracle, "{text}");
    }
}

#[test]
fn the_bank_workload_finds_each_bug_in_transactions() {
    for scenario in ["bank", "bank-splits", "bank-stalls"] {
        let text = run(&["run", "1", "--scenario", scenario]);
        assert!(text.contains("seed=1 ok"), "{text}");
    }
    for (scenario, bug) in [
        ("bank", "node/locked-key-read"),
        ("bank", "node/prepare-not-validated"),
        ("bank", "node/scattered-read-not-isolated"),
        ("bank", "node/backup-ignores-transactions"),
        ("bank-stalls", "node/aborted-transaction-commits"),
        ("bank-stalls", "node/decision-forgotten-early"),
    ] {
        let finds = |seed: u32| {
            run(&["run", &seed.to_string(), "--scenario", scenario, "--planted", bug])
                .contains("oracle=bank")
        };
        assert!((1..=40).any(finds), "40 seeds did not find {bug}");
    }
}

#[test]
fn the_queues_workload_finds_each_bug_in_collections() {
    for (scenario, bug) in [
        ("queues", "node/long-pop-not-saved"),
        ("queues", "node/stream-id-from-clock"),
        ("queues", "node/sweeper-keeps-first-owner"),
        ("queues-disconnects", "node/disconnected-client-pops"),
    ] {
        let run_with = |seed: u32, more: &[&str]| {
            run(&[&["run", &seed.to_string(), "--scenario", scenario], more].concat())
        };
        let seed = (1..=40)
            .find(|seed| run_with(*seed, &["--planted", bug]).contains("oracle=queues"))
            .expect(bug);
        let text = run_with(seed, &[]);
        assert!(text.contains(&format!("seed={seed} ok")), "{text}");
    }
}

#[test]
fn many_keys_make_checkpoints_write_slices() {
    let text = run(&["run", "1", "--scenario", "many-keys", "--log"]);
    assert!(text.contains("seed=1 ok"), "{text}");
    assert!(text.contains("wrote a slice of index pages"), "{text}");
}

/// The canary makes the run fail at its end, so the repro file has the whole decision log.
#[test]
fn recorded_commands_reproduce_the_run() {
    let path = format!("{}/commands-{}.json", env!("CARGO_TARGET_TMPDIR"), std::process::id());
    let case = ["run", "1", "--scenario", "commands", "--planted", "canary"];
    let first = run(&[&case[..], &["--requests", "--capsule", &path]].concat());
    assert!(std::fs::read_to_string(&path).unwrap().contains("WATCH model:"), "{first}");
    let again = run(&["replay", &path]);
    assert_ne!(value(&first, "hash"), "");
    assert_eq!(value(&first, "hash"), value(&again, "hash"), "{again}");
}
