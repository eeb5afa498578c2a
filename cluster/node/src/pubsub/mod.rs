//! Passes publications and changes of keys to the nodes that have subscribers for them. The gateway
//! knows the clients; this module knows only their number. See docs/internals/pubsub.md.
//!
//! **Invariant.** A node gets another node's publications at most once, and in order, or learns of
//! their loss. While it
//! subscribes to changes, it learns of each one, or else that all keys may have changed. It also learns of the loss
//! of their notifications.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::{Rc, Weak};
use std::time::Duration;

use bytes::Bytes;
use evenkeel_core::consensus::ReplicaId;
use evenkeel_core::probes::Probe;
use evenkeel_runtime as runtime;
use evenkeel_runtime::memory::scaled;
use evenkeel_wire::glob;
use evenkeel_wire::peer::pubsub::traffic::{HotKey, MonitoredCommand};
use evenkeel_wire::peer::pubsub::{Change, Frame, Kind, Position, Publication, Subscription};
use tokio::sync::Notify;

pub(crate) use self::blocked::Place;
pub use self::blocked::Waiter;
pub(crate) use self::changes::ChangeFeed;
pub use self::losses::Loss;
pub use self::order::Ticket;
use self::quiet_slots::QuietSlots;
use self::stream::{PING_INTERVAL_US, SILENCE_US_MAX, Stream};
use self::table::{NAME_OVERHEAD, Table};
pub use self::traffic::PeerHotKeys;
pub(crate) use self::wait_queues::LengthRead;
use crate::command::script::Subscriptions;
use crate::config::ClusterMode;
use crate::context::{NodeContext, now};
use crate::diagnostics::buggify::batch_limit;
use crate::diagnostics::counters::count;
pub use crate::encoding::slot_set::SlotSet;
use crate::placement::Placement;
use crate::protocol_events::ProtocolEvent;
use crate::transport::Peers;
use crate::work_memory::NO_MEMORY;

mod blocked;
mod changes;
mod losses;
mod order;
mod quiet_slots;
mod repeats;
mod stream;
mod table;
mod traffic;
mod wait_queues;

/// Maximum size of a node's subscriptions, in bytes.
const TABLE_SIZE_MAX: usize = 256 * 1024 * 1024;
/// The size of a part of the table, and the most names in one change of it.
const TABLE_PART_SIZE: usize = 512 * 1024;
const FRAME_NAME_COUNT_MAX: usize = 1024;
/// Maximum number of a node's patterns. Each publication is matched against all.
const PATTERN_COUNT_MAX: usize = 4096;
/// Maximum bytes after the first `*` of all those patterns. Each may be compared with a whole channel.
const PATTERN_SUFFIX_SIZE_MAX: usize = 8192;

/// Publishers wait while the send queue to a peer is this full.
const CONGESTED_PERCENT: usize = 15;
const CONGESTION_PAUSE: Duration = Duration::from_millis(1);
/// In a sparse cluster, pings that only keep channels and patterns from expiring have this interval.
const SPARSE_PING_INTERVAL_US: u64 = 1_000_000;
/// Maximum time that a command waits for peers.
const WAIT_MAX: Duration = Duration::from_secs(1);

/// Receives what this node's clients have subscribed to. It is called while stores and groups are
/// borrowed, so it must not call the node, except to look up a keyspace.
pub trait Listener {
    /// Handles a publication.
    fn on_publication(&self, publication: &Publication);

    /// Handles changes in a keyspace. If `notifies` is false, another node sends their notifications.
    fn on_changes(&self, keyspace: u8, changes: &[Change], notifies: bool);

    /// Handles the loss of another node's publications.
    fn on_lost_messages(&self, _loss: Loss) {}

    /// Handles the loss of notifications in these keyspaces.
    fn on_lost_events(&self, _loss: Loss, _keyspaces: &[u8]) {}

    /// Adds the hash slots of the tracked keys.
    fn add_tracked_slots(&self, _slots: &mut SlotSet) {}

    /// Invalidates the keys for which `Broker::open_slot` has returned `false`. Until `is_done`, their changes may
    /// still be missed.
    fn on_slots_opening(&self, _is_done: bool) {}

    /// Learns whether any node has a client of `MONITOR`.
    fn on_monitoring(&self, _is_monitored: bool) {}

    /// Handles a command of any node's client.
    fn on_command(&self, _command: &MonitoredCommand) {}

    /// Returns the keys that this node's clients use most.
    fn own_hot_keys(&self, _keyspace: Option<u8>) -> Vec<HotKey> {
        Vec::new()
    }
}

/// A node's end of pub/sub.
#[derive(evenkeel_derive::Tables)]
pub struct Broker {
    context: Rc<NodeContext>,
    peers: Rc<Peers>,
    placement: Rc<Placement>,
    /// It is drawn at its first use.
    run_id: std::cell::OnceCell<u64>,
    listeners: RefCell<Vec<Weak<dyn Listener>>>,
    table: RefCell<Table>,
    table_version: Cell<u64>,
    /// One for each other member of the map with the epoch `map_epoch`.
    streams: RefCell<BTreeMap<ReplicaId, Stream>>,
    map_epoch: Cell<Option<u64>>,
    /// Some node subscribes to changes, or may do so with its next client. Every write checks this.
    wants_changes: Cell<bool>,
    /// Some node waits for elements.
    has_blocked_clients: Cell<bool>,
    blocked: blocked::Blocked,
    order: order::Order,
    quiet_slots: QuietSlots,
    repeats: RefCell<repeats::Repeats>,
    traffic: traffic::Traffic,

    acked: Notify,
    next_ping_us: Cell<u64>,
    /// The highest number of a frame that was sent before the latest change of the map.
    sequence_max: Cell<u64>,
    pinged_all_us: Cell<u64>,
    next_silence_check_us: Cell<u64>,
    published_count: Cell<u64>,
    dropped_count: Cell<u64>,
}

impl Broker {
    pub(crate) fn new(
        context: &Rc<NodeContext>,
        peers: &Rc<Peers>,
        placement: &Rc<Placement>,
    ) -> Rc<Broker> {
        let broker = Broker {
            context: Rc::clone(context),
            peers: Rc::clone(peers),
            placement: Rc::clone(placement),
            run_id: Default::default(),
            listeners: RefCell::default(),
            table: RefCell::default(),
            table_version: Cell::default(),
            streams: RefCell::default(),
            map_epoch: Cell::default(),
            wants_changes: Cell::default(),
            has_blocked_clients: Cell::default(),
            blocked: Default::default(),
            order: Default::default(),
            quiet_slots: QuietSlots::default(),
            repeats: RefCell::default(),
            traffic: Default::default(),

            acked: Notify::new(),
            next_ping_us: Cell::default(),
            sequence_max: Cell::default(),
            pinged_all_us: Cell::default(),
            next_silence_check_us: Cell::default(),
            published_count: Cell::default(),
            dropped_count: Cell::default(),
        };
        broker.follow_map();
        Rc::new(broker)
    }

    /// Adds a listener, until it is dropped.
    pub fn listen(&self, listener: Weak<dyn Listener>) {
        self.listeners.borrow_mut().push(listener);
    }

    /// Adds one subscriber to each of the distinct names.
    ///
    /// # Errors
    /// The text of the error reply, if that would exceed a limit. Nothing is added.
    pub fn subscribe(&self, kind: Kind, names: &[&[u8]]) -> Result<(), String> {
        let table = self.table.borrow();
        let new = names.iter().filter(|name| table.count(kind, name) == 0);
        let size: usize = new.clone().map(|name| NAME_OVERHEAD + name.len()).sum();
        let size_max = scaled(TABLE_SIZE_MAX);
        if size != 0 && size_max < table.size() + size {
            return Err(format!("ERR this node's subscriptions would exceed {size_max} bytes"));
        } else if size != 0 && self.context.work_memory().must_stop(table.size()) {
            return Err(NO_MEMORY.to_owned());
        } else if kind == Kind::Pattern {
            check_patterns(table.entries(kind).map(|(name, _)| &name[..]).chain(new.copied()))?;
        }
        drop(table);
        self.add_subscribers(kind, names, 1);
        Ok(())
    }

    /// Reverses `subscribe`.
    pub fn unsubscribe(&self, kind: Kind, names: &[&[u8]]) {
        self.add_subscribers(kind, names, -1);
    }

    /// Adds or removes one subscriber to the changes of all keys.
    pub fn subscribe_to_changes(&self, is_added: bool) {
        if !self.table.borrow().wants_changes() {
            self.next_silence_check_us.set(now().0 + SILENCE_US_MAX);
        }
        self.add_subscribers(Kind::Changes, &[b""], if is_added { 1 } else { -1 });
        ProtocolEvent::Subscribed(self.table.borrow().wants_changes()).emit();
        self.open_all_if_needed();
        self.update_demand();
    }

    /// Waits until the peers that answer have this node's current subscriptions.
    pub async fn wait_for_peers(&self) {
        let version = self.table_version.get();
        let wait = async {
            while self.has_live_peer(|_, stream| !stream.has_acked(version)) {
                self.acked.notified().await;
            }
        };
        let _elapsed = runtime::timeout(WAIT_MAX, wait).await;
    }

    /// Like `wait_for_peers`, for subscriptions that were made at `since_us`. If a peer learns of them only after
    /// it has published, that counts as a loss.
    pub async fn confirm_subscriptions(&self, since_us: u64) {
        let version = self.table_version.get();
        self.wait_for_peers().await;
        self.streams.borrow_mut().values_mut().for_each(|it| it.confirm_early(version, since_us));
    }

    /// Returns whether any node may have a subscriber for a message.
    pub fn is_wanted(&self, publication: &Publication) -> bool {
        self.table.borrow().count_receivers(publication) != 0
            || self.has_live_peer(|_, it| {
                !it.is_table_known() || it.table().count_receivers(publication) != 0
            })
    }

    /// Sends a message to its subscribers, and returns their number.
    pub fn publish(&self, publication: &Publication) -> u64 {
        count(&self.published_count);
        let mut frame = Frame { publication: Some(publication.clone()), ..Frame::default() };
        let mut total = self.table.borrow().count_receivers(publication);
        for (to, stream) in &mut *self.streams.borrow_mut() {
            let receivers = stream.table().count_receivers(publication);
            total = total.saturating_add(if self.redirects() { 0 } else { receivers });
            // A peer whose subscriptions are unknown gets everything, and is asked for them.
            frame.ping_us = (!stream.is_table_known()).then(|| now().0);
            let is_wanted = receivers != 0 || !stream.is_table_known();
            if !is_wanted {
                stream.record_skip(now().0);
            } else if !self.send(*to, stream, &mut frame) && receivers != 0 {
                count(&self.dropped_count);
            }
        }

        self.tell(|listener| listener.on_publication(publication));
        total
    }

    /// Returns whether a link that a message must take is nearly full.
    pub fn is_congested(&self, publication: &Publication) -> bool {
        self.has_live_peer(|to, stream| {
            self.peers.is_filled_to(to, CONGESTED_PERCENT)
                && stream.table().count_receivers(publication) != 0
        })
    }

    /// Like `publish`, but first waits for congested links.
    pub async fn publish_paced(&self, publication: &Publication) -> u64 {
        let until_us = now().0 + WAIT_MAX.as_micros() as u64;
        while self.is_congested(publication) && now().0 < until_us {
            runtime::sleep(CONGESTION_PAUSE).await;
        }
        self.publish(publication)
    }

    /// Returns the number of subscribers to a name.
    pub fn count_subscribers(&self, kind: Kind, name: &[u8]) -> u64 {
        self.fold_tables(0, |sum, table| table.count(kind, name).saturating_add(sum))
    }

    /// Returns the names that have subscribers and match a pattern.
    pub fn names(&self, kind: Kind, pattern: Option<&[u8]>) -> BTreeSet<Bytes> {
        let matches = |name: &&Bytes| pattern.is_none_or(|pattern| glob::matches(pattern, name));
        self.fold_tables(BTreeSet::new(), |mut names, table| {
            names.extend(table.entries(kind).map(|(name, _)| name).filter(matches).cloned());
            names
        })
    }

    /// Returns the number of messages that this node's clients have published.
    pub fn published_count(&self) -> u64 {
        self.published_count.get()
    }

    /// Returns the number of times that one could not be sent to a node with subscribers.
    pub fn dropped_count(&self) -> u64 {
        self.dropped_count.get()
    }

    pub(crate) fn count_receivers(&self, publication: &Publication) -> u64 {
        self.fold_tables(0, |sum, table| table.count_receivers(publication).saturating_add(sum))
    }

    pub(crate) fn receive(&self, from: ReplicaId, frame: &Frame) {
        self.follow_map();
        let mut streams = self.streams.borrow_mut();
        let Some(stream) = streams.get_mut(&from) else { return };
        let Some(received) = stream.receive(frame, self.run_id(), now().0) else { return };

        let mut reply = if received.needs_table { ping() } else { Frame::default() };
        if received.needs_table {
            self.add_table_part(stream, &mut reply, true);
        } else if frame.ack.is_some()
            && stream.is_sending_table()
            && !self.peers.is_filled_to(from, CONGESTED_PERCENT)
        {
            reply = ping();
            self.add_table_part(stream, &mut reply, false);
        }

        reply.ack = received.ack;
        if reply.ack.is_some() || reply.ping_us.is_some() {
            self.send(from, stream, &mut reply);
        }

        self.wants_changes.update(|others| others || stream.table().wants_changes());
        drop(streams);
        if !frame.subscriptions.is_empty() {
            self.update_monitoring();
        }

        if received.follows_gap {
            self.invalidate_all();
        }
        received.lost_messages.into_iter().flatten().for_each(|loss| self.lose_messages(loss));
        received.lost_events.into_iter().flatten().for_each(|loss| self.lose_events_of_peer(loss));
        self.handle_contents(from, frame);
    }

    fn handle_contents(&self, from: ReplicaId, frame: &Frame) {
        if frame.ack.is_some() {
            self.acked.notify_waiters();
            self.end_sent_tickets();
            self.confirm_open_slots();
        } else if let Some(query) = &frame.order_query {
            self.on_order_query(from, query);
        } else if let Some(id) = frame.order_reply {
            self.on_order_reply(from, id);
        } else if let Some(command) = &frame.monitored {
            self.tell(|listener| listener.on_command(command));
        } else if let Some(query) = frame.hot_key_query {
            self.on_hot_key_query(from, query);
        } else if let Some(reply) = &frame.hot_key_reply {
            self.on_hot_key_reply(from, reply);
        } else if let Some(wait) = &frame.wait {
            self.on_wait(from, wait);
        } else if let Some(publication) = &frame.publication {
            self.tell(|listener| listener.on_publication(publication));
        } else if let Ok(keyspace) = frame.keyspace.try_into() {
            self.count_unused_changes(&frame.changes);
            self.deliver_changes(
                keyspace,
                &frame.changes,
                !self.redirects() && self.is_new(from, frame.position),
            );
        }
    }

    pub(crate) fn tick(&self) {
        self.follow_map();
        self.tick_quiet_slots();
        let now_us = now().0;
        if now_us < self.next_ping_us.get() {
            return;
        }
        self.next_ping_us.set(now_us + PING_INTERVAL_US);
        ProtocolEvent::ChangesAwaited.emit();
        self.expire_waiters();
        self.repeat_order_queries();
        self.repeats.borrow_mut().expire(now_us);
        let mut is_any_silent = false;
        let pings_all = self.is_ping_due(now_us);
        for (to, stream) in &mut *self.streams.borrow_mut() {
            stream.expire(now_us);
            is_any_silent |= self.table.borrow().wants_changes() && stream.is_silent(now_us);
            if pings_all || !stream.has_acked(self.table_version.get()) {
                self.send(*to, stream, &mut ping());
            }
        }
        self.update_demand();
        self.update_monitoring();
        // This repeats, because the silent member may be cut off from this node alone.
        if is_any_silent && self.next_silence_check_us.get() <= now_us {
            Probe::PeerSilent.reach();
            self.next_silence_check_us.set(now_us + SILENCE_US_MAX);
            self.invalidate_all();
            self.lose_events_of_silent_peers();
        }
    }

    fn is_ping_due(&self, now_us: u64) -> bool {
        let table = self.table.borrow();
        let is_urgent = table.wants_changes() || !self.placement.map().is_sparse();
        let is_due = table.size() != 0
            && (is_urgent || self.pinged_all_us.get() + SPARSE_PING_INTERVAL_US <= now_us);
        if is_due {
            self.pinged_all_us.set(now_us);
        }
        is_due
    }

    fn add_table_part(&self, stream: &mut Stream, frame: &mut Frame, is_first: bool) {
        let size = batch_limit(TABLE_PART_SIZE, "subscription-table");
        stream.add_table_part(frame, &self.table.borrow(), is_first, size);
    }

    fn is_new(&self, from: ReplicaId, position: Option<Position>) -> bool {
        position.is_none_or(|it| self.repeats.borrow_mut().is_new(from, it, now().0))
    }

    fn add_subscribers(&self, kind: Kind, names: &[&[u8]], amount: i64) {
        names.chunks(FRAME_NAME_COUNT_MAX).for_each(|names| self.change_table(kind, names, amount));
    }

    fn change_table(&self, kind: Kind, names: &[&[u8]], amount: i64) {
        let mut table = self.table.borrow_mut();
        let mut frame = ping();
        for name in names {
            let new = Subscription::new(
                kind,
                name,
                table.count(kind, name).saturating_add_signed(amount),
            );
            table.set(&new);
            frame.subscriptions.push(new);
        }
        count(&self.table_version);
        for (to, stream) in &mut *self.streams.borrow_mut() {
            self.send(*to, stream, &mut frame);
        }
    }

    /// Returns whether a node is this one, or takes frames and answers.
    pub(crate) fn reaches(&self, node: ReplicaId) -> bool {
        self.context.is_self(node) || self.peers.is_open(node) && self.peers.is_responsive(node)
    }

    fn send_to(&self, to: ReplicaId, frame: &mut Frame) -> bool {
        self.streams.borrow_mut().get_mut(&to).is_some_and(|stream| self.send(to, stream, frame))
    }

    fn send(&self, to: ReplicaId, stream: &mut Stream, frame: &mut Frame) -> bool {
        stream.number(frame, now().0);
        (frame.run_id, frame.table_version) = (self.run_id(), self.table_version.get());

        self.peers.send_pubsub(to, frame)
    }

    fn follow_map(&self) {
        let map = self.placement.map();
        if self.map_epoch.replace(Some(map.epoch())) == Some(map.epoch()) {
            return;
        }
        let others =
            map.nodes().iter().map(|it| it.replica).filter(|it| !self.context.is_self(*it));
        if stream::set_peers(&mut self.streams.borrow_mut(), &self.sequence_max, others, now().0) {
            self.invalidate_all();
            self.lose_events_of_peer(Loss::ALL);
        }
    }

    fn update_demand(&self) {
        let of_peers = self.streams.borrow().values().any(|it| it.table().wants_changes());
        // The first subscriber on a Redis port needs the events of the writes that are in progress.
        let map = self.placement.map();
        let letters = map.catalog().redis_state().notifications.as_ref();
        let is_enabled = letters.is_some_and(|letters| letters.contains(['K', 'E']));
        self.wants_changes.set(of_peers || is_enabled || self.table.borrow().wants_changes());

        self.has_blocked_clients.set(self.has_queued_clients());
    }

    /// Returns the keyspaces that other nodes can change.
    fn keyspaces_with_leaders(&self) -> impl Iterator<Item = u8> {
        (0..=u8::MAX).filter(|it| self.placement.route(*it).is_some_and(|it| it.has_leaders()))
    }

    fn invalidate_all(&self) {
        self.keyspaces_with_leaders().for_each(|keyspace| self.invalidate(keyspace));
    }

    fn invalidate(&self, keyspace: u8) {
        self.deliver_changes(keyspace, &[Change::of_all_keys()], false);
    }

    fn deliver_changes(&self, keyspace: u8, changes: &[Change], notifies: bool) {
        ProtocolEvent::ChangesDelivered(keyspace, changes).emit();
        self.tell(|listener| listener.on_changes(keyspace, changes, notifies));
        if notifies && changes.iter().any(|change| self.reveals_lost_events(change)) {
            self.lose_events(Loss::ALL, &[keyspace]);
        }
    }

    fn tell(&self, call: impl Fn(&dyn Listener)) {
        self.listeners.borrow().iter().filter_map(Weak::upgrade).for_each(|it| call(&*it));
    }

    fn has_live_peer(&self, is_wanted: impl Fn(ReplicaId, &Stream) -> bool) -> bool {
        self.streams.borrow().iter().any(|(to, stream)| is_wanted(*to, stream) && self.reaches(*to))
    }

    /// Visits the tables that this node's replies cover. A cluster client asks every node itself.
    fn fold_tables<T>(&self, first: T, add: impl Fn(T, &Table) -> T) -> T {
        let own = add(first, &self.table.borrow());
        let streams = self.streams.borrow();
        streams.values().filter(|_| !self.redirects()).map(Stream::table).fold(own, add)
    }

    fn redirects(&self) -> bool {
        self.context.config().mode == ClusterMode::Redirect
    }

    fn run_id(&self) -> u64 {
        *self.run_id.get_or_init(|| runtime::random_u64().max(1))
    }
}

fn check_patterns<'a>(all: impl Iterator<Item = &'a [u8]>) -> Result<(), String> {
    let suffix_size = |it: &[u8]| it.iter().skip_while(|byte| **byte != b'*').skip(1).count();
    match all.fold((0, 0), |(count, size), it| (count + 1, size + suffix_size(it))) {
        (..=PATTERN_COUNT_MAX, ..=PATTERN_SUFFIX_SIZE_MAX) => Ok(()),
        _ => Err(format!(
            "ERR a node can have {PATTERN_COUNT_MAX} patterns, with {PATTERN_SUFFIX_SIZE_MAX} bytes \
             in total after their first `*`"
        )),
    }
}

fn ping() -> Frame {
    Frame { ping_us: Some(now().0), ..Frame::default() }
}

impl Subscriptions for Broker {
    fn count_receivers(&self, publication: &Publication) -> u64 {
        Broker::count_receivers(self, publication)
    }

    fn count_subscribers(&self, kind: Kind, name: &[u8]) -> u64 {
        Broker::count_subscribers(self, kind, name)
    }

    fn names(&self, kind: Kind, pattern: Option<&[u8]>) -> BTreeSet<Bytes> {
        Broker::names(self, kind, pattern)
    }
}
