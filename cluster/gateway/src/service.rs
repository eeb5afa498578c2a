//! The node's interface as the gateway sees it.
//!
//! The gateway is generic over `Service` for two reasons. Tests of pipelining or `CLIENT KILL` can
//! use a fake instead of a node with a disk, peers and elections. And the hot path is compiled into
//! the connection loop, without a virtual call per command. The trait is the subset of `Node` that
//! the gateway needs, expressed in the node's own types.

use std::future::Future;
use std::pin::Pin;
use std::rc::Rc;

use bytes::{Bytes, BytesMut};
use evenkeel_node::api::{
    Condition, Execution, Hint, KEYSPACE_DEFAULT, KEYSPACE_NAMES, KeyspaceChange, KeyspaceInfo,
    MemoryUsage, Mode, MultiMasterStatus, NodeStatus, Operated, Operation, PipelineOrder,
    RepairReport, ShardState, SnapshotBegun, Started, SummarySource, Topology, VersionedCommand,
    Watched,
};
use evenkeel_node::command::{Invocation, Statement};
use evenkeel_node::node::Node;
use evenkeel_wire::error::{ErrorKind, RequestError};
use evenkeel_wire::reply::{Protocol, Reply};

/// Resolves to the versions of the keys in a `WATCH`, or to an error reply.
pub type PendingWatch = Pin<Box<dyn Future<Output = Result<Vec<Watched>, Reply>>>>;

/// Resolves to the result of an admin command, or to the text of an error reply.
pub type PendingOperation = Pin<Box<dyn Future<Output = Result<Operated, String>>>>;

/// Resolves to the result of a request about a keyspace.
pub(crate) type PendingResult<T> = Pin<Box<dyn Future<Output = Result<T, RequestError>>>>;

/// Lets the service encode a reply directly, without building a `Reply`.
#[derive(Debug)]
pub struct ReplyWriter<'a> {
    /// The buffer to which the RESP-encoded reply is appended.
    pub output: &'a mut BytesMut,
    /// The connection's protocol version.
    pub protocol: Protocol,
}

/// The backend that executes data and admin commands for the gateway.
pub trait Service: 'static {
    /// Executes a data command immediately or starts it asynchronously. Never blocks.
    fn start_command(
        self: &Rc<Self>,
        keyspace: u8,
        command: &Invocation<'_>,
        order: &PipelineOrder,
    ) -> Execution;

    /// Like `start_command`, but the command may get a ticket instead of a future.
    fn start_in_slice(
        self: &Rc<Self>,
        keyspace: u8,
        command: &Invocation<'_>,
        order: &PipelineOrder,
    ) -> Started {
        self.start_command(keyspace, command, order).into()
    }

    /// Fast path that the gateway tries first. If the command can complete immediately and benefits
    /// from skipping `Reply`, executes it, writes exactly one reply and returns true. Otherwise does
    /// nothing and returns false.
    fn start_command_into(
        self: &Rc<Self>,
        keyspace: u8,
        command: &Invocation<'_>,
        order: &PipelineOrder,
        writer: ReplyWriter<'_>,
    ) -> bool;

    /// Estimates the size of a data command's reply, in bytes. The estimate counts against the
    /// pipeline limits while the command is in flight.
    fn estimate_reply(&self, keyspace: u8, command: &Invocation<'_>) -> usize;

    /// Returns the prefetch hint for a key of an upcoming command, or `None` if prefetching would
    /// not help. Must be cheap and read only the key.
    fn hint(&self, keyspace: u8, key: &[u8]) -> Option<Hint> {
        let _unused = (keyspace, key);
        None
    }

    /// Prefetches the data for these keys into the CPU caches, in one batch.
    fn warm(&self, hints: &[Hint]) {
        let _unused = hints;
    }

    /// Starts a transaction, which executes all statements or none. If a watched key has changed, the
    /// reply is `NullArray`.
    fn start_statements(
        self: &Rc<Self>,
        keyspace: u8,
        statements: Vec<Statement>,
        watches: &[Watched],
        order: &PipelineOrder,
    ) -> Execution;

    /// Reads the current versions of `keys` for `WATCH`.
    fn watch(
        self: &Rc<Self>,
        keyspace: u8,
        keys: Vec<Bytes>,
        order: &PipelineOrder,
    ) -> PendingWatch;

    /// Executes an admin command.
    fn operate(self: &Rc<Self>, operation: Operation) -> PendingOperation;

    /// Replies with an array of up to `count_max` of this node's keys in a hash slot, in a stable
    /// order.
    fn keys_in_slot(self: &Rc<Self>, keyspace: u8, slot: u16, count_max: usize) -> Execution;

    /// Returns the number of keys that this node holds in a hash slot.
    fn count_keys_in_slot(&self, keyspace: u8, slot: u16) -> usize;

    /// Returns the number of other members that have all committed writes of this node's shards in
    /// the keyspace.
    fn replicas_in_sync(&self, keyspace: u8) -> usize;

    /// Returns `Topology::generation` without building the topology.
    fn topology_generation(&self) -> u64;

    /// Returns the members and the assignment of hash slots to them.
    fn topology(&self) -> Topology;

    /// Like `topology`, with the shards of a keyspace.
    fn keyspace_topology(&self, keyspace: u8) -> Topology {
        let _unused = keyspace;
        self.topology()
    }

    /// Returns the node's status for `INFO`.
    fn status(&self) -> NodeStatus;

    /// Returns all keyspaces, sorted by number.
    fn keyspaces(&self) -> Vec<KeyspaceInfo> {
        let mode = |number| if number == KEYSPACE_DEFAULT { Mode::Paxos } else { Mode::Local };
        let built_in = (0..).zip(self.status().keyspaces);
        built_in.map(|(number, status)| KeyspaceInfo::new(number, mode(number), status)).collect()
    }

    /// Returns whether a keyspace has this number.
    fn has_keyspace(&self, number: u8) -> bool {
        usize::from(number) < KEYSPACE_NAMES.len()
    }

    /// Returns the number of the keyspace with this name.
    fn keyspace_number(&self, name: &str) -> Option<u8> {
        (0..).zip(KEYSPACE_NAMES).find(|(_, known)| *known == name).map(|(number, _)| number)
    }

    /// Returns the name of the keyspace with this number.
    fn keyspace_name(&self, number: u8) -> Option<String> {
        KEYSPACE_NAMES.get(usize::from(number)).map(|name| (*name).to_owned())
    }

    /// Returns the node behind this service, which stores the users, roles and API keys.
    fn node(self: &Rc<Self>) -> Option<Rc<Node>> {
        None
    }

    /// Returns the cluster version.
    fn cluster_version(&self) -> u32 {
        1
    }

    /// Creates, alters or drops a keyspace.
    fn change_keyspace(self: &Rc<Self>, _change: KeyspaceChange) -> PendingResult<()> {
        only_built_in_keyspaces()
    }

    /// Returns the state of every shard of a Paxos keyspace.
    fn keyspace_shard_states(self: &Rc<Self>, _keyspace: u8) -> PendingResult<Vec<ShardState>> {
        only_built_in_keyspaces()
    }

    /// Takes a snapshot of a shard of a Paxos keyspace.
    fn begin_backup(self: &Rc<Self>, _keyspace: u8, _shard: u16) -> PendingResult<SnapshotBegun> {
        only_built_in_keyspaces()
    }

    /// Executes or starts `VGET`, `VSET` or `VDEL`. Replies with an error unless the keyspace is
    /// multi-master.
    fn execute_versioned(
        self: &Rc<Self>,
        _keyspace: u8,
        _command: VersionedCommand,
        _order: &PipelineOrder,
    ) -> Execution {
        Execution::Done(ErrorKind::Rejected.reply(ONLY_BUILT_IN_KEYSPACES))
    }

    /// Synchronizes the replicas of a shard of a multi-master keyspace.
    fn repair_shard(self: &Rc<Self>, _keyspace: u8, _shard: u16) -> PendingResult<RepairReport> {
        only_built_in_keyspaces()
    }

    /// Returns this node's counters for all multi-master keyspaces together.
    fn multi_master_status(&self) -> MultiMasterStatus {
        MultiMasterStatus::default()
    }

    /// Returns the states that currently need an operator.
    fn conditions(&self) -> Vec<Condition> {
        Vec::new()
    }

    /// Sets the source of the summary of this node's load that the other nodes receive.
    fn set_summary_source(&self, _source: SummarySource) {}

    /// Returns how far the time of any shard is ahead of the wall clock, in milliseconds.
    fn time_ahead_ms(&self) -> u64 {
        0
    }

    /// Returns the memory usage of all keyspaces. The gateway calls this ten times a second.
    fn memory_usage(&self) -> MemoryUsage {
        let bytes = self.status().keyspaces.iter().map(|keyspace| keyspace.bytes_used).sum();
        MemoryUsage { bytes, bytes_peak: bytes }
    }
}

const ONLY_BUILT_IN_KEYSPACES: &str = "this service has only the built-in keyspaces";

fn only_built_in_keyspaces<T>() -> PendingResult<T> {
    Box::pin(async { Err(ErrorKind::Rejected.error(ONLY_BUILT_IN_KEYSPACES)) })
}
