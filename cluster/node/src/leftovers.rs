//! Giving up shards that have moved away.
//!
//! A replica that has no vote any more would keep its keys, and the room for whose sake its shard was moved.
//! Once those who vote now have everything, it begins again with nothing, as on an empty disk, but for its
//! promise, and for how far the others were by then. Its own log need not know that it was voted out: it may have
//! been away, or full, and nobody tells it any more. A replica that has no room for a shard's new state beside its old
//! one does the same (`crowding`).
//!
//! **Invariant.** What this replica had accepted may have been counted on. Until it has all of that again, it
//! stands for no election, and answers only candidates that can do without it.

use std::rc::Rc;
use std::time::Duration;

use evenkeel_core::consensus::{
    Consensus, HardState, Input, Message, Recovered, Slot, SnapshotMark,
};
use evenkeel_runtime as runtime;

use crate::bugs::{Bug, planted};
use crate::group::Group;
use crate::machine::Machine;
use crate::node::{Node, core_of};
use crate::observe::{Fact, observe};
use crate::state::State;

/// How long after a look at all shards there may be another one.
const PAUSE: Duration = Duration::from_secs(1);

impl Node {
    /// Whether this replica has, or had, keys of a shard that is others' by the map.
    pub(crate) fn has_moved_away(&self, number: u32) -> bool {
        let group = self.groups[number as usize].borrow();
        !group.is_leader() && Slot(0) < group.machine.applied && !self.is_voter(number)
    }

    /// Gives up what has moved away, if there is anything and others can do without it.
    pub(crate) fn clear_out(self: &Rc<Node>) {
        let all = 1..self.groups.len() as u32;
        if planted(Bug::MovedShardKept) || !all.clone().any(|number| self.has_moved_away(number)) {
            return;
        }
        if self.clears_out.replace(true) {
            return;
        }
        let node = Rc::clone(self);
        drop(runtime::spawn(async move {
            for number in all {
                if node.has_moved_away(number)
                    && let Some(chosen) = node.complete_elsewhere(number).await
                    // Much may have happened since its leader was asked.
                    && node.has_moved_away(number)
                {
                    node.give_up(number, chosen).await;
                }
            }
            runtime::sleep(PAUSE).await;
            node.clears_out.set(false);
        }));
    }

    /// `chosen`: a majority of others has everything up to there. Not if this replica has more, or is in use.
    pub(crate) async fn give_up(self: &Rc<Node>, number: u32, chosen: Slot) {
        if self.closing.get() || self.is_in_use(number) {
            return;
        }
        let (sequence, machine, recovered) = {
            let mut group = self.groups[number as usize].borrow_mut();
            let status = group.core.status();
            if chosen < status.last || group.is_leader() {
                return; // What it has accepted since may count.
            }
            group.installing = true;
            let given_up = chosen.max(group.machine.given_up);
            let machine = Machine { given_up, ..Machine::default() };
            // Of the last voters that it has accepted, it is not known whether they were ever chosen.
            let voters = group.core.configuration_at(group.machine.applied).cloned();
            let (promised, configuration) =
                (status.promised, voters.unwrap_or(status.configuration));
            let state = State::Snapshot {
                id: 0,
                promised,
                configuration: configuration.clone(),
                machine: machine.clone(),
                map: None,
            };
            let recovered = Recovered {
                hard_state: HardState { promised },
                snapshot: SnapshotMark { slot: Slot(0), configuration },
                entries: Vec::new(),
                commit: Slot(0),
            };
            // From here on a restart may find nothing.
            observe(self.replica, number, || Fact::GivenUp);
            (self.append_state(number, &state), machine, recovered)
        };
        self.flushed(sequence).await;
        // What was accepted before may have been reported since.
        observe(self.replica, number, || Fact::GivenUp);
        if self.clear_shard(number).await.is_none() {
            return;
        }
        let voters = recovered.snapshot.configuration.clone();
        let core =
            core_of(self.replica, voters, &self.config, runtime::random_u64(), Some(recovered));
        let mut group = self.groups[number as usize].borrow_mut();
        group.begin_again(core, machine);
        tracing::info!(group = number, "gave up the keys of a shard that others have");
    }

    /// Whether somebody is being given this replica's keys, or it is being given others'.
    fn is_in_use(&self, number: u32) -> bool {
        let group = self.groups[number as usize].borrow();
        let has_cuts = group.cuts.iter().any(|cut| 0 < cut.strong_count());
        let is_arriving =
            self.are_snapshots_arriving() && self.inbound.borrow().contains_key(&number);
        group.installing || has_cuts || !group.laggards.is_empty() || is_arriving
    }
}

impl Group {
    /// Whether this replica lacks what it had given up.
    pub(crate) fn is_short_of_what_it_had(&self) -> bool {
        self.machine.applied < self.machine.given_up
    }

    /// Whether an input asks for a part in an election that this replica cannot take: see the module's text.
    pub(crate) fn must_ignore(&self, input: &Input) -> bool {
        let given_up = self.machine.given_up;
        if !self.is_short_of_what_it_had() {
            return false;
        }
        let nacks = self.has_amnesia() && planted(Bug::DamagedEntryNacked);
        match input {
            Input::Tick | Input::Transfer(_) => true,
            Input::Receive {
                message: Message::PrePrepare { .. } | Message::Prepare { .. },
                ..
            } if nacks => false,
            Input::Receive { .. } if self.is_deaf() && !planted(Bug::LostPromiseBroken) => true,
            Input::Receive { message, .. } => match message {
                // Who knows chosen what is up to there asks for nothing of it.
                Message::PrePrepare { commit, .. } => *commit < given_up,
                Message::Prepare { from, .. } => *from <= given_up,
                Message::TakeOver { .. } => true,
                _ => false,
            },
            _ => false,
        }
    }
}
