use std::collections::BTreeSet;

use super::*;
use crate::telemetry::figure::{Metric, Source};

fn metrics() -> Vec<Metric> {
    let figures = SECTIONS.iter().flat_map(Section::figures);
    let metrics = figures.flat_map(|figure| match figure.source {
        Source::Keyspaces(figures) => figures.iter().map(|figure| figure.metric).collect(),
        _ => vec![figure.metric],
    });
    metrics.flatten().collect()
}

#[test]
fn metric_names_are_unique_and_state_their_type_and_unit() {
    let mut names = BTreeSet::new();
    for Metric { name, help, kind, divisor } in metrics() {
        assert!(names.insert(name), "{name} is declared twice");
        assert_eq!(name.ends_with("_total"), kind == "counter", "{name}");
        assert!(divisor == 1 || name.contains("_seconds"), "{name}");
        assert!(help.ends_with('.') && !help.contains(['\\', '\n']), "{name}");
    }
}

/// A scrape omits some metrics, such as those of a feature that is off, so this reads the table.
#[test]
fn the_reference_lists_exactly_the_metrics_of_the_table() {
    let page = include_str!("../../../../../docs/reference/metrics.md");
    let rows = page.lines().filter_map(|line| {
        let mut cells = line.strip_prefix("| `")?.split('|').map(|it| it.trim_matches([' ', '`']));
        Some((cells.next()?, cells.next()?))
    });
    let is_metric = |name: &str| name.starts_with("evenkeel_") || name.starts_with("process_");
    let documented: BTreeSet<_> = rows.filter(|(name, _)| is_metric(name)).collect();
    let declared: BTreeSet<_> = metrics().iter().map(|it| (it.name, it.kind)).collect();
    let different: Vec<_> = documented.symmetric_difference(&declared).collect();
    assert!(different.is_empty(), "docs/reference/metrics.md differs in {different:?}");
}
