//! Deprecated aliases that keep the names of earlier releases working.

use std::time::Duration;

#[doc(hidden)]
#[deprecated(note = "renamed to `next_tick`")]
pub fn next_beat(period: Duration) -> impl Future<Output = ()> {
    crate::next_tick(period)
}

#[cfg(madsim)]
pub(crate) mod simulated {
    use crate::simulated::streams::Purpose;

    #[doc(hidden)]
    #[deprecated(note = "renamed to `dns`")]
    pub mod names {
        pub use crate::simulated::dns::*;

        #[deprecated(note = "renamed to `dns::Fault`")]
        pub type Trouble = Fault;

        #[deprecated(note = "renamed to `dns::FaultHandle`")]
        pub type Episode = FaultHandle;
    }

    #[allow(non_upper_case_globals, reason = "the alias of an enum variant")]
    impl Purpose {
        #[doc(hidden)]
        #[deprecated(note = "renamed to `Scheduler`")]
        pub const Turns: Purpose = Purpose::Scheduler;
    }
}

#[cfg(madsim)]
pub(crate) mod network {
    use crate::simulated::NodeId;
    use crate::simulated::network::{Stats, blocked_sends, stats};

    #[doc(hidden)]
    #[deprecated(note = "renamed to `Stats`")]
    pub type Tally = Stats;

    #[doc(hidden)]
    #[deprecated(note = "renamed to `stats`")]
    pub fn tally() -> Stats {
        stats()
    }

    #[doc(hidden)]
    #[deprecated(note = "renamed to `blocked_sends`")]
    pub fn held_up(from: NodeId, to: NodeId) -> u64 {
        blocked_sends(from, to)
    }
}

#[cfg(madsim)]
pub(crate) mod record {
    use crate::simulated::NodeId;
    use crate::simulated::record::{CompactDetail, FormatFn, record_compact};

    #[doc(hidden)]
    #[deprecated(note = "renamed to `CompactDetail`")]
    pub type Brief = CompactDetail;

    #[doc(hidden)]
    #[deprecated(note = "renamed to `FormatFn`")]
    pub type Tell = FormatFn;

    #[doc(hidden)]
    #[deprecated(note = "renamed to `record_compact`")]
    #[inline]
    pub fn record_brief(kind: &'static str, node: NodeId, detail: CompactDetail) {
        record_compact(kind, node, detail);
    }
}
