//! Writes the metrics of the table in the Prometheus text format, version 0.0.4.

use std::fmt::{Display, Write};

use evenkeel_node::api::{LatencyHistogram, NodeMetrics};
use evenkeel_node::node::Node;

use super::figure::{Figure, KeyspaceSource, Metric, Source};
use super::info::InfoData;
use super::table::SECTIONS;
use crate::shared::Shared;

/// The media type of the format.
pub(crate) const MEDIA_TYPE: &str = "text/plain; version=0.0.4; charset=utf-8";

/// The initial capacity of the text, in bytes.
const TEXT_SIZE_TYPICAL: usize = 64 * 1024;

/// The inputs of a scrape.
pub(crate) struct Scrape<'a> {
    pub(crate) info: &'a InfoData<'a>,
    pub(crate) node: NodeMetrics,
    pub(crate) shared: &'a Shared<Node>,
}

/// Writes the samples of one metric.
pub(crate) struct Family<'a> {
    text: &'a mut String,
    metric: Metric,
    has_header: bool,
}

/// Returns the text of `/metrics`.
pub(crate) fn render(shared: &Shared<Node>) -> String {
    let mut text = String::with_capacity(TEXT_SIZE_TYPICAL);
    shared.with_info_data(|info| {
        let scrape = Scrape { info, node: shared.service.metrics(), shared };
        for figure in SECTIONS.iter().flat_map(|section| section.figures()) {
            write_figure(&mut text, figure, &scrape);
        }
    });
    text
}

fn write_figure(text: &mut String, figure: &Figure, scrape: &Scrape<'_>) {
    if let Source::Keyspaces(figures) = figure.source {
        figures.iter().for_each(|figure| write_keyspaces(text, figure, scrape.info));
    }
    let Some(metric) = figure.metric else { return };
    let mut family = Family { text, metric, has_header: false };
    match figure.source {
        Source::Number(read) => family.sample(&[], read(scrape.info)),
        Source::Optional(read) => {
            if let Some(value) = read(scrape.info) {
                family.sample(&[], value);
            }
        }
        Source::Latency(_, read) => family.histogram(&[], read(&scrape.node)),
        Source::Samples(write) => write(&mut family, scrape),
        Source::Constant(_) | Source::Text(_) | Source::Lines(_) | Source::Keyspaces(_) => (),
    }
}

fn write_keyspaces(text: &mut String, figure: &Figure<KeyspaceSource>, info: &InfoData<'_>) {
    let Some(metric) = figure.metric else { return };
    let mut family = Family { text, metric, has_header: false };
    for keyspace in info.keyspaces {
        let value = match figure.source {
            KeyspaceSource::Number(read) => Some(read(keyspace)),
            KeyspaceSource::Optional(read) => read(keyspace),
            KeyspaceSource::OnNode(read) => read(keyspace, &info.status.name).map(|it| it as u64),
            KeyspaceSource::Text(_) => None,
        };
        if let Some(value) = value {
            family.sample(&[("keyspace", &keyspace.name)], value);
        }
    }
}

impl Family<'_> {
    /// Writes a sample of a counter or a gauge. `value` is in the unit of the figure's source.
    pub(crate) fn sample(&mut self, labels: &[(&str, &str)], value: u64) {
        let labels = format_labels(labels);
        match self.metric.divisor {
            1 => self.line("", &labels, value),
            _ => self.line("", &labels, self.in_base_unit(value)),
        }
    }

    pub(crate) fn histogram(&mut self, labels: &[(&str, &str)], histogram: &LatencyHistogram) {
        let labels = format_labels(labels);
        let separator = if labels.is_empty() { "" } else { "," };
        let mut with_bound = String::new();
        for (bound_us, count) in histogram.cumulative_counts() {
            let bound = self.in_base_unit(bound_us);
            with_bound.clear();
            let _infallible = write!(with_bound, "{labels}{separator}le=\"{bound}\"");
            self.line("_bucket", &with_bound, count);
        }
        self.line("_bucket", &format!("{labels}{separator}le=\"+Inf\""), histogram.count());
        self.line("_sum", &labels, self.in_base_unit(histogram.sum_us()));
        self.line("_count", &labels, histogram.count());
    }

    fn in_base_unit(&self, value: u64) -> f64 {
        value as f64 / self.metric.divisor as f64
    }

    fn line(&mut self, suffix: &str, labels: &str, value: impl Display) {
        let Metric { name, help, kind, .. } = self.metric;
        if !std::mem::replace(&mut self.has_header, true) {
            let _infallible = writeln!(self.text, "# HELP {name} {help}\n# TYPE {name} {kind}");
        }
        let _infallible = match labels {
            "" => writeln!(self.text, "{name}{suffix} {value}"),
            _ => writeln!(self.text, "{name}{suffix}{{{labels}}} {value}"),
        };
    }
}

/// Formats labels as `name="value",...`. In Prometheus an empty value is the same as no label.
fn format_labels(labels: &[(&str, &str)]) -> String {
    let mut text = String::new();
    for (name, value) in labels.iter().filter(|(_, value)| !value.is_empty()) {
        text.extend([if text.is_empty() { "" } else { "," }, name, "=\""]);
        for character in value.chars() {
            match character {
                '\\' | '"' => text.extend(['\\', character]),
                '\n' => text.push_str("\\n"),
                _ => text.push(character),
            }
        }
        text.push('"');
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn label_values_are_escaped_and_empty_ones_omitted() {
        let labels = format_labels(&[("a", ""), ("b", "x\"\\\ny"), ("c", "z")]);
        assert_eq!(labels, r#"b="x\"\\\ny",c="z""#);
    }
}
