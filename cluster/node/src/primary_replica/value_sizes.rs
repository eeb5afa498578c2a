//! Bounds the size of a value before it is read, so that the gateway can reserve memory for the reply.
//!
//! Each node reports the largest value that it has stored. Without that, a forwarded read would
//! reserve `VALUE_SIZE_MAX`, and a few pipelines would use up the memory of all clients. A voter
//! reports the maximum of all members to the nodes that are not in contact with them.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;

use evenkeel_core::consensus::{Micros, ReplicaId};
use evenkeel_core::placement::catalog::KeyspaceId;
use evenkeel_engine::limits::VALUE_SIZE_MAX;
use evenkeel_wire::peer::primary_replica::Message;

use super::host::Host;
use super::keyspace::Keyspace;
use crate::command::Invocation;
use crate::context::now;

/// A bound up to this size is used without looking up the key.
const SMALL_SIZE_MAX: usize = 4096;
/// Reports are rounded up to a power of two, and to at least this size.
const REPORTED_SIZE_MIN: usize = 256;
/// An unchanged report is repeated at this interval, because it may be lost.
const REPORT_INTERVAL: Micros = Micros(1_000_000);

#[derive(Default, evenkeel_derive::Tables)]
pub(super) struct ValueSizes {
    by_node: RefCell<BTreeMap<ReplicaId, usize>>,
    /// The maximum over the contacts, if all of them are heard and have reported.
    of_peers: Cell<Option<usize>>,
    /// This node's last reports for itself and for all members, and when to repeat them.
    sent: Cell<([usize; 2], Micros)>,
}

impl Host {
    /// Returns a bound on the size of a key's value, or `None` if there is none but the limit.
    /// See `LocalCache::value_size`.
    #[inline]
    pub(crate) fn value_size(
        &self,
        id: KeyspaceId,
        slot: u16,
        key: &[u8],
        count: Option<usize>,
    ) -> Option<usize> {
        let keyspace = self.keyspace(id)?;
        let bound =
            self.value_sizes.of_peers.get().map(|it| it.max(keyspace.cache().value_size_max()));
        let is_held = || self.core.borrow().holds(keyspace.shard_of(slot));
        match bound.is_none_or(|size| SMALL_SIZE_MAX < size) && is_held() {
            true => keyspace.cache().value_size_in_slot(slot, key, count),
            false => bound,
        }
    }
}

impl ValueSizes {
    /// Sends this node's report if it has changed or is due.
    pub(super) fn report(&self, host: &Host, now: Micros) {
        let keyspaces = host.keyspaces.borrow();
        let sizes = keyspaces.values().map(|keyspace| keyspace.cache().value_size_max());
        let size = sizes.fold(REPORTED_SIZE_MIN, usize::max).next_power_of_two();
        let map = host.placement.map();
        let of_all = match map.is_sparse() && map.contacts_all(host.me.node) {
            true => self.of_peers.get().unwrap_or(VALUE_SIZE_MAX).max(size),
            false => size,
        };
        let (sent, due) = self.sent.get();
        if ([size, of_all] != sent || due <= now) && !keyspaces.is_empty() {
            self.sent.set(([size, of_all], now.plus(REPORT_INTERVAL)));
            for peer in host.heard_peers() {
                let size = if map.contacts_all(peer) { size } else { of_all };
                host.peers.send_primary_replica(peer, &Message::ValueSize(size as u32));
            }
        }
    }

    pub(super) fn on_report(&self, host: &Host, from: ReplicaId, size: u32) {
        self.by_node.borrow_mut().insert(from, VALUE_SIZE_MAX.min(size as usize));
        self.update(host, now());
    }

    pub(super) fn update(&self, host: &Host, now: Micros) {
        let core = host.core.borrow();
        let mut by_node = self.by_node.borrow_mut();
        by_node.retain(|node, _| core.is_heard(*node, now));
        let mut peers = core
            .map()
            .nodes()
            .iter()
            .filter(|node| node.replica != host.me.node && !core.is_indirect(node.replica));
        let of_peers =
            peers.try_fold(0, |size: usize, it| Some(size.max(*by_node.get(&it.replica)?)));
        self.of_peers.set(of_peers);
    }
}

/// Counts the values of a command that has not run yet, for the reads behind it in its pipeline.
#[inline]
pub(super) fn expect_values(keyspace: &Keyspace, command: &Invocation<'_>) {
    keyspace.cache().record_value_size(command.extent());
}
