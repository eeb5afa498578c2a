//! Tests the simulator's debugging tools: repro files, shrinking, the event record and the timeline
//! page.

use std::path::{Path, PathBuf};

use serde_json::{Value, json};

use super::planted_bugs::Row;
use super::{check_all, checker, command, sim, value};

fn shrink(arguments: &[&str]) -> (bool, String) {
    sim(&[&["shrink"], arguments, &["--enough", "--seconds", "300"]].concat())
}

fn read_repro(path: &str) -> Value {
    serde_json::from_str(&std::fs::read_to_string(path).unwrap()).unwrap()
}

/// Returns the path of a temporary file for one test.
fn scratch(name: &str) -> PathBuf {
    Path::new(env!("CARGO_TARGET_TMPDIR")).join(name)
}

/// A planted bug that the first seeds find reliably.
const BUG: &str = "core/accepted-before-flush";

/// Returns a seed without a scenario that finds it.
fn failing_seed() -> String {
    let fails = |seed: &String| !sim(&["run", seed, "--planted", BUG, "--brief"]).0;
    (1..20).map(|seed| seed.to_string()).find(fails).expect("a seed finds the bug")
}

#[test]
#[ignore = "ci"]
fn a_repro_file_replays_event_by_event() {
    let path = scratch("capsule.json");
    let seed = failing_seed();
    let path = path.to_str().unwrap();
    let (is_ok, first) = sim(&["run", &seed, "--planted", BUG, "--capsule", path, "--for-replay"]);
    assert!(!is_ok, "{first}");
    assert!(read_repro(path)["requests"].is_array());
    let (is_ok, again) = sim(&["replay", path]);
    assert!(!is_ok, "{again}");
    assert_eq!(value(&first, "hash"), value(&again, "hash"), "{again}");
    assert!(again.contains("the same events as at"), "{again}");
    assert!(again.contains(&format!("cargo sim replay {path}")), "{again}");
    std::fs::write(path, "{\"format\": 3}").unwrap();
    let (is_ok, text) = sim(&["replay", path]);
    assert!(!is_ok && text.contains("`plan`"), "{text}");
}

/// The canary makes each run fail at its very end, so the repro file contains the whole decision
/// log.
#[test]
#[ignore = "ci"]
fn a_complete_decision_log_reproduces_the_run() {
    let with_steps = "small swarm redirect hung-followers typed-clients cache-on-disk flushes";
    let mut cases = Vec::from_iter(with_steps.split(' ').map(|name| (name, "\"steps\":")));
    cases.extend([
        ("commands", "WATCH model:"),
        ("transacted-tallies", "PAUSE "),
        ("primary-failover", "KEYSPACE CREATE"),
    ]);
    check_all(&cases, |&(scenario, request)| {
        let path = scratch(&format!("log-{scenario}.json"));
        let path = path.to_str().unwrap();
        let seed = if scenario == "swarm" { "3" } else { "1" };
        let case = ["run", seed, "--scenario", scenario, "--planted", "canary"];
        let (_, first) = sim(&[&case[..], &["--requests", "--capsule", path]].concat());
        assert!(
            std::fs::read_to_string(path).unwrap().contains(request),
            "{scenario}: no requests"
        );
        let (_, again) = sim(&["replay", path]);
        (value(&first, "hash") == value(&again, "hash")).then_some(()).ok_or(again)
    });
}

/// `cargo sim audit` relies on this to find the first difference between two runs.
#[test]
#[ignore = "ci"]
fn a_record_has_every_event() {
    let path = scratch("record.txt");
    let (_, text) = sim(&["run", "1", "--until", "3000", "--record", path.to_str().unwrap()]);
    let count = std::fs::read_to_string(path).unwrap().lines().count();
    assert!(2_000 < count && count.to_string() == value(&text, "events"), "{count}: {text}");
}

/// Ends the run exactly when the fault phase ends, which wakes all active faults.
#[test]
#[ignore = "ci"]
fn a_run_ends_at_the_requested_time() {
    let (is_ok, text) = sim(&["run", "1", "--scenario", "leader-killed", "--until", "12000"]);
    assert!(is_ok && value(&text, "simulated_s") == "12.000", "{text}");
}

#[test]
#[ignore = "ci"]
fn a_closed_stdout_causes_no_panic() {
    let (_, pipe) = std::io::pipe().unwrap();
    let arguments = ["run", "1", "--scenario", "leader-killed", "--until", "4000", "--story"];
    let output = command().args(arguments).stdout(pipe).output().unwrap();
    assert_eq!(String::from_utf8_lossy(&output.stderr), "");
}

/// The result has few faults and requests, fails the same way in all ten replays, and replays from
/// its file alone. It does not depend on the number of jobs.
#[test]
#[ignore = "ci"]
fn a_failure_shrinks() {
    let path = scratch("shrunk.json");
    let seed = failing_seed();
    let path = path.to_str().unwrap();
    let (_, first) = sim(&["run", &seed, "--planted", BUG]);
    let (is_ok, text) = shrink(&[&seed, "--planted", BUG, "--out", path, "--jobs", "2"]);
    assert!(is_ok, "{text}");
    let line = text.lines().find(|line| line.starts_with("shrink: ")).unwrap();
    let number = |key: &str| -> u32 {
        let word = line.split(' ').find_map(|word| word.strip_prefix(key)?.strip_prefix('='));
        word.and_then(|word| word.parse().ok()).unwrap_or(u32::MAX)
    };
    assert!(number("faults") <= 10 && number("requests") <= 20, "{line}");
    assert!(line.ends_with("replayed=10/10"), "{line}");
    let (is_ok, again) = sim(&["replay", path]);
    assert!(!is_ok, "{again}");
    assert_eq!(value(&first, "oracle"), value(&again, "oracle"), "{again}");

    let with_two_jobs = read_repro(path);
    let (is_ok, text) = shrink(&[&seed, "--planted", BUG, "--out", path, "--jobs", "1"]);
    assert!(is_ok && read_repro(path) == with_two_jobs, "{text}");
}

/// Shrinks a failure that only the command model sees. Its requests are counted, and the run
/// passes without them, so the workload sends nothing beyond the decision log.
#[test]
#[ignore = "ci"]
fn auxiliary_workload_requests_shrink_too() {
    let path = scratch("company.json");
    let path = path.to_str().unwrap();
    let bug = "node/unsure-place-counts";
    let Row { scenario, seed, .. } = Row::finding(bug);
    let case = [&seed, "--scenario", &scenario, "--planted", bug];
    let (is_ok, text) = shrink(&[&case[..], &["--out", path]].concat());
    assert!(is_ok, "{text}");
    let mut small = read_repro(path);
    assert!((4..=20).any(|count| text.contains(&format!(" requests={count} of "))), "{text}");
    small["requests"] = json!([]);
    std::fs::write(path, small.to_string()).unwrap();
    let (is_ok, text) = sim(&["replay", path]);
    assert!(is_ok && small["plan"]["knobs"]["renewals"] == true, "{text}");
}

#[test]
#[ignore = "ci"]
fn shrunk_requests_of_a_named_workload_are_printed_as_commands() {
    let path = scratch("bank.json");
    let bug = "node/read-key-not-locked";
    let path = path.to_str().unwrap();
    let Row { scenario, seed, .. } = Row::finding(bug);
    let (is_ok, text) = shrink(&[&seed, "--scenario", &scenario, "--planted", bug, "--out", path]);
    assert!(is_ok && text.contains("; INCRBY named:account"), "{text}");
    let (_, again) = sim(&["replay", path]);
    assert!(again.contains("found read-key-is-locked; the same events"), "{again}");
}

/// Shrinking must not introduce a failure of its own. One case has a liveness guarantee that few
/// requests cannot meet; the other needed thousands of requests to fill a log.
#[test]
#[ignore = "ci"]
fn a_shrunk_run_passes_without_its_bug() {
    let path = scratch("healthy.json");
    let path = path.to_str().unwrap();
    for (scenario, bug) in
        [("closed-lid", "runtime/sleep-not-counted"), ("leases", "node/sessions-left-out")]
    {
        let fails = |it: &String| !sim(&["run", it, "--scenario", scenario, "--planted", bug]).0;
        let seed = (2..30).map(|seed| seed.to_string()).find(fails).expect("a seed finds the bug");
        let (is_ok, text) =
            shrink(&[&seed, "--scenario", scenario, "--planted", bug, "--out", path]);
        assert!(is_ok, "{text}");
        assert!(text.matches(" sends to ").count() <= 20, "{text}");
        let (is_ok, text) = sim(&["replay", path, "--healthy"]);
        assert!(is_ok, "{text}");
    }
}

/// The first example in docs/internals/simulation.md fails with the checker that the page names.
#[test]
#[ignore = "ci"]
fn the_documented_example_fails() {
    let manual = std::fs::read_to_string("../docs/internals/simulation.md").unwrap();
    let after = |mark: &str| manual.split_once(mark).expect(mark).1.split_whitespace();
    let seed = after("$ cargo sim ").next().unwrap();
    let mode = after("--mode ").next().unwrap();
    let bug = after("--planted ").next().unwrap();
    let oracle = after("shrink: oracle=").next().unwrap();
    let (is_ok, text) =
        sim(&["run", seed, "--scenario", "swarm", "--mode", mode, "--planted", bug]);
    assert!(!is_ok && value(&text, "oracle") == oracle, "{text}");
}

/// Each file in `testdata/shrunk` passes without a planted bug, and fails with its own if it has one. Changes to
/// the node change the timing, so other seeds of the file are tried too.
#[test]
#[ignore = "ci"]
fn the_shrunk_failures_replay() {
    const SEED_COUNT: u64 = 1_000;
    let directory = Path::new("../sim/testdata/shrunk"); // Tests run in the package directory.
    let files = Vec::from_iter(std::fs::read_dir(directory).unwrap().map(|it| it.unwrap().path()));
    assert!(files.len() >= 3, "regression files are missing: {}", files.len());

    check_all(&files, |file| {
        let (is_ok, text) = sim(&["replay", file.to_str().unwrap(), "--healthy"]);
        is_ok.then_some(()).ok_or_else(|| format!("{}:\n{text}", file.display()))?;

        let mut repro = read_repro(file.to_str().unwrap());
        let first_seed = repro["plan"]["seed"].as_u64().unwrap();
        let copy = scratch(file.file_name().unwrap().to_str().unwrap());
        let has_bug = repro["planted"].is_string();
        let fails = |number: u64| {
            repro["plan"]["seed"] = json!(first_seed ^ number << 32);
            std::fs::write(&copy, repro.to_string()).unwrap();
            let (_, text) = sim(&["replay", copy.to_str().unwrap(), "--brief"]);
            checker(&text) == repro["oracle"].as_str()
        };
        let is_valid = !has_bug || (0..SEED_COUNT).any(fails);
        is_valid.then_some(()).ok_or_else(|| format!("{} no longer fails", file.display()))
    });
}

/// The leader has a slow clock and is isolated, with enough clients that some are not blocked in a
/// write. Almost every seed shows overlapping leases. With correct clocks the same plan must pass.
#[test]
#[ignore = "ci"]
fn clock_drift_beyond_the_lease_bound_is_detected() {
    let mut case = read_repro("../sim/testdata/beyond/clocks.json");
    let replay = |case: &Value| {
        let path = scratch("clocks.json");
        std::fs::write(&path, case.to_string()).unwrap();
        sim(&["replay", path.to_str().unwrap()])
    };
    let is_detected = (1..=4).any(|seed| {
        (case["seed"], case["plan"]["seed"]) = (json!(seed), json!(seed));
        checker(&replay(&case).1) == Some("one-lease-at-a-time")
    });
    assert!(is_detected);
    case["plan"]["clocks"] = json!([[0, 0], [0, 0], [0, 0]]);
    let (is_ok, text) = replay(&case);
    assert!(is_ok, "{text}");
}

/// Runs that plan for three minutes with one client and no faults. Drift exactly at the bound
/// raises no alarm.
#[test]
#[ignore = "ci"]
fn nodes_raise_alarms_for_drift_beyond_the_bound() {
    let mut case = read_repro("../sim/testdata/beyond/clocks.json");
    case["plan"]["client_count"] = json!(1);
    case["plan"]["duration"] = json!("180.000000000s");
    case["faults"] = json!([]);
    let mut raises_alarms = |ppm: i32| {
        case["plan"]["clocks"] = json!([[0, -ppm], [0, ppm], [0, 0]]);
        let path = scratch("alarms.json");
        std::fs::write(&path, case.to_string()).unwrap();
        let (is_ok, text) = sim(&["replay", path.to_str().unwrap()]);
        assert!(is_ok, "{text}");
        text.contains("clock_alarms=")
    };
    assert_eq!([500, 2_000].map(&mut raises_alarms), [false, true]);
}

/// The node loses a tenth of a second of acknowledged entries.
#[test]
#[ignore = "ci"]
fn a_node_that_lost_flushed_data_is_fenced() {
    let is_fenced = ["1", "2", "3", "4"].map(|seed| {
        let (is_ok, text) = sim(&["run", seed, "--scenario", "lying-flush", "--story"]);
        // If the lost data includes a checkpoint, the node detects the loss by itself.
        assert!(is_ok && text.contains("node-3 gets a new, empty disk"), "{text}");
        text.contains("fences node-3, whose log has shrunk")
    });
    assert!(is_fenced.contains(&true));
}

/// The page embeds the run's lanes, faults, leaders, commits, disk operations, messages and
/// failure, consistent with the summary line. It loads no external resources, and writing it does
/// not change the run.
#[test]
#[ignore = "ci"]
fn the_timeline_shows_the_run() {
    let path = scratch("timeline.html");
    let (_, text) = sim(&["run", "2", "--timeline", path.to_str().unwrap()]);
    assert_eq!(
        value(&text, "hash"),
        value(&sim(&["run", "2"]).1, "hash"),
        "writing the timeline does not change the run"
    );
    let page = std::fs::read_to_string(path).unwrap();
    for outside in ["src=", "<link", "@import", "fetch(", "https://", "http://"] {
        assert!(!page.contains(outside), "the page loads an external resource: {outside}");
    }
    let (_, rest) = page.split_once("type=\"application/json\">").unwrap();
    let data: Value = serde_json::from_str(rest.split_once("</script>").unwrap().0).unwrap();
    let count = |list: &Value| list.as_array().map_or(0, Vec::len);
    let lanes = data["lanes"].as_array().unwrap();
    let nodes = lanes.iter().filter(|lane| lane.as_str().unwrap().starts_with("node-")).count();
    assert_eq!(nodes.to_string(), value(&text, "nodes"));
    assert_eq!(count(&data["marks"]["fault"]).to_string(), value(&text, "faults"));
    let leads = data["spans"].as_array().unwrap().iter().filter(|span| span[0] == "leads").count();
    let elections: usize = value(&text, "elections").parse().unwrap();
    assert!(leads >= elections, "{leads} spans of leadership, {elections} elections");
    let operations: usize = value(&text, "operations").parse().unwrap();
    assert!(0 < operations && 0 < count(&data["marks"]["answer"]));
    assert!(count(&data["marks"]["commit"]) > 100, "commits are there");
    assert!(count(&data["disk"]) > 100 && count(&data["messages"]) > 1_000);
    let crosses =
        |message: &&Value| message[1] != message[3] && message[2].as_f64() > message[0].as_f64();
    let messages = data["messages"].as_array().unwrap();
    assert!(messages.iter().filter(crosses).count() * 2 > messages.len(), "most arrive elsewhere");
    assert!(data["failure"].is_null());
    let (is_ok, _) = sim(&[
        "run",
        "3",
        "--scenario",
        "quiet",
        "--planted",
        "canary",
        "--timeline",
        scratch("failure.html").to_str().unwrap(),
    ]);
    let page = std::fs::read_to_string(scratch("failure.html")).unwrap();
    assert!(!is_ok && page.contains("never-written"), "the page shows the client operations");
}

/// Fails if an operation needs more round trips or flushes than its limit.
#[test]
#[ignore = "ci"]
fn operation_costs_stay_within_their_limits() {
    let (is_ok, text) = sim(&["costs"]);
    assert!(is_ok, "{text}");
    let set = text.lines().find(|line| line.starts_with("SET, sent to the leader"));
    let counts: Vec<&str> = set.unwrap_or_default().split_whitespace().collect();
    assert_eq!(counts[5..], ["1", "of", "at", "most", "1", "3", "of", "at", "most", "3"], "{text}");
}

#[test]
#[ignore = "ci"]
fn background_traffic_per_node_does_not_follow_the_cluster_size() {
    let [small, large] = ["10", "30"].map(|count| sim(&["scale", count]).1);
    for name in ["writes_median=", "bytes_median="] {
        let figure =
            |text: &str| text.split(' ').find_map(|it| it.strip_prefix(name)?.parse::<u64>().ok());
        let [before, after] = [&small, &large].map(|it| figure(it).expect(it));
        assert!(0 < before && 2 * after < 3 * before, "{small}{large}");
    }
}
