//! Tests that the failure reports of planted bugs point at their cause.

use super::{checker, run};

/// Returns the report of the first seed in which `oracle` detects the bug, up to its seed line.
fn report(scenario: &str, bug: &str, oracle: &str) -> String {
    let output = |seed: u32| {
        let line = format!("{seed} --scenario {scenario} --planted {bug}");
        run(&Vec::from_iter(line.split(' '))).1
    };
    let seeds = super::planted_bugs::recorded_seed(bug, scenario).into_iter().chain(1..=20);
    // A failure that a backup finds has no client operation to show.
    let is_found = |text: &String| checker(text) == Some(oracle) && !text.contains("a backup saw");
    let text = seeds.map(output).find(is_found);
    let text = text.unwrap_or_else(|| panic!("20 seeds do not find {bug} with {oracle}"));
    let report = text.split_once("\n  seed ").expect("a report names its seed").0;
    let is_replica_id = |word: &str| 16 < word.len() && word.parse::<u64>().is_ok();
    assert!(!report.split(|c: char| !c.is_alphanumeric()).any(is_replica_id), "{report}");
    assert!(!report.contains("group ") && !report.contains(" { "), "{report}");
    report.to_owned()
}

/// Returns the lines of the section whose title begins with `title`.
fn section<'a>(report: &'a str, title: &str) -> Vec<&'a str> {
    let lines = report.lines().map(str::trim).skip_while(|line| !line.starts_with(title));
    lines.skip(1).take_while(|line| !line.is_empty()).collect()
}

fn marked<'a>(lines: &[&'a str]) -> Vec<&'a str> {
    lines.iter().copied().filter(|line| line.starts_with('*')).collect()
}

/// The history is checked many seconds after the stale read.
#[test]
#[ignore = "ci"]
fn a_stale_read_is_shown_with_the_write_that_it_missed_and_the_events_of_that_time() {
    let report = report("fresh-replicas", "node/replica-asks-nobody", "linearizability");
    let operations = marked(&section(&report, "client operations"));
    assert!((2..=6).contains(&operations.len()), "{report}");
    assert!(operations.iter().any(|line| line.contains("  get ")), "{report}");

    let events = section(&report, "events around the violation");
    assert_eq!(marked(&events).len(), 2 * operations.len(), "a request and a reply each: {report}");
    assert!(marked(&events)[0].contains(" sends to node-"), "{report}");
    assert!(events[events.len() - 1].starts_with('*'), "nothing later is shown: {report}");
    for event in ["shard 0  leads in ballot ", "shard 0  commits index "] {
        assert!(events.iter().any(|line| line.contains(event)), "no `{event}` in {report}");
    }
}

#[test]
#[ignore = "ci"]
fn an_expired_lease_is_shown_with_the_partition_and_the_election_before_it() {
    let report = report("leader-cut-off", "node/lease-not-checked", "one-lease-at-a-time");
    let claim: Vec<&str> = report.lines().next().unwrap().split(' ').collect();
    let nodes: Vec<&str> = claim.into_iter().filter(|word| word.starts_with("node-")).collect();
    let [deposed, successor] = nodes[..] else { panic!("the claim names two nodes: {report}") };

    let events = section(&report, "events around the violation");
    let last = |text: &str| events.iter().rposition(|line| line.contains(text)).expect(&report);
    let served = last(&format!("{deposed}    shard 0  serves a read on its lease"));
    let elected = last(&format!("{successor}    shard 0  leads"));
    assert!(last("isolate the leader") < elected && elected < served, "{report}");
    assert_eq!(marked(&events), [events[served]], "{report}");
}

#[test]
#[ignore = "ci"]
fn a_failure_in_a_keyspace_is_shown_with_the_operations_and_replicas_of_its_key() {
    let report = report(
        "multi-master-split-brain",
        "node/renewal-rewrites-value --without-rules",
        "multi-master",
    );
    let number = report.split("key ").nth(1).unwrap().split(' ').next().unwrap();
    let operations = section(&report, "client operations");
    let replicas = section(&report, "replicas");
    let key = format!("key:{number} ");
    assert!(!marked(&operations).is_empty(), "{report}");
    assert!(marked(&operations).iter().all(|line| line.contains(&key)), "{report}");
    assert!(replicas[0].contains("multi-master"), "{report}");
    assert!(3 <= replicas.iter().filter(|line| line.starts_with(&key)).count(), "{report}");
    assert!(!report.contains("ballot"), "{report}");
}

#[test]
#[ignore = "ci"]
fn a_failure_of_the_bank_is_shown_as_commands_with_their_intents_and_decisions() {
    let report = report("bank", "node/prepare-not-validated --without-rules", "bank");
    let operations = section(&report, "client operations");
    assert!(!marked(&operations).is_empty(), "{report}");
    let mut shown = operations.iter().filter(|line| !line.starts_with("..."));
    assert!(shown.all(|it| it.contains(" client-112") && it.contains(" -> ")), "{report}");
    let events = section(&report, "events around the violation").concat();
    assert!(
        events.contains("has the intent of") && events.contains("decision to commit"),
        "{report}"
    );
}

#[test]
#[ignore = "ci"]
fn a_replay_prints_only_the_first_steps_of_transactions() {
    let (is_ok, text) = run(&["1", "--scenario", "bank", "--story", "--until", "2000"]);
    let (before, after) = text.split_once("steps of transactions are omitted").expect(&text);
    assert!(is_ok && before.contains("has the intent of"), "{text}");
    assert!(!after.contains("the intent of") && !after.contains("are omitted"), "{text}");
}

#[test]
#[ignore = "ci"]
fn a_fault_hits_the_node_that_has_reached_its_probe() {
    let (is_ok, story) = run(&["1", "--scenario", "appends", "--story", "--until", "4000"]);
    let mut lines =
        story.lines().skip_while(|it| !it.ends_with("reaches primary-replica/reply-held"));
    let (time, node) =
        lines.next().expect(&story).split_once(" reaches").unwrap().0.rsplit_once(' ').unwrap();
    assert!(
        is_ok && lines.any(|it| it.starts_with(&format!("{time} kill -9 of {node}"))),
        "{story}"
    );
}

#[test]
#[ignore = "ci"]
fn a_leak_is_shown_with_the_name_of_its_table() {
    let report = report("leases", "node/lost-answer-awaited", "bounds");
    assert!(report.contains(" elements in `node::") || report.contains(" tasks from "), "{report}");
}

#[test]
#[ignore = "ci"]
fn a_wrong_recovery_is_shown_with_what_differs_and_only_the_steps_of_its_node() {
    let report = report("quiet", "node/small-changes-left-out --without-rules", "disk-copy");
    let node = report.split(' ').find(|word| word.starts_with("node-")).expect(&report);
    assert!(report.contains("the copy") && report.contains("the node"), "{report}");
    let events = section(&report, "events around the violation");
    let mut actors = events.iter().filter_map(|line| line.split_whitespace().nth(1));
    assert!(
        !events.is_empty() && actors.all(|it| it == node || !it.starts_with("node-")),
        "{report}"
    );
}
