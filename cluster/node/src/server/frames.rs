//! HEADER

use evenkeel_core::consensus::ReplicaId;
use evenkeel_wire::peer::Message as Frame;
use evenkeel_wire::peer::consensus::ConsensusBatch;
use evenkeel_wire::peer::messages::{Hello, Join, JoinReply};

use crate::server::Node;
use crate::transport::{PeerHandler, Peers, codec};

impl Node {
    fn receive_batch(&self, from: ReplicaId, name: &str, batch: ConsensusBatch) {
        self.placement.compare_maps(from, name, batch.map_epoch);
        if batch.sent_us != 0 {
            self.peers.compare_clocks(name, batch.sent_us, self.context.config().timing.drift_ppm);
        }
        for envelope in batch.messages {
            // A life that was replaced has no say any more, and nobody speaks for another.
            let genuine = envelope.from == from.0 && envelope.to == self.context.replica().0;
            let known = envelope.shard < self.context.group_count();
            let Some(message) = envelope.message.filter(|_| genuine && known) else { continue };
            if let Some(message) = codec::from_wire(message) {
                self.groups.receive(envelope.shard, from, message);
            }
        }
    }
}

impl PeerHandler for Node {
    fn peers(&self) -> &Peers {
        &self.peers
    }

    fn is_of_another_founding(&self, hello: &Hello) -> bool {
        self.members.is_of_another_founding(hello)
    }

    async fn meet(&self, name: &str, replica: ReplicaId) {
        self.members.meet(name, replica).await;
    }

    fn note_birthmark(&self, hello: &Hello) {
        self.members.note_birthmark(hello);
    }

    fn answer_join(&self, join: &Join) -> JoinReply {
        self.membership.answer_join(join)
    }

    fn receive(&self, from: ReplicaId, name: &str, frame: Frame) {
        match frame {
            Frame::Consensus(batch) => self.receive_batch(from, name, batch),
            Frame::Forward(forward) => self.forward_server.serve_forward(from, *forward),
            Frame::ForwardReply(answer) => self.forwarder.forward_answered(answer),
            Frame::SnapshotBegin(begin) => self.snapshot_receiver.snapshot_begins(from, begin),
            Frame::SnapshotChunk(chunk) => self.snapshot_receiver.snapshot_chunk(from, chunk),
            Frame::SnapshotEnd(end) => self.snapshot_receiver.snapshot_ends(from, end),
            Frame::SnapshotAck(ack) => self.snapshot_sender.snapshot_acknowledged(ack),
            Frame::MapRequest(request) => self.placement.map_requested(from, request),
            Frame::MapReply(reply) => self.placement.map_received(&reply),
            Frame::Hello(hello) => {
                self.peers.hear_of_move(name, &hello);
                self.placement.compare_maps(from, name, hello.map_epoch);
            }
            Frame::Join(_)
            | Frame::JoinReply(_)
            | Frame::StatusRequest(_)
            | Frame::StatusReply(_) => tracing::debug!("a frame out of place was ignored"),
        }
    }
}
