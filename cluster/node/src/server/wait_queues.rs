//! Finds the node that has the wait queue of a key, and reads keys for this node's queues.

use std::rc::Rc;

use evenkeel_core::consensus::ReplicaId;
use evenkeel_core::placement::slots;
use evenkeel_runtime as runtime;
use evenkeel_wire::reply::Reply;
use futures_util::FutureExt;

use crate::command::Wanted;
use crate::config::ClusterMode;
use crate::diagnostics::observe::digest;
use crate::placement::Route;
use crate::pubsub::LengthRead;
use crate::request::pipeline::PipelineOrder;
use crate::server::Node;

impl Node {
    /// Returns the key's leader or primary, or else this node, which then learns of no writes.
    pub(super) fn queue_node(&self, keyspace: u8, key: &[u8]) -> ReplicaId {
        let slot = slots::slot(key);
        let leader = match self.placement.route(keyspace) {
            _ if self.context.config().mode == ClusterMode::Redirect => None,
            Some(Route::Consensus(shards)) => {
                self.leader_reports.leader_of(self.router.group_of_key(shards, slot, key))
            }
            Some(Route::PrimaryReplica(id)) => {
                self.primary_replica.dispatcher.remote_primary(id, slot)
            }
            _ => None,
        };
        leader.filter(|it| self.broker.reaches(*it)).unwrap_or(self.context.replica())
    }

    /// Makes blocked clients move to new leaders at once. `known` is a digest of the leaders.
    pub(super) fn move_waiters(&self, known: &mut u64) {
        if self.broker.has_waiters() {
            let leaders = self
                .context
                .groups()
                .map(|group| self.leader_reports.leader_of(group).map_or(0, |it| it.0));
            let current = leaders
                .fold(self.placement.map().epoch(), |all, it| digest(all, &it.to_le_bytes()));
            if std::mem::replace(known, current) != current {
                self.broker.wake_waiters();
            }
        }
    }

    pub(super) async fn run_length_reads(self: Rc<Node>) {
        while !self.context.is_closing() {
            self.start_length_reads();
            self.broker.wait_for_length_reads().await;
        }
    }

    pub(super) fn start_length_reads(self: &Rc<Node>) {
        let mut results = Vec::new();
        let mut order = PipelineOrder::default();
        for read in self.broker.take_length_reads() {
            let node = Rc::clone(self);
            let own_order = order.clone();
            let mut reading = Box::pin(async move {
                let len = node.read_length(&read, &own_order).await;
                (read, len)
            });
            if let Some(result) = (&mut reading).now_or_never() {
                results.push(result);
            } else {
                let broker = Rc::clone(&self.broker);
                drop(runtime::spawn(
                    reading.map(move |result| broker.finish_length_reads([result])),
                ));
                order = PipelineOrder::default(); // The other reads must not wait for this one.
            }
        }
        self.broker.finish_length_reads(results);
    }

    async fn read_length(self: &Rc<Node>, read: &LengthRead, order: &PipelineOrder) -> Option<u64> {
        let (keyspace, key, wanted) = &read.name;
        if *wanted == Wanted::Entry {
            return Some(u64::MAX);
        }
        match self.invoke(*keyspace, &wanted.probe(key).borrowed(), order).reply().await {
            Reply::Null => return Some(0),
            Reply::Simple(name) if name == "none" => return Some(0),
            Reply::Simple(name) if name == wanted.kind().name() => (),
            // Each client gets a lasting error from its own pop.
            other => return other.error_kind().filter(|it| !it.is_transient()).map(|_| u64::MAX),
        }
        if !read.needs_count {
            return Some(1);
        }
        match self.invoke(*keyspace, &wanted.length_query(key).borrowed(), order).reply().await {
            Reply::Integer(len) => Some(len as u64),
            _ => Some(1),
        }
    }
}
