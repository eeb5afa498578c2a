//! What each peer has reported about its release and its placement map.
//!
//! `Hello::version_max` is the highest cluster version that the sender supports.

use std::cell::Cell;

use evenkeel_wire::peer::messages::Hello;

use super::{Link, Peers};

/// A peer's latest reports. All are 0 until it has connected.
#[derive(Default)]
pub(super) struct Reported {
    pub(super) version: Cell<u32>,
    pub(super) replica: Cell<u64>,
    map_epoch: Cell<u64>,
}

impl Peers {
    /// Returns the highest cluster version that a member supports, or `None` if it is not connected.
    pub(crate) fn supported_version(&self, name: &str) -> Option<u32> {
        self.link(name).filter(|link| link.is_responsive()).map(|link| link.reported.version.get())
    }

    /// Returns whether every connected member has been heard since this time, so that
    /// `supported_version` is current. Asks those that would stay silent: an idle link has no report,
    /// or that of an earlier process.
    pub(crate) fn have_reported_since(&self, since_us: u64) -> bool {
        self.ask_unless(|link| since_us <= link.last_received_us.get())
    }

    /// Checks that the sender can read what this cluster sends. An error is the reason for refusing
    /// it.
    pub(in crate::transport) fn check_version(&self, hello: &Hello) -> Result<(), String> {
        let theirs = hello.version_max;
        let cluster = self.cluster_version.get();
        if cluster <= theirs {
            return Ok(());
        }
        Err(format!(
            "its release supports cluster versions up to {theirs}, but this cluster has version \
             {cluster}; upgrade it"
        ))
    }

    /// Records the epoch of a peer's map.
    pub(crate) fn note_map_epoch(&self, name: &str, epoch: u64) {
        if let Some(link) = self.link(name) {
            link.reported.map_epoch.set(epoch);
        }
    }

    /// Returns whether every connected member has reported a map of at least this epoch. Asks those
    /// that have not and would stay silent.
    pub(crate) fn have_map_epoch(&self, epoch: u64) -> bool {
        self.ask_unless(|link| epoch <= link.reported.map_epoch.get())
    }

    /// Requests a `Hello` of each connected member whose report is not current. Returns whether
    /// there is no such member.
    fn ask_unless(&self, is_current: impl Fn(&Link) -> bool) -> bool {
        let links = self.member_links.borrow();
        let mut behind = links.iter().filter(|link| link.is_responsive() && !is_current(link));
        behind.clone().for_each(|link| link.request_hello());
        behind.next().is_none()
    }
}
