//! HEADER

use evenkeel_core::consensus::{Consensus, HardState, LogIndex, Recovered, SnapshotMark};
use evenkeel_runtime as runtime;

use crate::diagnostics::observe::{Fact, observe};
use crate::replication::build_core;
use crate::snapshot::receive::SnapshotReceiver;
use crate::state_machine::{MetaRecord, StateMachine};

impl SnapshotReceiver {
    /// `chosen`: a majority of others has everything up to there. Not if this replica has more, or is in use.
    pub(crate) async fn give_up(&self, number: u32, chosen: LogIndex) {
        if self.context.is_closing() || self.is_in_use(number) {
            return;
        }
        let (sequence, machine, recovered) = {
            let mut group = self.groups.get_mut(number);
            let status = group.core().status();
            if chosen < status.last || group.is_leader() {
                return; // What it has accepted since may count.
            }
            group.begin_install();
            let discarded_upto = chosen.max(group.machine().discarded_upto);
            let machine = StateMachine { discarded_upto, ..StateMachine::default() };
            // Of the last voters that it has accepted, it is not known whether they were ever chosen.
            let voters = group.core().configuration_at(group.machine().applied).cloned();
            let (promised, configuration) =
                (status.promised, voters.unwrap_or(status.configuration));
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
            // From here on a restart may find nothing.
            observe(self.context.replica(), number, || Fact::GivenUp);
            (state.append(&self.storage, number), machine, recovered)
        };
        self.storage.flushed(sequence).await;
        // What was accepted before may have been reported since.
        observe(self.context.replica(), number, || Fact::GivenUp);
        if self.clear_shard(number).await.is_none() {
            return;
        }
        let voters = recovered.snapshot.configuration.clone();
        let core = build_core(
            self.context.replica(),
            voters,
            self.context.config(),
            runtime::random_u64(),
            Some(recovered),
        );
        let mut group = self.groups.get_mut(number);
        group.reset(core, machine);
        tracing::info!(group = number, "gave up the keys of a shard that others have");
    }

    /// Whether somebody is being given this replica's keys, or it is being given others'.
    fn is_in_use(&self, number: u32) -> bool {
        let group = self.groups.get(number);

        let is_arriving =
            self.are_snapshots_arriving() && self.inbound.borrow().contains_key(&number);
        group.is_installing() || group.has_readers() || is_arriving
    }
}
