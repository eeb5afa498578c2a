//! Implements `Service` for `Node` by delegating to the node's methods.

use std::rc::Rc;

use bytes::Bytes;
use evenkeel_node::api::{
    Condition, Execution, Hint, KeyspaceChange, KeyspaceInfo, MemoryUsage, MultiMasterStatus,
    NodeStatus, Operation, PipelineOrder, RepairReport, ShardState, SnapshotBegun, Started,
    SummarySource, Topology, VersionedCommand, Watched,
};
use evenkeel_node::command::{Invocation, Statement};
use evenkeel_node::node::Node;

use crate::service::{PendingOperation, PendingResult, PendingWatch, ReplyWriter, Service};

impl Service for Node {
    fn start_command(
        self: &Rc<Self>,
        keyspace: u8,
        command: &Invocation<'_>,
        order: &PipelineOrder,
    ) -> Execution {
        self.invoke(keyspace, command, order)
    }

    #[inline]
    fn start_in_slice(
        self: &Rc<Self>,
        keyspace: u8,
        command: &Invocation<'_>,
        order: &PipelineOrder,
    ) -> Started {
        self.start_data_command(keyspace, command, order)
    }

    #[inline]
    fn start_command_into(
        self: &Rc<Self>,
        keyspace: u8,
        command: &Invocation<'_>,
        order: &PipelineOrder,
        writer: ReplyWriter<'_>,
    ) -> bool {
        self.reply_at_once(keyspace, command, order, writer.protocol, writer.output)
    }

    fn estimate_reply(&self, keyspace: u8, command: &Invocation<'_>) -> usize {
        self.reply_size_of(keyspace, command)
    }

    fn start_statements(
        self: &Rc<Self>,
        keyspace: u8,
        statements: Vec<Statement>,
        watches: &[Watched],
        order: &PipelineOrder,
    ) -> Execution {
        self.start_transaction(keyspace, statements, watches, order)
    }

    #[inline]
    fn hint(&self, keyspace: u8, key: &[u8]) -> Option<Hint> {
        Node::hint(self, keyspace, key)
    }

    fn warm(&self, hints: &[Hint]) {
        Node::warm(self, hints);
    }

    fn watch(
        self: &Rc<Self>,
        keyspace: u8,
        keys: Vec<Bytes>,
        order: &PipelineOrder,
    ) -> PendingWatch {
        Box::pin(Node::watch(Rc::clone(self), keyspace, keys, order.clone()))
    }

    fn operate(self: &Rc<Self>, operation: Operation) -> PendingOperation {
        Box::pin(Node::operate(Rc::clone(self), operation))
    }

    fn keys_in_slot(self: &Rc<Self>, keyspace: u8, slot: u16, count_max: usize) -> Execution {
        Node::keys_in_slot(self, keyspace, slot, count_max)
    }

    fn count_keys_in_slot(&self, keyspace: u8, slot: u16) -> usize {
        Node::count_keys_in_slot(self, keyspace, slot)
    }

    fn replicas_in_sync(&self, keyspace: u8) -> usize {
        let followers = self.follower_counter(keyspace).map(|count| count());
        followers.or_else(|| self.in_sync_replicas(keyspace)).unwrap_or(0)
    }

    fn topology_generation(&self) -> u64 {
        Node::topology_generation(self)
    }

    fn topology(&self) -> Topology {
        Node::topology(self)
    }

    fn keyspace_topology(&self, keyspace: u8) -> Topology {
        Node::keyspace_topology(self, keyspace)
    }

    fn status(&self) -> NodeStatus {
        Node::status(self)
    }

    fn keyspaces(&self) -> Vec<KeyspaceInfo> {
        Node::keyspaces(self)
    }

    fn has_keyspace(&self, number: u8) -> bool {
        Node::has_keyspace(self, number)
    }

    fn keyspace_number(&self, name: &str) -> Option<u8> {
        Node::keyspace_number(self, name)
    }

    fn keyspace_name(&self, number: u8) -> Option<String> {
        Node::keyspace_name(self, number)
    }

    fn node(self: &Rc<Self>) -> Option<Rc<Node>> {
        Some(Rc::clone(self))
    }

    fn cluster_version(&self) -> u32 {
        Node::cluster_version(self)
    }

    fn change_keyspace(self: &Rc<Self>, change: KeyspaceChange) -> PendingResult<()> {
        Box::pin(Node::change_keyspace(Rc::clone(self), change))
    }

    fn keyspace_shard_states(self: &Rc<Self>, keyspace: u8) -> PendingResult<Vec<ShardState>> {
        Box::pin(Node::keyspace_shard_states(Rc::clone(self), keyspace))
    }

    fn begin_backup(self: &Rc<Self>, keyspace: u8, shard: u16) -> PendingResult<SnapshotBegun> {
        Box::pin(Node::begin_backup(Rc::clone(self), keyspace, shard))
    }

    fn execute_versioned(
        self: &Rc<Self>,
        keyspace: u8,
        command: VersionedCommand,
        order: &PipelineOrder,
    ) -> Execution {
        Node::execute_versioned(self, keyspace, command, order)
    }

    fn repair_shard(self: &Rc<Self>, keyspace: u8, shard: u16) -> PendingResult<RepairReport> {
        Box::pin(Node::repair_shard(Rc::clone(self), keyspace, shard))
    }

    fn multi_master_status(&self) -> MultiMasterStatus {
        Node::multi_master_status(self)
    }

    fn conditions(&self) -> Vec<Condition> {
        Node::conditions(self)
    }

    fn set_summary_source(&self, source: SummarySource) {
        Node::set_summary_source(self, source);
    }

    fn time_ahead_ms(&self) -> u64 {
        Node::time_ahead_ms(self)
    }

    fn memory_usage(&self) -> MemoryUsage {
        Node::memory_usage(self)
    }
}
