//! Which clients subscribe to which channels and patterns.

use std::collections::BTreeMap;
use std::rc::Rc;

use bytes::Bytes;
use evenkeel_wire::glob;
use evenkeel_wire::peer::pubsub::Kind;
use evenkeel_wire::reply::Reply;

use crate::clients::subscriptions::KINDS;
use crate::clients::{Client, ClientId};

/// Limits of all clients together, by the index of `Usage`. The patterns are also limited by the broker.
const LIMITS: [(usize, &str); 2] =
    [(2_000_000, "subscriptions"), (192 * 1024 * 1024, "bytes of subscribed names")];

type Subscribers = BTreeMap<ClientId, Rc<Client>>;
type Usage = [usize; LIMITS.len()];

#[derive(Default, evenkeel_derive::Tables)]
pub(crate) struct Channels {
    by_kind: [BTreeMap<Bytes, Subscribers>; KINDS.len()],
    subscribers: BTreeMap<ClientId, Subscriber>,
    by_user: BTreeMap<String, Usage>,
}

struct Subscriber {
    /// The user at its first subscription.
    user: String,
    /// The times of that and of its latest one.
    first_us: u64,
    latest_us: u64,
}

impl Channels {
    /// One user may have three quarters of each limit.
    pub(crate) fn check_room(&self, client: &Client, names: &[&[u8]]) -> Result<(), String> {
        let user = self
            .subscribers
            .get(&client.id)
            .map_or_else(|| client.identity.user_name(), |it| it.user.clone());
        let own = self.by_user.get(&user).copied().unwrap_or_default();
        let added = [names.len(), names.iter().map(|it| it.len()).sum()];
        for (index, (max, what)) in LIMITS.into_iter().enumerate() {
            if max / 4 * 3 < own[index] + added[index] {
                return Err(format!(
                    "ERR the user would have more than {} {what} on this node",
                    max / 4 * 3
                ));
            } else if max < self.by_user.values().map(|it| it[index]).sum::<usize>() + added[index]
            {
                return Err(format!("ERR this node would have more than {max} {what}"));
            }
        }
        Ok(())
    }

    pub(crate) fn add(&mut self, client: &Rc<Client>, kind: Kind, name: &[u8], now_us: u64) {
        let entry = self.by_kind[kind as usize].entry(Bytes::copy_from_slice(name));
        if client.subscriptions.0.borrow_mut()[kind as usize].insert(entry.key().clone()) {
            entry.or_default().insert(client.id, Rc::clone(client));
            let new =
                || Subscriber { user: client.identity.user_name(), first_us: now_us, latest_us: 0 };
            let subscriber = self.subscribers.entry(client.id).or_insert_with(new);
            let [count, size] = self.by_user.entry(subscriber.user.clone()).or_default();
            (subscriber.latest_us, *count, *size) = (now_us, *count + 1, *size + name.len());
        }
    }

    /// Returns whether the client had the subscription.
    pub(crate) fn remove(&mut self, client: &Client, kind: Kind, name: &[u8]) -> bool {
        if !client.subscriptions.0.borrow_mut()[kind as usize].remove(name) {
            return false;
        }
        let names = &mut self.by_kind[kind as usize];
        let user = &self.subscribers[&client.id].user;
        let clients = names.get_mut(name).expect("a subscription is in both indexes");
        clients.remove(&client.id);
        if clients.is_empty() {
            names.remove(name);
        }
        let [count, size] = self.by_user.get_mut(user).expect("a subscription is counted");
        (*count, *size) = (*count - 1, *size - name.len());
        if *count == 0 {
            self.by_user.remove(user);
        }
        if !client.subscriptions.has_any() {
            self.subscribers.remove(&client.id);
        }
        true
    }

    /// Returns whether a client may have a subscription that it has made between two times.
    pub(crate) fn has_subscribed_within(
        &self,
        client: &Client,
        since_us: u64,
        until_us: u64,
    ) -> bool {
        self.subscribers
            .get(&client.id)
            .is_some_and(|it| it.first_us <= until_us && since_us <= it.latest_us)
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_user_cannot_take_all_subscriptions() {
        let mut channels = Channels::default();
        let address = ([127, 0, 0, 1], 1).into();
        let client = Rc::new(Client::new(1, address, address, 0));
        let check =
            |channels: &Channels, count| channels.check_room(&client, &vec![&b"news"[..]; count]);
        channels.add(&client, Kind::Channel, b"first", 0);
        assert!(check(&channels, 1_500_000).unwrap_err().contains("the user"));
        assert!(
            channels.remove(&client, Kind::Channel, b"first")
                && check(&channels, 1_500_000).is_ok()
        );
        channels.by_user.insert("other".to_owned(), [1_500_000, 0]);
        assert_eq!([500_000, 500_001].map(|count| check(&channels, count).is_ok()), [true, false]);
    }
}
