//! Tests of the `typed-clients` workload. None depends on what a particular seed does.

use crate::seeds::run;
use crate::simulator::value;

/// Returns the numbers in a line of a story, without its time.
fn numbers(line: &str) -> Vec<u64> {
    line.split(' ').filter_map(|word| word.parse().ok()).collect()
}

#[test]
fn both_protocols_are_served_and_the_run_is_deterministic() {
    let (is_ok, text) = run(&["2", "--scenario", "typed-clients", "--story"]);
    assert!(is_ok, "{text}");
    for protocol in ["answers over gRPC", "answers over REST"] {
        let line = text.lines().find(|line| line.contains(protocol)).expect(protocol);
        let [_client, answers, matches, mismatches] = numbers(line)[..] else { panic!("{line}") };
        assert!(100 < answers && 0 < matches && 0 < mismatches, "{line}");
    }
    let (_, again) = run(&["2", "--scenario", "typed-clients"]);
    assert_eq!(value(&text, "hash"), value(&again, "hash"));
}
