//! The table of conditions and unreachable nodes. Every node reports every peer that is down, so
//! a kind with many reports is summarized.

use std::collections::{BTreeMap, BTreeSet};

use super::NodeStatus;
use crate::output::write_table;

/// A kind with more reports than this gets one row.
const REPORT_COUNT_MAX: usize = 12;

/// Appends the table, unless it would be empty.
pub(super) fn write(text: &mut String, nodes: &[NodeStatus]) {
    let mut rows: Vec<[String; 4]> = Vec::new();
    for node in nodes {
        rows.extend(
            node.error
                .iter()
                .map(|error| [&node.name, "unreachable", "-", error].map(str::to_owned)),
        );
        rows.extend(node.conditions().iter().map(|it| {
            [&node.name, &it.kind, &format!("{} s", it.duration_s), &it.message].map(String::clone)
        }));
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
        let (count, node_count) = (reporters.len(), BTreeSet::from_iter(reporters).len());
        let total = nodes.len();
        text.push_str(&format!("The {kind} row is one of {count}, for {node_count} of {total} nodes; `--output json` lists all.\n"));
    }
    text.push('\n');
}
