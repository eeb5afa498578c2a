//! Keeps the latest summary of each peer's load. Summaries travel in the reports of `settings`, so
//! they need no frame of their own. The gateway defines their content.
//!
//! **Invariant.** At most one summary of bounded size is kept for each member.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;

use evenkeel_runtime as runtime;

use crate::diagnostics::status::{PeerSummary, SummarySource};
use crate::placement::Placement;

/// Maximum size of a summary, in bytes.
const SUMMARY_SIZE_MAX: usize = 4096;

/// The source of this node's summary, and the summaries of its peers.
pub(crate) struct Summaries {
    placement: Rc<Placement>,
    source: RefCell<Option<SummarySource>>,
    /// Each peer's summary, with the monotonic time of its arrival.
    received: RefCell<BTreeMap<String, (String, u64)>>,
}

impl Summaries {
    pub(crate) fn new(placement: &Rc<Placement>) -> Rc<Summaries> {
        let placement = Rc::clone(placement);
        Rc::new(Summaries { placement, source: RefCell::default(), received: RefCell::default() })
    }

    pub(crate) fn set_source(&self, source: SummarySource) {
        self.source.replace(Some(source));
    }

    /// Returns the latest summary of each member that has sent one, sorted by name.
    pub(crate) fn of_peers(&self) -> Vec<PeerSummary> {
        let (received, now_us) = (self.received.borrow(), runtime::clock::monotonic_us());
        let members = received.iter().filter(|(name, _)| self.is_member(name));
        members
            .map(|(name, (text, received_us))| PeerSummary {
                name: name.clone(),
                age_us: now_us.saturating_sub(*received_us),
                text: text.clone(),
            })
            .collect()
    }

    pub(super) fn own(&self) -> Option<String> {
        self.source.borrow().as_ref()?()
    }

    pub(super) fn record(&self, peer: &str, summary: &[u8]) {
        let mut received = self.received.borrow_mut();
        if summary.len() <= SUMMARY_SIZE_MAX {
            let text = String::from_utf8_lossy(summary).into_owned();
            received.insert(peer.to_owned(), (text, runtime::clock::monotonic_us()));
        }
        received.retain(|name, _| self.is_member(name));
    }

    fn is_member(&self, name: &str) -> bool {
        self.placement.map().nodes().iter().any(|node| node.name == name)
    }
}
