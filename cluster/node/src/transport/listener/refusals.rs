//! The nodes whose connections this node has recently refused, with the reasons.

use crate::diagnostics::conditions::{ConditionKind, Finding};
use crate::diagnostics::recent::RecentEvents;

/// A refusal is forgotten after this long. A refused node dials again much sooner.
const LIFETIME_US: u64 = 5_000_000;

/// The recent refusals that need an operator.
#[derive(evenkeel_derive::Tables)]
pub(crate) struct Refusals(RecentEvents<String>);

impl Refusals {
    pub(in crate::transport) fn new() -> Refusals {
        Refusals(RecentEvents::new(LIFETIME_US))
    }

    /// Records the refusal of an inbound connection. `name` is a node name or an address.
    pub(in crate::transport) fn record(&self, now_us: u64, name: &str, reason: &str) {
        let message = format!("refused a connection from `{name:.255}`: {reason}");
        self.record_message(now_us, name, message);
    }

    pub(in crate::transport) fn record_message(&self, now_us: u64, name: &str, message: String) {
        self.0.record(now_us, name, message);
    }

    pub(crate) fn findings(&self, now_us: u64) -> impl Iterator<Item = Finding> {
        self.0.current(now_us).into_iter().map(|(name, message)| {
            Finding::new(ConditionKind::PeerRefused, message).about(&name).immediate()
        })
    }
}
