//! The recent cluster events, for `GET /v1/events`. They do not depend on `log.level`.
//!
//! **Invariant.** The list has no audit event, no event about a single client, and no key.

use std::collections::{BTreeMap, VecDeque};

use evenkeel_gateway::gateway::Event;
use tracing::level_filters::LevelFilter;
use tracing::{Level, Metadata};

use super::record::{Record, Value, escape};

/// The most verbose level of an event that `includes` accepts.
pub(super) const LEVEL_MAX: LevelFilter = LevelFilter::DEBUG;
/// Maximum number of events that are kept.
pub(super) const COUNT_MAX: usize = 500;
/// Similar events that are closer than this are merged, in milliseconds.
const MERGE_TIME_MS: u64 = 5_000;
/// The crates whose events concern the node or the cluster.
const CRATES: [&str; 4] = ["evenkeel", "evenkeel_engine", "evenkeel_node", "evenkeel_runtime"];
/// The name of the debug event that a node logs for each group that it starts or stops leading.
const LEADERSHIP_EVENT: &str = "leadership";
/// The fields in which similar events differ. A merged event omits them.
const PER_SHARD_FIELDS: [&str; 4] = ["group", "shard", "slot", "segment"];
/// The fields in which similar events differ, and of which a merged event has the latest value.
const PROGRESS_FIELDS: [&str; 2] = ["epoch", "suppressed"];

#[derive(Default)]
pub(super) struct Events {
    /// Oldest first, each with the number of events that it stands for.
    ring: VecDeque<(Event, u64)>,
    id_last: u64,
}

/// Returns whether the events of a call site belong in the list.
pub(super) fn includes(metadata: &Metadata<'_>) -> bool {
    let is_own = metadata.target().split("::").next().is_some_and(|name| CRATES.contains(&name));
    // Nodes propose placement changes concurrently, so a refusal is routine and changes nothing.
    let is_refusal = metadata.fields().field("refusal").is_some();
    is_own
        && !is_refusal
        && (*metadata.level() <= Level::INFO || metadata.name() == LEADERSHIP_EVENT)
}

impl Events {
    pub(super) fn add(&mut self, record: &Record) {
        let mut event = convert(record);
        let is_recent =
            |(it, _): &&(Event, u64)| it.time_ms.abs_diff(event.time_ms) < MERGE_TIME_MS;
        let mut recent = self.ring.iter().rev().take_while(is_recent);
        // The new event replaces the earlier one, so that the order shows the latest state.
        let age = recent.position(|(it, _)| is_similar(it, &event));
        let earlier = age.and_then(|age| self.ring.remove(self.ring.len() - 1 - age));
        if earlier.is_some() {
            event.fields.retain(|name, _| !PER_SHARD_FIELDS.contains(&name.as_str()));
        }
        self.id_last += 1;
        event.id = self.id_last;
        if self.ring.len() == COUNT_MAX {
            self.ring.pop_front();
        }
        self.ring.push_back((event, earlier.map_or(1, |(_, count)| count + 1)));
    }

    pub(super) fn newest_first(&self) -> Vec<Event> {
        let with_count = |(event, count): &(Event, u64)| {
            let mut event = event.clone();
            if *count > 1 {
                event.fields.insert("count".to_owned(), count.to_string());
            }
            event
        };
        self.ring.iter().rev().map(with_count).collect()
    }
}

fn convert(record: &Record) -> Event {
    let leads = record.fields.iter().find(|(name, _)| *name == "leads").map(|(_, value)| value);
    let fields = record.fields.iter().filter(|(name, _)| !["key", "leads"].contains(name));
    Event {
        time_ms: record.time_ns() / 1_000_000,
        level: record.level.min(Level::INFO).as_str().to_lowercase(),
        target: record.target.to_owned(),
        message: match leads {
            Some(Value::Bool(true)) => {
                "this node became the leader of a consensus group".to_owned()
            }
            Some(_) => "this node stopped leading a consensus group".to_owned(),
            None => escape(&record.message),
        },
        fields: fields.map(|(name, it)| ((*name).to_owned(), escape(&it.to_string()))).collect(),
        ..Event::default()
    }
}

fn is_similar(a: &Event, b: &Event) -> bool {
    fn identity(fields: &BTreeMap<String, String>) -> impl Iterator<Item = (&String, &String)> {
        let varies =
            |name: &str| PER_SHARD_FIELDS.contains(&name) || PROGRESS_FIELDS.contains(&name);
        fields.iter().filter(move |(name, _)| !varies(name))
    }
    a.message == b.message && a.target == b.target && identity(&a.fields).eq(identity(&b.fields))
}
