//! Commits the core's changes of the map. A primary that cannot reach the placement group's leader
//! could not remove it from an in-sync set, so another node repeats a slow or failed proposal. The map
//! applies at most one of the copies, because they name the same epoch.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::rc::Rc;

use evenkeel_core::consensus::ReplicaId;
use evenkeel_core::placement::catalog::{CatalogCommand, Change};
use evenkeel_core::primary_replica::Input;
use evenkeel_core::probes::Probe;
use evenkeel_runtime as runtime;
use evenkeel_wire::error::ErrorKind;
use evenkeel_wire::peer::primary_replica::Message;
use evenkeel_wire::reply::Reply;

use super::host::Host;
use crate::context::PLACEMENT_GROUP;
use crate::protocol_events::stall_at;
use crate::replication::ReadIndex;
use crate::router::GroupClient;
use crate::task::Task;

/// An undecided proposal is sent to one random node once in this many ticks. Sending it to all would
/// multiply the load on a placement group that is only slow.
const TICKS_PER_RELAY: u64 = 4;

#[derive(evenkeel_derive::Tables)]
pub(super) struct Proposer {
    host: Rc<Host>,
    client: Rc<GroupClient>,
    /// The nodes whose proposal this node is repeating.
    proposing_for: RefCell<BTreeSet<ReplicaId>>,
}

impl Proposer {
    pub(super) fn new(host: &Rc<Host>, client: &Rc<GroupClient>) -> Rc<Proposer> {
        let host = Rc::clone(host);
        let client = Rc::clone(client);
        Rc::new(Proposer { host, client, proposing_for: RefCell::default() })
    }

    /// Starts the core once this node has every change of the map that was committed before this
    /// process started.
    pub(super) async fn confirm_map(self: Rc<Self>) {
        let mut commit = None;
        while !self.host.context.is_closing() {
            if commit.is_none() && !self.host.context.awaits_raise() {
                let reply = self.client.call(PLACEMENT_GROUP, Task::ReadIndex).await;
                commit = ReadIndex::decode(&reply).map(|read_index| read_index.commit);
            }
            if commit
                .is_some_and(|it| it <= self.host.groups.get(PLACEMENT_GROUP).machine().applied)
            {
                self.host.refresh();
                self.host.step(Input::MapConfirmed);
                return;
            }
            runtime::next_tick(self.host.tick_interval()).await;
        }
    }

    /// Commits a change of the map. Returns the new epoch, or `Err` with the current one if the
    /// command was for another. Returns `None` if the outcome is unknown.
    pub(super) async fn change_map(&self, command: &CatalogCommand) -> Option<Result<u64, u64>> {
        stall_at(Probe::ProposalSent).await;
        let task = Task::ChangePlacement(command.encode().into());
        match self.client.try_call(PLACEMENT_GROUP, task).await {
            Ok(Reply::Integer(epoch)) => Some(Ok(epoch as u64)),
            Err(error) if error.kind() == ErrorKind::StaleEpoch => {
                error.detail().parse().ok().map(Err)
            }
            reply => {
                tracing::debug!(?reply, "cannot change the placement map");
                None
            }
        }
    }

    pub(super) async fn propose(self: Rc<Self>, command: CatalogCommand) {
        let mut known = None;
        let commit = async {
            known = self.change_map(&command).await.map(|(Ok(epoch) | Err(epoch))| epoch);
        };
        runtime::either(commit, self.relay_until_decided(&command)).await;
        let newer = Some(self.host.map_epoch.get()).filter(|epoch| command.at_epoch < *epoch);
        if known.or(newer).is_none() {
            self.relay(&command);
        }
        self.host.step(Input::ProposalEnded(known.or(newer)));
    }

    /// Repeats another node's proposal, one at a time for each node.
    pub(super) fn on_proposal(self: &Rc<Self>, from: ReplicaId, encoded: &[u8]) {
        if let Ok(command) = CatalogCommand::decode(encoded)
            && matches!(command.change, Change::SetPrimaries(_) | Change::Seal(..))
            && command.at_epoch == self.host.map_epoch.get()
            && self.proposing_for.borrow_mut().insert(from)
        {
            let this = Rc::clone(self);
            drop(runtime::spawn(async move {
                this.change_map(&command).await;
                this.proposing_for.borrow_mut().remove(&from);
            }));
        }
    }

    async fn relay_until_decided(&self, command: &CatalogCommand) {
        for tick in 1_u64.. {
            runtime::next_tick(self.host.tick_interval()).await;
            if command.at_epoch < self.host.map_epoch.get() {
                return;
            } else if tick.is_multiple_of(TICKS_PER_RELAY) {
                self.relay(command);
            }
        }
    }

    fn relay(&self, command: &CatalogCommand) {
        let peers = self.host.heard_peers();
        if !peers.is_empty() {
            let peer = peers[runtime::random_u64() as usize % peers.len()];
            self.host.peers.send_primary_replica(peer, &Message::Proposal(command.encode().into()));
        }
    }
}
