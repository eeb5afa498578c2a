//! Commands that apply to a key of any type: deletion, expiry, renaming and introspection.

use std::collections::BTreeSet;

use evenkeel_core::planted::PlantedBug;
use evenkeel_engine::store::Store;
use evenkeel_wire::arguments::List;
use evenkeel_wire::command::{Deadline, ExpireCondition, ObjectQuery};
use evenkeel_wire::number::parse_integer;
use evenkeel_wire::reply::Reply;

use crate::evaluation::{EvalError, EvalResult, Evaluation, LiveKey, ValueLocation, rejected};
use crate::types::collection::{Kind, type_name};

/// Maximum length in bytes of a string that `OBJECT ENCODING` reports as `embstr`. Longer strings
/// are `raw`.
const EMBEDDED_SIZE_MAX: usize = 44;

/// Maximum length in bytes of a string that can be an `int`: the length of `-9223372036854775808`.
const INTEGER_SIZE_MAX: usize = 20;

impl<'a> Evaluation<'_, 'a> {
    pub(crate) fn del(&mut self, keys: List<'a>) -> EvalResult<'a> {
        let mut deleted = BTreeSet::new();
        for key in keys {
            if self.lookup(key).is_some() && deleted.insert(key) {
                self.delete(key);
            }
        }
        Ok(Reply::Integer(deleted.len() as i64))
    }

    pub(crate) fn exists(&mut self, keys: List<'a>) -> EvalResult<'a> {
        let count = keys.iter().filter(|key| self.lookup(key).is_some()).count();
        Ok(Reply::Integer(count as i64))
    }

    pub(crate) fn expire(
        &mut self,
        key: &'a [u8],
        deadline: Deadline,
        condition: Option<ExpireCondition>,
    ) -> EvalResult<'a> {
        let Some(present) = self.lookup(key) else { return Ok(Reply::Integer(0)) };
        let (old, new) = (present.expires_at_ms, self.at_ms(key, deadline));
        let allowed = match condition {
            None => true,
            Some(ExpireCondition::Absent) => old == 0,
            Some(ExpireCondition::Present) => old != 0,
            Some(ExpireCondition::Later) => old != 0 && old < new,
            Some(ExpireCondition::Earlier) => old == 0 || new < old,
            Some(ExpireCondition::PresentEarlier) => old != 0 && new < old,
        };
        if !allowed {
            return Ok(Reply::Integer(0));
        }
        if new <= self.now_ms {
            self.delete(key); // The value is not needed, so it is not read from disk.
        } else {
            self.set_expiry(key, new)?;
        }
        Ok(Reply::Integer(1))
    }

    /// Returns the remaining TTL in milliseconds, -1 if the key has no expiry, or -2 if it is
    /// absent.
    pub(crate) fn ttl(&mut self, key: &'a [u8]) -> EvalResult<'a> {
        let now_ms = self.now_ms;
        self.expire_time(key).map(|reply| match reply {
            Reply::Integer(at_ms) if 0 <= at_ms => Reply::Integer(at_ms - now_ms as i64),
            other => other,
        })
    }

    /// Returns the expiry time in Unix milliseconds, -1 if the key has no expiry, or -2 if it is
    /// absent.
    pub(crate) fn expire_time(&mut self, key: &'a [u8]) -> EvalResult<'a> {
        Ok(Reply::Integer(match self.lookup(key).map(|present| present.expires_at_ms) {
            None => -2,
            Some(0) => -1,
            Some(at_ms) => at_ms as i64,
        }))
    }

    pub(crate) fn persist(&mut self, key: &'a [u8]) -> EvalResult<'a> {
        let volatile = self.lookup(key).is_some_and(|present| present.expires_at_ms != 0);
        if volatile {
            self.set_expiry(key, 0)?;
        }
        Ok(Reply::Integer(i64::from(volatile)))
    }

    pub(crate) fn type_of(&mut self, key: &'a [u8]) -> EvalResult<'a> {
        Ok(Reply::simple(self.lookup(key).map_or("none", |it| type_name(it.value_type))))
    }

    pub(crate) fn rename(&mut self, from: &'a [u8], to: &'a [u8]) -> EvalResult<'a> {
        self.lookup(from).ok_or_else(|| rejected("ERR no such key"))?;
        if from != to {
            self.move_to(from, to)?;
        }
        Ok(Reply::OK)
    }

    pub(crate) fn rename_nx(&mut self, from: &'a [u8], to: &'a [u8]) -> EvalResult<'a> {
        self.lookup(from).ok_or_else(|| rejected("ERR no such key"))?;
        if self.lookup(to).is_some() {
            return Ok(Reply::Integer(0));
        }
        self.move_to(from, to)?;
        Ok(Reply::Integer(1))
    }

    pub(crate) fn copy(&mut self, from: &'a [u8], to: &'a [u8], replace: bool) -> EvalResult<'a> {
        if from == to {
            return Err(rejected("ERR source and destination objects are the same"));
        }
        if self.lookup(from).is_none() || (!replace && self.lookup(to).is_some()) {
            return Ok(Reply::Integer(0));
        }
        self.copy_to(from, to, false)?;
        Ok(Reply::Integer(1))
    }

    pub(crate) fn object(&mut self, query: ObjectQuery, key: &'a [u8]) -> EvalResult<'a> {
        if self.lookup(key).is_none() {
            return Ok(Reply::Null);
        }
        match query {
            ObjectQuery::Encoding => self.encoding(key),
            ObjectQuery::ReferenceCount => Ok(Reply::Integer(1)),
            ObjectQuery::Frequency => Err(rejected(
                "ERR An LFU maxmemory policy is not selected, access frequency not tracked.",
            )),
            ObjectQuery::IdleTime => {
                Err(rejected("ERR idle time not tracked: access times are not recorded."))
            }
        }
    }

    /// Returns an upper bound on the key's memory use in bytes: the key, the per-item overhead, and
    /// the value unless it is only on disk. The size of chunks is estimated from a few elements.
    pub(crate) fn memory_usage(&mut self, key: &'a [u8]) -> EvalResult<'a> {
        let Some(present) = self.lookup(key) else { return Ok(Reply::Null) };
        let chunks_size = match Kind::of(present.value_type) {
            _ if !present.value_type.has_chunks() => 0,
            Some(kind) => self.open(key, kind)?.estimate_size()?,
            None => self.string_size(key, &present)?,
        };
        let value_size = match present.location {
            ValueLocation::Memory(value) => value.len(),
            ValueLocation::Disk { .. } => 0,
        };
        Ok(Reply::Integer(Store::item_size_max(key.len(), value_size) as i64 + chunks_size as i64))
    }

    fn encoding(&mut self, key: &'a [u8]) -> EvalResult<'a> {
        let (size, value_type) =
            self.lookup(key).map(|it| (it.size(), it.value_type)).unwrap_or_default();
        if let Some(kind) = Kind::of(value_type) {
            return Ok(Reply::text(match kind {
                Kind::Stream => "stream",
                _ if !value_type.has_chunks() => "listpack",
                Kind::Hash | Kind::Set => "hashtable",
                Kind::List => "quicklist",
                Kind::SortedSet => "skiplist",
            }));
        }
        if value_type.has_chunks() || EMBEDDED_SIZE_MAX < size {
            return Ok(Reply::text("raw"));
        }
        let is_integer =
            size <= INTEGER_SIZE_MAX && parse_integer(&self.open_string(key)?.all()?).is_some();
        Ok(Reply::text(if is_integer { "int" } else { "embstr" }))
    }

    /// Rewrites an existing key with a new expiry time.
    pub(crate) fn set_expiry(
        &mut self,
        key: &'a [u8],
        expires_at_ms: u64,
    ) -> Result<(), EvalError<'a>> {
        let Some(found) = self.lookup(key) else { return Ok(()) };
        if found.is_string() {
            return self
                .load_string(key, &LiveKey { expires_at_ms, ..found })?
                .write(self, &[])
                .map(drop);
        }
        self.put_typed(key, (found.load(key)?.to_vec(), found.value_type), expires_at_ms);
        Ok(())
    }

    fn move_to(&mut self, from: &'a [u8], to: &'a [u8]) -> Result<(), EvalError<'a>> {
        self.copy_to(from, to, true)?;
        self.delete(from);
        Ok(())
    }

    /// Copies an existing key, including its expiry time.
    fn copy_to(
        &mut self,
        from: &'a [u8],
        to: &'a [u8],
        is_move: bool,
    ) -> Result<(), EvalError<'a>> {
        if let Some(found) = self.lookup(from) {
            if found.value_type.has_chunks() {
                return self.copy_chunked(from, to, &found, is_move);
            }

            let drops_ttl = PlantedBug::RenameDropsTtl.is_planted();
            self.put_typed(
                to,
                (found.load(from)?.to_vec(), found.value_type),
                if drops_ttl { 0 } else { found.expires_at_ms },
            );
        }
        Ok(())
    }
}
