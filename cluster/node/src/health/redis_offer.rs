//! A member's offer to serve clients on its `listen.redis`, from which all members derive Sentinel's answers.

use std::cell::{Cell, RefCell};

use evenkeel_core::planted::PlantedBug;
use evenkeel_runtime::clock::wall_ms;
use prost::Message;

/// A member is ready for clients on its `listen.redis`.
#[derive(Clone, PartialEq, Eq, Message, evenkeel_derive::Tables)]
pub(crate) struct RedisOffer {
    #[prost(uint32, tag = "1")]
    pub(crate) port: u32,
    /// Since when it has been ready without interruption, on its own wall clock.
    #[prost(uint64, tag = "2")]
    pub(crate) since_ms: u64,
    /// Replaces the host of the member's client address.
    #[prost(string, optional, tag = "3")]
    pub(crate) host: Option<String>,
    /// The same two for its `listen.sentinel`.
    #[prost(uint32, optional, tag = "4")]
    pub(crate) sentinel_port: Option<u32>,
    #[prost(string, optional, tag = "5")]
    pub(crate) sentinel_host: Option<String>,
}

/// Asks a member to put one offer behind all others. It has no effect on a later offer, so it can be repeated.
#[derive(Clone, Copy, PartialEq, Eq, Message, evenkeel_derive::Tables)]
pub(crate) struct Failover {
    #[prost(fixed64, tag = "1")]
    pub(crate) replica_id: u64,
    #[prost(uint64, tag = "2")]
    pub(crate) since_ms: u64,
}

#[derive(Default, evenkeel_derive::Tables)]
pub(crate) struct OwnOffer {
    /// The offer without its time. `None` while `listen.redis` is closed.
    addresses: RefCell<Option<RedisOffer>>,
    since_ms: Cell<Option<u64>>,
    /// What this node asks of the master in its reports.
    sent_failover: Cell<Option<Failover>>,
    received_failover: Cell<Option<Failover>>,
}

impl OwnOffer {
    pub(crate) fn change_addresses(&self, change: impl FnOnce(&mut RedisOffer)) {
        change(self.addresses.borrow_mut().get_or_insert_default());
    }

    pub(crate) fn is_listening(&self) -> bool {
        self.addresses.borrow().is_some()
    }

    pub(crate) fn current(&self) -> Option<RedisOffer> {
        self.with_time(self.since_ms.get()?)
    }

    pub(crate) fn with_time(&self, since_ms: u64) -> Option<RedisOffer> {
        Some(RedisOffer { since_ms, ..self.addresses.borrow().clone()? })
    }

    /// Makes, renews or withdraws the offer, and returns whether that is a change. `latest_ms` returns the time of the
    /// newest offer of any member.
    pub(crate) fn update(
        &self,
        replica_id: u64,
        is_ready: bool,
        latest_ms: impl FnOnce() -> u64,
    ) -> bool {
        let before_ms = self.since_ms.get();
        let failover =
            self.received_failover.take().filter(|_| !PlantedBug::FailoverIgnored.is_planted());
        let since_ms = match before_ms {
            _ if !is_ready => None,
            None => Some(wall_ms()),
            Some(since_ms) if failover == Some(Failover { replica_id, since_ms }) => {
                Some(wall_ms().max(latest_ms().saturating_add(1)))
            }
            Some(_) => before_ms,
        };
        self.since_ms.set(since_ms);
        since_ms != before_ms
    }

    pub(crate) fn sent_failover(&self) -> Option<Failover> {
        self.sent_failover.get()
    }

    pub(crate) fn send_failover(&self, failover: Option<Failover>) {
        self.sent_failover.set(failover);
        self.receive_failover(failover);
    }

    pub(crate) fn receive_failover(&self, failover: Option<Failover>) {
        if failover.is_some_and(|failover| Some(failover.since_ms) == self.since_ms.get()) {
            self.received_failover.set(failover);
        }
    }
}
