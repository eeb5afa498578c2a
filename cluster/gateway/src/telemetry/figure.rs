//! A figure is a row of the table behind `INFO` and `/metrics`. It has an `INFO` field, a metric, or
//! both.

use evenkeel_node::api::{KeyspaceInfo, LatencyHistogram, NodeMetrics};

use super::exposition::{Family, Scrape};
use super::info::{InfoData, Text};

/// A row of the table.
#[derive(Clone, Copy)]
pub(crate) struct Figure<S = Source> {
    /// The name of the `INFO` field.
    pub(crate) field: Option<&'static str>,
    pub(crate) metric: Option<Metric>,
    pub(crate) source: S,
}

/// The description of a Prometheus metric.
#[derive(Clone, Copy)]
pub(crate) struct Metric {
    pub(super) name: &'static str,
    pub(super) help: &'static str,
    /// `counter`, `gauge` or `histogram`.
    pub(super) kind: &'static str,
    /// The source's value is divided by this to give the base unit.
    pub(super) divisor: u64,
}

/// Where the value of a figure comes from.
#[derive(Clone, Copy)]
pub(crate) enum Source {
    Constant(&'static str),
    Text(fn(&InfoData<'_>) -> String),
    Number(fn(&InfoData<'_>) -> u64),
    /// A number that is omitted if it is `None`.
    Optional(fn(&InfoData<'_>) -> Option<u64>),
    /// Quantiles in microseconds for `INFO`, and a histogram for the metric.
    Latency(fn(&InfoData<'_>) -> [u64; 3], fn(&NodeMetrics) -> &LatencyHistogram),
    /// `INFO` fields whose names depend on the data.
    Lines(fn(&mut Text, &InfoData<'_>)),
    /// The samples of a metric that has labels, or whose source `INFO` does not read.
    Samples(fn(&mut Family<'_>, &Scrape<'_>)),
    /// One `INFO` field for each keyspace, and metrics with the label `keyspace`.
    Keyspaces(&'static [Figure<KeyspaceSource>]),
}

/// Where the value of a keyspace's figure comes from.
#[derive(Clone, Copy)]
pub(crate) enum KeyspaceSource {
    Text(fn(&KeyspaceInfo) -> String),
    Number(fn(&KeyspaceInfo) -> u64),
    /// A number that is omitted if it is `None`.
    Optional(fn(&KeyspaceInfo) -> Option<u64>),
    /// A number that may depend on this node's name, and is omitted if it is `None`.
    OnNode(fn(&KeyspaceInfo, &str) -> Option<usize>),
}

/// Declares a figure with an `INFO` field.
pub(super) const fn field<S>(name: &'static str, source: S) -> Figure<S> {
    Figure { field: Some(name), metric: None, source }
}

/// Declares a figure without an `INFO` field of a fixed name.
pub(super) const fn unnamed<S>(source: S) -> Figure<S> {
    Figure { field: None, metric: None, source }
}

impl<S: Copy> Figure<S> {
    pub(super) const fn counter(self, name: &'static str, help: &'static str) -> Figure<S> {
        self.exported("counter", name, help)
    }

    pub(super) const fn gauge(self, name: &'static str, help: &'static str) -> Figure<S> {
        self.exported("gauge", name, help)
    }

    pub(super) const fn histogram(self, name: &'static str, help: &'static str) -> Figure<S> {
        self.exported("histogram", name, help).microseconds()
    }

    /// Says that the source gives milliseconds. The metric has seconds.
    pub(super) const fn milliseconds(self) -> Figure<S> {
        self.divided_by(1_000)
    }

    /// Says that the source gives microseconds. The metric has seconds.
    pub(super) const fn microseconds(self) -> Figure<S> {
        self.divided_by(1_000_000)
    }

    const fn exported(self, kind: &'static str, name: &'static str, help: &'static str) -> Self {
        Figure { metric: Some(Metric { name, help, kind, divisor: 1 }), ..self }
    }

    const fn divided_by(self, divisor: u64) -> Figure<S> {
        let metric = self.metric.expect("the unit is declared after the metric");
        Figure { metric: Some(Metric { divisor, ..metric }), ..self }
    }
}
