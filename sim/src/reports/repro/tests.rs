use std::time::Duration;

use super::{DecisionRecord, Repro, refers_to_missing_node};
use crate::checkers::model::Action;
use crate::environment::fault::{Fault, PartitionKind};
use crate::random::Random;
use crate::scenarios::plan::{Scenario, plan};
use crate::workloads::clients::{Choice, Decision};
use crate::workloads::requests::{Request, Shape, Workload};

fn record(due_ns: u64, object: usize, request: &Request) -> DecisionRecord {
    let choice = Choice::Ask(object, request.clone());
    DecisionRecord::new(&Decision { due_ns, client: 3, node: 1, choice })
}

#[test]
fn a_printed_repro_parses_back_unchanged() {
    for seed in 0..60 {
        let plan = plan(seed, Scenario::Swarm);
        let mut workload = Workload::new(Random::new(seed, "requests"), 3, 6_000);
        let requests: Vec<DecisionRecord> = (0..20)
            .map(|index| {
                let object = index as usize % plan.objects.len();
                let request = workload.request(plan.objects[object]);
                let record = record(index * 1_000_003, object, &request);
                assert_eq!(record.request().unwrap(), request);
                record
            })
            .collect();
        let repro = Repro {
            oracle: Some("durability".to_owned()),
            says: "a \"quoted\" claim\nof two lines, after 3.5s".to_owned(),
            commit: "abc".to_owned(),
            planted: None,
            hash: Some("00ff".to_owned()),
            plan,
            requests: (seed % 2 == 0).then_some(requests),
            until: (seed % 3 == 0).then_some(Duration::from_millis(1_250)),
        };
        let text = repro.print();
        assert_eq!(Repro::parse(&text).as_ref(), Ok(&repro), "{text}");
        assert!(text.lines().all(|line| line.len() < 2_000), "lines must stay readable:\n{text}");
    }
}

#[test]
fn values_can_be_made_larger() {
    let request = Request { steps: vec![(0, Action::Get)], shape: Shape::Transaction };
    let mut record = record(0, 0, &request);
    record.steps = "get x; set y c1n2.; append x c1n3.; cas x nil c1n4_{9}.; incr y 3".to_owned();
    let larger = record.with_values_of(50);
    assert_eq!(
        larger.steps,
        "get x; set y c1n2_{50}.; append x c1n3.; cas x nil c1n4_{50}.; incr y 3"
    );
    assert_eq!(larger.request().unwrap().steps.len(), 5);
}

/// A repro file that predates a knob uses the knob's default.
#[test]
fn a_missing_knob_gets_its_default() {
    let repro = Repro {
        oracle: None,
        says: String::new(),
        commit: "abc".to_owned(),
        planted: None,
        hash: None,
        plan: plan(3, Scenario::Swarm),
        requests: None,
        until: None,
    };
    let text = repro.print();
    let without = text.replace("\"chunk_size\":", "\"a_knob_of_old\":");
    assert_ne!(text, without);
    let ordinary = crate::scenarios::plan::Knobs::default().chunk_size;
    assert_eq!(Repro::parse(&without).unwrap().plan.knobs.chunk_size, ordinary);
}

#[test]
fn an_invalid_file_gets_a_specific_error() {
    assert!(Repro::parse("seed 3").is_err());
    assert!(Repro::parse("{\"format\": 99}").unwrap_err().contains("format 99"));
    assert!(Repro::parse("{\"format\": 3, \"plan\": {}}").unwrap_err().contains("`plan`"));
}

#[test]
fn padding_is_run_length_encoded() {
    let value = format!("c1n4{}.", "_".repeat(6_000));
    let steps = vec![(0, Action::Set(value.as_str().into()))];
    let request = Request { steps, shape: Shape::Single };
    let record = record(0, 0, &request);
    assert_eq!(record.steps, "set x c1n4_{6000}.");
    assert_eq!(record.request().unwrap(), request);
}

#[test]
fn faults_on_missing_nodes_are_recognized() {
    let lasts = Duration::from_millis(4_000);
    let cut = |cut: PartitionKind| Fault::Partition { cut, lasts };
    assert!(refers_to_missing_node(&Fault::Pause { node: 3, lasts }, 3));
    assert!(!refers_to_missing_node(&Fault::Pause { node: 2, lasts }, 3));
    assert!(refers_to_missing_node(&cut(PartitionKind::Halves(vec![0, 4])), 3));
    assert!(!refers_to_missing_node(&cut(PartitionKind::Halves(vec![0, 1])), 3));
    assert!(
        refers_to_missing_node(&cut(PartitionKind::Pair(1, 3)), 3)
            && refers_to_missing_node(&cut(PartitionKind::Inbound(3)), 3)
    );
    assert!(!refers_to_missing_node(&Fault::PauseLeader { lasts }, 1));
}
