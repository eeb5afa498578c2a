//! Makes this node's copy of a shard and that of another replica equal.
//!
//! The exchange compares their Merkle trees, lists the keys below the leaves that differ, and merges
//! the keys whose siblings differ in both directions.
//!
//! **Invariant.** A replica adopts the floor that the other had at the start, and only after it has
//! stored every key that differed and neither has lost data in the meantime.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::ops::Range;
use std::rc::Rc;

use bytes::Bytes;
use evenkeel_core::consensus::ReplicaId;
use evenkeel_core::planted::PlantedBug;
use evenkeel_core::probes::Probe;
use evenkeel_engine::version::{VersionSet, VersionVector};
use evenkeel_wire::error::{ErrorKind, RequestError};
use evenkeel_wire::peer::multi_master::{
    Advance, Hashes, List, Merge, Operation, Request, Response,
};
use tokio::sync::Semaphore;

use super::layout::Layout;
use super::replica::{position, positions};
use super::rpc::Action;
use super::serve::LISTED_COUNT_MAX;
use super::{
    MultiMaster, Result, WRITTEN_BYTES_MAX, decode_set, decode_vector, digest, join_all, malformed,
};
use crate::api::RepairReport;
use crate::protocol_events::stall_at;

/// Number of leaves below an inner node of the Merkle tree.
const FANOUT: u16 = 128;
/// Number of keys that are merged at one time. Their values must fit in a peer's send queue.
const WINDOW: usize = 32;
/// Number of ranges of hash slots that are compared at one time.
const RANGE_WINDOW: usize = 16;

/// The result of a complete exchange.
pub(super) struct Exchanged {
    pub(super) report: RepairReport,
    /// The peer's floor at the start.
    pub(super) floor: VersionVector,
    pub(super) actor: u64,
    /// Whether the peer has every write that it has acknowledged.
    pub(super) is_complete: bool,
}

/// The result of one exchange with each other replica of a shard.
#[derive(Default)]
pub(super) struct Pass {
    pub(super) report: RepairReport,
    /// The wall time at the start.
    pub(super) began_ms: u64,
    /// The replicas that took part, including this node, and those of them that have lost no data.
    pub(super) reached: Vec<ReplicaId>,
    pub(super) complete: Vec<ReplicaId>,
    /// The actor and the floor of each replica that took part.
    pub(super) floors: BTreeMap<u64, VersionVector>,
    pub(super) error: Option<RequestError>,
}

struct Exchange {
    node: Rc<MultiMaster>,
    layout: Layout,
    /// This node and the peer.
    sides: [ReplicaId; 2],
    actors: [Cell<Option<u64>>; 2],
    report: Cell<RepairReport>,
    merges: Semaphore,
    /// Why each side could not store a key. The exchange goes on, because a full replica needs the
    /// deletes that it has missed, and fails at the end.
    refusals: [Cell<Option<RequestError>>; 2],
}

const OWN: usize = 0;
const PEER: usize = 1;

impl MultiMaster {
    pub(super) async fn exchange(
        self: &Rc<Self>,
        layout: &Layout,
        peer: ReplicaId,
    ) -> Result<Exchanged> {
        if !self.is_reachable(peer) {
            return Err(self.not_reachable(peer));
        }

        let exchange = Rc::new(Exchange {
            node: Rc::clone(self),
            layout: layout.clone(),
            sides: [self.context.replica(), peer],
            actors: Default::default(),
            report: Cell::default(),
            merges: Semaphore::new(WINDOW),
            refusals: Default::default(),
        });

        let [own, theirs] = exchange.ask_both(hashes(&layout.slots, FANOUT)).await?;
        for inner in differing(&layout.slots, FANOUT, &own, &theirs)? {
            let [own, theirs] = exchange.ask_both(hashes(&inner, 1)).await?;
            let mut ranges = differing(&inner, 1, &own, &theirs)?;
            ranges.retain(|it| !(it.start % 4 == 0 && PlantedBug::MerkleLeafMissed.is_planted()));
            for ranges in ranges.chunks(RANGE_WINDOW) {
                let merges =
                    ranges.iter().map(|it| Rc::clone(&exchange).merge_range(positions(it)));
                join_all(merges).await.into_iter().collect::<Result<()>>()?;
            }
        }

        let [own_refusal, peer_refusal] = exchange.refusals.each_ref().map(Cell::take);
        let floor = decode_vector(&theirs.versions)?;
        if own.versions != theirs.versions {
            stall_at(Probe::KeysExchanged).await;
            // Each response also shows that its sender has lost no data since the start.
            exchange.ask_both(hashes(&layout.slots, u16::MAX)).await?;
            assert!(exchange.merges.available_permits() == WINDOW, "all merges have ended");
            assert!(
                exchange.actors.each_ref().map(Cell::get) == [Some(own.actor), Some(theirs.actor)],
                "a floor is adopted only if neither replica has lost data"
            );

            let advance = |to: &Response, from: &Response| {
                Operation::Advance(Advance { floor: from.versions.clone(), actor: to.actor })
            };
            if peer_refusal.is_none() {
                exchange.ask(PEER, advance(&theirs, &own)).await?;
            }
            if own_refusal.is_none() {
                exchange.ask(OWN, advance(&own, &theirs)).await?;
            }
        }

        if let Some(refusal) = own_refusal.or(peer_refusal) {
            return Err(refusal);
        }
        let report = exchange.report.get();
        self.count(|counters| {
            counters.repair_rounds += 1;
            counters.keys_repaired += report.keys_sent + report.keys_received;
        });
        Ok(Exchanged { report, floor, actor: theirs.actor, is_complete: !theirs.is_incomplete })
    }
}

impl Exchange {
    async fn ask(&self, side: usize, action: impl Into<Action>) -> Result<Response> {
        let action: Action = action.into();
        let operation = if let Action::Basic(basic) = &action { Some(basic.clone()) } else { None };
        let size = Request { operation, ..Request::default() }.size();
        let deadline = self.node.deadline();
        let response = self.node.call(self.sides[side], &self.layout, action, deadline).await?;
        if self.actors[side].replace(Some(response.actor)).is_some_and(|it| it != response.actor) {
            return Err(ErrorKind::TryAgain.error("a replica has lost data during the repair"));
        }
        if side == PEER {
            self.count(|report| report.bytes += (size + response.size()) as u64);
        }
        Ok(response)
    }

    /// Like `ask`, for a merge. Returns `None` if that side cannot store the result.
    async fn offer(&self, side: usize, merge: Operation) -> Result<Option<Response>> {
        match self.ask(side, merge).await {
            Err(error)
                if error.kind().is_out_of_capacity()
                    || matches!(error.kind(), ErrorKind::Rejected | ErrorKind::ValueLost) =>
            {
                self.refusals[side].set(Some(error));
                Ok(None)
            }
            result => result.map(Some),
        }
    }

    /// Returns the encoded versions of a key with all elements.
    async fn read_whole(&self, side: usize, key: &Bytes) -> Result<Bytes> {
        let versions = self.ask(side, Operation::Read(key.clone())).await?.versions;
        if !decode_set(&versions)?.is_abridged() {
            return Ok(versions);
        }
        Ok(self.ask(side, Action::read_whole(key)).await?.versions)
    }

    async fn ask_both(&self, operation: Operation) -> Result<[Response; 2]> {
        let theirs = self.ask(PEER, operation.clone()).await?;
        Ok([self.ask(OWN, operation).await?, theirs])
    }

    async fn merge_range(self: Rc<Self>, Range { mut start, end }: Range<u64>) -> Result<()> {
        while start < end {
            let list = Operation::List(List { start, end, count: LISTED_COUNT_MAX });
            let lists = self.ask_both(list).await?;
            start = Some(lists[OWN].end.min(lists[PEER].end))
                .filter(|it| start < *it)
                .ok_or_else(malformed)?;
            let mut digests: BTreeMap<Bytes, (u64, usize)> = BTreeMap::new();
            for list in &lists {
                for (key, versions) in listed(list)?.filter(|(key, _)| position(key) < start) {
                    let (difference, size) = digests.entry(key.clone()).or_default();
                    *difference ^= digest(key, &versions);
                    *size += versions.elements_size();
                }
            }
            digests.retain(|_, (difference, _)| *difference != 0);
            let keys = Vec::from_iter(digests);
            for keys in keys.chunks(WINDOW) {
                let merges = keys
                    .iter()
                    .map(|(key, (_, size))| Rc::clone(&self).merge_key(key.clone(), *size));
                join_all(merges).await.into_iter().collect::<Result<()>>()?;
            }
        }
        Ok(())
    }

    /// A collection counts as several keys, by the `size` of its elements.
    async fn merge_key(self: Rc<Self>, key: Bytes, size: usize) -> Result<()> {
        let weight = size.div_ceil(WRITTEN_BYTES_MAX).clamp(1, WINDOW);
        let _permit = self.merges.acquire_many(weight as u32).await;
        let merge = |versions, returns_newer| {
            Operation::Merge(Merge { key: key.clone(), versions, returns_newer })
        };
        let own = self.read_whole(OWN, &key).await?;
        let newer = match self.offer(PEER, merge(own, true)).await? {
            Some(response) => response.versions,
            None => self.read_whole(PEER, &key).await?,
        };
        if newer.is_empty() {
            self.count(|report| report.keys_sent += 1);
        } else {
            self.offer(OWN, merge(newer, false)).await?;
            Probe::KeyRepaired.reach();
            self.count(|report| report.keys_received += 1);
        }
        Ok(())
    }

    fn count(&self, change: impl FnOnce(&mut RepairReport)) {
        let mut report = self.report.get();
        change(&mut report);
        self.report.set(report);
    }
}

/// Returns the keys and the versions in the response to `List`.
pub(super) fn listed(list: &Response) -> Result<impl Iterator<Item = (&Bytes, VersionSet)>> {
    let floor = decode_vector(&list.versions)?;
    let sets = list.sets.iter().map(|set| VersionSet::decode(set.clone(), &floor));
    Ok(list.keys.iter().zip(sets.collect::<Option<Vec<_>>>().ok_or_else(malformed)?))
}

pub(super) fn hashes(slots: &Range<u16>, width: u16) -> Operation {
    let start = slots.start.into();
    let end = slots.end.into();
    let width = width.into();
    Operation::Hashes(Hashes { start, end, width })
}

/// Returns the ranges of hash slots whose hashes differ. Adjacent ranges are joined.
fn differing(
    slots: &Range<u16>,
    width: u16,
    own: &Response,
    theirs: &Response,
) -> Result<Vec<Range<u16>>> {
    if own.numbers.len() != theirs.numbers.len() {
        return Err(malformed());
    }
    let mut ranges: Vec<Range<u16>> = Vec::new();
    let pairs = slots.clone().step_by(width.into()).zip(own.numbers.iter().zip(&theirs.numbers));
    for (start, _) in pairs.filter(|(_, (own, theirs))| own != theirs) {
        let end = slots.end.min(start + width);
        match ranges.last_mut().filter(|last| last.end == start) {
            Some(last) => last.end = end,
            None => ranges.push(start..end),
        }
    }
    Ok(ranges)
}
