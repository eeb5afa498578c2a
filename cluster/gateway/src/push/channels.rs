//! Which clients subscribe to which channels and patterns.

use std::collections::BTreeMap;
use std::rc::Rc;

use bytes::Bytes;
use evenkeel_wire::glob;
use evenkeel_wire::peer::pubsub::Kind;
use evenkeel_wire::reply::Reply;

use crate::clients::subscriptions::KINDS;
use crate::clients::{Client, ClientId};

/// Maximum number of subscriptions of all clients together.
const COUNT_MAX: usize = 1_000_000;

type Subscribers = BTreeMap<ClientId, Rc<Client>>;

#[derive(Default)]
pub(crate) struct Channels {
    by_kind: [BTreeMap<Bytes, Subscribers>; KINDS.len()],
    count: usize,
}

impl Channels {
    pub(crate) fn check_room(&self, count: usize) -> Result<(), String> {
        match self.count + count {
            ..=COUNT_MAX => Ok(()),
            _ => Err(format!("ERR this node would have more than {COUNT_MAX} subscriptions")),
        }
    }

    pub(crate) fn add(&mut self, client: &Rc<Client>, kind: Kind, name: &[u8]) {
        let entry = self.by_kind[kind as usize].entry(Bytes::copy_from_slice(name));
        if client.subscriptions.0.borrow_mut()[kind as usize].insert(entry.key().clone()) {
            entry.or_default().insert(client.id, Rc::clone(client));
            self.count += 1;
        }
    }

    /// Returns whether the client had the subscription.
    pub(crate) fn remove(&mut self, client: &Client, kind: Kind, name: &[u8]) -> bool {
        let names = &mut self.by_kind[kind as usize];
        let Some(clients) = names.get_mut(name) else { return false };
        self.count -= usize::from(clients.remove(&client.id).is_some());
        if clients.is_empty() {
            names.remove(name);
        }
        client.subscriptions.0.borrow_mut()[kind as usize].remove(name)
    }

    /// Returns whether a subscribed channel or pattern starts with `prefix`.
    pub(crate) fn has_prefix(&self, prefix: &'static [u8]) -> bool {
        let mut nearest = self
            .by_kind
            .iter()
            .filter_map(|names| names.range(Bytes::from_static(prefix)..).next());
        nearest.any(|(name, _)| name.starts_with(prefix))
    }

    pub(crate) fn name_count(&self, kind: Kind) -> usize {
        self.by_kind[kind as usize].len()
    }

    /// Returns the groups of clients that get a channel's messages, with the start of each message.
    pub(crate) fn receivers(
        &self,
        kind: Kind,
        channel: &[u8],
    ) -> impl Iterator<Item = (Vec<Reply>, &Subscribers)> {
        let label = if kind == Kind::Sharded { "smessage" } else { "message" };
        let direct = self.by_kind.get(kind as usize).and_then(|names| names.get(channel));
        let patterns = self.by_kind[Kind::Pattern as usize].iter();
        let matching = patterns
            .filter(move |(pattern, _)| kind == Kind::Channel && glob::matches(pattern, channel))
            .map(|(it, clients)| (vec![Reply::text("pmessage"), Reply::Bulk(it.clone())], clients));
        direct.map(|clients| (vec![Reply::text(label)], clients)).into_iter().chain(matching)
    }
}
