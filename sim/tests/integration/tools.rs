//! What people use the simulator with: capsules that replay, failures that shrink, the page that shows a
//! run. Builds the simulated world once, as `cargo sim` does, and runs its binary.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use evenkeel_sim::reports::repro::{Asked, Capsule};
use serde_json::Value;

use crate::simulator::{simulator, value};

/// Runs the binary; whether it was well, and what it said.
fn sim(arguments: &[&str]) -> (bool, String) {
    let output = Command::new(simulator()).args(arguments).output();
    let output = output.expect("the simulator can be started");
    let text = String::from_utf8_lossy(&output.stdout).into_owned();
    (output.status.success(), text + &String::from_utf8_lossy(&output.stderr))
}

/// A file of this test alone.
fn scratch(name: &str) -> PathBuf {
    Path::new(env!("CARGO_TARGET_TMPDIR")).join(name)
}

/// A seed and a bug that it finds at once, and again.
const BUG: &str = "core/accepted-before-flush";

fn failing_seed() -> String {
    let fails = |seed: &u32| !sim(&["run", &seed.to_string(), "--planted", BUG]).0;
    (1..=20).find(fails).expect("twenty seeds find this bug").to_string()
}

/// Goal: a failure is a file that shows it again, event by event. Method: write one, and replay it.
#[test]
fn a_capsule_replays() {
    let (path, seed) = (scratch("capsule.json"), failing_seed());
    let path = path.to_str().unwrap();
    let (is_ok, first) = sim(&["run", &seed, "--planted", BUG, "--capsule", path, "--for-replay"]);
    assert!(!is_ok, "{first}");
    assert!(Capsule::parse(&std::fs::read_to_string(path).unwrap()).unwrap().requests.is_some());
    let (is_ok, again) = sim(&["replay", path]);
    assert!(!is_ok, "{again}");
    assert_eq!(value(&first, "hash"), value(&again, "hash"), "{again}");
    assert!(again.contains("the same events as at"), "{again}");
    assert!(again.contains(&format!("cargo sim replay {path}")), "{again}");
    std::fs::write(path, "{\"format\": 2}").unwrap();
    let (is_ok, text) = sim(&["replay", path]);
    assert!(!is_ok && text.contains("`plan`"), "{text}");
}

/// Goal: writing down what clients asked does not lose the race that they lost. Method: worlds that are found wrong
/// at their very end; by its whole decision log each must be the same run, event by event.
#[test]
fn by_its_decision_log_a_run_is_the_same() {
    let path = scratch("log.json");
    let path = path.to_str().unwrap();
    let plain = [("3", "swarm"), ("1", "redirect"), ("1", "hung-followers")];
    let company =
        ["cache-on-disk", "short-lives", "ranges", "late-copies", "tallies", "renewals", "flushes"];
    for (seed, scenario) in plain.into_iter().chain(company.map(|scenario| ("1", scenario))) {
        let world = ["run", seed, "--scenario", scenario, "--planted", "canary"];
        let (_, first) = sim(&[&world[..], &["--requests", "--capsule", path]].concat());
        assert!(std::fs::read_to_string(path).unwrap().contains("\"steps\":"), "no requests");
        let (_, again) = sim(&["replay", path]);
        assert_eq!(value(&first, "hash"), value(&again, "hash"), "{scenario}:\n{again}");
    }
}

/// Goal: the record, in which an audit looks for the first difference, has every event. Method: count its lines.
#[test]
fn a_record_has_every_event() {
    let path = scratch("record.txt");
    let (_, text) = sim(&["run", "1", "--until", "3000", "--record", path.to_str().unwrap()]);
    let count = std::fs::read_to_string(path).unwrap().lines().count();
    assert!(2_000 < count && count.to_string() == value(&text, "events"), "{count}: {text}");
}

/// Goal: a run can end at any moment. Method: the one in which the scenario ends, and all that lasts is woken.
#[test]
fn a_run_ends_when_it_shall() {
    let (is_ok, text) = sim(&["run", "1", "--scenario", "leader-killed", "--until", "12000"]);
    assert!(is_ok && value(&text, "simulated_s") == "12.000", "{text}");
}

/// Goal: `| head` is no reason for a panic. Method: a pipe that nobody reads.
#[test]
fn a_story_may_lose_its_reader() {
    let (_, pipe) = std::io::pipe().unwrap();
    let story = ["run", "1", "--scenario", "leader-killed", "--until", "4000", "--story"];
    let output = Command::new(simulator()).args(story).stdout(pipe).output().unwrap();
    assert_eq!(String::from_utf8_lossy(&output.stderr), "");
}

/// Goal: a failure shrinks to a few faults and requests, fails in the same way ten times of ten, and
/// the file that is left is enough. Method: a planted bug; then the file.
#[test]
fn a_failure_shrinks() {
    let (path, seed) = (scratch("shrunk.json"), failing_seed());
    let path = path.to_str().unwrap();
    let (_, first) = sim(&["run", &seed, "--planted", BUG]);
    let (is_ok, text) = sim(&["shrink", &seed, "--planted", BUG, "--out", path, "--jobs", "2"]);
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
}

/// Goal: the company asks for what the file says and for nothing else, and that is counted. Method: a failure that only
/// those see who renew keys, shrunk; then the same file without its requests.
#[test]
fn what_the_company_asks_shrinks_too() {
    let path = scratch("company.json");
    let path = path.to_str().unwrap();
    let world = ["2", "--scenario", "renewals", "--planted", "node/unsure-place-counts"];
    let (is_ok, text) = sim(&[&["shrink"], &world[..], &["--out", path, "--enough"]].concat());
    assert!(is_ok, "{text}");
    let mut small = Capsule::parse(&std::fs::read_to_string(path).unwrap()).unwrap();
    let count: usize = small.requests.iter().flatten().map(Asked::request_count).sum();
    assert!(
        (4..=20).contains(&count) && text.contains(&format!(" requests={count} of ")),
        "{text}"
    );
    small.requests = Some(Vec::new());
    std::fs::write(path, small.print()).unwrap();
    let (is_ok, text) = sim(&["replay", path]);
    assert!(is_ok && small.plan.knobs.renewals, "{text}");
}

/// Goal: what is left fails for the bug's sake, and so lives once that is mended. Method: a scenario that promises
/// answers, which a few requests do not get all the time; and a failure that thousands of requests have filled a log for.
#[test]
fn what_is_shrunk_lives_without_its_bug() {
    let path = scratch("healthy.json");
    let path = path.to_str().unwrap();
    for (scenario, bug) in
        [("closed-lid", "runtime/sleep-not-counted"), ("leases", "node/sessions-left-out")]
    {
        let (is_ok, text) = sim(&[
            "shrink",
            "2",
            "--scenario",
            scenario,
            "--planted",
            bug,
            "--enough",
            "--out",
            path,
        ]);
        assert!(is_ok, "{text}");
        assert!(text.matches(" asks ").count() <= 20, "{text}");
        let (is_ok, text) = sim(&["replay", path, "--healthy"]);
        assert!(is_ok, "{text}");
    }
}

/// Goal: the page that teaches how to read a failure shows one that a reader gets, too. Method: its first
/// command, and the oracle that it names.
#[test]
fn the_failure_of_the_manual_fails() {
    let manual = std::fs::read_to_string("../docs/simulation.md").unwrap();
    let after = |mark: &str| manual.split_once(mark).expect(mark).1.split_whitespace();
    let seed = after("$ cargo sim ").next().unwrap();
    let bug = after("--planted ").next().unwrap();
    let oracle = after("shrink: oracle=").next().unwrap();
    let (is_ok, text) = sim(&["run", seed, "--planted", bug]);
    assert!(!is_ok && value(&text, "oracle") == oracle, "{text}");
}

/// Goal: what was shrunk and kept still says what it said. Method: every file of `testdata/shrunk`: with
/// its planted bug it fails by its oracle; one that was found without any passes, since it is mended.
#[test]
fn the_shrunk_failures_replay() {
    let folder = Path::new("testdata/shrunk"); // Tests run in their package's folder.
    let mut files: Vec<PathBuf> =
        std::fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path()).collect();
    files.sort();
    assert!(files.len() >= 3, "kept failures have been lost: {}", files.len());
    for file in files {
        let capsule: Value =
            serde_json::from_str(&std::fs::read_to_string(&file).unwrap()).unwrap();
        let (is_ok, text) = sim(&["replay", file.to_str().unwrap()]);
        let wanted = match capsule["planted"].is_null() {
            true => "",
            false => capsule["oracle"].as_str().unwrap(),
        };
        assert_eq!(value(&text, "oracle"), wanted, "{}:\n{text}", file.display());
        assert_eq!(is_ok, wanted.is_empty(), "{}:\n{text}", file.display());
    }
}

/// Goal: where clocks run faster and slower than leases allow for, somebody says so. Method: worlds in which the
/// leader has the slow one and is cut off, with so many clients that not all of them hang in a write by then; nearly
/// every seed shows it. The same world with clocks that are right must live.
#[test]
fn clocks_beyond_their_bounds_are_no_secret() {
    let mut world = Capsule::parse(include_str!("../../testdata/beyond/clocks.json")).unwrap();
    let replay = |world: &Capsule| {
        let path = scratch("clocks.json");
        std::fs::write(&path, world.print()).unwrap();
        sim(&["replay", path.to_str().unwrap()])
    };
    let is_noticed = (1..=4).any(|seed| {
        world.plan.seed = seed;
        value(&replay(&world).1, "oracle") == "one-lease-at-a-time"
    });
    assert!(is_noticed);
    world.plan.clocks.fill((0, 0));
    let (is_ok, text) = replay(&world);
    assert!(is_ok, "{text}");
}

/// Goal: the nodes themselves notice such clocks, and let those be that are at the very end of what is allowed. Method: that
/// world for three minutes, with one client and without faults.
#[test]
fn nodes_notice_clocks_beyond_their_bounds() {
    let mut world = Capsule::parse(include_str!("../../testdata/beyond/clocks.json")).unwrap();
    (world.plan.client_count, world.plan.duration) = (1, Duration::from_secs(180));
    world.plan.faults.clear();
    let mut raises_alarms = |ppm: i32| {
        world.plan.clocks = vec![(0, -ppm), (0, ppm), (0, 0)];
        let path = scratch("alarms.json");
        std::fs::write(&path, world.print()).unwrap();
        let (is_ok, text) = sim(&["replay", path.to_str().unwrap()]);
        assert!(is_ok, "{text}");
        text.contains("clock_alarms=")
    };
    assert_eq!([500, 2_000].map(&mut raises_alarms), [false, true]);
}

/// Goal: a node that has lost a tenth of a second of what it had vouched for is noticed. Method: its story.
#[test]
fn who_comes_back_with_a_little_less_is_refused() {
    let is_refused = ["1", "2", "3", "4"].map(|seed| {
        let (is_ok, text) = sim(&["run", seed, "--scenario", "lying-flush", "--story"]);
        // If a checkpoint was among what it lost, it notices by itself.
        assert!(is_ok && text.contains("node-3 gets a new, empty disk"), "{text}");
        text.contains("refuses node-3, which has less")
    });
    assert!(is_refused.contains(&true));
}

/// Goal: the page holds the run: its lanes, faults, leaders, commits, disks, clocks and messages, and
/// the failure; it asks nobody for anything; and looking changes nothing. Method: read what a page of a
/// faulted seed embeds, and hold it against the seed's one line.
#[test]
fn the_timeline_shows_the_run() {
    let path = scratch("timeline.html");
    let (_, text) = sim(&["run", "2", "--timeline", path.to_str().unwrap()]);
    assert_eq!(
        value(&text, "hash"),
        value(&sim(&["run", "2"]).1, "hash"),
        "looking changes nothing"
    );
    let page = std::fs::read_to_string(path).unwrap();
    for outside in ["src=", "<link", "@import", "fetch(", "https://", "http://"] {
        assert!(!page.contains(outside), "the page asks for something: {outside}");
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
    assert!(count(&data["marks"]["answer"]) >= operations);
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
    assert!(!is_ok && page.contains("never-written"), "the ledger's lines are on the page");
}

/// Goal: nobody makes a write wait for one more round trip or flush without saying so. Method: what the
/// simulator counts, operation by operation, in a world without weather.
#[test]
fn operations_cost_what_they_may() {
    let (is_ok, text) = sim(&["costs"]);
    assert!(is_ok, "{text}");
    let set = text.lines().find(|line| line.starts_with("SET, asked of the leader"));
    let counts: Vec<&str> = set.unwrap_or_default().split_whitespace().collect();
    assert_eq!(counts[5..], ["1", "of", "at", "most", "1", "3", "of", "at", "most", "3"], "{text}");
}
