//! Commands on string values.

use evenkeel_engine::ValueType;
use evenkeel_engine::limits::VALUE_SIZE_MAX;
use evenkeel_wire::arguments::{List, Pairs};
use evenkeel_wire::command::{Expiry, SetCondition, SetOptions};
use evenkeel_wire::number::parse_integer;
use evenkeel_wire::reply::Reply;

use crate::command::{
    EvalError, EvalResult, Evaluation, LoadedKey, REPLY_SIZE_MAX, VALUE_FRAMING_SIZE,
    ValueLocation, number, rejected, reply_too_large,
};
use crate::diagnostics::command_bugs::CommandBug;

impl<'a> Evaluation<'_, 'a> {
    pub(super) fn get(&mut self, key: &'a [u8]) -> EvalResult<'a> {
        let loaded = self.lookup_value(key)?;
        Ok(bulk_or_null(loaded.as_ref()))
    }

    pub(super) fn set(
        &mut self,
        key: &'a [u8],
        value: &'a [u8],
        options: SetOptions,
    ) -> EvalResult<'a> {
        // Read the key only if an option needs it, so that a plain `SET` has an empty read set.
        let (present, old) = if options.get {
            let loaded = self.lookup_value(key)?;
            (loaded.as_ref().map(|loaded| loaded.expires_at_ms), bulk_or_null(loaded.as_ref()))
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
            Expiry::Keep if CommandBug::KeepTtlIgnored.is_planted() => 0,
            Expiry::Keep => present.unwrap_or_else(|| self.default_expiry(key)),
            Expiry::At(deadline) => self.at_ms(key, deadline),
        };
        self.put(key, value, expires_at_ms);
        Ok(if options.get { old } else { Reply::OK })
    }

    pub(super) fn set_nx(&mut self, key: &'a [u8], value: &'a [u8]) -> EvalResult<'a> {
        let absent = self.lookup(key).is_none();
        if absent {
            self.put(key, value, self.default_expiry(key));
        }
        Ok(Reply::Integer(i64::from(absent)))
    }

    pub(super) fn get_del(&mut self, key: &'a [u8]) -> EvalResult<'a> {
        let loaded = self.lookup_value(key)?;
        if loaded.is_some() {
            self.delete(key);
        }
        Ok(bulk_or_null(loaded.as_ref()))
    }

    pub(super) fn get_ex(&mut self, key: &'a [u8], expiry: Expiry) -> EvalResult<'a> {
        let Some(loaded) = self.lookup_value(key)? else { return Ok(Reply::Null) };
        let expires_at_ms = match expiry {
            Expiry::Keep => loaded.expires_at_ms,
            Expiry::Clear => 0,
            Expiry::At(deadline) => self.at_ms(key, deadline),
        };
        if expires_at_ms != loaded.expires_at_ms {
            self.put(key, loaded.value.to_vec(), expires_at_ms);
        }
        Ok(Reply::bulk(loaded.value))
    }

    pub(super) fn append(&mut self, key: &'a [u8], value: &'a [u8]) -> EvalResult<'a> {
        let Some(loaded) = self.lookup_value(key)? else {
            self.put(key, value, self.default_expiry(key));
            return Ok(integer(value.len()));
        };
        let size = loaded.value.len() + value.len();
        check_size(size)?;
        let mut bytes = Vec::with_capacity(size);
        bytes.extend_from_slice(loaded.value);
        bytes.extend_from_slice(value);
        self.put(key, bytes, loaded.expires_at_ms);
        Ok(integer(size))
    }

    pub(super) fn str_len(&mut self, key: &'a [u8]) -> EvalResult<'a> {
        Ok(integer(self.lookup_as(key, ValueType::STRING)?.map_or(0, |present| present.size())))
    }

    pub(super) fn get_range(&mut self, key: &'a [u8], start: i64, end: i64) -> EvalResult<'a> {
        let loaded = self.lookup_value(key)?;
        Ok(Reply::bulk(loaded.map_or(&[][..], |loaded| range(loaded.value, start, end))))
    }

    pub(super) fn set_range(
        &mut self,
        key: &'a [u8],
        offset: u64,
        value: &'a [u8],
    ) -> EvalResult<'a> {
        if value.is_empty() {
            return self.str_len(key); // An empty value writes nothing, not even padding.
        }
        let offset = usize::try_from(offset).unwrap_or(usize::MAX);
        let end = offset.saturating_add(value.len());
        self.lookup_as(key, ValueType::STRING)?;
        check_size(end)?;
        let (mut bytes, expires_at_ms) = match self.lookup_value(key)? {
            Some(loaded) => (loaded.value.to_vec(), loaded.expires_at_ms),
            None => (Vec::new(), self.default_expiry(key)),
        };
        bytes.resize(bytes.len().max(end), 0);
        bytes[offset..end].copy_from_slice(value);
        let size = bytes.len();
        self.put(key, bytes, expires_at_ms);
        Ok(integer(size))
    }

    pub(super) fn incr_by(&mut self, key: &'a [u8], delta: i64) -> EvalResult<'a> {
        let (old, expires_at_ms) = match self.lookup_value(key)? {
            Some(loaded) => (parse_integer(loaded.value), loaded.expires_at_ms),
            None => (Some(0), self.default_expiry(key)),
        };
        let old = old.ok_or_else(|| rejected("ERR value is not an integer or out of range"))?;
        let new = old
            .checked_add(delta)
            .ok_or_else(|| rejected("ERR increment or decrement would overflow"))?;
        self.put(key, new.to_string().into_bytes(), expires_at_ms);
        Ok(Reply::Integer(new))
    }

    pub(super) fn incr_by_float(&mut self, key: &'a [u8], delta: &[u8]) -> EvalResult<'a> {
        let (old, expires_at_ms) = match self.lookup_value(key)? {
            Some(loaded) => (loaded.value, loaded.expires_at_ms),
            None => (&b"0"[..], self.default_expiry(key)),
        };
        let new = number::add_float(old, delta).map_err(rejected)?;
        let reply = Reply::bulk(&new);
        self.put(key, new.into_bytes(), expires_at_ms);
        Ok(reply)
    }

    pub(super) fn m_get(&mut self, keys: List<'a>) -> EvalResult<'a> {
        let mut replies = Vec::with_capacity(keys.count());
        let mut needed = Vec::new();
        let mut size = 0;
        for key in keys {
            let present = self.lookup(key).filter(|it| it.value_type == ValueType::STRING);
            // Check the size before copying, because the command may repeat one large key a million
            // times.
            size += VALUE_FRAMING_SIZE + present.as_ref().map_or(0, |present| present.size());
            if REPLY_SIZE_MAX < size {
                return Ok(reply_too_large());
            }
            match present.map(|present| present.location) {
                Some(ValueLocation::Memory(value)) => replies.push(Reply::bulk(value)),
                Some(ValueLocation::Disk { .. }) => needed.push(key.into()),
                None => replies.push(Reply::Null),
            }
        }
        if needed.is_empty() {
            Ok(Reply::Array(replies))
        } else {
            Err(EvalError::NeedValues(needed))
        }
    }

    pub(super) fn m_set(&mut self, pairs: Pairs<'a>) -> EvalResult<'a> {
        for (key, value) in pairs.iter() {
            self.put(key, value, self.default_expiry(key));
        }
        Ok(Reply::OK)
    }

    pub(super) fn m_set_nx(&mut self, pairs: Pairs<'a>) -> EvalResult<'a> {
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
fn range(value: &[u8], start: i64, end: i64) -> &[u8] {
    if start < 0 && end < 0 && end < start {
        return &[]; // Check before clamping, which could move both offsets to the first byte.
    }
    let size = value.len() as i64;
    let from_front = |index: i64| if index < 0 { (size + index).max(0) } else { index };
    let start = from_front(start);
    let end = from_front(end).min(size - 1);
    if end < start { &[] } else { &value[start as usize..=end as usize] }
}

pub(super) fn check_size<'a>(size: usize) -> Result<(), EvalError<'a>> {
    if size <= VALUE_SIZE_MAX {
        return Ok(());
    }
    Err(rejected(format!(
        "ERR string exceeds maximum allowed size: it would be {size} bytes, at most \
         {VALUE_SIZE_MAX} are allowed"
    )))
}

fn bulk_or_null(loaded: Option<&LoadedKey<'_>>) -> Reply {
    loaded.map_or(Reply::Null, |loaded| Reply::bulk(loaded.value))
}

fn integer(size: usize) -> Reply {
    Reply::Integer(size as i64)
}
