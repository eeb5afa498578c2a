//! What this node's clients ask of each keyspace, from which the rebalancer chooses the homes.

use std::cell::RefCell;
use std::rc::Rc;

use evenkeel_core::consensus::ReplicaId;
use evenkeel_core::placement::catalog::Mode;
use evenkeel_wire::peer::membership::{KeyspaceLoad, Readiness};

use crate::api::{ClientLoad, KEYSPACE_DEFAULT};
use crate::cache::MemoryKeyspaces;
use crate::config::ClusterMode;
use crate::context::{DEFAULT_ID, NodeContext};
use crate::health::PeerHealth;
use crate::placement::Placement;

/// A smaller copy of a cache moves in about a second, so it need not wait for the rebalancer's delay.
const LARGE_BYTES_MIN: u64 = 64 * 1024 * 1024;

#[derive(evenkeel_derive::Tables)]
pub(crate) struct Loads {
    context: Rc<NodeContext>,
    placement: Rc<Placement>,
    memory_keyspaces: Rc<MemoryKeyspaces>,
    peer_health: Rc<PeerHealth>,
    own: RefCell<ClientLoad>,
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
        }
    }

    pub(crate) fn set_own(&self, load: ClientLoad) {
        self.own.replace(load);
    }

    pub(super) fn add_to(&self, readiness: &mut Readiness) {
        let own = self.own.borrow();
        readiness.has_event_subscribers = own.has_event_subscribers;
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

    /// Returns the member that Sentinel names.
    pub(super) fn master(&self) -> Option<ReplicaId> {
        let map = self.placement.map();
        let offers = self.peer_health.redis_offers(&self.context.config().name);
        let members = offers.iter().filter_map(|(name, _)| map.node_named(name));
        let mut running = members.map(|it| it.replica).filter(|it| !self.placement.is_down(*it));
        running.next().filter(|_| !self.redirects())
    }

    /// In redirect mode, the clients follow the leaders.
    fn redirects(&self) -> bool {
        self.context.config().mode == ClusterMode::Redirect
    }
}
