//! Deprecated aliases that keep the released item names working, and accessors
//! with standard names for public fields that cannot be renamed.
#![allow(non_upper_case_globals, reason = "the aliases of enum variants keep their spelling")]

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use evenkeel_core::consensus::{Configuration, ReplicaId, Slot};

use crate::checkers::history::{EntryId, History, LogicalTime, Outcome, Violation};
use crate::checkers::invariants::Invariants;
use crate::checkers::pipeline::{KeyCommand, Pipeliner};
use crate::checkers::range_scan::RangeChecker;
use crate::environment::disk::image::{DiskImage, Tearing};
use crate::environment::disk::{DiskFaults, Drive};
use crate::environment::fault::script::FaultScript;
use crate::environment::fault::{NodeIndex, PartitionKind};
use crate::environment::fault_windows::FaultWindows;
use crate::random::Random;
use crate::reports::coverage::Kind;
use crate::reports::repro::DecisionRecord;
use crate::scenarios::plan::Knobs;
#[cfg(madsim)]
use crate::simulation::costs::Cost;
use crate::workloads::operation::{Role, WorkloadOp};
use crate::workloads::requests::{CommandSink, KeyNames, Request};

pub(crate) mod modules;

impl Knobs {
    /// Returns the names of the enabled buggify points.
    pub fn buggify_points(&self) -> &[String] {
        &self.whims
    }

    /// Returns the names of the enabled buggify points for modification.
    pub fn buggify_points_mut(&mut self) -> &mut Vec<String> {
        &mut self.whims
    }
}

impl DecisionRecord {
    /// Creates an entry in which a main client connects to a node.
    pub(crate) fn connect(at_ns: u64, client: u32, node: NodeIndex) -> DecisionRecord {
        let (shape, steps) = Default::default();
        DecisionRecord { at_ns, client, node, object: 0, shape, steps, deed: None }
    }

    /// Returns the operation, if the client belongs to an auxiliary workload.
    pub fn op(&self) -> Option<&WorkloadOp> {
        self.deed.as_ref()
    }

    /// Sets the auxiliary workload's operation.
    pub fn set_op(&mut self, op: Option<WorkloadOp>) {
        self.deed = op;
    }
}

impl Drive {
    #[doc(hidden)]
    #[deprecated(note = "renamed to `without_overwrite_check`")]
    pub fn without_authors(random: &Random) -> Drive {
        Self::without_overwrite_check(random)
    }

    #[doc(hidden)]
    #[deprecated(note = "renamed to `mark_serving`")]
    pub fn serve(&self) {
        self.mark_serving()
    }

    #[doc(hidden)]
    #[deprecated(note = "renamed to `is_fault_free`")]
    pub fn was_always_right(&self) -> bool {
        self.is_fault_free()
    }

    #[doc(hidden)]
    #[deprecated(note = "renamed to `triggered`")]
    pub fn felt(&self) -> BTreeMap<Kind, u64> {
        self.triggered()
    }

    #[doc(hidden)]
    #[deprecated(note = "renamed to `set_faults`")]
    pub fn set_weather(&self, faults: DiskFaults) {
        self.set_faults(faults)
    }

    #[doc(hidden)]
    #[deprecated(note = "renamed to `faults`")]
    pub fn weather(&self) -> DiskFaults {
        self.faults()
    }

    #[doc(hidden)]
    #[deprecated(note = "renamed to `image`")]
    pub fn platter(&self) -> DiskImage {
        self.image()
    }

    #[doc(hidden)]
    #[deprecated(note = "renamed to `start_ignoring_flushes`")]
    pub fn begin_to_lie(&self) -> bool {
        self.start_ignoring_flushes()
    }

    #[doc(hidden)]
    #[deprecated(note = "renamed to `ignores_flushes`")]
    pub fn lies(&self) -> bool {
        self.ignores_flushes()
    }

    #[doc(hidden)]
    #[deprecated(note = "renamed to `resume_flushes`")]
    pub fn own_up(&self) {
        self.resume_flushes()
    }

    #[doc(hidden)]
    #[deprecated(note = "renamed to `lose_ignored_flushes`")]
    pub fn break_word(&self, tearing: Tearing) -> bool {
        self.lose_ignored_flushes(tearing)
    }
}

impl DiskImage {
    #[doc(hidden)]
    #[deprecated(note = "renamed to `persist_all`")]
    pub fn settle_all(&mut self) {
        self.persist_all()
    }
}

impl<T> FaultWindows<T> {
    #[doc(hidden)]
    #[deprecated(note = "renamed to `is_empty`")]
    pub fn are_over(&self) -> bool {
        self.is_empty()
    }

    #[doc(hidden)]
    #[deprecated(note = "renamed to `apply`")]
    pub fn disturb(&self, baseline: T) -> T {
        self.apply(baseline)
    }
}

impl PartitionKind {
    #[doc(hidden)]
    #[deprecated(note = "renamed to `blocked_links`")]
    pub fn severed(&self, count: usize) -> Vec<(NodeIndex, NodeIndex)> {
        self.blocked_links(count)
    }
}

impl FaultScript {
    #[doc(hidden)]
    #[deprecated(note = "renamed to `StaleAck`")]
    pub const StaleVouch: FaultScript = FaultScript::StaleAck;

    #[doc(hidden)]
    #[deprecated(note = "renamed to `OldAck`")]
    pub const OldVouch: FaultScript = FaultScript::OldAck;

    #[doc(hidden)]
    #[deprecated(note = "renamed to `LaggingFollower`")]
    pub const Laggard: FaultScript = FaultScript::LaggingFollower;

    #[doc(hidden)]
    #[deprecated(note = "renamed to `STANDALONE`")]
    pub const APART: &[FaultScript] = FaultScript::STANDALONE;

    #[doc(hidden)]
    #[deprecated(note = "renamed to `MEMBERSHIP_CHANGES`")]
    pub const OF_VOTERS: &[FaultScript] = FaultScript::MEMBERSHIP_CHANGES;

    #[doc(hidden)]
    #[deprecated(note = "renamed to `timing_ranges`")]
    pub fn beats(self) -> [(u64, u64); 2] {
        self.timing_ranges()
    }
}

impl Kind {
    #[doc(hidden)]
    #[deprecated(note = "renamed to `StaleAck`")]
    pub const StaleVouch: Kind = Kind::StaleAck;

    #[doc(hidden)]
    #[deprecated(note = "renamed to `LaggingFollower`")]
    pub const Laggard: Kind = Kind::LaggingFollower;
}

impl History {
    #[doc(hidden)]
    #[deprecated(note = "renamed to `with_usual_capacity`")]
    pub fn roomy() -> History {
        Self::with_usual_capacity()
    }

    #[doc(hidden)]
    #[deprecated(note = "renamed to `allow_stale`")]
    pub fn may_be_old(&mut self, id: EntryId, staleness: Duration) {
        self.allow_stale(id, staleness)
    }

    #[doc(hidden)]
    #[deprecated(note = "renamed to `logical_time`")]
    pub fn moment(&mut self) -> LogicalTime {
        self.logical_time()
    }

    #[doc(hidden)]
    #[deprecated(note = "renamed to `unknown_count`")]
    pub fn unsettled(&self, object: usize) -> u64 {
        self.unknown_count(object)
    }

    #[doc(hidden)]
    #[deprecated(note = "renamed to `verify`")]
    pub fn judge(
        &self,
        object_count: usize,
        key_count: usize,
        briefly: bool,
    ) -> Result<(), Violation> {
        self.verify(object_count, key_count, briefly)
    }
}

impl Invariants {
    #[doc(hidden)]
    #[deprecated(note = "renamed to `set_initial_voters`")]
    pub fn found(&mut self, shard: u32, voters: Configuration) {
        self.set_initial_voters(shard, voters)
    }

    #[doc(hidden)]
    #[deprecated(note = "renamed to `is_safe_to_lose`")]
    pub fn can_do_without(&self, node: NodeIndex, since: &BTreeMap<u32, Slot>) -> bool {
        self.is_safe_to_lose(node, since)
    }

    #[doc(hidden)]
    #[deprecated(note = "renamed to `node_of`")]
    pub fn home_of(&self, incarnation: ReplicaId) -> Option<NodeIndex> {
        self.node_of(incarnation)
    }

    #[doc(hidden)]
    #[deprecated(note = "renamed to `committed`")]
    pub fn chosen(&self, shard: u32) -> Slot {
        self.committed(shard)
    }

    #[doc(hidden)]
    #[deprecated(note = "renamed to `committed_by_shard`")]
    pub fn chosen_of_all(&self) -> BTreeMap<u32, Slot> {
        self.committed_by_shard()
    }

    #[doc(hidden)]
    #[deprecated(note = "renamed to `lagging_voters`")]
    pub fn lacking(&self, committed: &BTreeMap<u32, Slot>) -> BTreeSet<NodeIndex> {
        self.lagging_voters(committed)
    }

    #[doc(hidden)]
    #[deprecated(note = "renamed to `entries_applied`")]
    pub fn slots_applied(&self) -> u64 {
        self.entries_applied()
    }
}

impl Pipeliner {
    #[doc(hidden)]
    #[deprecated(note = "renamed to `check_reply`")]
    pub fn hear(
        &mut self,
        key: usize,
        key_command: &KeyCommand,
        outcome: &Outcome,
    ) -> Result<(), String> {
        self.check_reply(key, key_command, outcome)
    }
}

impl RangeChecker {
    #[doc(hidden)]
    #[deprecated(note = "renamed to `begin_write`")]
    pub fn change(&mut self, keys: &[Vec<u8>]) {
        self.begin_write(keys)
    }

    #[doc(hidden)]
    #[deprecated(note = "renamed to `end_write`")]
    pub fn settle(&mut self, keys: &[Vec<u8>], exists: bool, now_ns: u64) {
        self.end_write(keys, exists, now_ns)
    }
}

impl DecisionRecord {
    #[doc(hidden)]
    #[deprecated(note = "renamed to `is_connect`")]
    pub fn is_turn(&self) -> bool {
        self.is_connect()
    }

    #[doc(hidden)]
    #[deprecated(note = "renamed to `key_group`")]
    pub fn topic(&self) -> (Option<&'static str>, usize) {
        self.key_group()
    }
}

impl KeyNames {
    #[doc(hidden)]
    #[deprecated(note = "renamed to `encode`")]
    pub fn say(self, object: usize, request: &Request, sink: CommandSink<'_>) {
        self.encode(object, request, sink)
    }

    #[doc(hidden)]
    #[deprecated(note = "renamed to `encode_guard`")]
    pub fn say_guard(self, object: usize, request: &Request, sink: CommandSink<'_>) {
        self.encode_guard(object, request, sink)
    }
}

impl Role {
    #[doc(hidden)]
    #[deprecated(note = "renamed to `CacheClient`")]
    pub const Cacher: Role = Role::CacheClient;

    #[doc(hidden)]
    #[deprecated(note = "renamed to `TtlWriter`")]
    pub const Timer: Role = Role::TtlWriter;

    #[doc(hidden)]
    #[deprecated(note = "renamed to `TtlReader`")]
    pub const Watcher: Role = Role::TtlReader;

    #[doc(hidden)]
    #[deprecated(note = "renamed to `RangeWriter`")]
    pub const Stocker: Role = Role::RangeWriter;

    #[doc(hidden)]
    #[deprecated(note = "renamed to `RangeReader`")]
    pub const Pager: Role = Role::RangeReader;

    #[doc(hidden)]
    #[deprecated(note = "renamed to `CounterWriter`")]
    pub const Teller: Role = Role::CounterWriter;

    #[doc(hidden)]
    #[deprecated(note = "renamed to `CounterReader`")]
    pub const TallyReader: Role = Role::CounterReader;

    #[doc(hidden)]
    #[deprecated(note = "renamed to `FlushClient`")]
    pub const Scribe: Role = Role::FlushClient;
}

#[cfg(madsim)]
impl Cost {
    #[doc(hidden)]
    #[deprecated(note = "renamed to `is_within_limits`")]
    pub fn is_fair(&self) -> bool {
        self.is_within_limits()
    }
}
