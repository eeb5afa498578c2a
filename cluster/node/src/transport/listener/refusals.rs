//! The nodes whose connections this node has recently refused, with the reasons.

use crate::diagnostics::conditions::{ConditionKind, Finding};
use crate::diagnostics::recent::RecentEvents;

/// A refusal is forgotten after this long. A refused node dials again much sooner.
const LIFETIME_US: u64 = 5_000_000;

/// The recent refusals that need an operator.
pub(crate) struct Refusals(RecentEvents<String>);

impl Refusals {
    pub(super) fn new() -> Refusals {
        Refusals(RecentEvents::new(LIFETIME_US))
    }

    pub(super) fn record(&self, now_us: u64, name: &str, reason: &str) {
        self.0.record(now_us, name, reason.to_owned());
    }

    pub(crate) fn findings(&self, now_us: u64) -> impl Iterator<Item = Finding> {
        self.0.current(now_us).into_iter().map(|(name, reason)| {
            let message = format!("refused a connection from `{name}`: {reason}");
            Finding::new(ConditionKind::PeerRefused, message).about(&name).immediate()
        })
    }
}
