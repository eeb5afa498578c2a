//! Tells every node the leader of every group.
//!
//! Consensus tells a node only the leaders of the groups in which it has a replica. Each node
//! therefore sends its peers an unrequested `StatusReply` with the groups that it leads, once a
//! second and whenever they change.
//!
//! **Invariant.** A report counts only while it is recent and its sender is responsive. If two
//! nodes claim a group, the higher ballot wins.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;

use evenkeel_core::consensus::{Ballot, ReplicaId};
use evenkeel_runtime as runtime;
use evenkeel_wire::peer::Message as Frame;
use evenkeel_wire::peer::consensus as wire;
use evenkeel_wire::peer::messages::{ShardStatus, StatusReply};

use crate::context::NodeContext;
use crate::diagnostics::counters::count;
use crate::health::{REPORT_AGE_US_MAX, next_report_us};
use crate::placement::Placement;
use crate::replication::Groups;
use crate::transport::Peers;

/// Sends this node's leaderships to its peers, and keeps theirs.
#[derive(evenkeel_derive::Tables)]
pub(crate) struct LeaderReports {
    context: Rc<NodeContext>,
    peers: Rc<Peers>,
    placement: Rc<Placement>,
    groups: Rc<Groups>,
    claims: RefCell<Claims>,
    /// Number of changes of `claims`.
    changes: Cell<u64>,
    /// The groups in this node's last report.
    reported: RefCell<Vec<u32>>,
    unsent: Cell<Option<StatusReply>>,
    /// The value of `Groups::role_changes` when `reported` was last compared with the groups.
    role_changes: Cell<u64>,
    next_report_us: Cell<u64>,
}

/// The latest report of each peer.
#[derive(Debug, Default, evenkeel_derive::Tables)]
struct Claims(BTreeMap<ReplicaId, Report>);

#[derive(Debug, evenkeel_derive::Tables)]
struct Report {
    /// The groups that the peer leads, each with its ballot.
    led: BTreeMap<u32, Ballot>,
    received_us: u64,
}

impl LeaderReports {
    pub(crate) fn new(
        context: &Rc<NodeContext>,
        peers: &Rc<Peers>,
        placement: &Rc<Placement>,
        groups: &Rc<Groups>,
    ) -> Rc<LeaderReports> {
        Rc::new(LeaderReports {
            context: Rc::clone(context),
            peers: Rc::clone(peers),
            placement: Rc::clone(placement),
            groups: Rc::clone(groups),
            claims: RefCell::default(),
            changes: Cell::default(),
            reported: RefCell::default(),
            unsent: Cell::default(),
            role_changes: Cell::default(),
            next_report_us: Cell::default(),
        })
    }

    /// Returns a group's leader. A voter trusts its own replica first, any other node the reports.
    pub(crate) fn leader_of(&self, number: u32) -> Option<ReplicaId> {
        let local = self.groups.leader_of(number);
        let reported = || self.claims.borrow().leader_of(number);
        if self.placement.is_voter(number) || local == Some(self.context.replica()) {
            local.or_else(reported)
        } else {
            reported().or(local)
        }
    }

    /// Returns a counter that grows whenever the result of `leader_of` may have changed.
    pub(crate) fn changes(&self) -> u64 {
        self.changes.get() + self.groups.role_changes()
    }

    /// Returns whether this node has a current report from `peer`.
    pub(crate) fn has_report_from(&self, peer: ReplicaId) -> bool {
        self.claims.borrow().0.contains_key(&peer)
    }

    /// Returns the peers from which this node has a current report.
    pub(super) fn reporting_peers(&self) -> Vec<ReplicaId> {
        self.claims.borrow().0.keys().copied().collect()
    }

    /// Records a peer's report.
    pub(crate) fn on_report(&self, from: ReplicaId, report: &StatusReply) {
        if self.placement.map().node(from).is_none() {
            return;
        }
        let is_valid = |group: &&ShardStatus| {
            group.leader == Some(from.0) && self.context.has_group(group.shard)
        };
        let led = report.shards.iter().filter(is_valid).filter_map(|group| {
            let wire::Ballot { round, replica } = group.promised?;
            Some((group.shard, Ballot { round, replica: ReplicaId(replica) }))
        });
        if self.claims.borrow_mut().record(from, led.collect(), runtime::clock::monotonic_us()) {
            count(&self.changes);
        }
    }

    /// Discards outdated reports, and sends this node's report if it is due or has changed.
    pub(crate) fn tick(&self) {
        let now_us = runtime::clock::monotonic_us();
        if self.claims.borrow_mut().expire(now_us, |peer| self.placement.is_responsive(peer)) {
            count(&self.changes);
        }
        let is_due = self.next_report_us.get() <= now_us;
        let role_changes = self.groups.role_changes();
        if self.role_changes.replace(role_changes) == role_changes && !is_due {
            return;
        }
        let led = self.groups.iter().filter(|group| group.is_leader());
        let led: Vec<u32> = led.map(|group| group.number()).collect();
        if is_due || led != *self.reported.borrow() {
            self.send_report(&led);
            self.reported.replace(led);
            self.next_report_us.set(next_report_us(now_us));
        }
    }

    /// Returns a new report for `ReportGossip` to send.
    pub(super) fn take_unsent(&self) -> Option<StatusReply> {
        self.unsent.take()
    }

    fn send_report(&self, led: &[u32]) {
        let node = self.context.replica().0;
        let shards = led.iter().map(|&number| {
            let Ballot { round, replica } = self.groups.get(number).core().status().promised;
            let promised = Some(wire::Ballot { round, replica: replica.0 });
            ShardStatus { shard: number, leader: Some(node), promised, ..ShardStatus::default() }
        });
        let map_epoch = self.peers.map_epoch();
        let report = StatusReply { id: 0, node, map_epoch, shards: shards.collect() };
        if self.placement.map().is_sparse() {
            return self.unsent.set(Some(StatusReply { map_epoch: 0, ..report }));
        }
        let report = Frame::StatusReply(report);
        for member in self.placement.map().nodes() {
            // For an unresponsive member the report would be queued, and be outdated on arrival.
            if self.peers.is_responsive(member.replica) {
                self.peers.send(member.replica, &report);
            }
        }
    }
}

impl Claims {
    fn leader_of(&self, number: u32) -> Option<ReplicaId> {
        let claims =
            self.0.iter().filter_map(|(peer, report)| Some((report.led.get(&number)?, peer)));
        claims.max().map(|(_, peer)| *peer)
    }

    /// Replaces a peer's report. Returns whether its claims have changed.
    fn record(&mut self, peer: ReplicaId, led: BTreeMap<u32, Ballot>, now_us: u64) -> bool {
        let has_changed = self.0.get(&peer).is_none_or(|previous| previous.led != led);
        self.0.insert(peer, Report { led, received_us: now_us });
        has_changed
    }

    /// Discards old reports and those of unresponsive peers. Returns whether there were any.
    fn expire(&mut self, now_us: u64, is_responsive: impl Fn(ReplicaId) -> bool) -> bool {
        let count = self.0.len();
        self.0.retain(|peer, report| {
            now_us < report.received_us + REPORT_AGE_US_MAX && is_responsive(*peer)
        });
        self.0.len() != count
    }
}

#[cfg(test)]
mod tests;
