use super::*;

fn settings(pairs: &[(&'static str, &str)]) -> Vec<Setting> {
    pairs.iter().map(|(name, value)| (*name, (*value).to_owned())).collect()
}

#[test]
fn only_settings_that_both_nodes_know_are_compared() {
    let ours = settings(&[("same", "1"), ("other", "2"), ("ours", "3")]);
    let mut report = encode_report(
        settings(&[("theirs", "4"), ("other", "5"), ("same", "1")]),
        &Report::default(),
        1,
    );
    report.commands[0].arguments.push("ours".into()); // A name without a value.
    let Some(NodeMessage::Settings(theirs)) = NodeMessage::decode(&report) else { panic!() };
    let found = differences(("a", &ours), ("b", theirs));
    assert_eq!(found, ["`other` is 2 on `a` and 5 on `b`"]);
}

#[test]
fn requests_are_not_reports() {
    assert_eq!(NodeMessage::decode(&Forward::default()), None);
    assert_eq!(
        NodeMessage::decode(&Forward { shard: 1, ..NodeMessage::Settings(&[]).encode(0, 1) }),
        None
    );
}
