//! Shows the requests of this gateway's clients to the clients of `MONITOR` on all nodes, and samples their
//! keys.
//!
//! **Invariant.** No credential reaches a client of `MONITOR`.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::fmt::Write;

use evenkeel_node::api::redis_port::DATABASE_COUNT;
use evenkeel_runtime::clock;
use evenkeel_wire::peer::pubsub::traffic::{HotKey, MonitoredCommand};
use evenkeel_wire::reply::Reply;

use crate::clients::{Client, ClientId, CloseReason};
use crate::key_samples::{self, KeySamples};
use crate::security::{Access, Permission};
use crate::service::Service;
use crate::shared::Shared;

/// `MONITOR` shows this many bytes of a command's arguments.
const SHOWN_SIZE_MAX: usize = 8 * 1024;
/// The number of hot keys that a report has by default, and at most.
pub(crate) const HOT_KEY_COUNT_DEFAULT: usize = 10;
pub(crate) const HOT_KEY_COUNT_MAX: usize = 100;

#[derive(Default, evenkeel_derive::Tables)]
pub(crate) struct TrafficState {
    /// Some node has a client of `MONITOR`.
    pub(super) is_monitored: Cell<bool>,
    monitors: RefCell<BTreeSet<ClientId>>,
    pub(crate) samples: KeySamples,
}

/// The hottest keys of the cluster.
pub(crate) struct HotKeyReport {
    /// In descending order, each with the name of its keyspace.
    pub(crate) keys: Vec<(String, HotKey)>,
    pub(crate) missing_nodes: Vec<String>,
}

impl TrafficState {
    #[inline]
    pub(crate) fn is_monitored(&self) -> bool {
        self.is_monitored.get()
    }
}

impl<S: Service> Shared<S> {
    /// Starts or ends a client's `MONITOR`.
    pub(crate) fn set_monitoring(&self, client: &Client, is_on: bool) {
        if client.is_monitor.replace(is_on) == is_on {
            return;
        } else if is_on {
            self.traffic.monitors.borrow_mut().insert(client.id);
        } else {
            self.traffic.monitors.borrow_mut().remove(&client.id);
        }
        self.broker().inspect(|broker| broker.subscribe_to_commands(is_on));
    }

    /// Shows a command to the clients of `MONITOR`. The caller has removed its credentials.
    pub(crate) fn report_command<'a>(
        &self,
        client: &Client,
        keyspace: u8,
        words: impl Iterator<Item = &'a [u8]>,
    ) {
        let command = MonitoredCommand {
            time_us: clock::wall_us(),
            keyspace: keyspace.into(),
            client: client.address.to_string(),
            words: quote(words),
        };
        self.broker().inspect(|broker| broker.report_command(&command));
    }

    /// Sends a command of any node to this node's clients of `MONITOR`.
    pub(super) fn deliver_command(&self, command: &MonitoredCommand) {
        let MonitoredCommand { time_us, keyspace, client: address, words } = command;
        let seconds = time_us / 1_000_000;
        let micros = time_us % 1_000_000;
        for client in self.traffic.monitors.borrow().iter().filter_map(|id| self.clients.get(*id)) {
            if !self.allows(&client, Access::Cluster(Permission::Admin)) {
                client.close(CloseReason::Killed); // Its permission was withdrawn.
            } else {
                let database =
                    self.database_number(&client, *keyspace as u8).unwrap_or(DATABASE_COUNT);
                let line = format!("{seconds}.{micros:06} [{database} {address}] {words}");
                self.push_reply(&client, Reply::Simple(line.into()));
            }
        }
    }

    /// Returns the hottest keys among those that `may_see` accepts.
    pub(crate) async fn hot_keys(
        &self,
        keyspace: Option<u8>,
        count: usize,
        may_see: impl Fn(u8, &[u8]) -> bool,
    ) -> HotKeyReport {
        let mut keys = self.sampled_keys(keyspace);
        let mut missing_nodes = Vec::new();
        if let Some(broker) = self.broker() {
            let of_peers = broker.hot_keys_of_peers(keyspace).await;
            keys.extend(of_peers.keys);
            missing_nodes = of_peers.missing_nodes;
        }
        let keyspaces = self.service.keyspaces();
        let named = key_samples::merge(keys.into_iter()).into_iter().filter_map(|key| {
            let keyspace =
                keyspaces.iter().find(|it| self.keyspace_tag(it.number) == key.keyspace)?;
            may_see(keyspace.number, &key.key).then(|| (keyspace.name.clone(), key))
        });
        HotKeyReport { keys: named.take(count).collect(), missing_nodes }
    }

    pub(super) fn sampled_keys(&self, keyspace: Option<u8>) -> Vec<HotKey> {
        self.traffic.samples.hottest(|tag| keyspace.is_none_or(|only| only == tag as u8))
    }

    /// Adds a request for which `KeySamples::is_due` was true.
    pub(crate) fn sample<'k>(
        &self,
        keyspace: u8,
        keys: impl Iterator<Item = &'k [u8]>,
        is_write: bool,
    ) {
        self.traffic.samples.add(self.keyspace_tag(keyspace), keys, is_write);
    }

    /// See `HotKey::keyspace`. The id keeps the keys of a dropped keyspace from the next one with its number.
    fn keyspace_tag(&self, number: u8) -> u32 {
        let id = self.service.node().and_then(|node| node.keyspace_id(number));
        u32::from(id.unwrap_or(0)) << 8 | u32::from(number)
    }
}

/// Quotes the words as Redis does, up to `SHOWN_SIZE_MAX` bytes of them.
fn quote<'a>(mut words: impl Iterator<Item = &'a [u8]>) -> String {
    let mut text = String::new();
    let mut size_left = SHOWN_SIZE_MAX;
    while size_left != 0
        && let Some(word) = words.next()
    {
        let (shown, rest) = word.split_at(word.len().min(size_left));
        size_left = size_left.saturating_sub(word.len().max(1));
        text.push_str(if text.is_empty() { "\"" } else { " \"" });
        for &byte in shown {
            match byte {
                b'\'' => text.push('\''),
                _ => text.extend(byte.escape_ascii().map(char::from)),
            }
        }
        if !rest.is_empty() {
            let _infallible = write!(text, "... ({} more bytes)", rest.len());
        }
        text.push('"');
    }
    if let count @ 1.. = words.count() {
        let _infallible = write!(text, " \"... ({count} more arguments)\"");
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_command_is_one_line_of_a_limited_size() {
        let words: [&[u8]; 3] = [b"SET", b"", b"it's \"a\"\\\r\n\xff"];
        assert_eq!(quote(words.into_iter()), r#""SET" "" "it's \"a\"\\\r\n\xff""#);
        let long = [b'x'; SHOWN_SIZE_MAX];
        let text = quote([b"SET", &long[..], b"EX", b"1"].into_iter());
        assert!(text.ends_with(r#"x... (3 more bytes)" "... (2 more arguments)""#), "{text}");
    }
}
