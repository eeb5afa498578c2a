use std::time::Duration;

use super::{Asked, Capsule, is_beyond};
use crate::checkers::model::Action;
use crate::environment::fault::{Cut, Fault};
use crate::random::Random;
use crate::scenarios::plan::{Scenario, plan};
use crate::workloads::clients::{Choice, Decision};
use crate::workloads::requests::{Request, Shape, Workload};

fn asked(due_ns: u64, object: usize, request: &Request) -> Asked {
    let choice = Choice::Ask(object, request.clone());
    Asked::new(&Decision { due_ns, client: 3, node: 1, choice })
}

/// Goal: a capsule is the run. Method: write plans of many seeds and requests of all kinds, read them
/// back, and compare.
#[test]
fn what_is_written_is_read() {
    for seed in 0..60 {
        let plan = plan(seed, Scenario::Swarm);
        let mut workload = Workload::new(Random::new(seed, "requests"), 3, 6_000);
        let requests: Vec<Asked> = (0..20)
            .map(|index| {
                let object = index as usize % plan.objects.len();
                let request = workload.request(plan.objects[object]);
                let asked = asked(index * 1_000_003, object, &request);
                assert_eq!(asked.request().unwrap(), request);
                asked
            })
            .collect();
        let capsule = Capsule {
            oracle: Some("durability".to_owned()),
            says: "a \"quoted\" claim\nof two lines, after 3.5s".to_owned(),
            commit: "abc".to_owned(),
            planted: None,
            hash: Some("00ff".to_owned()),
            plan,
            requests: (seed % 2 == 0).then_some(requests),
            until: (seed % 3 == 0).then_some(Duration::from_millis(1_250)),
        };
        let text = capsule.print();
        assert_eq!(Capsule::parse(&text).as_ref(), Ok(&capsule), "{text}");
        assert!(text.lines().all(|line| line.len() < 2_000), "a line is for people:\n{text}");
    }
}

/// Goal: larger values are the same requests otherwise. Method: all kinds of steps.
#[test]
fn values_can_be_made_larger() {
    let request = Request { steps: vec![(0, Action::Get)], shape: Shape::Transaction };
    let mut asked = asked(0, 0, &request);
    asked.steps = "get x; set y c1n2.; append x c1n3.; cas x nil c1n4_{9}.; incr y 3".to_owned();
    let larger = asked.with_values_of(50);
    assert_eq!(
        larger.steps,
        "get x; set y c1n2_{50}.; append x c1n3.; cas x nil c1n4_{50}.; incr y 3"
    );
    assert_eq!(larger.request().unwrap().steps.len(), 5);
}

/// Goal: a capsule that is older than a knob means its ordinary value. Method: take some away.
#[test]
fn a_knob_that_is_missing_is_ordinary() {
    let capsule = Capsule {
        oracle: None,
        says: String::new(),
        commit: "abc".to_owned(),
        planted: None,
        hash: None,
        plan: plan(3, Scenario::Swarm),
        requests: None,
        until: None,
    };
    let text = capsule.print();
    let without = text.replace("\"chunk_size\":", "\"a_knob_of_old\":");
    assert_ne!(text, without);
    let ordinary = crate::scenarios::plan::Knobs::default().chunk_size;
    assert_eq!(Capsule::parse(&without).unwrap().plan.knobs.chunk_size, ordinary);
}

/// Goal: a broken file is named, not run. Method: three kinds of damage.
#[test]
fn what_is_no_capsule_says_why() {
    assert!(Capsule::parse("seed 3").is_err());
    assert!(Capsule::parse("{\"format\": 99}").unwrap_err().contains("format 99"));
    assert!(Capsule::parse("{\"format\": 2, \"plan\": {}}").unwrap_err().contains("`plan`"));
}

/// Goal: padding costs no line. Method: a long value, there and back.
#[test]
fn padding_is_squeezed() {
    let value = format!("c1n4{}.", "_".repeat(6_000));
    let steps = vec![(0, Action::Set(value.as_str().into()))];
    let request = Request { steps, shape: Shape::Single };
    let asked = asked(0, 0, &request);
    assert_eq!(asked.steps, "set x c1n4_{6000}.");
    assert_eq!(asked.request().unwrap(), request);
}

/// Goal: a smaller cluster gets no fault of a node that it does not have. Method: one of each form.
#[test]
fn faults_of_absent_nodes_are_known() {
    let lasts = Duration::from_millis(4_000);
    let cut = |cut: Cut| Fault::Partition { cut, lasts };
    assert!(is_beyond(&Fault::Pause { node: 3, lasts }, 3));
    assert!(!is_beyond(&Fault::Pause { node: 2, lasts }, 3));
    assert!(is_beyond(&cut(Cut::Halves(vec![0, 4])), 3));
    assert!(!is_beyond(&cut(Cut::Halves(vec![0, 1])), 3));
    assert!(is_beyond(&cut(Cut::Pair(1, 3)), 3) && is_beyond(&cut(Cut::Deaf(3)), 3));
    assert!(!is_beyond(&Fault::PauseLeader { lasts }, 1));
}
