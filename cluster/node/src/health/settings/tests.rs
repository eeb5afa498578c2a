use super::*;

fn settings(pairs: &[(&'static str, &str)]) -> Vec<Setting> {
    pairs.iter().map(|(name, value)| (*name, (*value).to_owned())).collect()
}

#[test]
fn only_settings_that_both_nodes_know_are_compared() {
    let ours = settings(&[("same", "1"), ("other", "2"), ("ours", "3")]);
    let mut report = encode_report(settings(&[("theirs", "4"), ("other", "5"), ("same", "1")]), 1);
    report.commands[0].arguments.push("ours".into()); // A name without a value.
    assert!(SettingsReports::is_report(&report));
    let found = differences(("a", &ours), ("b", reported_pairs(&report).unwrap()));
    assert_eq!(found, ["`other` is 2 on `a` and 5 on `b`"]);
}

#[test]
fn requests_are_not_reports() {
    assert!(!SettingsReports::is_report(&Forward::default()));
    assert!(!SettingsReports::is_report(&Forward { shard: 1, ..encode_report(Vec::new(), 1) }));
}
