//! Postpones the timeouts that a node has missed because it was computing. Leases are not extended.

use super::{Replica, State};
use crate::consensus::{Micros, ReplicaId};

impl Replica {
    /// Takes note that a node, which may be this one, has been alive but busy for `duration`.
    pub fn excuse(&mut self, now: Micros, node: ReplicaId, duration: Micros) {
        let is_self = node == self.id;
        let postpone = |since: &mut Micros| *since = since.plus(duration).min(now);
        if is_self {
            self.flushes.postpone(postpone);
        }
        if let State::Leader(leadership) = &mut self.state {
            let peers = leadership.peers.iter_mut().filter(|(peer, _)| is_self || **peer == node);
            peers.for_each(|(_, progress)| postpone(&mut progress.last_contact));
            leadership
                .disk_lag
                .iter_mut()
                .filter(|_| is_self)
                .for_each(|(_, since)| postpone(since));
        } else if self.leader().is_some_and(|leader| is_self || leader == node) {
            self.election_at =
                self.election_at.plus(duration).min(now.plus(self.timing.election_max));
        }
    }
}
