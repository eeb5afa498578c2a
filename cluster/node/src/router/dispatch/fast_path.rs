//! HEADER

use evenkeel_core::placement::slots;
use evenkeel_engine::store::{self, Value};

use crate::api::{Hint, KEYSPACE_CACHE, KEYSPACE_DEFAULT};
use crate::diagnostics::bugs::{Bug, planted};
use crate::pipeline::PipelineOrder;
use crate::router::dispatch::Router;
use crate::state_machine::{Moment, is_over};

impl Router {
    /// `GET` without a `Reply` in between: hands the value of a key in `default` to `take`, if this node
    /// may answer at once and has the bytes in memory. `None`: go the long way.
    pub(crate) fn get_now<T>(
        &self,
        key: &[u8],
        order: &PipelineOrder,
        take: impl FnOnce(Option<&[u8]>) -> T,
    ) -> Option<T> {
        if !order.is_idle() {
            return None; // An earlier read may be asked again, and this one has to wait for that.
        }
        let slot = slots::slot(key);
        let group = self.groups.get(self.context.group_of(slot));
        let now = Moment::now();
        let leads = group.lease_holds(now.micros());
        let now_ms = match leads {
            true => group.time_ms_at(now),
            false => self.follower_reads.time_as_replica(&group, order)?,
        };
        let mut store = self.storage.store_mut();
        if store.may_be_spilled(slot, key) {
            return None;
        }
        let value = match store.get(slot, key) {
            None => None,
            Some(found) if is_over(found.expires_at_ms, group.machine().time_ms) => None,
            Some(found)
                if is_over(found.expires_at_ms, now_ms) && !planted(Bug::ExpiredKeyServed) =>
            {
                return None; // See `propose_time_advance`.
            }
            Some(found) => match found.value {
                Value::Memory(value) => Some(value),
                Value::Log(..) => return None,
            },
        };
        if leads {
            self.leader.observe_lease(&group);
        } else {
            self.follower_reads.count_local_read();
        }
        Some(take(value))
    }

    /// What `warm` needs to know of a key; `None` if its commands will not be carried out here.
    #[inline]
    pub(crate) fn hint(&self, keyspace: u8, key: &[u8]) -> Option<Hint> {
        let slot = slots::slot(key);
        let here = match keyspace {
            KEYSPACE_CACHE => true,
            KEYSPACE_DEFAULT => self.groups.get(self.context.group_of(slot)).is_leader(),
            _ => false,
        };
        here.then(|| Hint { keyspace, hint: store::Hint::new(slot, key) })
    }

    /// Fetches what commands about these keys will read. Changes nothing.
    pub(crate) fn warm(&self, hints: &[Hint]) {
        for (keyspace, store) in
            [(KEYSPACE_CACHE, self.cache.store()), (KEYSPACE_DEFAULT, self.storage.store())]
        {
            let of_store = hints.iter().filter(|hint| hint.keyspace == keyspace);
            store.prefetch(of_store.map(|hint| hint.hint));
        }
    }
}
