//! Deprecated aliases that keep the released module paths and item names working, and accessors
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

#[doc(hidden)]
#[deprecated(note = "moved to `reports::repro`")]
pub mod capsule {
    use crate::environment::fault::Fault;
    pub use crate::reports::repro::*;

    #[deprecated(note = "renamed to `reports::repro::Repro`")]
    pub type Capsule = Repro;

    #[deprecated(note = "renamed to `reports::repro::DecisionRecord`")]
    pub type Asked = DecisionRecord;

    #[deprecated(note = "renamed to `reports::repro::is_liveness_oracle`")]
    pub fn is_of_silence(oracle: &str) -> bool {
        is_liveness_oracle(oracle)
    }

    #[deprecated(note = "renamed to `reports::repro::refers_to_missing_node`")]
    pub fn is_beyond(fault: &Fault, node_count: usize) -> bool {
        refers_to_missing_node(fault, node_count)
    }
}

#[doc(hidden)]
#[deprecated(note = "moved to `checkers::linearizability`")]
pub mod checker {
    pub use crate::checkers::linearizability::*;
}

#[doc(hidden)]
#[deprecated(note = "moved to `workloads::clients`")]
pub mod clients {
    use crate::checkers::history::Outcome;
    use crate::environment::fault::NodeIndex;
    pub use crate::workloads::clients::*;

    pub use crate::workloads::clients::ClientContext as Surroundings;

    #[deprecated(note = "renamed to `workloads::clients::run`")]
    pub async fn live(world: &impl ClientContext, number: u32) {
        run(world, number).await
    }

    #[deprecated(note = "renamed to `workloads::clients::keeps_session`")]
    pub fn stays(world: &impl ClientContext, outcome: Option<&Outcome>) -> bool {
        keeps_session(world, outcome)
    }

    #[deprecated(note = "renamed to `workloads::clients::probe`")]
    pub async fn visit(
        world: &impl ClientContext,
        node: NodeIndex,
        number: u32,
        objects: &[usize],
    ) {
        probe(world, node, number, objects).await
    }

    #[deprecated(note = "renamed to `workloads::clients::read_all_keys`")]
    pub async fn look_at(
        world: &impl ClientContext,
        node: NodeIndex,
        number: u32,
        objects: &[usize],
    ) {
        read_all_keys(world, node, number, objects).await
    }
}

#[doc(hidden)]
#[deprecated(note = "moved to `reports::coverage`")]
pub mod coverage {
    pub use crate::reports::coverage::*;
}

#[doc(hidden)]
#[deprecated(note = "moved to `workloads::operation`")]
pub mod deed {
    pub use crate::workloads::operation::*;

    #[deprecated(note = "renamed to `workloads::operation::WorkloadOp`")]
    pub type Deed = WorkloadOp;

    #[deprecated(note = "renamed to `workloads::operation::CacheCommand`")]
    pub type CacheWish = CacheCommand;

    #[deprecated(note = "renamed to `workloads::operation::TtlCommand`")]
    pub type TimeWish = TtlCommand;

    #[deprecated(note = "renamed to `workloads::operation::PageRequest`")]
    pub type PageWish = PageRequest;
}

#[doc(hidden)]
#[deprecated(note = "moved to `environment::disk`")]
pub mod disk {
    pub use crate::environment::disk::*;

    #[deprecated(note = "renamed to `environment::disk::DiskFaults`")]
    pub type Weather = DiskFaults;

    pub mod platter {
        pub use crate::environment::disk::image::*;

        #[deprecated(note = "renamed to `environment::disk::image::DiskImage`")]
        pub type Platter = DiskImage;

        #[deprecated(note = "renamed to `environment::disk::image::Block`")]
        pub type Sheet = Block;

        #[deprecated(note = "renamed to `environment::disk::image::PowerLossStats`")]
        pub type Cut = PowerLossStats;
    }
}

#[doc(hidden)]
#[deprecated(note = "moved to `environment::fault_windows`")]
pub mod episodes {
    pub use crate::environment::fault_windows::*;

    #[deprecated(note = "renamed to `environment::fault_windows::FaultWindows`")]
    pub type Episodes<T> = FaultWindows<T>;
}

#[doc(hidden)]
#[deprecated(note = "moved to `checkers::synthetic`")]
pub mod execution {
    pub use crate::checkers::synthetic::*;

    #[deprecated(note = "renamed to `checkers::synthetic::RequestMix`")]
    pub type Asked = RequestMix;
}

#[doc(hidden)]
#[deprecated(note = "moved to `environment::fault`")]
pub mod fault {
    pub use crate::environment::fault::*;

    #[deprecated(note = "renamed to `environment::fault::KillMode`")]
    pub type Death = KillMode;

    #[deprecated(note = "renamed to `environment::fault::DnsFault`")]
    pub type Answers = DnsFault;

    #[deprecated(note = "renamed to `environment::fault::LinkFaults`")]
    pub type LinkWeather = LinkFaults;

    #[deprecated(note = "renamed to `environment::fault::PartitionKind`")]
    pub type Cut = PartitionKind;

    pub mod series {
        pub use crate::environment::fault::script::*;

        #[deprecated(note = "renamed to `environment::fault::script::FaultScript`")]
        pub type Series = FaultScript;
    }
}

#[doc(hidden)]
#[deprecated(note = "moved to `scenarios::filter`")]
pub mod focus {
    pub use crate::scenarios::filter::*;

    #[deprecated(note = "renamed to `scenarios::filter::PlanFilter`")]
    pub type Focus = PlanFilter;

    #[deprecated(note = "renamed to `scenarios::filter::FaultCategory`")]
    pub type Origin = FaultCategory;

    #[deprecated(note = "renamed to `scenarios::filter::FAULT_CATEGORIES`")]
    pub const ORIGINS: &[(&str, FaultCategory)] = FAULT_CATEGORIES;
}

#[doc(hidden)]
#[deprecated(note = "moved to `checkers::history_text`")]
pub mod history {
    pub use crate::checkers::history_text::*;
}

#[doc(hidden)]
#[deprecated(note = "moved to `checkers::invariants`")]
pub mod invariants {
    pub use crate::checkers::invariants::*;

    #[deprecated(note = "renamed to `checkers::invariants::InvariantViolation`")]
    pub type Broken = InvariantViolation;
}

#[doc(hidden)]
#[deprecated(note = "moved to `checkers::history`")]
pub mod ledger {
    pub use crate::checkers::history::*;

    #[deprecated(note = "renamed to `checkers::history::History`")]
    pub type Ledger = History;

    #[deprecated(note = "renamed to `checkers::history::Violation`")]
    pub type Breach = Violation;

    #[deprecated(note = "renamed to `checkers::history::LogicalTime`")]
    pub type Moment = LogicalTime;
}

#[doc(hidden)]
#[deprecated(note = "moved to `checkers::model`")]
pub mod model {
    pub use crate::checkers::model::*;

    pub mod judge {
        use crate::checkers::history_text::KeysOperation;
        use crate::checkers::linearizability::Verdict;
        pub use crate::checkers::model::verdict::*;
        use crate::checkers::model::{Answer, Step};

        #[deprecated(note = "renamed to `checkers::model::verdict::verify`")]
        pub fn judge(
            key_count: usize,
            history: &[KeysOperation],
        ) -> Verdict<Vec<Step>, Vec<Answer>> {
            verify(key_count, history)
        }

        #[deprecated(note = "renamed to `checkers::model::verdict::verify_brief`")]
        pub fn glance(
            key_count: usize,
            history: &[KeysOperation],
        ) -> Verdict<Vec<Step>, Vec<Answer>> {
            verify_brief(key_count, history)
        }

        #[deprecated(note = "renamed to `checkers::model::verdict::is_linearizable`")]
        pub fn is_explained(key_count: usize, history: &[KeysOperation]) -> bool {
            is_linearizable(key_count, history)
        }
    }
}

#[doc(hidden)]
#[deprecated(note = "moved to `checkers::pipeline`")]
pub mod pipeline {
    pub use crate::checkers::pipeline::*;

    #[deprecated(note = "renamed to `checkers::pipeline::PipelinedCommand`")]
    pub type Piped = PipelinedCommand;

    #[deprecated(note = "renamed to `checkers::pipeline::KeyCommand`")]
    pub type Wish = KeyCommand;
}

#[doc(hidden)]
#[deprecated(note = "moved to `scenarios::plan`")]
pub mod plan {
    pub use crate::scenarios::plan::*;
}

#[doc(hidden)]
#[deprecated(note = "moved to `checkers::log_reader`")]
pub mod reader {
    pub use crate::checkers::log_reader::*;
}

#[cfg(not(madsim))]
#[doc(hidden)]
#[deprecated(note = "moved to `environment::real`")]
pub mod real {
    use crate::environment::fault::Fault;
    pub use crate::environment::real::*;
    use crate::scenarios::plan::Plan;

    #[deprecated(note = "renamed to `environment::real::RunPaths`")]
    pub type Place = RunPaths;

    #[deprecated(note = "renamed to `environment::real::run`")]
    pub async fn live(plan: Plan, paths: &RunPaths) -> Result<Report, String> {
        run(plan, paths).await
    }

    #[deprecated(note = "renamed to `environment::real::has_supported_faults`")]
    pub fn is_worth_it(plan: &Plan) -> bool {
        has_supported_faults(plan)
    }

    #[deprecated(note = "renamed to `environment::real::is_supported`")]
    pub fn can_make(fault: &Fault) -> bool {
        is_supported(fault)
    }
}

#[doc(hidden)]
#[deprecated(note = "moved to `checkers::range_scan`")]
pub mod shelf {
    pub use crate::checkers::range_scan::*;

    #[deprecated(note = "renamed to `checkers::range_scan::RangeChecker`")]
    pub type Shelf = RangeChecker;
}

#[doc(hidden)]
#[deprecated(note = "moved to `reports::minimize`")]
pub mod shrink {
    pub use crate::reports::minimize::*;

    #[deprecated(note = "renamed to `reports::minimize::shortest_suffix`")]
    pub fn ending<T: Clone>(items: Vec<T>, attempt: &mut impl Try<T>) -> Vec<T> {
        shortest_suffix(items, attempt)
    }

    #[deprecated(note = "renamed to `reports::minimize::suffixes`")]
    pub fn endings<T: Clone>(items: &[T]) -> Vec<Vec<T>> {
        suffixes(items)
    }
}

#[doc(hidden)]
#[deprecated(note = "moved to `checkers::flushdb`")]
pub mod slates {
    pub use crate::checkers::flushdb::*;

    #[deprecated(note = "renamed to `checkers::flushdb::FlushChecker`")]
    pub type Slates = FlushChecker;

    #[deprecated(note = "renamed to `checkers::flushdb::WriteStatus`")]
    pub type Fate = WriteStatus;
}

#[doc(hidden)]
#[deprecated(note = "moved to `reports::failure`")]
pub mod story {
    pub use crate::reports::failure::*;
}

#[cfg(madsim)]
#[doc(hidden)]
#[deprecated(note = "moved to `reports::timeline`")]
pub mod timeline {
    pub use crate::reports::timeline::*;
}

#[doc(hidden)]
#[deprecated(note = "moved to `environment::buggify`")]
pub mod whims {
    pub use crate::environment::buggify::*;

    #[deprecated(note = "renamed to `environment::buggify::enable`")]
    pub fn have(names: &[String]) -> Result<(), String> {
        enable(names)
    }
}

#[doc(hidden)]
#[deprecated(note = "moved to `workloads::requests`")]
pub mod workload {
    pub use crate::workloads::requests::*;

    #[deprecated(note = "renamed to `workloads::requests::KeyNames`")]
    pub type Names = KeyNames;

    #[deprecated(note = "renamed to `workloads::requests::CommandSink`")]
    pub type Say<'a> = CommandSink<'a>;
}

#[cfg(madsim)]
#[doc(hidden)]
#[deprecated(note = "moved to `simulation`")]
pub mod world {
    use crate::reports::failure::Failure;
    use crate::reports::repro::DecisionRecord;
    use crate::scenarios::plan::Plan;
    pub use crate::simulation::*;

    #[deprecated(note = "renamed to `simulation::RunOptions`")]
    pub type Telling = RunOptions;

    #[deprecated(note = "renamed to `simulation::run`")]
    pub async fn live(plan: Plan, run_options: RunOptions) -> Report {
        run(plan, run_options).await
    }

    #[deprecated(note = "renamed to `simulation::panic_report`")]
    pub fn evidence(claim: String) -> Option<(Failure, Vec<DecisionRecord>)> {
        panic_report(claim)
    }
}

#[doc(hidden)]
#[deprecated(note = "moved to `scenarios::file`")]
pub mod written {
    pub use crate::scenarios::file::*;
    use std::path::PathBuf;

    #[deprecated(note = "renamed to `scenarios::file::Guarantees`")]
    pub type Promises = Guarantees;

    #[deprecated(note = "renamed to `scenarios::file::FreeSpaceGuarantee`")]
    pub type RoomComes = FreeSpaceGuarantee;

    #[deprecated(note = "renamed to `scenarios::file::ScenarioFileInfo`")]
    pub type Written = ScenarioFileInfo;

    #[deprecated(note = "renamed to `scenarios::file::default_directory`")]
    pub fn library() -> PathBuf {
        default_directory()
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
