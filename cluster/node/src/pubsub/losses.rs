//! Decides which subscribers may have missed a message or a keyspace notification. The gateway disconnects them.
//!
//! **Invariant.** The loss of a notification is reported. A peer that stays down causes no further reports, unless
//! a leader or a primary changes meanwhile.

use evenkeel_core::planted::PlantedBug;
use evenkeel_wire::peer::pubsub::Change;

use super::Broker;
use crate::context::now;

/// A loss concerns the subscriptions that were made between these times, on the monotonic clock.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Loss {
    pub since_us: u64,
    pub until_us: u64,
}

impl Loss {
    pub(super) const ALL: Loss = Loss::until(u64::MAX);

    pub(super) const fn until(until_us: u64) -> Loss {
        Loss { since_us: 0, until_us }
    }
}

impl Broker {
    pub(super) fn lose_messages(&self, loss: Loss) {
        if !PlantedBug::LossKeepsSubscribers.is_planted() {
            self.tell(|listener| listener.on_lost_messages(loss));
        }
    }

    pub(super) fn lose_events(&self, loss: Loss, keyspaces: &[u8]) {
        if !PlantedBug::LostEventsKeepSubscribers.is_planted() {
            self.tell(|listener| listener.on_lost_events(loss, keyspaces));
        }
    }

    /// In redirect mode, the subscribers get no events of peers.
    pub(super) fn lose_events_of_peer(&self, loss: Loss) {
        if !self.redirects() {
            self.lose_events(loss, &Vec::from_iter(self.keyspaces_with_leaders()));
        }
    }

    /// Spares the subscribers that came after the silence began. Their loss shows when the peer returns or
    /// one of its shards gets a new leader, unless this node is cut off from the majority.
    pub(super) fn lose_events_of_silent_peers(&self) {
        let now_us = now().0;
        let streams = self.streams.borrow();
        let member_count = streams.len() + 1;
        let silent = streams.values().filter(|stream| stream.is_silent(now_us));
        let is_cut_off = member_count < 2 * silent.clone().count();
        let latest_us = silent.map(|stream| stream.silent_after_us()).max();
        drop(streams);

        if let Some(latest_us) = latest_us {
            self.lose_events_of_peer(if is_cut_off { Loss::ALL } else { Loss::until(latest_us) });
        }
    }

    /// A deposed leader reports its own loss, so a new leader matters only if that report may not arrive.
    pub(super) fn reveals_lost_events(&self, change: &Change) -> bool {
        if change.key.is_some() || change.event.is_empty() {
            return false;
        } else if *change != Change::of_new_leader() {
            return true;
        }

        let now_us = now().0;
        !self.redirects() && self.streams.borrow().values().any(|stream| stream.is_silent(now_us))
    }
}
