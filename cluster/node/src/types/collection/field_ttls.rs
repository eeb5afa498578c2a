//! The TTLs of a hash's fields.
//!
//! ```text
//! first tree:   the value of such a field starts with 0, which is no serial number, and its expiry time (varint)
//! second tree:  the key is the expiry time (8, big-endian) and the field; the value is empty
//! ```
//!
//! An expired field is hidden at once, but counts towards `len` and the ranks until it is purged.
#![expect(clippy::big_endian_bytes, reason = "times in keys sort as bytes")]

use evenkeel_core::planted::PlantedBug;

use super::elements::{Keys, NEW, OLD, name_key, read_items};
use super::leaf::{Edit, Key};
use super::tree_node::{put_number, take_number};
use super::{Collection, Element, Result, damaged, each};

impl Collection<'_, '_> {
    pub(crate) fn has_expired_fields(&self) -> bool {
        self.is_past(self.earliest_ms)
    }

    /// Returns when the first field expires, or 0.
    pub(crate) fn earliest_expiry(&self) -> u64 {
        self.earliest_ms
    }

    pub(crate) fn unexpired_len(&mut self) -> Result<usize> {
        Ok(self.len().saturating_sub(self.expired_count()?))
    }

    /// Returns a field's expiry time or 0, or `None` if it is absent or has expired.
    pub(crate) fn field_expiry(&mut self, name: &[u8]) -> Result<Option<u64>> {
        if let Some(compact) = &mut self.compact {
            return Ok(compact.get(name)?.map(|_| 0));
        }
        let (_, stored) = self.ordered.find(&mut self.chunks, name_key(name, 0))?;
        let at_ms =
            stored.map(|it| split_expiry(it).ok_or_else(damaged)).transpose()?.map(|it| it.0);
        Ok(at_ms.filter(|at_ms| !self.is_past(*at_ms)))
    }

    /// Adds its expiry time, or 0, to each element that was read.
    pub(crate) fn with_expiries(&mut self, elements: Vec<Element>) -> Result<Vec<(Element, u64)>> {
        each(elements, |element| {
            let at_ms =
                if self.earliest_ms == 0 { None } else { self.field_expiry(&element.name)? };
            Ok((element, at_ms.unwrap_or(0)))
        })
    }

    /// Like `put`, but the field keeps its TTL.
    pub(crate) fn put_keeping_ttl(&mut self, name: &[u8], value: &[u8]) -> Result<()> {
        let at_ms = if self.earliest_ms == 0 { None } else { self.field_expiry(name)? };
        self.put(name, value)?;
        at_ms.map_or(Ok(()), |at_ms| self.edit_ttls([name], |_, _| Edit::Put(at_ms)))
    }

    /// Sets expiry times, with 0 for none, or removes fields. `decide` gets the index and the time of each name that
    /// exists. Expired ones are removed, which alone is no reason to save the hash.
    pub(crate) fn edit_ttls<'e>(
        &mut self,
        names: impl IntoIterator<Item = &'e [u8]>,
        mut decide: impl FnMut(usize, u64) -> Edit<u64>,
    ) -> Result<()> {
        self.expand()?;
        let mut keys =
            Keys::from_iter(names.into_iter().zip(0..).map(|(name, at)| name_key(name, at)));
        keys.sort_unstable();

        let mut by_time = Keys::new();
        self.ordered.edit(&mut self.chunks, &keys, &mut |equal, stored, target| {
            let Some(stored) = stored else { return Ok(Edit::Keep) };
            let (old, rest) = split_expiry(stored).ok_or_else(damaged)?;
            let mut new = (old == 0 || self.now_ms < old).then_some(old);
            for key in equal {
                new = match new.map(|at_ms| decide(key.index as usize, at_ms)) {
                    Some(Edit::Put(at_ms)) => Some(at_ms),
                    Some(Edit::Remove) => None,
                    Some(Edit::Keep) | None => continue,
                };
                self.is_changed = true;
            }

            if new == Some(old) {
                return Ok(Edit::Keep);
            }
            by_time.extend((old != 0).then(|| time_key(old, equal[0].tail, OLD)));
            if let Some(at_ms @ 1..) = new {
                by_time.push(time_key(at_ms, equal[0].tail, NEW));
                target.push(0);
                put_number(at_ms, target);
            }
            target.extend_from_slice(rest);
            Ok(if new.is_some() { Edit::Put(()) } else { Edit::Remove })
        })?;

        if by_time.is_empty() {
            return Ok(());
        }

        by_time.sort_unstable();
        self.members.edit(&mut self.chunks, &by_time, &mut |equal, _, _| {
            Ok(if equal[0].index == NEW { Edit::Put(()) } else { Edit::Remove })
        })?;
        self.earliest_ms = if self.members.len() == 0 { 0 } else { self.expiry_at(0)? };
        Ok(())
    }

    /// Removes up to `count_max` expired fields, or all of them if no other remains.
    pub(crate) fn purge_fields(&mut self, count_max: usize) -> Result<()> {
        match self.expired_count()? {
            0 => return Ok(()),
            count if count == self.len() => self.clear(),
            count => {
                let expired =
                    read_items(&mut self.members, &mut self.chunks, 0..count.min(count_max))?;
                self.edit_ttls(
                    expired.iter().filter_map(|it| it.name.get(size_of::<u64>()..)),
                    |_, _| Edit::Keep,
                )?;
            }
        }
        self.is_changed = true;
        Ok(())
    }

    /// Returns the time of the last field that has expired.
    pub(super) fn latest_expiry(&mut self) -> Result<u64> {
        let rank = self.expired_count()?.checked_sub(1).ok_or_else(damaged)?;
        self.expiry_at(rank)
    }

    pub(crate) fn without_expired(&mut self, fields: Vec<Element>) -> Result<Vec<Element>> {
        if !self.has_expired_fields() || PlantedBug::ExpiredFieldListed.is_planted() {
            return Ok(fields);
        }
        let kept = each(fields, |field| Ok(self.field_expiry(&field.name)?.map(|_| field)))?;
        Ok(kept.into_iter().flatten().collect())
    }

    fn is_past(&self, at_ms: u64) -> bool {
        at_ms != 0 && at_ms <= self.now_ms
    }

    fn expired_count(&mut self) -> Result<usize> {
        if !self.has_expired_fields() {
            return Ok(0);
        }
        Ok(self.members.find(&mut self.chunks, time_key(self.now_ms + 1, &[], 0))?.0)
    }

    fn expiry_at(&mut self, rank: usize) -> Result<u64> {
        let items = read_items(&mut self.members, &mut self.chunks, rank..rank + 1)?;
        items[0].name.first_chunk().map(|it| u64::from_be_bytes(*it)).ok_or_else(damaged)
    }
}

/// Splits the stored value of a field into its expiry time or 0, and the rest.
#[inline]
pub(super) fn split_expiry(stored: &[u8]) -> Option<(u64, &[u8])> {
    let Some(mut rest) = stored.strip_prefix(&[0]) else { return Some((0, stored)) };
    Some((take_number(&mut rest)?, rest))
}

fn time_key(at_ms: u64, tail: &[u8], index: u32) -> Key<'_, 8> {
    Key { head: at_ms.to_be_bytes(), tail, index }
}
