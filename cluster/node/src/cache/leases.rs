//! Leases: the right of one client to fill a key. They are not replicated, and losing one is always safe.
//!
//! **Invariant.** A lease ends with every write command that names its key, even one that changes nothing, and
//! with every change of its shard's primary.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::rc::Rc;

use evenkeel_core::placement::slots;
use evenkeel_core::probes::Probe;
use evenkeel_runtime::clock::{monotonic_us, wall_ms};
use evenkeel_wire::number::parse_integer;
use evenkeel_wire::reply::Reply;

use super::disk_tier::fetched::FetchedValues;
use super::{LocalCache, TableListener, get_unexpired, not_in_memory};
use crate::command::leases::Times;
use crate::command::{Invocation, OwnedInvocation};
use crate::diagnostics::counters::count;
use crate::evaluation::{EvalError, Evaluation};

/// The leases take at most one part in this many of the budget, and at most `BYTES_MAX`.
const BUDGET_PARTS: u64 = 8;
const BYTES_MAX: u64 = 32 * 1024 * 1024;
/// The memory of a lease besides its key.
const LEASE_BYTES: u64 = 128;

#[derive(Default, evenkeel_derive::Tables)]
pub(super) struct Leases {
    /// By hash slot and key.
    all: BTreeMap<(u16, Rc<[u8]>), Lease>,
    by_deadline: BTreeSet<(u64, Rc<[u8]>)>,
    bytes: u64,
}

#[derive(Clone, Copy)]
struct Lease {
    token: i64,
    /// On the monotonic clock.
    deadline_us: u64,
}

impl Leases {
    fn token_of(&self, key: &[u8]) -> Option<i64> {
        let lease = self.all.get(&(slots::slot(key), key.into()))?;
        (monotonic_us() < lease.deadline_us).then_some(lease.token)
    }

    fn insert(&mut self, key: Rc<[u8]>, lease: Lease) {
        self.bytes += LEASE_BYTES + key.len() as u64;
        self.by_deadline.insert((lease.deadline_us, Rc::clone(&key)));
        self.all.insert((slots::slot(&key), key), lease);
    }

    fn remove(&mut self, key: Rc<[u8]>) {
        if let Some(((_, key), lease)) = self.all.remove_entry(&(slots::slot(&key), key)) {
            self.bytes -= LEASE_BYTES + key.len() as u64;
            self.by_deadline.remove(&(lease.deadline_us, key));
        }
    }

    /// Removes the lease that ends first, if it does by this time.
    fn remove_first(&mut self, until_us: u64) -> bool {
        let first = self.by_deadline.first().filter(|it| it.0 <= until_us).cloned();
        first.map(|(_, key)| self.remove(key)).is_some()
    }
}

impl LocalCache {
    #[inline]
    pub(crate) fn end_leases<'k>(&self, keys: impl IntoIterator<Item = &'k [u8]>) {
        let mut leases = self.leases.borrow_mut();
        if !leases.all.is_empty() {
            keys.into_iter().for_each(|key| leases.remove(key.into()));
        }
    }

    #[inline]
    pub(super) fn has_leases(&self) -> bool {
        !self.leases.borrow().all.is_empty()
    }

    pub(crate) fn end_leases_in(&self, slots: Range<u16>) {
        let mut leases = self.leases.borrow_mut();
        let range = (slots.start, Rc::default())..(slots.end, Rc::default());
        while let Some(key) =
            leases.all.range(range.clone()).next().map(|((_, key), _)| Rc::clone(key))
        {
            leases.remove(key);
        }
    }

    /// Frees some expired leases, and counts the others against the budget. Returns whether more may have expired.
    pub(super) fn expire_leases(&self, count_max: usize) -> bool {
        let mut leases = self.leases.borrow_mut();
        let has_more =
            !leases.all.is_empty() && (0..count_max).all(|_| leases.remove_first(monotonic_us()));
        self.store_mut().set_reserved(leases.bytes);
        has_more
    }

    pub(super) fn execute_on_lease(
        &self,
        command: &Invocation<'_>,
        fetched: &FetchedValues,
        listener: &mut TableListener<'_>,
    ) -> Reply {
        let [key, token] = [1, 2].map(|at| command.arguments.get(at).unwrap_or_default());
        if command.returns_values() {
            return self.get_or_lease(key, command, fetched);
        }
        let holds =
            self.leases.borrow().token_of(key).is_some_and(|it| Some(it) == parse_integer(token));
        let counters = self.context.lease_counters();
        match (command.is_write(), holds) {
            (false, _) => self.end_leases(holds.then_some(key)),
            (true, false) => {
                Probe::FillRefused.reach();
                count(&counters.refused);
            }
            (true, true) => {
                let set = OwnedInvocation::of(&Vec::from_iter(
                    [b"SET", key].into_iter().chain(command.arguments.skip(3)),
                ));
                if let error @ Reply::Error(_) =
                    self.execute_in_memory(&set.borrowed(), fetched, listener)
                {
                    return error;
                }
                count(&counters.filled);
            }
        }
        Reply::Integer(holds.into())
    }

    fn get_or_lease(&self, key: &[u8], command: &Invocation<'_>, fetched: &FetchedValues) -> Reply {
        let reply = |state: &'static str, value: Reply, token: Reply| {
            Reply::Array(vec![Reply::Simple(state.into()), value, token])
        };
        if fetched.is_empty()
            && let Some(Some(value)) = get_unexpired(&mut self.store_mut(), slots::slot(key), key)
            && command.as_plain_lease().is_some()
        {
            return reply("hit", Reply::bulk(value), Reply::Null);
        }
        let (store, now_ms, times) = (self.store(), wall_ms(), Times::of(command));
        let view = self.view(&store, fetched);
        let (value, at_ms) = match Evaluation::new(&view, now_ms)
            .open_string(key)
            .and_then(|it| Ok((it.all()?, it)))
        {
            Ok((bytes, string)) if string.exists => (Reply::bulk(bytes), string.expires_at_ms),
            Ok(_) => {
                self.disk_tier.record_change(key);
                (Reply::Null, now_ms)
            }
            Err(EvalError::Rejected(text)) => return Reply::error(text),
            Err(EvalError::NeedValues(_)) => return not_in_memory(),
        };
        if at_ms == 0 || now_ms + times.refresh_ms < at_ms {
            reply("hit", value, Reply::Null)
        } else if self.leases.borrow().token_of(key).is_some() {
            reply(if value == Reply::Null { "wait" } else { "stale" }, value, Reply::Null)
        } else {
            reply(
                "fill",
                value,
                Reply::bulk(
                    self.grant(key.into(), times.lease_ms, store.memory_bytes_max()).to_string(),
                ),
            )
        }
    }

    fn grant(&self, key: Rc<[u8]>, lease_ms: u64, budget: u64) -> i64 {
        let (mut leases, counters) = (self.leases.borrow_mut(), self.context.lease_counters());
        leases.remove(Rc::clone(&key));
        while (budget / BUDGET_PARTS).min(BYTES_MAX) < leases.bytes && leases.remove_first(u64::MAX)
        {
            count(&counters.dropped);
        }
        Probe::LeaseGranted.reach();
        count(&counters.granted);
        let token = (evenkeel_runtime::random_u64() >> 1) as i64;
        leases.insert(key, Lease { token, deadline_us: monotonic_us() + 1000 * lease_ms });
        token
    }
}
