//! Whole-cluster simulations without a planted bug.

use super::{check_all, command, run, sim, value};

const MODES: [&str; 4] = ["paxos", "raft", "primary-replica", "multi-master"];

/// Runs each line of arguments.
#[track_caller]
fn all_pass(lines: impl IntoIterator<Item = String>) {
    check_all(&Vec::from_iter(lines), |line| match run(&Vec::from_iter(line.split(' '))) {
        (true, _) => Ok(()),
        (false, text) => Err(text),
    });
}

fn with_seed_1(scenario: &str) -> String {
    format!("1 --scenario {scenario}")
}

#[test]
fn every_replication_mode_survives_a_partition_and_a_crash() {
    check_all(&MODES, |mode| {
        let (is_ok, text) = run(&["1", "--mode", mode, "--scenario", "partition-and-crash"]);
        (is_ok && value(&text, "faults") == "2").then_some(()).ok_or(text)
    });
}

#[test]
#[ignore = "ci"]
fn every_replication_mode_survives_random_faults() {
    // Each mode draws its own faults in one of these, and has both kinds in the test above.
    let cases = Vec::from_iter(MODES.into_iter().zip(["leader-kill", "partition"].repeat(2)));
    check_all(&cases, |(mode, scenario)| {
        let (is_ok, text) = run(&["1", "--mode", mode, "--scenario", scenario]);
        (is_ok && value(&text, "faults") != "0").then_some(()).ok_or(text)
    });
}

#[test]
#[ignore = "ci"]
fn small_seeds_pass_in_every_mode_and_pair_their_faults_with_probes() {
    check_all(&MODES, |mode| {
        // Whether a seed reaches one of its probes is chance, and each new probe changes the plans.
        let mut has_pair = false;
        for seed in 1..=8 {
            let (is_ok, text) = run(&[&seed.to_string(), "--mode", mode, "--story"]);
            if !is_ok {
                return Err(text);
            }
            assert_eq!(value(&text, "scenario"), "small");
            assert!(text.contains("\nfeature: "));

            has_pair |= text.contains("\npairs: ");
            if has_pair && 2 <= seed {
                return Ok(());
            }
        }
        Err(format!("no fault in {mode} has followed a probe"))
    });
}

/// These profiles have no scenario file.
#[test]
#[ignore = "ci"]
fn the_main_fault_profiles_pass() {
    let profiles = "swarm quiet power-cut-all clock-jump disk-slow wipe-and-rejoin rot";
    all_pass(profiles.split(' ').map(with_seed_1));
}

#[test]
#[ignore = "ci"]
fn all_scenario_files_pass() {
    let (is_ok, list) = sim(&["written"]);
    assert!(is_ok, "{list}");
    let mut names = Vec::from_iter(list.lines().filter_map(|line| line.split(' ').next()));
    // Other tests of this file run these.
    names.retain(|name| !["partition-and-crash", "typed-clients"].contains(name));
    // The longest runs begin first, so that no core waits for them at the end.
    names.sort_by_key(|name| !name.ends_with("-nodes"));
    all_pass(names.into_iter().map(with_seed_1));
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
#[track_caller]
fn assert_replays(arguments: &[&str]) {
    let (_, once) = run(arguments);
    let (_, again) = run(&[arguments, &["--log"]].concat());
    assert!(value(&once, "hash").len() == 64, "{once}");
    assert_eq!(value(&once, "hash"), value(&again, "hash"));
}

#[test]
fn a_seed_replays_event_by_event() {
    assert_replays(&["2", "--scenario", "partition-and-crash"]);
}

#[test]
#[ignore = "ci"]
fn a_seed_with_drawn_workloads_replays_event_by_event() {
    assert_replays(&["2"]);
}

#[test]
#[ignore = "ci"]
fn many_keys_make_checkpoints_write_slices() {
    let mut command = command();
    command.env("RUST_LOG", "evenkeel_node::maintenance::checkpoint=debug");
    let output = command.args(["run", "1", "--scenario", "many-keys", "--log"]).output().unwrap();
    let log = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success() && log.contains("wrote a slice of index pages"), "{log}");
}

#[test]
#[ignore = "ci"]
fn grpc_and_rest_clients_are_served_and_their_run_is_deterministic() {
    let (is_ok, text) = run(&["2", "--scenario", "typed-clients", "--story"]);
    assert!(is_ok, "{text}");
    for protocol in ["answers over gRPC", "answers over REST"] {
        let line = text.lines().find(|line| line.contains(protocol)).expect(protocol);
        let numbers: Vec<u64> = line.split(' ').filter_map(|word| word.parse().ok()).collect();
        let [_client, answers, matches, mismatches] = numbers[..] else { panic!("{line}") };
        assert!(100 < answers && 0 < matches && 0 < mismatches, "{line}");
    }
    let (_, again) = run(&["2", "--scenario", "typed-clients"]);
    assert_eq!(value(&text, "hash"), value(&again, "hash"));
}
