//! Checks the safety properties across all replicas and panics on the first violation.

use std::collections::BTreeMap;

use evenkeel_core::consensus::{
    Ballot, Consensus, LogIndex, Payload, ReadBasis, ReadId, ReplicaId, Role,
};
use evenkeel_core::paxos::Paxos;

use super::{Node, Statistics};

pub(crate) struct Oracle {
    seed: u64,
    leaders: BTreeMap<u64, (Ballot, ReplicaId)>,
    committed: BTreeMap<LogIndex, Payload>,
    reads: BTreeMap<ReadId, LogIndex>,
    pub(crate) statistics: Statistics,
}

impl Oracle {
    pub(crate) fn new(seed: u64) -> Oracle {
        Oracle {
            seed,
            leaders: BTreeMap::new(),
            committed: BTreeMap::new(),
            reads: BTreeMap::new(),
            statistics: Statistics::default(),
        }
    }

    pub(crate) fn check_leader(&mut self, id: ReplicaId, paxos: &Paxos) {
        let status = paxos.status();
        if status.role != Role::Leader {
            return;
        }
        let seed = self.seed;
        let ballot = paxos.promised();
        let leaders = &mut self.leaders;
        let known = leaders.entry(ballot.round).or_insert_with(|| {
            self.statistics.leaders += 1;
            (ballot, id)
        });
        assert!(*known == (ballot, id), "seed {seed}: two leaders in a round: {known:?}, {id:?}");
    }

    pub(crate) fn check_proposed(&self, id: ReplicaId, paxos: &Paxos) {
        let status = paxos.status();
        let settled = paxos.configuration_at(status.commit) == Some(&status.configuration);
        let is_removed = settled && !status.configuration.contains(id);
        assert!(!is_removed, "seed {}: {id:?} accepted a proposal after its removal", self.seed);
    }

    pub(crate) fn committed(&mut self, id: ReplicaId, index: LogIndex, payload: &Payload) {
        let seed = self.seed;
        let committed = self.committed.entry(index).or_insert_with(|| {
            self.statistics.commits += 1;
            payload.clone()
        });
        let same = committed == payload;
        assert!(
            same,
            "seed {seed}: {id:?} has {payload:?} at {index:?}, but committed was {committed:?}"
        );
    }

    /// Returns the committed payloads from `first` to `last` inclusive.
    pub(crate) fn committed_payloads(&self, first: LogIndex, last: LogIndex) -> Vec<Payload> {
        self.committed.range(first..=last).map(|(_, payload)| payload.clone()).collect()
    }

    pub(crate) fn read_arrives(&mut self, read: ReadId) {
        self.reads.insert(read, self.last());
    }

    pub(crate) fn read_served(
        &mut self,
        id: ReplicaId,
        read: ReadId,
        index: LogIndex,
        basis: ReadBasis,
    ) {
        let seed = self.seed;
        match basis {
            ReadBasis::Lease => self.statistics.lease_reads += 1,
            ReadBasis::Quorum => self.statistics.quorum_reads += 1,
        }
        let needed = self.reads.remove(&read).expect("each read is answered once");
        assert!(
            needed <= index,
            "seed {seed}: {id:?} serves {index:?}, but committed was {needed:?}"
        );
    }

    /// Checks that at most one replica holds a lease at `now`, and that it has seen every commit.
    pub(crate) fn check_leases(&self, nodes: &BTreeMap<ReplicaId, Node>, now: u64) {
        let seed = self.seed;
        let running = nodes.iter().filter_map(|(&id, node)| Some((id, node, node.paxos.as_ref()?)));
        let mut holders = running.filter(|(_, node, paxos)| paxos.lease_holds(node.clock(now)));
        let Some((id, _, paxos)) = holders.next() else { return };
        let second = holders.next().map(|(id, ..)| id);
        assert!(second.is_none(), "seed {seed}: {id:?} and {second:?} both hold a lease");
        let (commit, committed) = (paxos.status().commit, self.last());
        assert!(
            committed <= commit,
            "seed {seed}: {id:?} holds a lease at {commit:?} of {committed:?}"
        );
    }

    fn last(&self) -> LogIndex {
        self.committed.last_key_value().map_or(LogIndex(0), |(&index, _)| index)
    }
}
