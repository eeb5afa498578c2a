//! Commands on string values.

use std::borrow::Cow;
use std::ops::Range;

use evenkeel_core::planted::PlantedBug;
use evenkeel_engine::ValueType;
use evenkeel_wire::arguments::{List, Pairs};
use evenkeel_wire::command::{Expiry, SetCondition, SetOptions};
use evenkeel_wire::number::parse_integer;
use evenkeel_wire::reply::Reply;

use super::number;
use crate::evaluation::{EvalResult, Evaluation, LiveKey, rejected, reply_too_large};
use crate::types::string::StringValue;

impl<'a> Evaluation<'_, 'a> {
    pub(crate) fn get(&mut self, key: &'a [u8]) -> EvalResult<'a> {
        bulk_or_null(&self.open_string(key)?)
    }

    pub(crate) fn set(
        &mut self,
        key: &'a [u8],
        value: &'a [u8],
        options: SetOptions,
    ) -> EvalResult<'a> {
        // Read the key only if an option needs it, so that a plain `SET` has an empty read set.
        let (present, old) = if options.get {
            let old = self.open_string(key)?;
            (old.exists.then_some(old.expires_at_ms), bulk_or_null(&old)?)
        } else if options.condition.is_some() || options.expiry == Expiry::Keep {
            (self.lookup(key).map(|present| present.expires_at_ms), Reply::Null)
        } else {
            (None, Reply::Null)
        };
        let allowed = match options.condition {
            None => true,
            Some(SetCondition::Absent) => present.is_none(),
            Some(SetCondition::Present) => present.is_some(),
        };
        if !allowed {
            return Ok(old);
        }
        let expires_at_ms = match options.expiry {
            Expiry::Clear => self.default_expiry(key),
            Expiry::Keep if PlantedBug::KeepTtlIgnored.is_planted() => 0,
            Expiry::Keep => present.unwrap_or_else(|| self.default_expiry(key)),
            Expiry::At(deadline) => self.at_ms(key, deadline),
        };
        self.put(key, value, expires_at_ms)?;
        Ok(if options.get { old } else { Reply::OK })
    }

    pub(crate) fn set_nx(&mut self, key: &'a [u8], value: &'a [u8]) -> EvalResult<'a> {
        let absent = self.lookup(key).is_none();
        if absent {
            self.put(key, value, self.default_expiry(key))?;
        }
        Ok(Reply::Integer(i64::from(absent)))
    }

    pub(crate) fn get_del(&mut self, key: &'a [u8]) -> EvalResult<'a> {
        let old = self.open_string(key)?;
        if old.exists {
            self.delete(key);
        }
        bulk_or_null(&old)
    }

    pub(crate) fn get_ex(&mut self, key: &'a [u8], expiry: Expiry) -> EvalResult<'a> {
        let string = self.open_string(key)?;
        let reply = bulk_or_null(&string)?;
        let expires_at_ms = match expiry {
            Expiry::Keep => string.expires_at_ms,
            Expiry::Clear => 0,
            Expiry::At(deadline) => self.at_ms(key, deadline),
        };
        if string.exists && expires_at_ms != string.expires_at_ms {
            match (1..=self.now_ms).contains(&expires_at_ms) {
                true => self.delete(key),
                false => self.set_expiry(key, expires_at_ms)?,
            }
        }
        Ok(reply)
    }

    pub(crate) fn append(&mut self, key: &'a [u8], value: &'a [u8]) -> EvalResult<'a> {
        let string = self.open_string(key)?;
        let end = string.size();
        string.write(self, &[(end, value)]).map(integer)
    }

    pub(crate) fn str_len(&mut self, key: &'a [u8]) -> EvalResult<'a> {
        self.lookup_as(key, ValueType::STRING)?
            .map_or(Ok(0), |it| self.string_size(key, &it))
            .map(integer)
    }

    pub(crate) fn get_range(&mut self, key: &'a [u8], start: i64, end: i64) -> EvalResult<'a> {
        let string = self.open_string(key)?;
        string.read(range(string.size(), start, end)).map(bulk)
    }

    pub(crate) fn set_range(
        &mut self,
        key: &'a [u8],
        offset: u64,
        value: &'a [u8],
    ) -> EvalResult<'a> {
        if value.is_empty() {
            return self.str_len(key); // An empty value writes nothing, not even padding.
        }
        let offset = usize::try_from(offset).unwrap_or(usize::MAX);
        self.open_string(key)?.write(self, &[(offset, value)]).map(integer)
    }

    pub(crate) fn incr_by(&mut self, key: &'a [u8], delta: i64) -> EvalResult<'a> {
        let string = self.open_string(key)?;
        let old = if string.exists { parse_integer(&string.all()?) } else { Some(0) };
        let old = old.ok_or_else(|| rejected("ERR value is not an integer or out of range"))?;
        let new = old
            .checked_add(delta)
            .ok_or_else(|| rejected("ERR increment or decrement would overflow"))?;
        self.put(key, new.to_string().into_bytes(), string.expires_at_ms)?;
        Ok(Reply::Integer(new))
    }

    pub(crate) fn incr_by_float(&mut self, key: &'a [u8], delta: &[u8]) -> EvalResult<'a> {
        let string = self.open_string(key)?;
        let old = if string.exists { string.all()? } else { b"0".into() };
        let new = number::add_float(&old, delta).map_err(rejected)?;
        let reply = Reply::bulk(&new);
        self.put(key, new.into_bytes(), string.expires_at_ms)?;
        Ok(reply)
    }

    pub(crate) fn m_get(&mut self, keys: List<'a>) -> EvalResult<'a> {
        let find =
            |evaluation: &mut Self, key| Ok(evaluation.lookup(key).filter(LiveKey::is_string));
        let values = self.read_strings(keys.iter(), find, |it| it.map_or(Reply::Null, bulk))?;
        Ok(values.map_or_else(reply_too_large, Reply::Array))
    }

    pub(crate) fn m_set(&mut self, pairs: Pairs<'a>) -> EvalResult<'a> {
        for (key, value) in pairs.iter() {
            self.put(key, value, self.default_expiry(key))?;
        }
        Ok(Reply::OK)
    }

    pub(crate) fn m_set_nx(&mut self, pairs: Pairs<'a>) -> EvalResult<'a> {
        for (key, _) in pairs.iter() {
            if self.lookup(key).is_some() {
                return Ok(Reply::Integer(0));
            }
        }
        self.m_set(pairs)?;
        Ok(Reply::Integer(1))
    }
}

/// Returns the bytes from `start` to `end` inclusive. As in `GETRANGE`, negative offsets count from
/// the end.
fn range(size: usize, start: i64, end: i64) -> Range<usize> {
    if start < 0 && end < 0 && end < start {
        return 0..0; // Check before clamping, which could move both offsets to the first byte.
    }
    let size = size as i64;
    let from_front = |index: i64| if index < 0 { (size + index).max(0) } else { index };
    let start = from_front(start);
    let end = from_front(end).min(size - 1);
    if end < start { 0..0 } else { start as usize..end as usize + 1 }
}

fn bulk_or_null<'a>(string: &StringValue<'_, 'a>) -> EvalResult<'a> {
    if string.exists { string.all().map(bulk) } else { Ok(Reply::Null) }
}

fn bulk(bytes: Cow<'_, [u8]>) -> Reply {
    Reply::Bulk(bytes.into_owned().into())
}

fn integer(size: usize) -> Reply {
    Reply::Integer(size as i64)
}
