//! Stores how far the logs of the peers were durable, so that this node also notices their rollback after its own restart.
//!
//! **Invariant.** An idle cluster writes nothing. The record makes this node's log longer, which its peers would store in
//! turn, so it is due only after another record.

use std::cell::Cell;
use std::rc::Rc;

use evenkeel_core::placement::catalog::VERSION_PEER_LENGTHS;
use evenkeel_engine::Sequence;
use evenkeel_engine::limits::RECORD_OVERHEAD_MAX;
use evenkeel_runtime::clock::monotonic_us;

use crate::context::{NodeContext, PLACEMENT_GROUP};
use crate::placement::Placement;
use crate::state_machine::MetaRecord;
use crate::state_machine::meta_record::PeerLengths;
use crate::storage::{Quota, Storage};
use crate::transport::Peers;

/// A crash loses the reports of this many microseconds at most.
const INTERVAL_US: u64 = 10_000_000;

#[derive(evenkeel_derive::Tables)]
pub(crate) struct LengthRecorder {
    context: Rc<NodeContext>,
    storage: Rc<Storage>,
    quota: Rc<Quota>,
    peers: Rc<Peers>,
    placement: Rc<Placement>,
    /// The latest record, or the end of the log at the start.
    stored: Cell<Sequence>,
    due_us: Cell<u64>,
}

impl LengthRecorder {
    pub(crate) fn new(
        context: &Rc<NodeContext>,
        storage: &Rc<Storage>,
        quota: &Rc<Quota>,
        peers: &Rc<Peers>,
        placement: &Rc<Placement>,
    ) -> Rc<LengthRecorder> {
        Rc::new(LengthRecorder {
            context: Rc::clone(context),
            storage: Rc::clone(storage),
            quota: Rc::clone(quota),
            peers: Rc::clone(peers),
            placement: Rc::clone(placement),
            stored: Cell::new(storage.engine().durable()),
            due_us: Cell::new(monotonic_us() + INTERVAL_US),
        })
    }

    pub(crate) fn tick(&self) {
        let now_us = monotonic_us();
        if self.due_us.get() <= now_us {
            self.due_us.set(now_us + INTERVAL_US);
            self.store_changes();
        }
    }

    /// Appends the record if the log has grown since the last one.
    pub(crate) fn store_changes(&self) {
        let has_grown = self.stored.get() < self.storage.engine().durable();
        if has_grown && !self.quota.is_out_of_space() {
            self.store();
        }
    }

    /// Appends the record, unless it would be empty or the log has no room for it.
    pub(super) fn store(&self) {
        let mut lengths = PeerLengths::default();
        for node in self.placement.map().nodes() {
            if let Some(sequence) = self.peers.rollback_guard.length_of(node.replica) {
                lengths.replicas.push(node.replica.0);
                lengths.sequences.push(sequence);
            }
        }
        if lengths.replicas.is_empty() || !self.context.has_version(VERSION_PEER_LENGTHS) {
            return;
        }

        let record = MetaRecord::PeerLengths(lengths);
        let size = record.encode().len() + 2 * RECORD_OVERHEAD_MAX;
        if !self.context.is_closing() && self.has_room_for(size) {
            self.stored.set(record.append(&self.storage, PLACEMENT_GROUP));
        }
    }

    fn has_room_for(&self, size: usize) -> bool {
        let engine = self.storage.engine();
        2 * size as u64 <= engine.free_space()
            && !self.storage.is_backlogged()
            && !engine.device_lacks_space_for([size as u32].into_iter())
    }
}
