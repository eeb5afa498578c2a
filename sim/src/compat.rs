//! Deprecated aliases that keep the released module paths and item names working.

#[doc(hidden)]
#[deprecated(note = "moved to `reports::repro`")]
pub mod capsule {
    pub use crate::reports::repro::*;
}

#[doc(hidden)]
#[deprecated(note = "moved to `checkers::linearizability`")]
pub mod checker {
    pub use crate::checkers::linearizability::*;
}

#[doc(hidden)]
#[deprecated(note = "moved to `workloads::clients`")]
pub mod clients {
    pub use crate::workloads::clients::*;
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
}

#[doc(hidden)]
#[deprecated(note = "moved to `environment::disk`")]
pub mod disk {
    pub use crate::environment::disk::*;

    pub mod platter {
        pub use crate::environment::disk::image::*;
    }
}

#[doc(hidden)]
#[deprecated(note = "moved to `environment::fault_windows`")]
pub mod episodes {
    pub use crate::environment::fault_windows::*;
}

#[doc(hidden)]
#[deprecated(note = "moved to `checkers::synthetic`")]
pub mod execution {
    pub use crate::checkers::synthetic::*;
}

#[doc(hidden)]
#[deprecated(note = "moved to `environment::fault`")]
pub mod fault {
    pub use crate::environment::fault::*;

    pub mod series {
        pub use crate::environment::fault::script::*;
    }
}

#[doc(hidden)]
#[deprecated(note = "moved to `scenarios::filter`")]
pub mod focus {
    pub use crate::scenarios::filter::*;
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
}

#[doc(hidden)]
#[deprecated(note = "moved to `checkers::history`")]
pub mod ledger {
    pub use crate::checkers::history::*;
}

#[doc(hidden)]
#[deprecated(note = "moved to `checkers::model`")]
pub mod model {
    pub use crate::checkers::model::*;

    pub mod judge {
        pub use crate::checkers::model::verdict::*;
    }
}

#[doc(hidden)]
#[deprecated(note = "moved to `checkers::pipeline`")]
pub mod pipeline {
    pub use crate::checkers::pipeline::*;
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
    pub use crate::environment::real::*;
}

#[doc(hidden)]
#[deprecated(note = "moved to `checkers::range_scan`")]
pub mod shelf {
    pub use crate::checkers::range_scan::*;
}

#[doc(hidden)]
#[deprecated(note = "moved to `reports::minimize`")]
pub mod shrink {
    pub use crate::reports::minimize::*;
}

#[doc(hidden)]
#[deprecated(note = "moved to `checkers::flushdb`")]
pub mod slates {
    pub use crate::checkers::flushdb::*;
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
}

#[doc(hidden)]
#[deprecated(note = "moved to `workloads::requests`")]
pub mod workload {
    pub use crate::workloads::requests::*;
}

#[cfg(madsim)]
#[doc(hidden)]
#[deprecated(note = "moved to `simulation`")]
pub mod world {
    pub use crate::simulation::*;
}

#[doc(hidden)]
#[deprecated(note = "moved to `scenarios::file`")]
pub mod written {
    pub use crate::scenarios::file::*;
}
