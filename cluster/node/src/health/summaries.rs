//! Keeps the latest summary of each peer's load. Summaries travel in the reports of `settings`.
//! They change every second, so a sparse cluster sends them only on request. The
//! gateway defines their content.
//!
//! **Invariant.** At most one summary of bounded size is kept for each member.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use evenkeel_core::consensus::ReplicaId;
use evenkeel_core::placement::NodeInfo;
use evenkeel_runtime as runtime;
use evenkeel_wire::peer::membership::Message;

use crate::diagnostics::status::{PeerSummary, SummarySource};
use crate::placement::Placement;
use crate::transport::Peers;

/// Maximum size of a summary, in bytes.
const SUMMARY_SIZE_MAX: usize = 4096;

/// The minimum time between two requests, and the longest wait for the answers.
const REQUEST_INTERVAL_US: u64 = 500_000;
const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// The source of this node's summary, and the summaries of its peers.
#[derive(evenkeel_derive::Tables)]
pub(crate) struct Summaries {
    peers: Rc<Peers>,
    placement: Rc<Placement>,
    requested_us: Cell<u64>,
    source: RefCell<Option<SummarySource>>,
    /// Each peer's summary, with the monotonic time of its arrival.
    received: RefCell<BTreeMap<String, (String, u64)>>,
}

impl Summaries {
    pub(crate) fn new(peers: &Rc<Peers>, placement: &Rc<Placement>) -> Rc<Summaries> {
        let placement = Rc::clone(placement);
        Rc::new(Summaries {
            peers: Rc::clone(peers),
            placement,
            requested_us: Cell::default(),
            source: RefCell::default(),
            received: RefCell::default(),
        })
    }

    pub(crate) fn set_source(&self, source: SummarySource) {
        self.source.replace(Some(source));
    }

    /// Returns the latest summary of each member that has sent one, sorted by name.
    pub(crate) fn of_peers(&self) -> Vec<PeerSummary> {
        let received = self.received.borrow();
        let now_us = runtime::clock::monotonic_us();
        let members = received.iter().filter(|(name, _)| self.is_member(name));
        members
            .map(|(name, (text, received_us))| PeerSummary {
                name: name.clone(),
                age_us: now_us.saturating_sub(*received_us),
                text: text.clone(),
            })
            .collect()
    }

    /// In a sparse cluster, requests the summaries and waits for those of the responsive members.
    pub(crate) async fn refresh(&self) {
        if !self.placement.map().is_sparse() {
            return;
        }
        let nodes = self.placement.map().nodes().to_vec();
        let now_us = runtime::clock::monotonic_us();
        if self.requested_us.get() + REQUEST_INTERVAL_US <= now_us {
            self.requested_us.set(now_us);
            nodes.iter().for_each(|it| {
                self.peers.send_membership(it.replica, &Message::Summary(Bytes::new()))
            });
        }
        let since_us = self.requested_us.get();
        let is_awaited = |node: &NodeInfo| {
            self.peers.is_responsive(node.replica)
                && self.received.borrow().get(&node.name).is_none_or(|it| it.1 < since_us)
        };
        while runtime::clock::monotonic_us() < since_us + REQUEST_INTERVAL_US
            && nodes.iter().any(is_awaited)
        {
            runtime::sleep(POLL_INTERVAL).await;
        }
    }

    /// Handles a `Message::Summary`.
    pub(crate) fn receive(&self, from: ReplicaId, summary: &[u8]) {
        if !summary.is_empty() {
            self.record(&self.placement.name_of(from), summary);
        } else if let Some(own) = self.own().filter(|it| !it.is_empty()) {
            self.peers.send_membership(from, &Message::Summary(own.into()));
        }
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
        if self.placement.map().nodes().len() <= received.len() {
            received.retain(|name, _| self.is_member(name));
        }
    }

    fn is_member(&self, name: &str) -> bool {
        self.placement.map().nodes().iter().any(|node| node.name == name)
    }
}
