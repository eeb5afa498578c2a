//! The rule that a node with tracking clients learns of every write to a consensus keyspace. It covers
//! the writes of all workloads, whether or not a client has the key in its cache, unless the node has made its hash slot quiet.

use std::collections::BTreeMap;

use evenkeel_core::placement::slots::slot;
use evenkeel_node::pubsub::SlotSet;
use evenkeel_runtime::simulated;
use evenkeel_wire::peer::pubsub::Change;

use super::Checked;
use crate::environment::fault::NodeIndex;
use crate::reports::text::seconds;

/// Time is counted in the node's own checks, five a second, because it may be paused.
const CHECK_COUNT_MAX: u64 = 10;

/// The nodes that have subscribers.
#[derive(Default)]
pub(super) struct Invalidations(BTreeMap<NodeIndex, Subscriber>);

#[derive(Default)]
struct Subscriber {
    process_run: u64,
    check_count: u64,
    uncovered: SlotSet,
    /// By keyspace number and key: the writes that are not delivered. Each needs a delivery of its own,
    /// or the next write to a busy key would hide the loss.
    awaited: BTreeMap<u8, BTreeMap<Vec<u8>, Vec<Written>>>,
}

struct Written {
    check_count: u64,
    at_ns: u64,
}

impl Invalidations {
    pub(super) fn set_subscribed(&mut self, node: NodeIndex, is_subscribed: bool) {
        let old = self.0.remove(&node).filter(|it| it.process_run == process_run());
        let new = || Subscriber { process_run: process_run(), ..Subscriber::default() };
        self.0.extend(is_subscribed.then(|| (node, old.unwrap_or_else(new))));
    }

    pub(super) fn set_uncovered(&mut self, node: NodeIndex, slots: &SlotSet) {
        let Some(subscriber) = self.0.get_mut(&node) else { return };
        subscriber.uncovered = slots.clone();
        for keys in subscriber.awaited.values_mut() {
            keys.retain(|key, _| !slots.contains(slot(key)));
        }
    }

    pub(super) fn written(&mut self, keyspace: u8, key: &[u8]) {
        let covering = self.0.values_mut().filter(|it| !it.uncovered.contains(slot(key)));
        for Subscriber { awaited, check_count, .. } in covering {
            let since = Written { check_count: *check_count, at_ns: simulated::now_ns() };
            awaited.entry(keyspace).or_default().entry(key.to_vec()).or_default().push(since);
        }
    }

    pub(super) fn delivered(&mut self, node: NodeIndex, keyspace: u8, changes: &[Change]) {
        let Some(awaited) = self.0.get_mut(&node).and_then(|it| it.awaited.get_mut(&keyspace))
        else {
            return;
        };
        for change in changes {
            match &change.key {
                Some(key) => _ = awaited.get_mut(&key[..]).and_then(Vec::pop),
                None => awaited.clear(),
            }
        }
    }

    /// `is_known` says whether the node has a keyspace. Its clients cache nothing of another.
    pub(super) fn check(&mut self, node: NodeIndex, is_known: impl Fn(u8) -> bool) -> Checked {
        self.0.retain(|of, it| *of != node || it.process_run == process_run());
        let Some(subscriber) = self.0.get_mut(&node) else { return Ok(()) };
        subscriber.check_count += 1;
        subscriber.awaited.retain(|keyspace, _| is_known(*keyspace));
        for (keyspace, keys) in &mut subscriber.awaited {
            keys.retain(|_, writes| !writes.is_empty());
            for (key, writes) in keys {
                let Written { check_count: count, at_ns } = &writes[0];
                require!(
                    "every-change-is-delivered",
                    subscriber.check_count <= count + CHECK_COUNT_MAX,
                    "has tracking clients, but has not learned that {} in keyspace {keyspace} changed at {}",
                    key.escape_ascii(),
                    seconds(*at_ns)
                );
            }
        }
        Ok(())
    }
}

fn process_run() -> u64 {
    simulated::incarnation(simulated::this_node())
}
