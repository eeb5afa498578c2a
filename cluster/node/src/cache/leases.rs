//! Executes the commands on leases in an in-memory keyspace.

use std::ops::Range;

use evenkeel_core::placement::slots;
use evenkeel_wire::reply::Reply;

use super::disk_tier::fetched::FetchedValues;
use super::{LocalCache, TableListener, get_unexpired, not_in_memory};
use crate::command::Invocation;
use crate::diagnostics::counters::count;
use crate::evaluation::EvalError;
use crate::leases::{Lookup, bytes_max_of, key_of, to_set};

impl LocalCache {
    #[inline]
    pub(crate) fn end_leases<'k>(&self, keys: impl IntoIterator<Item = &'k [u8]>) {
        self.leases.borrow_mut().end(keys);
    }

    #[inline]
    pub(super) fn has_leases(&self) -> bool {
        !self.leases.borrow().is_empty()
    }

    pub(crate) fn end_leases_in(&self, slots: Range<u16>) {
        self.leases.borrow_mut().end_in(slots);
    }

    /// Frees some expired leases, and counts the others against the budget. Returns whether more may have expired.
    pub(super) fn expire_leases(&self, count_max: usize) -> bool {
        let mut leases = self.leases.borrow_mut();
        let has_more = leases.expire(count_max);
        self.store_mut().set_reserved(leases.bytes());
        has_more
    }

    pub(super) fn execute_on_lease(
        &self,
        command: &Invocation<'_>,
        fetched: &FetchedValues,
        listener: &mut TableListener<'_>,
    ) -> Reply {
        let counters = self.context.lease_counters();
        let bytes_max = bytes_max_of(self.store().memory_bytes_max());
        if command.returns_values() {
            return match self.look_up(command, fetched) {
                Ok(found) => {
                    self.leases.borrow_mut().answer(command, found, true, bytes_max, counters)
                }
                Err(EvalError::Rejected(text) | EvalError::PastLimit(text)) => Reply::error(text),
                Err(EvalError::NeedValues(_)) => not_in_memory(),
            };
        }
        let holds = self.leases.borrow().holds(command);
        match (command.is_write(), holds) {
            (false, _) => self.end_leases(holds.then(|| key_of(command))),
            (true, false) => self.leases.borrow_mut().refuse(command, bytes_max, counters),
            (true, true) => {
                let reply = self.execute_in_memory(&to_set(command).borrowed(), fetched, listener);
                if reply.is_error() {
                    return reply;
                }
                count(&counters.filled);
            }
        }
        Reply::Integer(holds.into())
    }

    fn look_up<'a>(
        &self,
        command: &Invocation<'a>,
        fetched: &FetchedValues,
    ) -> Result<Lookup, EvalError<'a>> {
        let key = key_of(command);
        if fetched.is_empty()
            && let Some(Some(value)) =
                get_unexpired(&self.context, &mut self.store_mut(), slots::slot(key), key)
            && command.as_plain_lease().is_some()
        {
            return Ok(Lookup { value: Some(value.to_vec().into()), needs_fill: false });
        }
        let found =
            Lookup::of(&self.view(&self.store(), fetched), command, self.context.wall_ms())?;
        if found.value.is_none() {
            self.disk_tier.record_change(key);
        }
        Ok(found)
    }
}
