//! Compares the whole reply to `COMMAND` with Valkey's, and what clients route by with that of any peer.

use std::collections::{BTreeMap, BTreeSet};

use super::start_references;
use crate::binary::TempDir;
use crate::resp::{Reply, Resp, words};
use crate::standalone::Standalone;

/// The flags that are the same in all releases of Redis and Valkey since 7.0.
const STABLE_FLAGS: [&str; 5] = ["write", "readonly", "pubsub", "movablekeys", "no_auth"];

/// Valkey allows these in `MULTI` and Evenkeel does not, or the other way round.
const DIFFERENT_IN_MULTI: &str =
    "client|reply monitor psubscribe punsubscribe ssubscribe subscribe sunsubscribe unsubscribe";

fn items(reply: &Reply) -> &[Reply] {
    let Reply::Array(items) = reply else { panic!("{reply:?}") };
    items
}

fn text(reply: &Reply) -> String {
    if let Reply::Simple(text) = reply { text.clone() } else { words(reply.clone()) }
}

/// Returns the facts of each command and subcommand, such as `flag write` or `arity 2`.
fn facts(mut client: Resp) -> BTreeMap<String, BTreeSet<String>> {
    let mut entries = items(&client.ask("COMMAND")).to_vec();
    let mut commands = BTreeMap::new();
    while let Some(entry) = entries.pop() {
        let [name, arity, flags, first, last, step, categories, tips, keys, subcommands] =
            items(&entry)
        else {
            panic!("{entry:?}")
        };
        let positions = [first, last, step].map(text).join(" ");
        let mut facts =
            BTreeSet::from([format!("arity {}", text(arity)), format!("at {positions}")]);
        for (kind, list) in [("flag", flags), ("category", categories), ("tip", tips)] {
            facts.extend(items(list).iter().map(|word| format!("{kind} {}", text(word))));
        }
        for (number, specification) in items(keys).iter().enumerate() {
            for pair in items(specification).chunks(2).filter(|pair| text(&pair[0]) != "notes") {
                let value = Vec::from_iter(items(&pair[1]).iter().map(text)).join(" ");
                facts.insert(format!("key {number} {} {value}", text(&pair[0])));
            }
        }
        commands.insert(text(name), facts);
        entries.extend_from_slice(items(subcommands));
    }
    commands
}

#[test]
#[ignore = "ci"]
fn command_describes_each_command_as_valkey_does() {
    let node = Standalone::start(&[]);
    let temp = TempDir::new();
    let own = facts(node.connect());
    assert!(own["publish"].contains("flag pubsub"));
    for reference in start_references(&temp) {
        let is_model = reference.program == "valkey-server" && [9, 1] <= reference.version;
        let mut differences = Vec::new();
        for (name, theirs) in facts(Resp::connect(reference.port).unwrap()) {
            let Some(ours) = own.get(&name) else { continue };
            let is_compared = |fact: &&String| match fact.strip_prefix("flag ") {
                Some("no_multi") if DIFFERENT_IN_MULTI.split(' ').any(|it| it == name) => false,
                Some(flag) => is_model || STABLE_FLAGS.contains(&flag),
                None => is_model || fact.starts_with("at "),
            };
            for fact in ours.symmetric_difference(&theirs).filter(is_compared) {
                let side = if ours.contains(fact) { "evenkeel" } else { reference.program };
                differences.push(format!("{name}: only {side} has `{fact}`"));
            }
        }
        assert!(differences.is_empty(), "{differences:#?}");
    }
}
