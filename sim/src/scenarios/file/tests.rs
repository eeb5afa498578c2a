use std::path::Path;
use std::time::Duration;

use super::{ScenarioFile, names};
use crate::environment::fault::{Fault, KillMode};

const HEAD: &str = "\
about: For tests.
nodes: 3
lasts: 10s
clients: 2
think: 5ms
objects: [register, counter]
";

fn file(rest: &str) -> Result<ScenarioFile, String> {
    ScenarioFile::parse("test", &format!("{HEAD}{rest}"))
}

fn error_of(rest: &str) -> String {
    file(rest).map(|_| "fine".to_owned()).unwrap_or_else(|error| error)
}

/// The same seed gives the same plan, and open values vary between seeds within their range.
#[test]
fn open_values_are_drawn_from_the_seed() {
    let file = file(
        "
faults:
  - at: 1s..1.5s
    times: 3
    every: 2s
    fault: { kill: { node: any, mode: process, down: 500ms } }
",
    )
    .unwrap();
    let mut nodes = vec![0; 3];
    let mut times = Vec::new();
    for seed in 0..64 {
        let plan = file.plan(seed).unwrap();
        assert_eq!(plan, file.plan(seed).unwrap());
        assert_eq!(plan.faults.len(), 3);
        for (planned, repetition) in plan.faults.iter().zip(0..) {
            let earliest = Duration::from_millis(1_000 + 2_000 * repetition);
            assert!((earliest..=earliest + Duration::from_millis(500)).contains(&planned.at));
            let Fault::Kill { node, mode: KillMode::Process, down, again: None } = planned.fault
            else {
                panic!("{planned:?}");
            };
            assert_eq!(down, Duration::from_millis(500));
            nodes[node] += 1;
            times.push(planned.at);
        }
    }
    assert!(nodes.iter().all(|&count| count > 30), "{nodes:?}");
    times.sort_unstable();
    times.dedup();
    assert!(times.len() > 150, "{} different times", times.len());
}

#[test]
fn invalid_files_get_specific_errors() {
    let fault = |fault: &str| error_of(&format!("faults:\n  - {{ at: 1s, fault: {fault} }}\n"));
    assert_eq!(error_of("promises: { silence_max: 3s }\n"), "fine");
    assert!(error_of("promises: { silence: 3s }\n").contains("unknown field `silence`"));
    assert!(error_of("knobs: { shards: 3 }\n").contains("unknown knob `shards`"));
    assert!(error_of("wether: fine\n").contains("unknown field `wether`"));
    assert!(fault("{ kil: { node: any } }").contains("unknown variant `kil`"));
    assert!(fault("{ pause: { node: node-1, lasts: 3 } }").contains("fault 1: invalid type"));
    assert!(fault("{ pause: { node: node-4, lasts: 3s } }").contains("only 3 nodes"));
    assert!(
        fault("{ pause: { node: any, lasts: 3s, agian: 1s } }").contains("unknown field `agian`")
    );
    let faults = "{ network: { faults: { latency_ms: 20 }, lasts: 1s } }";
    assert!(fault(faults).contains("unknown field `latency_ms`"), "{}", fault(faults));
    assert!(fault("{ pause: { node: any, lasts: 5s..3s } }").contains("fault 1: invalid type"));
    assert!(fault("{ clock-drift: { node: any, ppm: 900 } }").contains("`drift_ppm` is 500"));
    assert!(error_of("faults: { at: 1s, fault: cut-clients }\n").contains("must be a list"));
    let never = "faults:\n  - { at: 1s, times: 0, fault: cut-clients }\n";
    assert!(error_of(never).contains("`times` must be 1 to 1000"));
    assert!(error_of("knobs: { link: { los_ppm: 3 } }\n").contains("unknown knob `los_ppm`"));
    assert!(fault("{ pause: { node: node-0, lasts: 3s } }").contains("fault 1"));
    let late = "faults:\n  - { at: 9s, times: 2, every: 1s, fault: cut-clients }\n";
    assert!(error_of(late).contains("starts at 10s"));
    let two = "faults:
  - { at: 1s, fault: { wipe: { node: node-1, down: 1s } } }
  - { at: 2s, fault: { rot: { node: node-2, rot: flip, sectors: 1 } } }
";
    assert!(error_of(two).contains("node-1 and node-2 lose"), "{}", error_of(two));
    assert!(ScenarioFile::parse("test", "just words").unwrap_err().contains("must be a map"));
    assert!(ScenarioFile::parse("test", "about: x\n").unwrap_err().contains("missing field"));
    let many = HEAD.replace("nodes: 3", "nodes: 129");
    assert!(ScenarioFile::parse("test", &many).unwrap_err().contains("`nodes` is 129"));
}

#[test]
fn lag_is_checked_against_its_limit() {
    let check = |promises: &str, ms: Option<u64>| {
        let plan = file(promises).unwrap().plan(1).unwrap();
        let lag = ms.map(|ms| (Duration::from_millis(ms), 1));
        plan.written.unwrap().promises.check_lag(lag)
    };
    let promises = "promises: { lag_max: 2s }\n";
    assert_eq!(check(promises, Some(2_000)), Ok(()));
    assert_eq!(check(promises, None), Ok(()));
    assert_eq!(check("", Some(9_000)), Ok(()));
    assert!(check(promises, Some(2_001)).unwrap_err().starts_with("node-2 lagged for 2.001s"));
}

#[test]
fn every_scenario_file_loads_and_has_a_description() {
    let directory = Path::new("scenarios");
    let names = names(directory);
    assert!(names.len() >= 25, "{names:?}");
    for name in names {
        let file = ScenarioFile::load(directory, &name).unwrap();
        assert!(file.about().ends_with('.') && file.about().len() <= 100, "{name}");
    }
}

#[test]
fn a_fault_can_wait_for_a_probe() {
    let entry =
        |keys| format!("\n  - {{ at: 1s, {keys} fault: {{ pause-leader: {{ lasts: 1s }} }} }}");
    let waiting = entry("on: split/keys-frozen, delay: 2ms,");
    let plan = file(&format!("faults:{waiting}")).unwrap().plan(1).unwrap();
    assert_eq!(
        plan.describe(&plan.faults[0].fault),
        "2ms after a node reaches split/keys-frozen: pause that node for 1s"
    );
    for (entries, error) in [
        (entry("on: split/other,"), "unknown probe `split/other`"),
        (entry("delay: 2ms,"), "needs a probe"),
        (waiting + &entry(""), "an equal fault"),
    ] {
        assert!(error_of(&format!("faults:{entries}")).contains(error), "{entries}");
    }
}
