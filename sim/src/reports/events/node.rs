//! The writes and flushes of the nodes' logs, and the choice of the events that concern one node.

use std::fmt;

use evenkeel_node::observe::Fact;
use evenkeel_runtime::simulated::record::CompactDetail;

use super::{CHANGE_COUNT, Content, Event, EventLog, RETAINED_COUNT_MAX, is_stall};
use crate::checkers::invariants::names::NodeNames;
use crate::environment::fault::{NodeIndex, node_name};

impl EventLog {
    pub(crate) fn add_disk_event(&mut self, at_ns: u64, node: NodeIndex, done: CompactDetail) {
        if self.disks.len() == RETAINED_COUNT_MAX {
            self.disks.pop_front();
        }
        self.count += 1;
        let content = Content::OfDisk(node, done);
        self.disks.push_back(Event { at_ns, number: self.count, content });
    }

    /// Returns the node's last faults, restarts and snapshots until a time, and its last writes and flushes
    /// before that time and before each of its latest crashes.
    pub(super) fn around_node(
        &self,
        node: NodeIndex,
        at_ns: u64,
        names: &NodeNames,
    ) -> Vec<&Event> {
        let name = node_name(node);
        let is_named = |text: &str| text.split([' ', ',', '#', ':']).any(|word| word == name);
        let is_own = |event: &&Event| match &event.content {
            Content::Note(note) => !is_stall(note) && (is_named(note) || !note.contains("node-")),
            Content::Observed(seen) => {
                !matches!(seen.fact, Fact::Role { .. } | Fact::PromiseDurable(_))
                    && is_named(&names.of(seen.replica).to_string())
            }
            _ => false,
        };
        let earlier = self.changes.iter().rev().filter(|event| event.at_ns <= at_ns);
        let mut events = Vec::from_iter(earlier.filter(is_own).take(2 * CHANGE_COUNT));
        let start = format!("{name} starts");
        let is_start = |it: &&&Event| matches!(&it.content, Content::Note(note) if *note == start);
        let starts_ns = Vec::from_iter(events.iter().filter(is_start).take(2).map(|it| it.at_ns));
        for end_ns in starts_ns.into_iter().chain([at_ns]) {
            let is_own = |event: &&Event| {
                event.at_ns <= end_ns
                    && matches!(event.content, Content::OfDisk(of, _) if of == node)
            };
            events.extend(self.disks.iter().rev().filter(is_own).take(CHANGE_COUNT));
        }
        events
    }
}

pub(super) fn describe_disk(node: NodeIndex, completion: &CompactDetail) -> String {
    let text = fmt::from_fn(|formatter| (completion.tell)(completion, formatter));
    format!("{:<8}  disk  {text}", node_name(node))
}
