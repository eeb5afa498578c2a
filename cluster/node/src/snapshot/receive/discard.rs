//! Discards a replica's data, after its shard has moved away or to make space for a snapshot.
//!
//! The replica restarts from an empty state, as on a new disk. It keeps its promise and its
//! configuration, and records in `StateMachine::discarded_upto` how much it must receive again
//! before it votes freely (see `replication::fencing`).

use evenkeel_core::consensus::{HardState, LogIndex, Recovered, SnapshotMark};
use evenkeel_core::probes::Probe;
use evenkeel_runtime as runtime;

use crate::diagnostics::observe::{Fact, observe};
use crate::replication::build_core;
use crate::snapshot::receive::SnapshotReceiver;
use crate::state_machine::{MetaRecord, StateMachine};

impl SnapshotReceiver {
    /// Discards the keys and entries of this replica. The caller guarantees that a majority of
    /// other replicas has all entries up to `commit`.
    ///
    /// Does nothing and returns false if this replica has accepted a later entry, is the leader, or
    /// is in use.
    pub(crate) async fn discard_replica(&self, number: u32, commit: LogIndex) -> bool {
        if self.context.is_closing() || self.is_in_use(number) {
            return false;
        }

        let (sequence, machine, recovered) = {
            let mut group = self.groups.get_mut(number);
            let status = group.core().status();
            if commit < status.last || group.is_leader() {
                return false; // A quorum may depend on the entries that it has accepted since.
            }

            group.begin_install();
            let discarded_upto = commit.max(group.machine().discarded_upto);
            let machine = StateMachine { discarded_upto, ..StateMachine::default() };
            // Prefer the applied configuration, because a later one may never be committed.
            let voters = group.core().configuration_at(group.machine().applied).cloned();
            let promised = status.promised;
            let configuration = voters.unwrap_or(status.configuration);

            let state = MetaRecord::Snapshot {
                id: 0,
                promised,
                configuration: configuration.clone(),
                machine: machine.clone(),
                map: None,
            };
            let recovered = Recovered {
                hard_state: HardState { promised },
                snapshot: SnapshotMark { slot: LogIndex(0), configuration },
                entries: Vec::new(),
                commit: LogIndex(0),
            };

            Probe::ReplicaDiscarded.reach();
            // Tell the observer before the append: from here on, a restart may find no data.
            observe(self.context.replica(), number, || Fact::DataDiscarded);
            (state.append(&self.storage, number), machine, recovered)
        };

        self.storage.wait_durable(sequence).await;
        // Tell it again, because earlier accepts may have been reported durable during the flush.
        observe(self.context.replica(), number, || Fact::DataDiscarded);
        if self.clear_shard(number).await.is_none() {
            return false;
        }

        let voters = recovered.snapshot.configuration.clone();
        let core =
            build_core(number, &self.context, voters, runtime::random_u64(), Some((recovered, 0)));
        let mut group = self.groups.get_mut(number);
        group.reset(core, machine);
        tracing::info!(group = number, "discarded the local replica of a shard");
        true
    }

    /// Whether the replica is being read for a snapshot or a catch-up, or is receiving or
    /// installing a snapshot.
    fn is_in_use(&self, number: u32) -> bool {
        let group = self.groups.get(number);

        let is_arriving =
            self.are_snapshots_arriving() && self.inbound.borrow().contains_key(&number);
        !group.is_whole() || group.has_readers() || is_arriving
    }
}
