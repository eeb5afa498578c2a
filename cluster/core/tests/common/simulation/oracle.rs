//! Checks the safety properties across all replicas and panics on the first violation.

use std::collections::BTreeMap;

use evenkeel_core::consensus::{
    Ballot, Entry, LogIndex, Payload, ReadBasis, ReadId, ReplicaId, Role,
};
use evenkeel_core::raft::term_of;
use evenkeel_core::replica::Replica;

use super::{Node, Statistics};

pub(crate) struct Oracle {
    seed: u64,
    leaders: BTreeMap<u64, (Ballot, ReplicaId)>,
    /// Each with its Raft term.
    committed: BTreeMap<LogIndex, (u64, Payload)>,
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

    pub(crate) fn check_leader(&mut self, id: ReplicaId, replica: &Replica) {
        let status = replica.status();
        if status.role != Role::Leader {
            return;
        }
        let seed = self.seed;
        let ballot = replica.promised();
        let leaders = &mut self.leaders;
        let known = leaders.entry(ballot.round).or_insert_with(|| {
            self.statistics.leaders += 1;
            (ballot, id)
        });
        assert!(*known == (ballot, id), "seed {seed}: two leaders in a round: {known:?}, {id:?}");
    }

    pub(crate) fn check_proposed(&self, id: ReplicaId, replica: &Replica) {
        let status = replica.status();
        let settled = replica.configuration_at(status.commit) == Some(&status.configuration);
        let is_removed = settled && !status.configuration.contains(id);
        assert!(!is_removed, "seed {}: {id:?} accepted a proposal after its removal", self.seed);
    }

    pub(crate) fn committed(&mut self, id: ReplicaId, entry: &Entry) {
        let index = entry.slot;
        let payload = &(term_of(entry.ballot), entry.payload.clone());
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

    pub(crate) fn term_at(&self, index: LogIndex) -> u64 {
        self.committed[&index].0
    }

    /// Returns the committed payloads from `first` up to `last` or the end of their term.
    pub(crate) fn committed_payloads(&self, first: LogIndex, last: LogIndex) -> Vec<Payload> {
        let all = self.committed.range(first..=last).map(|(_, it)| it.clone());
        all.take_while(|it| it.0 == self.term_at(first)).map(|it| it.1).collect()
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
        let running =
            nodes.iter().filter_map(|(&id, node)| Some((id, node, node.replica.as_ref()?)));
        let mut holders = running.filter(|(_, node, replica)| replica.lease_holds(node.clock(now)));
        let Some((id, _, replica)) = holders.next() else { return };
        let second = holders.next().map(|(id, ..)| id);
        assert!(second.is_none(), "seed {seed}: {id:?} and {second:?} both hold a lease");
        let commit = replica.status().commit;
        let committed = self.last();
        assert!(
            committed <= commit,
            "seed {seed}: {id:?} holds a lease at {commit:?} of {committed:?}"
        );
    }

    fn last(&self) -> LogIndex {
        self.committed.last_key_value().map_or(LogIndex(0), |(&index, _)| index)
    }
}
