//! What this node's clients ask of each keyspace, and how full its caches are. From that, the rebalancer chooses the
//! homes and the splits.

use std::cell::{Cell, RefCell};
use std::rc::Rc;

use evenkeel_core::consensus::ReplicaId;
use evenkeel_core::placement::catalog::Mode;
use evenkeel_wire::peer::membership::{KeyspaceLoad, Readiness};

use crate::api::{ClientLoad, KEYSPACE_DEFAULT};
use crate::cache::MemoryKeyspaces;
use crate::config::ClusterMode;
use crate::context::{DEFAULT_ID, NodeContext, now};
use crate::health::PeerHealth;
use crate::placement::Placement;

/// A smaller copy of a cache moves in about a second, so it need not wait for the rebalancer's delay.
const LARGE_BYTES_MIN: u64 = 64 * 1024 * 1024;
/// A cache counts as nearly full from this share of its limit on. If it grows fast, it does from half of that.
const FULL_PERCENT: u64 = 90;
/// About this long passes until a split has made room.
const SPLIT_TIME_US: u64 = 10_000_000;

#[derive(evenkeel_derive::Tables)]
pub(crate) struct Loads {
    context: Rc<NodeContext>,
    placement: Rc<Placement>,
    memory_keyspaces: Rc<MemoryKeyspaces>,
    peer_health: Rc<PeerHealth>,
    own: RefCell<ClientLoad>,
    /// The memory of all caches at the last report, and its time.
    last_usage: Cell<(u64, u64)>,
}

impl Loads {
    pub(crate) fn new(
        context: &Rc<NodeContext>,
        placement: &Rc<Placement>,
        memory_keyspaces: &Rc<MemoryKeyspaces>,
        peer_health: &Rc<PeerHealth>,
    ) -> Loads {
        Loads {
            context: Rc::clone(context),
            placement: Rc::clone(placement),
            memory_keyspaces: Rc::clone(memory_keyspaces),
            peer_health: Rc::clone(peer_health),
            own: RefCell::default(),
            last_usage: Cell::default(),
        }
    }

    pub(crate) fn set_own(&self, load: ClientLoad) {
        self.own.replace(load);
    }

    pub(super) fn add_to(&self, readiness: &mut Readiness) {
        let own = self.own.borrow();
        readiness.has_event_subscribers = own.has_event_subscribers;
        self.add_memory(readiness);
        if self.redirects() {
            return;
        }

        let map = self.placement.map();
        let created = map.catalog().client_keyspaces().map(|it| (it.id, it.number, it.mode));
        let all = created.chain([(DEFAULT_ID, KEYSPACE_DEFAULT, Mode::Paxos)]);
        for (id, number, mode) in all.filter(|(id, ..)| map.has_home(*id)) {
            let rate = own.requests_per_s.get(&number).copied().unwrap_or(0);
            let cache = self.memory_keyspaces.get(id).filter(|_| mode == Mode::PrimaryReplica);
            let load = KeyspaceLoad {
                id: id.0.into(),
                requests_per_s: rate.try_into().unwrap_or(u32::MAX),
                is_large: cache.is_some_and(|cache| LARGE_BYTES_MIN <= cache.store().bytes_used()),
            };
            readiness.loads.extend((load.requests_per_s != 0 || load.is_large).then_some(load));
        }
    }

    fn add_memory(&self, readiness: &mut Readiness) {
        let caches = self.memory_keyspaces.all();
        let total: u64 = caches.iter().map(|(_, cache)| cache.store().bytes_used()).sum();
        let now_us = now().0;
        let (last_total, last_us) = self.last_usage.replace((total, now_us));
        let growth = total.saturating_sub(last_total).saturating_mul(SPLIT_TIME_US)
            / (now_us - last_us).max(1);

        let is_nearly_full = |bytes: u64, limit: u64| {
            let threshold = limit / 100 * FULL_PERCENT;
            threshold / 2 <= bytes && threshold <= bytes.saturating_add(growth)
        };
        let settings = self.context.settings();
        let is_pool_full = settings.pool_bytes().is_some_and(|pool| is_nearly_full(total, pool));
        readiness.lacks_memory = is_pool_full;

        for (id, cache) in caches {
            let Some(id) = id else { continue };
            let bytes = cache.store().bytes_used();
            // Splitting a small part of a full pool would free little.
            let fills_pool = total < 4 * bytes
                && (is_pool_full || cache.is_pool_short() && cache.store().stats().evicted != 0);
            if fills_pool || is_nearly_full(bytes, settings.memory_bytes_max(&settings.of(id))) {
                readiness.nearly_full_caches.push(id.0.into());
            }
        }
    }

    /// Returns the member that Sentinel names.
    pub(super) fn master(&self) -> Option<ReplicaId> {
        let map = self.placement.map();
        let offers = self.peer_health.redis_offers(&self.context.config().name);
        let members = offers.iter().filter_map(|(name, _)| map.node_named(name));
        let mut running = members.map(|it| it.replica).filter(|it| !self.placement.is_down(*it));
        running.next().filter(|_| !self.redirects())
    }

    /// In redirect mode, the clients follow the leaders.
    pub(super) fn redirects(&self) -> bool {
        self.context.config().mode == ClusterMode::Redirect
    }
}
