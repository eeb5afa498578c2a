//! Heartbeats between contacts: leases, fencing and failure detection.
//!
//! A node serves its shards only while a quorum of the placement voters grants it a lease. A member
//! grants a lease only to a node whose map is at least as new as its own. Its *fence* is the oldest
//! map epoch that it or any holder of its leases has.
//!
//! **Invariant.** Once the fences of a quorum have reached an epoch, no node with an older map has
//! a lease or can get one. A primary that was appointed at that epoch may then serve. This holds
//! through a change of voters, because a quorum includes a majority of the previous voters until
//! their fences have passed the change.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use super::contacts::Contacts;
use super::{Effect, Process};
use crate::consensus::{Micros, ReplicaId};
use crate::paxos::timing::Timing;
use crate::placement::PlacementMap;
use crate::planted::PlantedBug;

/// A heartbeat is sent at least once in this many ticks. A lease is as many times `Timing::lease`.
const TICKS_PER_HEARTBEAT: u64 = 2;

/// A process that may still hold a copy is given up after this many failure timeouts.
const PATIENCE_TIMEOUTS: u64 = 8;

/// A node that has saved its copies is given up after this many times that patience.
const RESTART_PATIENCES: u64 = 4;

/// A broken link carries heartbeats again after at most this long, through a relay. It does not depend on `Timing`.
const RELAY_DELAY_MAX: Micros = Micros(3_500_000);

/// In `Heartbeat::suspects`, stands for `Status::has_saved_copies`. No member has this id, and
/// peers of release 0.5.0 send it so.
const SAVED_COPIES: ReplicaId = ReplicaId(0);

/// Requests a lease, grants one, and reports the sender's state.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Heartbeat {
    /// The sender's run id.
    pub run_id: u64,
    /// The sender's clock.
    pub sent_at: Micros,
    /// The latest request of the receiver that the sender has granted.
    pub grant: Option<Grant>,
    /// The epoch of the sender's map.
    pub map_epoch: u64,
    /// No node with a map older than this epoch has a lease from the sender or will get one.
    pub fence: u64,
    /// The sender has a lease from a quorum.
    pub has_lease: bool,
    /// The sender is shutting down.
    pub is_stopping: bool,
    /// The members that the sender suspects to have failed. It includes itself while it lacks a
    /// copy for which its map lists it as in sync. It includes the id 0 while it has restored
    /// copies, or is stopping and will save its copies.
    pub suspects: Vec<ReplicaId>,
    /// The `Catalog::flush_count` for which the sender has cleared its local keyspaces. Towards a
    /// node that is not in contact with all members, a voter sends the minimum of the live members.
    pub flush_count: u64,
}

/// Identifies the heartbeat from whose sending a lease counts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Grant {
    /// `Heartbeat::run_id`.
    pub run_id: u64,
    /// `Heartbeat::sent_at`.
    pub sent_at: Micros,
}

/// What this node knows about a member. It is the default for one that is not a contact.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(super) struct Status {
    /// The member's process, or 0 if it has sent nothing.
    pub(super) run_id: u64,
    pub(super) map_epoch: u64,
    /// A quorum suspects it, or it is not a member.
    pub(super) has_failed: bool,
    /// It has failed so recently that its process may only be paused, cut off or restarting.
    pub(super) may_return: bool,
    pub(super) is_stopping: bool,
    /// See `Leases::lacks_copies`.
    pub(super) lacks_copies: bool,
    /// It has copies from its previous process, or is stopping and will save its copies.
    pub(super) has_saved_copies: bool,
    /// It has a lease, grants this node one, and is not stopping.
    pub(super) is_available: bool,
    /// This node is stopping, and the member has confirmed a heartbeat that says so.
    pub(super) knows_of_stop: bool,
}

#[derive(Debug)]
pub(super) struct Leases {
    me: Process,
    timing: Timing,
    /// Leases that the node's previous process granted have expired at this time.
    old_grants_until: Micros,
    is_started: bool,
    /// This process has restored copies, so members that it has not heard yet may be loading theirs.
    is_planned_start: bool,
    has_restored_copies: bool,
    will_save: bool,
    stopped_at: Option<Micros>,
    contacts: Contacts,
    /// The other members, and former members that may still have a lease from this node.
    peers: BTreeMap<ReplicaId, Peer>,
    /// This node's state, without `sent_at` and `grant`.
    own: Heartbeat,
    /// The value of `own` that was last sent to all contacts.
    announced: Heartbeat,
    /// The lowest flush count of this node and of its contacts that have not failed.
    flushed_everywhere: u64,
    ticks: u64,
    lease_until: Micros,
    fenced_epoch: u64,
}

#[derive(Debug, Default)]
struct Peer {
    latest: Heartbeat,
    heard_until: Micros,
    /// When the peer last reported a lease, or when this node had none.
    healthy_at: Micros,
    /// The latest lease that this node granted, and its end.
    grant: Option<Grant>,
    granted_until: Micros,
    /// The end of the lease that the peer granted.
    lease_until: Micros,
}

impl Leases {
    pub(super) fn new(me: Process, timing: Timing, now: Micros) -> Leases {
        Leases {
            me,
            timing,
            old_grants_until: now.plus(duration(&timing)),
            is_started: false,
            is_planned_start: false,
            has_restored_copies: false,
            will_save: false,
            stopped_at: None,
            contacts: Contacts::default(),
            flushed_everywhere: 0,
            peers: BTreeMap::new(),
            own: Heartbeat { run_id: me.run_id, ..Heartbeat::default() },
            announced: Heartbeat::default(),
            ticks: 0,
            lease_until: Micros(0),
            fenced_epoch: 0,
        }
    }

    /// Returns the time without a sign of progress after which a peer counts as failed. Its leases
    /// have expired by then.
    pub(super) fn failure_timeout(&self) -> Micros {
        let lease = duration(&self.timing).0;
        self.timing.scale(Micros(lease + lease / 10))
    }

    /// Returns for how long a copy is worth a delay of the shard's requests.
    pub(super) fn patience(&self) -> Micros {
        Micros(PATIENCE_TIMEOUTS * self.failure_timeout().0)
    }

    /// Returns how long to wait for a node's heartbeat: `patience`, plus the time to set up a relay if a third node
    /// still reaches it.
    pub(super) fn patience_for_heartbeat(&self, node: ReplicaId, now: Micros) -> Micros {
        let is_relayable =
            self.intermediary_for(node, now).is_some() && !PlantedBug::RelayNotAwaited.is_planted();
        self.patience().plus(if is_relayable { RELAY_DELAY_MAX } else { Micros(0) })
    }

    #[inline]
    pub(super) fn holds(&self, now: Micros) -> bool {
        now < self.lease_until
    }

    /// Returns the highest epoch that the fences of a quorum have reached.
    #[inline]
    pub(super) fn fenced_epoch(&self) -> u64 {
        self.fenced_epoch
    }

    pub(super) fn set_map(&mut self, map: &PlacementMap, now: Micros) {
        self.own.map_epoch = map.epoch();
        let before = Vec::from_iter(self.contacts.peers());
        self.contacts.set_map(self.me.node, map);
        self.peers.retain(|node, peer| map.node(*node).is_some() || now < peer.granted_until);
        for node in map.nodes().iter().map(|it| it.replica).filter(|it| *it != self.me.node) {
            let granted_until = self.old_grants_until;
            let new = || Peer { granted_until, healthy_at: now, ..Peer::default() };
            let peer = self.peers.entry(node).or_insert_with(new);
            if self.contacts.is_peer(node) && before.binary_search(&node).is_err() {
                peer.healthy_at = now;
            }
        }
    }

    pub(super) fn start(&mut self, now: Micros, effects: &mut Vec<Effect>) {
        self.is_started = true;
        self.announce(now, effects);
    }

    pub(super) fn is_started(&self) -> bool {
        self.is_started
    }

    pub(super) fn stop(&mut self, will_save: bool, now: Micros, effects: &mut Vec<Effect>) {
        (self.own.is_stopping, self.will_save) = (true, will_save);
        self.stopped_at.get_or_insert(now);
        self.announce(now, effects);
    }

    pub(super) fn will_save(&self) -> bool {
        self.will_save
    }

    /// Returns whether a quorum of the voters is neither stopping nor failed.
    pub(super) fn has_remaining_quorum(&self, now: Micros) -> bool {
        let remains = |node| !self.is_stopping(node) && !self.has_failed(node, now);
        self.contacts.of_quorum(|node| remains(node).into()) == 1
    }

    pub(super) fn expect_planned_start(&mut self) {
        self.is_planned_start = true;
    }

    /// Takes effect with the next `announce`.
    pub(super) fn set_has_restored_copies(&mut self, has_restored_copies: bool) {
        self.has_restored_copies = has_restored_copies;
    }

    pub(super) fn set_flush_count(&mut self, count: u64, now: Micros, effects: &mut Vec<Effect>) {
        self.own.flush_count = count;
        self.announce(now, effects);
    }

    pub(super) fn set_lacks_copies(&mut self, lacks_copies: bool) {
        self.own.suspects.retain(|node| *node != self.me.node);
        self.own.suspects.extend(lacks_copies.then_some(self.me.node));
    }

    pub(super) fn on_tick(&mut self, now: Micros, effects: &mut Vec<Effect>) {
        self.ticks += 1;
        if self.ticks.is_multiple_of(TICKS_PER_HEARTBEAT) {
            self.announced.run_id = 0;
            for (node, peer) in &mut self.peers {
                if peer.latest.run_id != 0
                    && peer.heard_until <= now
                    && !self.contacts.is_peer(*node)
                {
                    peer.latest = Heartbeat::default();
                }
            }
        }
        self.announce(now, effects);
    }

    pub(super) fn on_heartbeat(
        &mut self,
        from: ReplicaId,
        heartbeat: Heartbeat,
        now: Micros,
        effects: &mut Vec<Effect>,
    ) {
        self.excuse_peers_without_lease(now);
        let lease = duration(&self.timing);
        let usable = usable_duration(&self.timing);
        let is_accepted = self.is_started && self.contacts.is_member(from);
        let Some(peer) = self.peers.get_mut(&from).filter(|_| is_accepted) else { return };
        let is_same_process = heartbeat.run_id == peer.latest.run_id;
        let order = |it: &Heartbeat| (it.sent_at, it.map_epoch);
        if is_same_process && order(&heartbeat) < order(&peer.latest) {
            return;
        }
        if let Some(grant) = heartbeat.grant.filter(|it| it.run_id == self.me.run_id) {
            peer.lease_until = peer.lease_until.max(grant.sent_at.min(now).plus(usable));
        }
        let mut is_awaited = false;
        if self.own.map_epoch <= heartbeat.map_epoch {
            is_awaited = peer.granted_until <= now
                || peer.grant.is_none_or(|grant| grant.run_id != heartbeat.run_id);
            let Heartbeat { run_id, sent_at, .. } = heartbeat;
            peer.grant = Some(Grant { run_id, sent_at });
            peer.granted_until = now.plus(lease);
        }
        if heartbeat.has_lease {
            peer.healthy_at = now;
        }
        (peer.latest, peer.heard_until) = (heartbeat, now.plus(lease));
        if !self.announce(now, effects) && is_awaited {
            self.send(from, now, effects);
        }
    }

    /// Updates this node's state, and sends it to all contacts if it has changed. Returns whether
    /// it has.
    pub(super) fn announce(&mut self, now: Micros, effects: &mut Vec<Effect>) -> bool {
        if !self.is_started {
            return false;
        }
        self.excuse_peers_without_lease(now);
        let holders = self.peers.values().filter(|peer| now < peer.granted_until);
        let fence = holders.map(|peer| peer.latest.map_epoch).fold(self.own.map_epoch, u64::min);
        self.own.fence = self.own.fence.max(fence);
        let fenced_epoch = self.of_quorum(self.own.fence, |peer| peer.latest.fence);
        // A newer map may have other voters.
        self.fenced_epoch = self.fenced_epoch.max(fenced_epoch.min(self.own.map_epoch));
        self.lease_until = Micros(self.of_quorum(u64::MAX, |peer| peer.lease_until.0));
        self.own.has_lease = self.holds(now);
        let lacks_copies = self.lacks_copies(self.me.node);
        self.own.suspects =
            self.contacts.peers().filter(|node| self.is_suspect(*node, now)).collect();
        let has_saved_copies =
            if self.own.is_stopping { self.will_save } else { self.has_restored_copies };
        self.own.suspects.extend(has_saved_copies.then_some(SAVED_COPIES));
        self.set_lacks_copies(lacks_copies);
        if self.own == self.announced {
            return false;
        }
        self.announced = self.own.clone();
        if self.flushed_everywhere < self.own.flush_count {
            self.flushed_everywhere = self.flush_counts(now).map(|it| it.1).min().unwrap_or(0);
        }
        self.contacts.peers().for_each(|node| self.send(node, now, effects));
        true
    }

    /// Returns the time from which the failure timeout of each peer counts.
    pub(super) fn health_times(&mut self) -> impl Iterator<Item = (ReplicaId, &mut Micros)> {
        self.peers.iter_mut().map(|(node, peer)| (*node, &mut peer.healthy_at))
    }

    /// Returns a member's process, or 0 if it has sent nothing.
    pub(super) fn run_id_of(&self, node: ReplicaId) -> u64 {
        self.latest(node).map_or(0, |latest| latest.run_id)
    }

    pub(super) fn is_heard(&self, node: ReplicaId, now: Micros) -> bool {
        node == self.me.node || self.peers.get(&node).is_some_and(|peer| now < peer.heard_until)
    }

    /// Returns whether a member is not a contact, so that this node knows of it only through the voters.
    pub(super) fn is_indirect(&self, node: ReplicaId) -> bool {
        node != self.me.node && !self.contacts.is_peer(node) && self.contacts.is_member(node)
    }

    /// Returns an available node that is in contact with a member and does not suspect it.
    pub(super) fn intermediary_for(&self, node: ReplicaId, now: Micros) -> Option<ReplicaId> {
        self.contacts.hubs().find(|other| {
            ![node, self.me.node].contains(other)
                && !self.suspects(*other, node)
                && self.status(*other, now).is_available
        })
    }

    /// Returns whether a node has not reported a lease for `failure_timeout`.
    pub(super) fn is_suspect(&self, node: ReplicaId, now: Micros) -> bool {
        self.is_silent_for(node, self.failure_timeout(), now)
    }

    /// Returns whether a node has not reported a lease for this long.
    pub(super) fn is_silent_for(&self, node: ReplicaId, time: Micros, now: Micros) -> bool {
        let is_silent = |peer: &Peer| time < now.since(peer.healthy_at);
        node != self.me.node && self.peers.get(&node).is_none_or(is_silent)
    }

    /// Returns whether a quorum suspects a node. One node's suspicion is not enough, because its own network may
    /// be at fault.
    fn has_failed(&self, node: ReplicaId, now: Micros) -> bool {
        let suspects =
            |peer: &Peer| u64::from(now < peer.heard_until && peer.latest.suspects.contains(&node));
        self.is_suspect(node, now) && self.of_quorum(1, suspects) == 1
    }

    /// Returns whether a node lacks a copy for which its map lists it as in sync.
    pub(super) fn lacks_copies(&self, node: ReplicaId) -> bool {
        self.suspects(node, node)
    }

    pub(super) fn is_stopping(&self, node: ReplicaId) -> bool {
        self.latest(node).is_some_and(|latest| latest.is_stopping)
    }

    pub(super) fn relay_to(&self, node: ReplicaId, now: Micros) -> Option<ReplicaId> {
        let peer = self.peers.get(&node)?;
        let is_cut_off = match now < peer.heard_until {
            true => peer.latest.suspects.contains(&self.me.node),
            // If the node has failed, the others have reported that by now.
            false => self.timing.lease < now.since(peer.heard_until),
        };
        if !is_cut_off || self.is_indirect(node) {
            return None;
        }
        self.intermediary_for(node, now)
    }

    fn knows_of_stop(&self, latest: &Heartbeat) -> bool {
        let grant = latest.grant.filter(|grant| grant.run_id == self.me.run_id);
        grant.zip(self.stopped_at).is_some_and(|(grant, stopped_at)| stopped_at < grant.sent_at)
    }

    pub(super) fn status(&self, node: ReplicaId, now: Micros) -> Status {
        let Some(latest) = self.latest(node).filter(|_| self.contacts.is_member(node)) else {
            return Status { has_failed: true, ..Status::default() };
        };
        if self.is_indirect(node) {
            return Status::default();
        }
        let has_failed = self.has_failed(node, now);
        let is_reachable = self.peers.get(&node).is_none_or(|peer| now < peer.lease_until);
        let has_saved_copies = latest.suspects.contains(&SAVED_COPIES);
        let is_restarting =
            latest.is_stopping && has_saved_copies || latest.run_id == 0 && self.is_planned_start;
        let patience = self.patience().0 * if is_restarting { RESTART_PATIENCES } else { 1 };
        Status {
            run_id: latest.run_id,
            map_epoch: latest.map_epoch,
            has_failed,
            may_return: has_failed
                && (is_restarting || !latest.is_stopping)
                && !self.is_silent_for(node, Micros(patience), now),
            has_saved_copies,
            is_stopping: latest.is_stopping,
            knows_of_stop: self.knows_of_stop(latest),
            lacks_copies: self.lacks_copies(node),
            is_available: is_reachable && latest.has_lease && !latest.is_stopping,
        }
    }

    pub(super) fn behind_flush(&self, count: u64, now: Micros) -> Vec<ReplicaId> {
        // One voter's confirmation suffices, since another voter may lack a link to some member.
        let mut of_hubs = self.contacts.hubs().filter_map(|node| self.latest(node));
        let is_confirmed = !self.contacts.is_hub(self.me.node)
            && of_hubs.any(|it| it.map_epoch == self.own.map_epoch && count <= it.flush_count);
        self.flush_counts(now).filter(|it| !is_confirmed && it.1 < count).map(|it| it.0).collect()
    }

    /// Returns the flush counts of this node and its contacts, except those that have failed.
    fn flush_counts(&self, now: Micros) -> impl Iterator<Item = (ReplicaId, u64)> {
        let nodes = self
            .contacts
            .peers()
            .chain([self.me.node])
            .filter(move |it| !self.status(*it, now).has_failed);
        nodes.filter_map(|it| Some((it, self.latest(it)?.flush_count)))
    }

    /// Restarts the failure timeouts while this node has no lease, because it is then the one that
    /// was paused or partitioned.
    fn excuse_peers_without_lease(&mut self, now: Micros) {
        if !self.holds(now) {
            self.peers.values_mut().for_each(|peer| peer.healthy_at = now);
        }
    }

    fn suspects(&self, node: ReplicaId, other: ReplicaId) -> bool {
        self.latest(node).is_some_and(|latest| latest.suspects.contains(&other))
    }

    fn latest(&self, node: ReplicaId) -> Option<&Heartbeat> {
        match node == self.me.node {
            true => Some(&self.own),
            false => self.peers.get(&node).map(|peer| &peer.latest),
        }
    }

    fn of_quorum(&self, own: u64, of_peer: impl Fn(&Peer) -> u64) -> u64 {
        self.contacts.of_quorum(|node| self.peers.get(&node).map_or(own, &of_peer))
    }

    fn send(&self, to: ReplicaId, now: Micros, effects: &mut Vec<Effect>) {
        assert!(self.is_started, "a node sends no heartbeat until its map is confirmed");

        let grant = self.peers.get(&to).and_then(|peer| peer.grant);
        let mut heartbeat = Heartbeat { sent_at: now, grant, ..self.own.clone() };
        if self.contacts.is_hub(self.me.node) && !self.contacts.is_hub(to) {
            heartbeat.flush_count = self.flushed_everywhere;
        }
        effects.push(Effect::Heartbeat(to, heartbeat));
    }
}

/// Returns how long a lease binds its grantor, from when the request arrives.
fn duration(timing: &Timing) -> Micros {
    Micros(TICKS_PER_HEARTBEAT * timing.lease.0)
}

/// Returns how long the holder may use a lease, from when it sent the request. The grantor's clock
/// may be fast and the holder's slow.
fn usable_duration(timing: &Timing) -> Micros {
    let lease = duration(timing).0;
    Micros(lease.saturating_sub((lease * 2 * u64::from(timing.drift_ppm)).div_ceil(1_000_000)))
}
