//! Dispatches frames from peers to the modules that handle them.

use evenkeel_core::consensus::{Micros, ReplicaId};
use evenkeel_runtime as runtime;
use evenkeel_wire::peer::consensus::ConsensusBatch;
use evenkeel_wire::peer::messages::{Hello, Join, JoinReply};
use evenkeel_wire::peer::{
    Message as Frame, membership, multi_master, primary_replica, pubsub, raft,
};

use crate::error::FatalError;
use crate::server::Node;
use crate::transport::{NodeMessage, PeerHandler, Peers, codec};

impl PeerHandler for Node {
    fn peers(&self) -> &Peers {
        &self.peers
    }

    fn is_from_another_bootstrap(&self, hello: &Hello) -> bool {
        self.members.is_from_another_bootstrap(hello, self.is_only_server())
    }

    fn exit_if_claimed(&self, hello: &Hello) {
        // Clusters with the same members have mixed directories, and only one of them can have a quorum.
        let name = self.context.config().name.clone();
        if hello.to == name && self.placement.map().node_named(&hello.name).is_none() {
            let member = format!("{:.255}", hello.name);
            runtime::process::give_up_with(FatalError::SecondCluster { name, member });
        }
    }

    async fn record_member(&self, name: &str, replica: ReplicaId) {
        self.members.record_member(name, replica).await;
    }

    fn record_bootstrap_token(&self, hello: &Hello) {
        self.members.record_bootstrap_token(hello);
    }

    fn answer_join(&self, join: &Join) -> JoinReply {
        self.membership.answer_join(join)
    }

    fn receive_primary_replica(
        &self,
        from: ReplicaId,
        name: &str,
        message: primary_replica::Message,
    ) {
        self.primary_replica.receive(from, name, message);
    }

    fn receive_multi_master(&self, from: ReplicaId, name: &str, message: multi_master::Message) {
        self.multi_master.receive(from, name, message);
    }

    fn receive_membership(&self, from: ReplicaId, message: membership::Message) {
        match message {
            membership::Message::Gossip(packet) => self.gossip.receive(from, packet),
            membership::Message::Reports(packet) => self.report_gossip.receive(from, packet),
            membership::Message::Summary(summary) => self.summaries.receive(from, &summary),
            membership::Message::Busy(duration_us) => {
                let duration = Micros(duration_us.min(u32::MAX.into()));
                self.peers.excuse(from, duration);
                self.groups.excuse(from, duration);
                self.primary_replica.excuse(from, duration);
            }
            report => self.rebalancer_reports.receive(from, report),
        }
    }

    fn receive_pubsub(&self, from: ReplicaId, frame: &pubsub::Frame) {
        self.broker.receive(from, frame);
    }

    fn receive_raft(&self, from: ReplicaId, name: &str, frame: raft::RaftBatch) {
        self.receive_batch(from, name, frame.batch, &frame.terms);
    }

    fn receive(&self, from: ReplicaId, name: &str, frame: Frame) {
        match frame {
            Frame::Consensus(batch) => self.receive_batch(from, name, batch, &[]),
            Frame::StatusReply(report) => self.leader_reports.on_report(from, &report),
            Frame::Forward(forward) => match NodeMessage::decode(&forward) {
                Some(NodeMessage::ClockProbe) => self.peers.on_clock_probe(name, forward.id),
                Some(NodeMessage::Settings(pairs)) => {
                    self.settings_reports.on_report(name, pairs, 0)
                }
                None => self.forward_server.serve_forward(from, *forward),
            },
            Frame::ForwardReply(answer) => {
                if let Some(unclaimed) = self.forwarder.handle_reply(answer) {
                    self.peers.on_clock_reply(name, &unclaimed);
                }
            }
            Frame::SnapshotBegin(begin) => self.snapshot_receiver.on_begin(from, begin),
            Frame::SnapshotChunk(chunk) => self.snapshot_receiver.on_chunk(from, chunk),
            Frame::SnapshotEnd(end) => self.snapshot_receiver.on_end(from, end),
            Frame::SnapshotAck(ack) => self.snapshot_sender.on_ack(ack),
            Frame::MapRequest(request) => self.placement.on_map_request(from, request),
            Frame::MapReply(reply) => self.placement.on_map_reply(&reply),
            Frame::Hello(hello) => {
                self.peers.note_advertised_address(name, &hello);
                self.placement.compare_maps(from, name, hello.map_epoch);
            }
            Frame::Join(_) | Frame::JoinReply(_) | Frame::StatusRequest(_) => {
                tracing::debug!("ignored an unexpected frame")
            }
        }
    }
}

impl Node {
    /// Delivers a batch of consensus messages to their groups. Drops invalid messages.
    fn receive_batch(
        &self,
        from: ReplicaId,
        name: &str,
        batch: ConsensusBatch,
        terms: &[raft::Terms],
    ) {
        self.placement.compare_maps(from, name, batch.map_epoch);
        if batch.sent_us != 0 {
            self.peers.compare_clocks(name, batch.sent_us, self.context.config().timing.drift_ppm);
        }
        let mut terms = terms.iter().peekable();
        for (position, envelope) in (0..).zip(batch.messages) {
            let terms = terms.next_if(|it| it.message == position).map(codec::terms_from_wire);
            // Drop messages for an earlier incarnation of this node, and messages whose sender is
            // not the connected peer.
            let is_addressed_correctly =
                envelope.from == from.0 && envelope.to == self.context.replica().0;
            let is_running = self.context.has_group(envelope.shard)
                && !self.context.is_suspended(envelope.shard);
            let Some(message) = envelope.message.filter(|_| is_addressed_correctly && is_running)
            else {
                continue;
            };
            if let Some(message) = codec::from_wire(message) {
                self.groups.receive(envelope.shard, from, message, terms.unwrap_or_default());
            }
        }
    }
}

#[cfg(test)]
mod tests;
