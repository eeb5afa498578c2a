//! The table of conditions and unreachable nodes. Every node reports every peer that is down, so
//! a kind with many reports is summarized.

use std::collections::{BTreeMap, BTreeSet};

use super::{Condition, NodeStatus, servers};
use crate::output::write_table;

/// A kind with more reports than this gets one row.
const REPORT_COUNT_MAX: usize = 12;

/// Appends the table, unless it would be empty.
pub(super) fn write(text: &mut String, nodes: &[NodeStatus]) {
    let mut rows: Vec<[String; 4]> = Vec::new();
    let servers = servers::group(nodes);
    for members in &servers {
        let silent = members.iter().find_map(|node| Some((&node.name, node.error.as_ref()?)));
        rows.extend(
            silent.map(|(name, error)| [name, "unreachable", "-", error].map(str::to_owned)),
        );

        for (name, condition) in conditions_of(members) {
            let duration = format!("{} s", condition.duration_s);
            rows.push([name, &condition.kind, &duration, &condition.message].map(String::clone));
        }
    }
    if rows.is_empty() {
        return;
    }
    let mut frequent: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    rows.iter().for_each(|[node, kind, ..]| frequent.entry(kind).or_default().push(node));
    frequent.retain(|_, reporters| REPORT_COUNT_MAX < reporters.len());

    let mut shown = BTreeSet::new();
    let mut table = vec![["node", "condition", "for", "cause"].map(str::to_owned)];
    table.extend(
        rows.iter()
            .filter(|[_, kind, ..]| !frequent.contains_key(&**kind) || shown.insert(kind))
            .cloned(),
    );
    write_table(text, &table);
    for (kind, reporters) in frequent {
        let count = reporters.len();
        let node_count = BTreeSet::from_iter(reporters).len();
        let total = servers.len();
        text.push_str(&format!("The {kind} row is one of {count}, for {node_count} of {total} nodes; `--output json` lists all.\n"));
    }
    text.push('\n');
}

/// Returns the conditions of a server. Of several members with the same one, it names only the first.
pub(super) fn conditions_of<'a>(members: &[&'a NodeStatus]) -> Vec<(&'a String, &'a Condition)> {
    let mut all: Vec<(&String, &Condition)> = Vec::new();
    for member in members {
        let earlier = BTreeSet::from_iter(all.iter().map(|(_, it)| (&it.kind, &it.peer)));
        let new = member.conditions().iter().filter(|it| !earlier.contains(&(&it.kind, &it.peer)));
        all.extend(new.map(|condition| (&member.name, condition)));
    }
    all
}
