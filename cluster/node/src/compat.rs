//! Deprecated aliases of public items that were renamed after release 0.1.0.

use crate::diagnostics::buggify::BuggifyPoint;

/// Aliases in `api`.
pub(crate) mod api {
    #[doc(hidden)]
    #[deprecated(note = "renamed to `PipelineOrder`")]
    pub type Order = crate::pipeline::PipelineOrder;

    #[doc(hidden)]
    #[deprecated(note = "renamed to `KeySpillStatus`")]
    pub type ShelvingStatus = crate::diagnostics::status::KeySpillStatus;
}

/// Aliases in `observe`.
pub(crate) mod observe {
    #[doc(hidden)]
    #[deprecated(note = "renamed to `KeysAtRank`")]
    pub type Alike = crate::diagnostics::observe::KeysAtRank;
}

/// Aliases in the crate root.
pub(crate) mod root {
    #[doc(hidden)]
    #[deprecated(note = "renamed to `buggify`")]
    pub mod whims {
        use crate::diagnostics::buggify::{self, BuggifyPoint};

        #[deprecated(note = "renamed to `BuggifyPoint`")]
        pub type Whim = BuggifyPoint;

        #[deprecated(note = "renamed to `enable`")]
        pub fn have(point: BuggifyPoint) {
            buggify::enable(point);
        }

        #[deprecated(note = "renamed to `disable_message_loss`")]
        pub fn lose_nothing_more() {
            buggify::disable_message_loss();
        }

        #[deprecated(note = "renamed to `was_triggered`")]
        pub fn was_felt(point: BuggifyPoint) -> bool {
            buggify::was_triggered(point)
        }
    }
}

#[expect(non_upper_case_globals, reason = "these stand in for enum variants")]
impl BuggifyPoint {
    #[doc(hidden)]
    #[deprecated(note = "renamed to `NoCoalescing`")]
    pub const Unfolded: BuggifyPoint = BuggifyPoint::NoCoalescing;

    #[doc(hidden)]
    #[deprecated(note = "renamed to `FirstReaderTimesOut`")]
    pub const FirstGivesUp: BuggifyPoint = BuggifyPoint::FirstReaderTimesOut;

    #[doc(hidden)]
    #[deprecated(note = "renamed to `SpillAll`")]
    pub const ShelveAll: BuggifyPoint = BuggifyPoint::SpillAll;
}
