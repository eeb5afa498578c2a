//! Delivers what the node's broker receives to this gateway's clients: messages on channels, keyspace
//! notifications, and invalidations for client-side caches.

use std::cell::{Cell, RefCell};
use std::rc::Rc;

use evenkeel_node::api::slots::slot;
use evenkeel_node::pubsub::{Broker, Listener, Loss, SlotSet};
use evenkeel_wire::peer::pubsub::traffic::{HotKey, MonitoredCommand};
use evenkeel_wire::peer::pubsub::{Change, Kind, Publication};
use evenkeel_wire::reply::Reply;

use crate::clients::inbox::{Push, Total};
use crate::clients::subscriptions::KINDS;
use crate::clients::{Client, CloseReason};
use crate::push::channels::Channels;
use crate::push::notifications::Notifications;
use crate::push::tracking::{Invalidation, Tracking};
use crate::security::{Access, Permission};
use crate::sentinel::SWITCH_CHANNEL;
use crate::service::Service;
use crate::shared::Shared;

/// The channel on which a RESP2 client gets invalidations.
pub(crate) const INVALIDATION_CHANNEL: &str = "__redis__:invalidate";

/// The subscribers and the tracking clients of a gateway.
#[derive(Default, evenkeel_derive::Tables)]
pub(crate) struct PushState {
    pub(crate) channels: RefCell<Channels>,
    /// Those of `listen.sentinel`, which get only this node's events. No other node knows of them.
    pub(crate) sentinel_channels: RefCell<Channels>,
    pub(crate) tracking: RefCell<Tracking>,
    total: Total,
    has_subscribed_to_changes: Cell<bool>,
    /// That subscription needs only the hash slots of the tracked keys.
    is_limited_to_tracked_slots: Cell<bool>,
}

/// The figures of `INFO`.
#[derive(Default, Clone, Copy)]
pub(crate) struct PushFigures {
    pub(crate) channels: u64,
    pub(crate) patterns: u64,
    pub(crate) tracking_clients: u64,
    pub(crate) published: u64,
    pub(crate) dropped: u64,
}

/// The subscribers of one port that know a keyspace by one number.
struct Audience {
    is_redis_port: bool,
    database: u8,
    flags: Notifications,
}

impl<S: Service> Listener for Shared<S> {
    fn on_publication(&self, publication: &Publication) {
        // Otherwise a publisher could send the clients of Sentinel to any address.
        let is_reserved =
            self.sentinel.is_used() && publication.channel == SWITCH_CHANNEL.as_bytes();
        let receives = |client: &Client| !is_reserved || !client.is_on_redis_port();
        self.deliver(publication.kind(), &publication.channel, &publication.message, receives);
    }

    fn on_lost_messages(&self, loss: Loss) {
        self.disconnect_subscribers(loss, "messages of another node", |client| {
            let own = &client.subscriptions;
            !own.has(Kind::Channel, INVALIDATION_CHANNEL.as_bytes())
                || KINDS.map(|it| own.count(it)) != [1, 0, 0]
        });
    }

    fn on_lost_events(&self, loss: Loss, keyspaces: &[u8]) {
        let own_flags = self.settings.borrow().notifications;
        let redis_flags = self.redis_notifications();
        self.disconnect_subscribers(loss, "keyspace notifications", |client| {
            let flags = if client.is_on_redis_port() { redis_flags } else { own_flags };
            flags.is_enabled()
                && client.subscriptions.may_match(b"__key")
                && keyspaces.iter().any(|keyspace| self.may_notify(client, flags, *keyspace))
        });
    }

    fn add_tracked_slots(&self, slots: &mut SlotSet) {
        self.push.tracking.borrow().add_slots(slots);
    }

    fn on_slots_opening(&self, is_done: bool) {
        self.push.tracking.borrow_mut().invalidate_uncovered(is_done, |it| self.invalidate(it));
    }

    fn on_monitoring(&self, is_monitored: bool) {
        self.traffic.is_monitored.set(is_monitored);
    }

    fn on_command(&self, command: &MonitoredCommand) {
        self.deliver_command(command);
    }

    fn own_hot_keys(&self, keyspace: Option<u8>) -> Vec<HotKey> {
        self.sampled_keys(keyspace)
    }

    fn on_changes(&self, keyspace: u8, changes: &[Change], notifies: bool) {
        let audiences = self.audiences(keyspace);
        for change in changes {
            let key = change.key.as_deref();
            let may_see = |client: &Client| {
                let all = Access::SomeKeys(Permission::Read, keyspace);
                self.allows(
                    client,
                    key.map_or(all, |it| Access::Key(Permission::Read, keyspace, it)),
                )
            };
            let send = |it: Invalidation<'_>| self.invalidate(it);
            self.push.tracking.borrow_mut().invalidate(
                keyspace,
                (key, change.origin),
                may_see,
                send,
            );
            let Some(key) = key.filter(|_| notifies) else { continue };
            for &Audience { is_redis_port, database, flags } in audiences.iter().flatten() {
                let receives = |client: &Client| {
                    client.is_on_redis_port() == is_redis_port
                        && self.event_database(client, keyspace) == Some(database)
                        && may_see(client)
                };
                for (channel, message) in flags.messages(database, key, &change.event) {
                    self.deliver(Kind::Channel, &channel, message, receives);
                }
            }
        }
    }
}

impl<S: Service> Shared<S> {
    pub(crate) fn broker(&self) -> Option<Rc<Broker>> {
        self.service.node().map(|node| Rc::clone(node.broker()))
    }

    /// Returns the table that has a client's subscriptions.
    pub(crate) fn channels_of(&self, client: &Client) -> &RefCell<Channels> {
        match client.is_on_sentinel_port.get() {
            true => &self.push.sentinel_channels,
            false => &self.push.channels,
        }
    }

    /// Queues a push message for one client.
    pub(crate) fn push_to(&self, client: &Client, parts: Vec<Reply>) {
        self.push_reply(client, Reply::Push(parts));
    }

    /// Like `push_to`, for a message of any type.
    pub(super) fn push_reply(&self, client: &Client, reply: Reply) {
        self.send(client, &Push::new(reply, &self.push.total));
    }

    /// Remembers that a client is about to read a key.
    pub(crate) fn track(&self, client: &Client, keyspace: u8, key: &[u8]) {
        self.push.tracking.borrow_mut().track(client.id, keyspace, key, |it| self.invalidate(it));
        self.open_slot_of(keyspace, key);
    }

    fn open_slot_of(&self, keyspace: u8, key: &[u8]) {
        if self.broker().is_some_and(|broker| !broker.open_slot(slot(key))) {
            self.push.tracking.borrow_mut().mark_uncovered(keyspace, key);
        }
    }

    /// See `Tracking::end_script`.
    pub(crate) fn track_script_reads<'k>(
        &self,
        client: &Client,
        keyspace: u8,
        keys: impl Iterator<Item = &'k bytes::Bytes>,
    ) {
        let keys = Vec::from_iter(keys);
        keys.iter().for_each(|key| self.open_slot_of(keyspace, key));
        let keys = keys.into_iter();
        self.push.tracking.borrow_mut().end_script(client.id, keys, |it| self.invalidate(it));
    }

    /// Ends a client's subscriptions, its tracking and its `MONITOR`.
    pub(crate) fn stop_pushes(&self, client: &Client) {
        let Some(broker) = self.broker() else { return };
        for kind in KINDS {
            let names = client.subscriptions.names(kind);
            for name in &names {
                self.channels_of(client).borrow_mut().remove(client, kind, name);
            }
            if !client.is_on_sentinel_port.get() {
                broker.unsubscribe(kind, &Vec::from_iter(names.iter().map(|name| &name[..])));
            }
        }
        self.push.tracking.borrow_mut().stop(client);
        self.set_monitoring(client, false);
        self.update_change_subscription();
    }

    /// Subscribes to the changes of keys while a client tracks, or notifications are on.
    pub(crate) fn update_change_subscription(&self) {
        let Some(broker) = self.broker() else { return };
        let tracking = self.push.tracking.borrow();
        let needs_all = self.settings.borrow().notifications.is_enabled()
            || self.has_notification_subscriber()
            || tracking.has_broadcast_client();
        let is_limited = !needs_all && tracking.client_count() != 0;
        drop(tracking);

        let was_limited = self.push.is_limited_to_tracked_slots.replace(is_limited);
        if was_limited && !is_limited {
            broker.limit_to_tracked_slots(false);
        }
        let is_needed = needs_all || is_limited;
        if self.push.has_subscribed_to_changes.replace(is_needed) != is_needed {
            broker.subscribe_to_changes(is_needed);
        }
        if is_limited && !was_limited {
            broker.limit_to_tracked_slots(true);
        }
    }

    /// Returns the notifications of `listen.redis`: the cluster's, or until they are set this node's.
    pub(crate) fn redis_notifications(&self) -> Notifications {
        let of_cluster = self.service.node().and_then(|node| {
            node.with_redis_state(|state| state.notifications.as_ref()?.parse().ok())
        });
        of_cluster.unwrap_or_else(|| self.settings.borrow().notifications)
    }

    /// A client that names a notification channel gets the changes even while notifications are off,
    /// so it misses none when they are turned on.
    fn has_notification_subscriber(&self) -> bool {
        let channels = self.push.channels.borrow();
        channels.has_prefix(b"__key")
            || self.redis_listen.get().is_some()
                && channels.name_count(Kind::Pattern) != 0
                && self.redis_notifications().is_enabled()
    }

    /// Returns whether a loss of notifications would disconnect a client.
    pub(super) fn has_event_subscriber(&self) -> bool {
        let own_flags = self.settings.borrow().notifications;
        let redis_flags = self.redis_notifications();
        let mut is_found = false;
        if own_flags.is_enabled() || redis_flags.is_enabled() {
            self.clients.for_each(|client| {
                let flags = if client.is_on_redis_port() { redis_flags } else { own_flags };
                is_found |= flags.is_enabled() && client.subscriptions.may_match(b"__key");
            });
        }
        is_found
    }

    /// Returns whether a client may get some notification of a keyspace.
    fn may_notify(&self, client: &Client, flags: Notifications, keyspace: u8) -> bool {
        let Some(database) = self.event_database(client, keyspace) else { return false };
        let mut prefixes = flags.channel_prefixes(database);
        prefixes.any(|prefix| client.subscriptions.may_match(prefix.as_bytes()))
            && self.allows(client, Access::SomeKeys(Permission::Read, keyspace))
    }

    /// A closed connection is the only sign of a loss that clients understand.
    fn disconnect_subscribers(
        &self,
        loss: Loss,
        what: &str,
        is_concerned: impl Fn(&Client) -> bool,
    ) {
        let channels = self.push.channels.borrow();
        let mut count = 0;
        self.clients.for_each(|client| {
            if channels.has_subscribed_within(client, loss.since_us, loss.until_us)
                && client.close_reason().is_none()
                && is_concerned(client)
            {
                count += 1;
                client.close(CloseReason::Killed);
            }
        });

        if count != 0 {
            tracing::warn!(count, "disconnected subscribers that may have missed {what}");
        }
    }

    /// Returns the number under which a subscriber gets the events of a keyspace. A cluster client gets
    /// those of its keyspace under 0 and none of `default`, unless it has asked for the keyspace's number.
    fn event_database(&self, client: &Client, keyspace: u8) -> Option<u8> {
        let own = client.keyspace.get().and_then(|current| self.cluster_database(client, current));
        match own.filter(|own| *own != 0 && !client.subscriptions.names_database(*own)) {
            Some(own) if own == keyspace => Some(0),
            Some(_) if keyspace == 0 => None,
            _ => self.database_number(client, keyspace),
        }
    }

    /// On `listen.redis`, `a-3` is database 3 for clients that start in `a`, and database 0 for those
    /// that start in it.
    fn audiences(&self, keyspace: u8) -> [Option<Audience>; 3] {
        let flags = self.settings.borrow().notifications;
        let first = Audience { is_redis_port: false, database: keyspace, flags };
        if keyspace != 0 && self.service.node().is_some_and(|node| node.redirects()) {
            return [Some(Audience { database: 0, ..first }), Some(first), None];
        }
        let flags = self.redis_notifications();
        let Some(node) =
            self.service.node().filter(|_| flags.is_enabled() && self.redis_listen.get().is_some())
        else {
            return [Some(first), None, None];
        };
        let on_redis_port = |database| Audience { is_redis_port: true, database, flags };
        [Some(first), Some(on_redis_port(0)), node.database_suffix(keyspace).map(on_redis_port)]
    }

    pub(crate) fn push_figures(&self) -> PushFigures {
        let channels = self.push.channels.borrow();
        let broker = self.broker();
        PushFigures {
            channels: channels.name_count(Kind::Channel) as u64,
            patterns: channels.name_count(Kind::Pattern) as u64,
            tracking_clients: self.push.tracking.borrow().client_count() as u64,
            published: broker.as_deref().map_or(0, Broker::published_count),
            dropped: broker.as_deref().map_or(0, Broker::dropped_count),
        }
    }

    pub(crate) fn allows(&self, client: &Client, access: Access<'_>) -> bool {
        self.security.allows(&*self.service, client.identity.login().as_deref(), access)
    }

    /// Sends a message of this node to its own subscribers on `listen.redis`.
    pub(crate) fn deliver_on_redis_port(&self, channel: &str, message: &str) {
        self.deliver(
            Kind::Channel,
            channel.as_bytes(),
            message.as_bytes(),
            Client::is_on_redis_port,
        );
    }

    /// Sends an event to the subscribers on `listen.sentinel`. They need no permission beyond their login.
    pub(crate) fn deliver_on_sentinel_port(&self, channel: &str, message: &str) {
        let channels = self.push.sentinel_channels.borrow();
        for (mut parts, clients) in channels.receivers(Kind::Channel, channel.as_bytes()) {
            parts.extend([Reply::bulk(channel), Reply::bulk(message)]);
            let push = Push::new(Reply::Push(parts), &self.push.total);
            clients.values().for_each(|client| self.send(client, &push));
        }
    }

    /// Sends a message to those of its subscribers that `receives` accepts.
    fn deliver(
        &self,
        kind: Kind,
        channel: &[u8],
        message: &[u8],
        receives: impl Fn(&Client) -> bool,
    ) {
        if channel == INVALIDATION_CHANNEL.as_bytes() {
            return;
        }
        // The copies are shared, and do not keep a frame in memory.
        let body = std::cell::LazyCell::new(|| [Reply::bulk(channel), Reply::bulk(message)]);
        for (mut parts, clients) in self.push.channels.borrow().receivers(kind, channel) {
            parts.extend_from_slice(&*body);
            let push = Push::new(Reply::Push(parts), &self.push.total);
            for client in clients.values() {
                if !self.allows(client, Access::Channel(Permission::Subscribe, channel)) {
                    client.close(CloseReason::Killed); // Its permission was withdrawn.
                } else if receives(client) {
                    self.send(client, &push);
                }
            }
        }
    }

    fn invalidate(&self, Invalidation { client, redirect, key }: Invalidation<'_>) {
        let keys = key.map_or(Reply::Null, |key| Reply::Array(vec![Reply::bulk(key)]));
        let is_resp3 = |client: &Client| client.protocol_version.get() == 3;
        let id = redirect.unwrap_or(client.id);
        let has_same_user =
            |to: &Rc<Client>| to.identity.user_name() == client.identity.user_name();
        match self.clients.get(id).filter(|to| redirect.is_none() || has_same_user(to)) {
            Some(to) if is_resp3(&to) => self.push_to(&to, vec![Reply::text("invalidate"), keys]),
            Some(to) if to.subscriptions.has_any() => {
                self.push_to(
                    &to,
                    vec![Reply::text("message"), Reply::text(INVALIDATION_CHANNEL), keys],
                );
            }
            None if is_resp3(client) => {
                let id = Reply::Integer(id as i64);
                self.push_to(client, vec![Reply::text("tracking-redir-broken"), id]);
            }
            Some(_) | None => (),
        }
    }

    /// Disconnects a client whose queue is full, so that it notices the loss.
    fn send(&self, client: &Client, push: &Rc<Push>) {
        if client.close_reason().is_some() {
            return;
        } else if client.inbox.add(push, client.stalled_us.get() != 0) {
            return client.wake();
        }
        tracing::warn!(
            id = client.id, address = %client.address,
            "disconnected a client that is not reading its messages"
        );
        self.metrics.connections_output_closed.add(1);
        client.close(CloseReason::Killed);
    }
}
