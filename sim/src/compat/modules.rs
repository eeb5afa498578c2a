//! The module paths of release 0.1.0, with deprecated aliases of their renamed items.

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
