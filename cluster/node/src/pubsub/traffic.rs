//! Shows an operator the requests of all nodes: their commands for `MONITOR`, and their hot keys.
//!
//! **Invariant.** A monitored command never fills a link. It is dropped first.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::time::Duration;

use evenkeel_core::consensus::ReplicaId;
use evenkeel_runtime as runtime;
use evenkeel_wire::peer::pubsub::traffic::{HotKey, HotKeyQuery, HotKeyReply, MonitoredCommand};
use evenkeel_wire::peer::pubsub::{Frame, Kind};

use super::{Broker, CONGESTED_PERCENT};

/// A query is sent this many times at most, because it or its reply may be lost.
const ATTEMPT_COUNT: usize = 4;
const ATTEMPT_TIMEOUT: Duration = Duration::from_millis(250);

#[derive(Default, evenkeel_derive::Tables)]
pub(super) struct Traffic {
    /// Some node has a client of `MONITOR`.
    is_monitored: Cell<bool>,
    query_count: Cell<u64>,
    /// The replies to each running query.
    replies: RefCell<BTreeMap<u64, BTreeMap<ReplicaId, Vec<HotKey>>>>,
}

/// The hot keys of the other nodes.
pub struct PeerHotKeys {
    /// A key is listed once for each node.
    pub keys: Vec<HotKey>,
    /// The names of the members that have not answered.
    pub missing_nodes: Vec<String>,
}

/// Forgets the replies to a query, also if its client has gone.
struct RunningQuery<'a> {
    traffic: &'a Traffic,
    id: u64,
}

impl Broker {
    /// Adds or removes one client of `MONITOR`.
    pub fn subscribe_to_commands(&self, is_added: bool) {
        self.add_subscribers(Kind::Commands, &[b""], if is_added { 1 } else { -1 });
        self.update_monitoring();
    }

    /// Sends a command to the nodes that have clients of `MONITOR`.
    pub fn report_command(&self, command: &MonitoredCommand) {
        let mut frame = Frame::default();
        for (to, stream) in &mut *self.streams.borrow_mut() {
            if stream.table().wants_commands() && !self.peers.is_filled_to(*to, CONGESTED_PERCENT) {
                frame.monitored.get_or_insert_with(|| command.clone());
                self.send(*to, stream, &mut frame);
            }
        }
        self.tell(|listener| listener.on_command(command));
    }

    /// Asks the other members for their hot keys, and waits at most a second.
    pub async fn hot_keys_of_peers(&self, keyspace: Option<u8>) -> PeerHotKeys {
        self.follow_map();
        let traffic = &self.traffic;
        traffic.query_count.update(|count| count + 1);
        let query = RunningQuery { traffic, id: self.run_id() ^ traffic.query_count.get() };
        traffic.replies.borrow_mut().insert(query.id, BTreeMap::new());
        let missing = || {
            let replies = &traffic.replies.borrow()[&query.id];
            let streams = self.streams.borrow();
            Vec::from_iter(streams.keys().copied().filter(|node| !replies.contains_key(node)))
        };
        for _ in 0..ATTEMPT_COUNT {
            let mut frame = Frame {
                hot_key_query: Some(HotKeyQuery {
                    id: query.id,
                    keyspace: keyspace.map(u32::from),
                }),
                ..Frame::default()
            };
            for node in missing().into_iter().filter(|node| self.reaches(*node)) {
                self.send_to(node, &mut frame);
            }
            let all_replies = async {
                while missing().into_iter().any(|node| self.reaches(node)) {
                    self.acked.notified().await;
                }
            };
            if runtime::timeout(ATTEMPT_TIMEOUT, all_replies).await.is_ok() {
                break;
            }
        }
        let missing_nodes =
            missing().into_iter().map(|node| self.placement.name_of(node)).collect();
        let replies = traffic.replies.borrow_mut().remove(&query.id).unwrap_or_default();
        PeerHotKeys { keys: replies.into_values().flatten().collect(), missing_nodes }
    }
}

impl Broker {
    pub(super) fn on_hot_key_query(&self, from: ReplicaId, query: HotKeyQuery) {
        let keys = RefCell::new(Vec::new());
        let keyspace = query.keyspace.map(|number| number as u8);
        self.tell(|listener| keys.borrow_mut().extend(listener.own_hot_keys(keyspace)));
        let mut frame = Frame {
            hot_key_reply: Some(HotKeyReply { id: query.id, keys: keys.into_inner() }),
            ..Frame::default()
        };
        self.send_to(from, &mut frame);
    }

    pub(super) fn on_hot_key_reply(&self, from: ReplicaId, reply: &HotKeyReply) {
        if let Some(replies) = self.traffic.replies.borrow_mut().get_mut(&reply.id) {
            replies.insert(from, reply.keys.clone());
            self.acked.notify_waiters();
        }
    }

    /// Tells the listeners when the first client of `MONITOR` has come, or the last has gone.
    pub(super) fn update_monitoring(&self) {
        let is_monitored = self.table.borrow().wants_commands()
            || self.streams.borrow().values().any(|stream| stream.table().wants_commands());
        if self.traffic.is_monitored.replace(is_monitored) != is_monitored {
            self.tell(|listener| listener.on_monitoring(is_monitored));
        }
    }
}

impl Drop for RunningQuery<'_> {
    fn drop(&mut self) {
        self.traffic.replies.borrow_mut().remove(&self.id);
    }
}
