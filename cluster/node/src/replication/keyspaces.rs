//! Opens and closes the store and the groups of each durable keyspace as the placement map changes.
//!
//! **Invariant.** A group's first record follows a `KeyspacesRecord` that announces its keyspace, so
//! a restart finds every group in which this node has voted. If the log was corrupt, that record may
//! be lost. Until the placement group is repaired, a keyspace is therefore opened with an unknown
//! loss, like the groups that replay did find.
//!
//! **Invariant.** No keyspace is closed during a checkpoint. A checkpoint that omits a keyspace thus
//! has a map without it.

use std::cell::Cell;
use std::rc::Rc;

use evenkeel_core::consensus::{HardState, LogIndex, Recovered, SnapshotMark};
use evenkeel_core::placement::catalog::KeyspaceId;
use evenkeel_core::planted::PlantedBug;
use evenkeel_engine::limits::RECORD_OVERHEAD_MAX;
use evenkeel_runtime as runtime;

use crate::context::{NodeContext, PLACEMENT_GROUP, Shards};
use crate::diagnostics::observe::{Fact, observe};
use crate::placement::Placement;
use crate::replication::{Group, Groups, UNKNOWN_LOSS, Unapplied, build_core};
use crate::state_machine::{KeyspacesRecord, MetaRecord, OpenedKeyspace, Start, StateMachine};
use crate::storage::{Quota, Storage};

/// Keeps this node's Paxos and multi-master keyspaces in line with the catalog.
#[derive(evenkeel_derive::Tables)]
pub(crate) struct PaxosKeyspaces {
    context: Rc<NodeContext>,
    storage: Rc<Storage>,
    quota: Rc<Quota>,
    placement: Rc<Placement>,
    groups: Rc<Groups>,
    /// The epoch of the last map with which the open keyspaces agreed.
    reconciled_epoch: Cell<u64>,
    /// Whether log corruption may have made this node forget keyspaces.
    may_have_lost: Cell<bool>,
}

impl PaxosKeyspaces {
    pub(crate) fn new(
        context: &Rc<NodeContext>,
        storage: &Rc<Storage>,
        quota: &Rc<Quota>,
        placement: &Rc<Placement>,
        groups: &Rc<Groups>,
    ) -> Rc<PaxosKeyspaces> {
        // A finished repair counts too: the node may have crashed before it opened what it had lost.
        let was_damaged = groups.get(PLACEMENT_GROUP).machine().discarded_upto != LogIndex(0);
        Rc::new(PaxosKeyspaces {
            context: Rc::clone(context),
            storage: Rc::clone(storage),
            quota: Rc::clone(quota),
            placement: Rc::clone(placement),
            groups: Rc::clone(groups),
            reconciled_epoch: Cell::default(),
            may_have_lost: Cell::new(was_damaged && !context.config().engine.serve_with_holes),
        })
    }

    /// Opens new keyspaces, closes dropped ones and applies changed settings. What is not possible
    /// now is left for the next call.
    pub(crate) fn reconcile(&self) {
        let epoch = self.placement.map().epoch();
        if self.reconciled_epoch.get() == epoch && !self.may_have_lost.get() {
            return;
        }
        let are_closed = self.close_dropped();
        if self.open_new() && are_closed {
            self.reconciled_epoch.set(epoch);
        }
        let map = self.placement.map();
        for open in self.context.keyspaces() {
            let Some(entry) = map.catalog().get(open.keyspace) else { continue };
            self.context.set_keyspace(entry, open);
        }
        self.storage.apply_settings();
    }

    /// Opens the keyspaces that log corruption may have erased. A checkpoint must not record that
    /// the placement group is repaired before this returns `true`.
    pub(crate) fn open_lost(&self) -> bool {
        !self.may_have_lost.get() || self.open_new()
    }

    /// Returns the record with which a checkpoint begins. It lists the keyspaces that the checkpoint
    /// must cover, apart from `default`.
    pub(crate) fn checkpoint_record(&self) -> KeyspacesRecord {
        let map = self.placement.map();
        let open = self.context.keyspaces();
        let entries = open.iter().filter_map(|shards| map.catalog().get(shards.keyspace));
        let keyspaces = entries.flat_map(|entry| OpenedKeyspace::of(entry, Start::Checkpoint));
        KeyspacesRecord {
            map: Vec::new(),
            keyspaces: keyspaces.filter(|it| self.is_open(it)).collect(),
        }
    }

    /// Makes space in the log for a record. Returns `false` if it cannot be appended now.
    pub(crate) fn reserve_space(&self, record: &MetaRecord) -> bool {
        let size = record.encode().len() + 2 * RECORD_OVERHEAD_MAX;
        self.quota.grant_space_for_group(size as u64, 0);
        !self.storage.is_backlogged()
            && !self.storage.engine().device_lacks_space_for([size as u32].into_iter())
    }

    fn is_open(&self, opened: &OpenedKeyspace) -> bool {
        self.context.has_group(opened.shards.groups().start)
    }

    /// Returns whether all durable keyspaces of the map are open afterwards.
    fn open_new(&self) -> bool {
        let map = self.placement.map();
        let is_lost = self.may_have_lost.get() && !PlantedBug::LeaderDespiteCorruption.is_planted();
        let mut encoded_map = Some(|| map.encode());

        let durable = map.catalog().keyspaces().iter().filter(|entry| entry.mode.is_durable());
        let stores = durable.flat_map(|entry| {
            // No other node can repair a private group. Anti-entropy refills it.
            let start =
                if is_lost && entry.mode.uses_consensus() { Start::Lost } else { Start::Empty };
            OpenedKeyspace::of(entry, start).map(move |opened| (entry, opened))
        });

        for (entry, opened) in stores.filter(|(_, it)| !self.is_open(it)) {
            // The first record carries the map for all keyspaces that are opened with it.
            let map = encoded_map.take().map_or(Vec::new(), |encode| encode());
            let record = MetaRecord::Keyspaces(KeyspacesRecord { map, keyspaces: vec![opened] });
            let has_room = self.storage.stores().has_room() && self.groups.has_room(opened.shards);
            if !has_room || !self.reserve_space(&record) {
                return false;
            }

            record.append(&self.storage, PLACEMENT_GROUP);
            self.context.set_keyspace(entry, opened.shards);
            self.storage.add_store(entry, opened.shards.store(), opened.new_store());
            opened
                .shards
                .groups()
                .for_each(|number| self.groups.insert(self.new_group(number, opened.start)));
            tracing::info!(
                keyspace = entry.name,
                range = opened.shards.first_range,
                "opened a keyspace"
            );
        }

        if !self.groups.get(PLACEMENT_GROUP).is_missing_accepted_entries() {
            self.may_have_lost.set(false);
        }
        true
    }

    /// Builds an empty group. Its core starts as after a restart, because an earlier process may
    /// have granted a lease before its record of the keyspace was durable.
    fn new_group(&self, number: u32, start: Start) -> Group {
        let replica = self.context.replica();
        let voters = self.placement.first_voters(number);
        let applied = LogIndex(0);
        let promised = Default::default();
        observe(replica, number, || Fact::Voters { slot: applied, voters: voters.clone() });
        let recovered = Recovered {
            hard_state: HardState { promised },
            snapshot: SnapshotMark { slot: applied, configuration: voters.clone() },
            entries: Vec::new(),
            commit: applied,
        };
        let core =
            build_core(number, &self.context, voters, runtime::random_u64(), Some((recovered, 0)));
        let mut machine = StateMachine::default();
        if start == Start::Lost {
            machine.discarded_upto = UNKNOWN_LOSS;
            observe(replica, number, || Fact::LossUnknown);
        }
        observe(replica, number, || Fact::Restarted { applied, state: machine.digest, promised });
        observe(replica, number, || Fact::Recovered(Vec::new()));
        let unapplied = Unapplied::new(Default::default(), self.storage.unapplied_counter());
        Group::new(number, core, machine, unapplied)
    }

    /// Returns whether all dropped keyspaces are closed afterwards.
    fn close_dropped(&self) -> bool {
        let is_dropped = |id: KeyspaceId| self.placement.map().catalog().get(id).is_none();
        // A complete copy only waits for a checkpoint, and none covers a dropped keyspace.
        let is_changing = |number: u32| {
            let group = self.groups.get(number);
            !group.is_whole() && group.complete_copy().is_none()
        };
        let is_busy =
            |shards: &Shards| self.storage.is_checkpointing() || shards.groups().any(is_changing);

        let dropped = self.context.keyspaces().into_iter().filter(|it| is_dropped(it.keyspace));
        let (busy, idle): (Vec<_>, Vec<_>) = dropped.partition(is_busy);
        for shards in idle {
            tracing::info!(
                keyspace = self.context.keyspace_name(shards.keyspace),
                "closed a keyspace"
            );
            self.context.remove_keyspace(shards.keyspace);
            shards.groups().for_each(|number| self.groups.remove(number));
            shards.by_store().for_each(|it| self.storage.stores().remove(it.store()));
        }
        busy.is_empty()
    }
}
