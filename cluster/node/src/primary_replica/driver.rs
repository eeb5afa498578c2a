//! The background tasks of the primary-replica keyspaces, and their frames from other nodes.

use std::rc::Rc;

use evenkeel_core::consensus::{Micros, ReplicaId};
use evenkeel_core::primary_replica::Input;
use evenkeel_core::probes::Probe;
use evenkeel_runtime as runtime;
use evenkeel_wire::peer::primary_replica::{Message, Relayed};

use super::{PrimaryReplica, messages, replica};
use crate::context::now;
use crate::protocol_events::has_listener;

impl PrimaryReplica {
    /// Spawns the background tasks, which run until the log is closed.
    pub(crate) fn start_tasks(self: &Rc<Self>) {
        drop(runtime::spawn(Rc::clone(&self.proposer).confirm_map()));
        drop(runtime::spawn(Rc::clone(self).run_ticks()));
        drop(runtime::spawn(Rc::clone(self).run_rounds()));
    }

    /// Handles a frame from the member `name`.
    pub(crate) fn receive(&self, from: ReplicaId, name: &str, message: Message) {
        let host = &*self.host;
        if host.context.is_closing() {
            return; // The keys may have been saved, so no further write may be acknowledged.
        }
        host.refresh();
        match message {
            Message::Heartbeat(heartbeat) => {
                host.placement.compare_maps(from, name, heartbeat.map_epoch);
                host.step(Input::Heartbeat(from, messages::decode_heartbeat(heartbeat)));
            }
            Message::ValueSize(size) => host.value_sizes.on_report(host, from, size),
            Message::Relayed(relayed) => self.on_relayed(from, relayed),
            Message::Proposal(command) => self.proposer.on_proposal(from, &command),
            other => self.on_relayable(from, from, other),
        }
    }

    /// Handles a frame of a kind that another node, `last_hop`, may have passed on.
    fn on_relayable(&self, from: ReplicaId, last_hop: ReplicaId, message: Message) {
        let host = &*self.host;
        match message {
            Message::Batch(batch) => replica::on_batch(host, from, batch),
            Message::Ack(ack) => {
                if host.map_epoch.get() < ack.map_epoch {
                    host.placement.compare_maps(from, &host.placement.name_of(from), ack.map_epoch);
                }
                host.on_ack(from, messages::decode_ack(ack));
            }
            Message::MissingTables(missing) => host.on_missing_tables(from, &missing),
            Message::Requests(requests) => self.server.on_requests(from, last_hop, requests),
            Message::Responses(responses) => self.remote.on_responses(from, responses),
            _ => tracing::debug!("ignored an unexpected frame"),
        }
    }

    /// See `Input::Busy`.
    pub(crate) fn excuse(&self, node: ReplicaId, duration: Micros) {
        self.host.step(Input::Busy(node, duration));
        for keyspace in self.host.keyspaces.borrow().values() {
            keyspace.participations().excuse(node);
            keyspace.intents().excuse(node);
        }
    }

    /// Handles a frame for this node, or passes it on once.
    fn on_relayed(&self, sender: ReplicaId, relayed: Relayed) {
        let from = ReplicaId(relayed.from);
        let to = ReplicaId(relayed.to);
        if to != self.host.me.node {
            if from == sender {
                Probe::RequestRelayed.reach();
                self.host.peers.send_primary_replica(to, &Message::Relayed(relayed));
            }
        } else if self.host.placement.map().node(from).is_some()
            && let Some(message) = relayed.into_message()
        {
            self.on_relayable(from, sender, message);
        }
    }

    async fn run_ticks(self: Rc<Self>) {
        let host = &*self.host;
        let mut busy_us = 0;

        while !host.context.is_closing() {
            if let Some(duration) = host.peers.watchdog().busy_since(&mut busy_us) {
                self.excuse(host.context.replica(), duration);
            }
            host.refresh();
            let now = now();
            host.value_sizes.report(host, now);
            host.value_sizes.update(host, now);
            host.send_touches();
            host.step_at(now, Input::Tick);

            self.coordinator.renew_attempts();
            for keyspace in host.keyspaces.borrow().values() {
                self.executor.participant.expire_participations(keyspace);
                self.coordinator.resolve_overdue(keyspace);
                host.end_waiting(keyspace, |waiting| waiting.until_us <= now.0);
                host.expire_receipts(keyspace, now);
                keyspace.key_ages().record(keyspace.cache(), runtime::clock::monotonic_us());
            }

            host.wake_for_transfers();
            if has_listener() {
                host.core.borrow().primary_shards().for_each(|id| host.observe_serving(id, now));
            }
            self.remote.abandon_lost(now);
            host.replies.fail_overdue();
            runtime::next_tick(host.tick_interval()).await;
        }

        // The node is closing, so these end all requests.
        self.remote.abandon_lost(now());
        host.keyspaces.borrow().values().for_each(|keyspace| host.end_waiting(keyspace, |_| true));
        host.replies.fail_overdue();
        host.wakeup.wake();
    }

    /// Ends a round whenever there is something to send, and does the background work in steps.
    async fn run_rounds(self: Rc<Self>) {
        let host = &*self.host;
        let mut map_epoch = 0;
        while !host.context.is_closing() {
            host.refresh();
            if std::mem::replace(&mut map_epoch, host.map_epoch.get()) != map_epoch {
                self.remote.abandon_lost(now());
            }
            self.flush_all.follow_flush_count();
            if let Some(command) = host.proposal.take() {
                drop(runtime::spawn(Rc::clone(&self.proposer).propose(command)));
            }
            for keyspace in host.keyspaces.borrow().values() {
                self.executor.participant.continue_participations(keyspace);
                self.executor.resume_waiting(keyspace);
            }
            let has_keys_to_copy = host.continue_large_writes()
                | (host.continue_table_copies() || host.continue_refills());
            host.wakeup.begin_next_round();
            host.end_round();
            self.remote.send_frames();
            host.replies.send_frames();
            if has_keys_to_copy {
                runtime::yield_now().await;
            } else {
                runtime::either(host.wakeup.woken(), host.placement.changed()).await;
            }
        }
    }
}
