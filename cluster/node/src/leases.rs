//! Leases: the right of one client to fill a key. They are not replicated, and losing one is always safe.
//!
//! A table numbers its leases. A token is that number plus a secret that depends on the table and the key, and a
//! waiter's *ticket* is the number of the latest lease at its arrival, encoded alike. So a refused fill shows whether
//! its lease is later than a ticket. Its source was then read during the wait, and that waiter may have the value.
//!
//! **Invariant.** The owner of a table ends a lease with every write command that names its key, even one that changes
//! nothing, and with every change of its shard's leader or primary.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::rc::Rc;

use bytes::Bytes;
use evenkeel_core::placement::slots;
use evenkeel_core::planted::PlantedBug;
use evenkeel_core::probes::Probe;
use evenkeel_runtime as runtime;
use evenkeel_runtime::clock::monotonic_us;
use evenkeel_wire::number::parse_integer;
use evenkeel_wire::reply::Reply;

use crate::api::LeaseCounters;
use crate::command::leases::LeaseOptions;
use crate::command::{Invocation, OwnedInvocation};
use crate::diagnostics::counters::count;
use crate::diagnostics::observe::digest;
use crate::evaluation::{EvalError, Evaluation, View};

/// The leases of a keyspace take at most one part in this many of its budget, and at most `BYTES_MAX`.
const BUDGET_PARTS: u64 = 8;
const BYTES_MAX: u64 = 32 * 1024 * 1024;
/// The memory of a key's state besides the key and a refused value.
const STATE_BYTES: u64 = 128;
/// A key counts as awaited for this long after a waiter with a ticket has asked.
const AWAITED_US: u64 = 2_000_000;
/// Tokens and tickets are positive 63-bit numbers.
const TOKEN_MASK: u64 = u64::MAX >> 1;

/// The leases of a store or a shard.
#[derive(Default, evenkeel_derive::Tables)]
pub(crate) struct Leases {
    /// By hash slot and key.
    all: BTreeMap<(u16, Rc<[u8]>), KeyState>,
    by_deadline: BTreeSet<(u64, Rc<[u8]>)>,
    bytes: u64,
    /// The number of the latest lease, or 1 before the first. It is 0 until `secret` is drawn.
    last_number: u64,
    secret: u64,
}

/// What `GETLEASE` finds at its key.
pub(crate) struct Lookup {
    pub(crate) value: Option<Bytes>,
    /// The value is missing, or should be computed again before it expires.
    pub(crate) needs_fill: bool,
}

/// The times are on the monotonic clock.
#[derive(Default)]
struct KeyState {
    lease: Option<Lease>,
    awaited_until_us: u64,
    /// The refused fill with the latest lease, and the number of that lease.
    refused: Option<(u64, Bytes)>,
}

#[derive(Clone, Copy)]
struct Lease {
    number: u64,
    deadline_us: u64,
    /// See `LeaseOptions::request_id`.
    request_id: Option<i64>,
}

/// Returns the most memory for the leases of a keyspace with this budget.
pub(crate) fn bytes_max_of(budget: u64) -> u64 {
    (budget / BUDGET_PARTS).min(BYTES_MAX)
}

impl Lookup {
    /// Reads the key of a `GETLEASE`.
    pub(crate) fn of<'a>(
        view: &dyn View,
        command: &Invocation<'a>,
        now_ms: u64,
    ) -> Result<Lookup, EvalError<'a>> {
        let mut evaluation = Evaluation::new(view, now_ms);
        let string = evaluation.open_string(key_of(command))?;
        if !string.exists {
            return Ok(Lookup { value: None, needs_fill: true });
        }
        let refresh_from_ms = now_ms.saturating_add(LeaseOptions::of(command).refresh_ms);
        Ok(Lookup {
            value: Some(Bytes::copy_from_slice(&string.all()?)),
            needs_fill: (1..=refresh_from_ms).contains(&string.expires_at_ms),
        })
    }
}

impl Leases {
    #[inline]
    pub(crate) fn is_empty(&self) -> bool {
        self.all.is_empty()
    }

    pub(crate) fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Returns the reply to a `GETLEASE`. Unless it `may_grant` a lease, that is as if another client had one.
    pub(crate) fn answer(
        &mut self,
        command: &Invocation<'_>,
        Lookup { mut value, needs_fill }: Lookup,
        may_grant: bool,
        bytes_max: u64,
        counters: &LeaseCounters,
    ) -> Reply {
        let key = key_of(command);
        let options = LeaseOptions::of(command);
        if needs_fill && self.last_number == 0 {
            (self.secret, self.last_number) = (runtime::random_u64(), 1);
        }
        let mut token = None;
        let mut ticket = None;
        let arrival = options.ticket.and_then(|ticket| self.number_in(key, ticket));
        let lease = if needs_fill { self.lease_of(key) } else { None };
        let state = if !needs_fill {
            "hit"
        } else if let Some(own) = lease.filter(|it| it.is_of(options.request_id)) {
            token = Some(own.number);
            "fill"
        } else if let Some(refused) = arrival.and_then(|arrival| self.refused_after(key, arrival)) {
            Probe::FillHandedOver.reach();
            value = Some(refused);
            "hit"
        } else if lease.is_none() && may_grant {
            token = Some(self.grant(key, &options, counters));
            "fill"
        } else if value.is_some() {
            "stale"
        } else {
            if options.ticket.is_some() {
                ticket = arrival.or(Some(self.last_number));
                self.update(key, |state| state.awaited_until_us = monotonic_us() + AWAITED_US);
            }
            "wait"
        };
        self.make_room(key, bytes_max, counters);
        let encoded = |number: Option<u64>| match number {
            Some(number) => {
                Reply::bulk((number.wrapping_add(self.offset(key)) & TOKEN_MASK).to_string())
            }
            None => Reply::Null,
        };
        let mut parts = vec![
            Reply::Simple(state.into()),
            value.map_or(Reply::Null, Reply::Bulk),
            encoded(token),
        ];
        parts.extend(options.ticket.map(|_| encoded(ticket)));
        Reply::Array(parts)
    }

    /// Returns whether the token of a `SETLEASE` or `DELLEASE` is that of its key's lease.
    pub(crate) fn holds(&self, command: &Invocation<'_>) -> bool {
        let lease = self.lease_of(key_of(command));
        lease.is_some_and(|lease| Some(lease.number) == self.number_of_token(command))
    }

    /// Keeps the value of a `SETLEASE` whose lease has ended, if clients are waiting for the key.
    pub(crate) fn refuse(
        &mut self,
        command: &Invocation<'_>,
        bytes_max: u64,
        counters: &LeaseCounters,
    ) {
        Probe::FillRefused.reach();
        count(&counters.refused);
        let key = key_of(command);
        let value = command.arguments.get(3).unwrap_or_default();
        let is_awaited = self.state_of(key).is_some_and(|it| monotonic_us() < it.awaited_until_us);
        if let Some(number) = self.number_of_token(command)
            && is_awaited
            && self.refused_after(key, number).is_none()
        {
            self.update(key, |state| state.refused = Some((number, Bytes::copy_from_slice(value))));
            self.make_room(key, bytes_max, counters);
        }
    }

    #[inline]
    pub(crate) fn end<'k>(&mut self, keys: impl IntoIterator<Item = &'k [u8]>) {
        if !self.all.is_empty() {
            keys.into_iter().for_each(|key| self.update(key, |state| state.lease = None));
        }
    }

    pub(crate) fn end_in(&mut self, slots: Range<u16>) {
        let range = (slots.start, Rc::default())..(slots.end, Rc::default());
        let keys = Vec::from_iter(self.all.range(range).map(|((_, key), _)| Rc::clone(key)));
        self.end(keys.iter().map(|key| &key[..]));
    }

    /// Frees the state of some keys whose time has passed. Returns whether there may be more.
    pub(crate) fn expire(&mut self, count_max: usize) -> bool {
        let remove_first = |_| match self.by_deadline.first().cloned() {
            Some((deadline_us, key)) if deadline_us <= monotonic_us() => {
                self.update(&key, |state| *state = KeyState::default());
                true
            }
            _ => false,
        };
        (0..count_max).all(remove_first)
    }

    fn grant(&mut self, key: &[u8], options: &LeaseOptions, counters: &LeaseCounters) -> u64 {
        Probe::LeaseGranted.reach();
        count(&counters.granted);
        self.last_number += 1;
        let deadline_us = monotonic_us() + 1000 * options.lease_ms;
        let lease = Lease { number: self.last_number, deadline_us, request_id: options.request_id };
        self.update(key, |state| state.lease = Some(lease));
        lease.number
    }

    /// Drops the keys whose time ends first, except `kept`.
    fn make_room(&mut self, kept: &[u8], bytes_max: u64, counters: &LeaseCounters) {
        while bytes_max < self.bytes
            && let Some((_, key)) = self.by_deadline.iter().find(|(_, key)| **key != *kept).cloned()
        {
            if self.lease_of(&key).is_some() {
                count(&counters.dropped);
            }
            self.update(&key, |state| *state = KeyState::default());
        }
    }

    /// Changes the state of a key, and keeps it unless its time has passed.
    fn update(&mut self, key: &[u8], change: impl FnOnce(&mut KeyState)) {
        let place = (slots::slot(key), Rc::<[u8]>::from(key));
        let mut state = KeyState::default();
        if let Some(old) = self.all.remove(&place) {
            self.bytes -= old.bytes(key);
            self.by_deadline.remove(&(old.deadline_us(), Rc::clone(&place.1)));
            state = old;
        }
        change(&mut state);
        let now_us = monotonic_us();
        state.refused.take_if(|_| state.awaited_until_us <= now_us);
        if now_us < state.deadline_us() {
            self.bytes += state.bytes(key);
            self.by_deadline.insert((state.deadline_us(), Rc::clone(&place.1)));
            self.all.insert(place, state);
        }
    }

    fn state_of(&self, key: &[u8]) -> Option<&KeyState> {
        self.all.get(&(slots::slot(key), key.into()))
    }

    fn lease_of(&self, key: &[u8]) -> Option<Lease> {
        self.state_of(key)?.lease.filter(|lease| monotonic_us() < lease.deadline_us)
    }

    /// Returns the value of a refused fill whose lease is later than the one with this number.
    fn refused_after(&self, key: &[u8], number: u64) -> Option<Bytes> {
        let (own_number, value) = self.state_of(key)?.refused.as_ref()?;
        (number < *own_number || PlantedBug::EarlyFillHandedOver.is_planted())
            .then(|| value.clone())
    }

    fn number_of_token(&self, command: &Invocation<'_>) -> Option<u64> {
        self.number_in(key_of(command), parse_integer(command.arguments.get(2)?)?)
    }

    /// Decodes a token or a ticket. Returns `None` unless this table has issued it for this key.
    fn number_in(&self, key: &[u8], token: i64) -> Option<u64> {
        let number = u64::try_from(token).ok()?.wrapping_sub(self.offset(key)) & TOKEN_MASK;
        (1..=self.last_number).contains(&number).then_some(number)
    }

    fn offset(&self, key: &[u8]) -> u64 {
        digest(self.secret, key)
    }
}

impl KeyState {
    fn deadline_us(&self) -> u64 {
        self.lease.map_or(0, |lease| lease.deadline_us).max(self.awaited_until_us)
    }

    fn bytes(&self, key: &[u8]) -> u64 {
        let value_size = self.refused.as_ref().map_or(0, |(_, value)| value.len());
        STATE_BYTES + (key.len() + value_size) as u64
    }
}

impl Lease {
    fn is_of(&self, request_id: Option<i64>) -> bool {
        request_id.is_some() && request_id == self.request_id
    }
}

pub(crate) fn key_of<'a>(command: &Invocation<'a>) -> &'a [u8] {
    command.arguments.get(1).unwrap_or_default()
}

/// Returns the `SET` that a `SETLEASE` amounts to while its lease holds.
pub(crate) fn to_set(command: &Invocation<'_>) -> OwnedInvocation {
    let words = [b"SET", key_of(command)].into_iter().chain(command.arguments.skip(3));
    OwnedInvocation::of(&Vec::from_iter(words))
}
