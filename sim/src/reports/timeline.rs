//! Renders a run as one self-contained HTML page: `timeline/page.html` with the run's events
//! embedded.
//!
//! ```text
//! marks      instants in a lane: a fault, a kill, an election, a commit, a client request
//! spans      intervals: a node leads, is down or is paused; a disk is busy; a link is blocked
//! messages   from one lane to another
//! clocks     the offset of a node's wall clock, as a line
//! ```
//!
//! **Invariant.** The page shows only recorded events. If there are too many, it says how many were
//! omitted.

use std::collections::BTreeMap;

use evenkeel_runtime::simulated::record::Event;
use serde_json::{Value, json};

use self::lanes::Lanes;
use super::failure::{Failure, Summary};

mod clocks;
mod lanes;
mod messages;
mod spans;

/// Maximum number of marks per kind. The last ones are kept, because they matter most.
const MARK_COUNT_MAX: usize = 40_000;
/// Maximum number of messages.
const MESSAGE_COUNT_MAX: usize = 60_000;
/// Maximum number of disk operations.
const SPAN_COUNT_MAX: usize = 60_000;

const PAGE: &str = include_str!("timeline/page.html");

/// The placeholder for the data in `PAGE`.
const PLACEHOLDER: &str = "/*DATA*/null";

/// The input to the timeline.
pub struct Run<'a> {
    /// The run's summary.
    pub summary: &'a Summary,
    /// The failure, if any.
    pub failure: Option<&'a Failure>,
    /// All events, in order.
    pub events: &'a [Event],
    /// The number and name of each simulated host.
    pub names: &'a [(String, String)],
    /// The command that reproduces the run.
    pub command: &'a str,
}

/// Returns the HTML page.
pub fn page(run: &Run<'_>) -> String {
    // Escape `</` so that no text can close the enclosing script element.
    let data = data(run).to_string().replace("</", "<\\/");
    PAGE.replacen(PLACEHOLDER, &data, 1)
}

/// Returns the data that is embedded in the page.
pub fn data(run: &Run<'_>) -> Value {
    let lanes = Lanes::new(run.names, run.failure.map_or(&[], |failure| &failure.ledger));
    let end_ns = run.events.last().map_or(0, |event| event.at_ns);
    let mut left_out = BTreeMap::new();
    let mut last = |name: &'static str, mut list: Vec<Value>, count_max: usize| {
        let skipped = list.len().saturating_sub(count_max);
        if skipped > 0 {
            list.drain(..skipped);
            left_out.insert(name, skipped);
        }
        list
    };
    let mut marks: BTreeMap<&str, Vec<Value>> = BTreeMap::new();
    for event in run.events.iter().filter(|event| is_mark(event.kind)) {
        let lane = lanes.of(&event.node.to_string());
        marks.entry(event.kind).or_default().push(json!([micros(event.at_ns), lane, event.detail]));
    }
    let marks: BTreeMap<&str, Vec<Value>> =
        marks.into_iter().map(|(kind, list)| (kind, last(kind, list, MARK_COUNT_MAX))).collect();
    let messages = last("message", messages::messages(run.events, &lanes), MESSAGE_COUNT_MAX);
    let (spans, disk) = spans::spans(run.events, &lanes, end_ns);
    let disk = last("disk", disk, SPAN_COUNT_MAX);
    json!({
        "seed": run.summary.seed,
        "scenario": run.summary.scenario,
        "line": run.summary.to_string(),
        "command": run.command,
        "end": micros(end_ns),
        "lanes": lanes.names(),
        "marks": marks,
        "spans": spans,
        "disk": disk,
        "messages": messages,
        "clocks": clocks::clocks(run.events, &lanes, end_ns),
        "leftOut": left_out,
        "failure": run.failure.map(|failure| json!({
            "oracle": failure.oracle,
            "claim": failure.claim,
            "at": failure.at_s * 1e6,
            "ledger": failure.ledger,
            "history": failure.history,
            "faults": failure.faults,
            "events": failure.events,
            "replicas": failure.replicas,
            "commit": failure.commit,
        })),
    })
}

/// Returns true for events that are drawn as marks and not in another form.
fn is_mark(kind: &str) -> bool {
    !["send", "deliver", "disk", "framed", "listen"].contains(&kind)
}

/// Converts nanoseconds to fractional microseconds.
fn micros(ns: u64) -> f64 {
    ns as f64 / 1_000.0
}
