//! Takes the changes of keys from the code that applies them, and decides who must learn of them.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;

use evenkeel_core::placement::catalog::{KeyspaceEntry, KeyspaceId, Mode, Primary};
use evenkeel_core::placement::slots;
use evenkeel_core::planted::PlantedBug;
use evenkeel_core::probes::Probe;
use evenkeel_wire::peer::pubsub::{Change, Frame, Position};

use super::{Broker, Loss};
use crate::api::KEYSPACE_DEFAULT;
use crate::command::transfer::is_transfer_key;
use crate::context::{DEFAULT_ID, shard_of};
use crate::diagnostics::buggify::batch_limit;
use crate::encoding::slot_set::has_slot;
use crate::evaluation::events::Event;
use crate::placement::Route;

/// With the longest keys, this many changes take 4 MiB.
const FRAME_CHANGE_COUNT_MAX: usize = 1024;

/// What a placement map says about a keyspace's primaries.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Generation {
    id: KeyspaceId,
    layout_epoch: u64,
    epoch_sum: u64,
    /// The number of shards that have had a primary.
    served_count: usize,
}

#[derive(evenkeel_derive::Tables)]
pub(crate) struct ChangeFeed {
    broker: Rc<Broker>,
    map_epoch: Cell<u64>,
    /// One for each keyspace in that map.
    generations: RefCell<BTreeMap<u8, Generation>>,
    swept_ms: RefCell<BTreeMap<u8, u64>>,
}

impl ChangeFeed {
    pub(crate) fn new(broker: &Rc<Broker>) -> Rc<ChangeFeed> {
        let (map_epoch, generations, swept_ms) = Default::default();
        let feed = ChangeFeed { broker: Rc::clone(broker), map_epoch, generations, swept_ms };
        feed.follow_map();
        Rc::new(feed)
    }

    pub(crate) fn broker(&self) -> &Broker {
        &self.broker
    }

    /// Returns whether changes must be reported.
    #[inline]
    pub(crate) fn is_wanted(&self) -> bool {
        self.broker.wants_changes.get()
    }

    /// Reports changes that this node has applied. Call it before the writer gets its reply.
    pub(crate) fn report(&self, keyspace: u8, changes: &[Change]) {
        self.report_at(keyspace, changes, None);
    }

    /// Reports the changes of a log entry that a later leader may report too.
    pub(crate) fn report_entry(&self, group: u32, index: u64, changes: &[Change]) {
        let position = Position { shard: group, after: index - 1, upto: index };
        self.keyspace_of(group)
            .into_iter()
            .for_each(|it| self.report_at(it, changes, Some(position)));
    }

    /// Records that a keyspace in memory has no keys left that expired by this time.
    pub(crate) fn record_sweep(&self, keyspace: u8, time_ms: u64) {
        self.swept_ms.borrow_mut().insert(keyspace, time_ms);
    }

    fn report_at(&self, keyspace: u8, changes: &[Change], position: Option<Position>) {
        if !self.is_wanted() {
            return;
        }
        let is_visible = |change: &Change| !change.key.as_deref().is_some_and(is_transfer_key);
        let changes = match changes.iter().all(is_visible) {
            true => changes,
            false => &Vec::from_iter(changes.iter().filter(|it| is_visible(it)).cloned()),
        };
        if changes.is_empty() {
            return;
        }

        if self.broker.placement.route(keyspace).is_some_and(Route::has_leaders) {
            self.broker.send_changes(keyspace, changes, position);
        }
        let is_new = self.broker.is_new(self.broker.context.replica(), position);
        self.broker.deliver_changes(keyspace, changes, is_new);
    }

    /// Like `report`, for the leader of a consensus group.
    pub(crate) fn report_in_group(&self, group: u32, changes: &[Change]) {
        self.keyspace_of(group).into_iter().for_each(|keyspace| self.report(keyspace, changes));
    }

    /// Reports that a leader was deposed with writes in its log. The next one may commit them, but does not
    /// know their events.
    pub(crate) fn report_abandoned_writes(&self, group: u32) {
        self.report_in_group(group, &[Change::of_lost_events()]);
    }

    /// Returns whether new collections must be reported.
    #[inline]
    pub(crate) fn has_blocked_clients(&self) -> bool {
        self.broker.has_blocked_clients.get()
    }

    /// Reports a key that may have got elements for a blocked client.
    pub(crate) fn report_elements(&self, keyspace: u8, key: &[u8]) {
        self.broker.announce_elements(keyspace, key);
    }

    pub(crate) fn report_elements_in_group(&self, group: u32, key: &[u8]) {
        self.keyspace_of(group)
            .into_iter()
            .for_each(|keyspace| self.report_elements(keyspace, key));
    }

    fn keyspace_of(&self, group: u32) -> Option<u8> {
        let map = self.broker.placement.map();
        let mut all = map.catalog().client_keyspaces().filter(|it| it.mode != Mode::MultiMaster);
        shard_of(group).and_then(|shard| match shard.keyspace {
            DEFAULT_ID => Some(KEYSPACE_DEFAULT),
            id => all.find(|entry| entry.id == id).map(|entry| entry.number),
        })
    }

    /// Reports a key that an in-memory store has removed on its own, unless that store is a replica.
    pub(crate) fn report_removal(&self, keyspace: u8, key: &[u8], event: Event) {
        let Broker { placement, context, .. } = &*self.broker;
        let mut position = None;
        if let Some(Route::PrimaryReplica(id)) = placement.route(keyspace)
            && let Some(entry) = placement.map().catalog().get(id)
        {
            let shard = entry.shard_of(slots::slot(key));
            if !entry.shards[usize::from(shard)]
                .primary
                .as_ref()
                .is_some_and(|it| context.is_self(it.node))
            {
                return;
            }
            position = matches!(event, Event::Expired).then(|| Position {
                shard: u32::from(id.0) << 16 | u32::from(shard),
                after: self.swept_ms.borrow().get(&keyspace).map_or(0, |it| *it),
                upto: context.wall_ms(),
            });
        }
        Probe::RemovalReported.reach();
        if !PlantedBug::RemovalNotReported.is_planted() {
            self.report_at(keyspace, &[event.of(key)], position);
        }
    }

    /// Invalidates the keyspaces that were dropped, or whose new primaries may lack keys.
    ///
    /// Even a handover can lose notifications, because a replica expires and evicts keys without any.
    pub(crate) fn follow_map(&self) {
        let map = self.broker.placement.map();
        let former_epoch = self.map_epoch.replace(map.epoch());
        if former_epoch == map.epoch() {
            return;
        }

        let all = map.catalog().client_keyspaces().map(|it| (it.number, Generation::of(it)));
        for (keyspace, former) in self.generations.replace(all.collect()) {
            if self.generations.borrow().get(&keyspace) == Some(&former) {
                continue;
            }

            self.broker.invalidate(keyspace);
            let entry = map.catalog().get(former.id);
            if entry.is_none_or(|entry| entry.resharding.layout_epoch != former.layout_epoch) {
                self.broker.repeats.borrow_mut().forget(former.id);
            }
            if entry.is_some_and(|entry| former.is_any_replaced(former_epoch, entry)) {
                self.broker.lose_events(Loss::ALL, &[keyspace]);
            }
        }
    }
}

impl Generation {
    fn of(entry: &KeyspaceEntry) -> Generation {
        Generation {
            id: entry.id,
            layout_epoch: entry.resharding.layout_epoch,
            epoch_sum: primaries(entry).map(|primary| primary.epoch).sum(),
            served_count: primaries(entry).count(),
        }
    }

    /// Returns whether a shard has got a primary after this generation's map, other than its first.
    fn is_any_replaced(self, map_epoch: u64, later: &KeyspaceEntry) -> bool {
        let kept = primaries(later).filter(|primary| primary.epoch <= map_epoch);
        kept.count() < self.served_count
    }
}

/// Leaves out the shards of a new keyspace that no process serves yet.
fn primaries(entry: &KeyspaceEntry) -> impl Iterator<Item = &Primary> {
    entry.shards.iter().flat_map(|shard| &shard.primary).filter(|primary| primary.run_id != 0)
}

impl Broker {
    fn send_changes(&self, keyspace: u8, changes: &[Change], position: Option<Position>) {
        let mut frame = Frame { position, keyspace: keyspace.into(), ..Frame::default() };

        for chunk in changes.chunks(batch_limit(FRAME_CHANGE_COUNT_MAX, "change-frame")) {
            for (to, stream) in &mut *self.streams.borrow_mut() {
                if !stream.table().wants_changes() {
                    continue;
                }

                // A table that has missed a version may name slots that are open again.
                let quiet =
                    if stream.is_table_known() { stream.table().quiet_slots() } else { &[] };
                let is_quiet = |key: &[u8]| !quiet.is_empty() && has_slot(quiet, slots::slot(key));
                let needed =
                    chunk.iter().filter(|change| !change.key.as_deref().is_some_and(is_quiet));
                frame.changes.clear();
                frame.changes.extend(needed.cloned());

                if !frame.changes.is_empty() {
                    Probe::ChangeSent.reach();
                    self.send(*to, stream, &mut frame);
                }
            }
        }
    }
}
