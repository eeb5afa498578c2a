//! Checks that no read returns a replaced value, which is the guarantee of a primary-replica
//! keyspace with `acks sync`. It also checks misses in keyspaces that must keep their keys.
//!
//! **Invariant.** A read may miss. If it returns a value, that value was written to its key by a
//! command that was not refused, and no other write of the key began after that one was known and
//! was itself known before the read began. A write is *known* once it is acknowledged or a read has
//! returned its value.

use std::collections::BTreeMap;

#[cfg(test)]
mod tests;

/// A keyspace number and a key.
pub(crate) type Key = (u8, u32);

/// The number of a write, which is also its value.
pub(crate) type WriteId = usize;

/// When a command was sent.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Sent {
    /// The logical time of its pipeline, from `StaleReadChecker::tick`.
    pub(crate) time: u64,
    /// Its position in the pipeline.
    pub(crate) position: usize,
}

#[derive(Debug)]
struct Write {
    key: Key,
    is_delete: bool,
    expires: bool,
    sent: Sent,
    known_at: Option<u64>,
    is_acknowledged: bool,
    is_refused: bool,
}

#[derive(Debug, Default)]
pub(crate) struct StaleReadChecker {
    time: u64,
    writes: Vec<Write>,
    by_key: BTreeMap<Key, Vec<WriteId>>,
}

impl StaleReadChecker {
    /// Returns the next logical time.
    pub(crate) fn tick(&mut self) -> u64 {
        self.time += 1;
        self.time
    }

    /// Records a command that may set or delete a key. Its outcome is unknown until `acknowledge`
    /// or `refuse`.
    pub(crate) fn begin_write(&mut self, key: Key, is_delete: bool, sent: Sent) -> WriteId {
        let id = self.writes.len();
        let is_acknowledged = false;
        let is_refused = false;
        self.writes.push(Write {
            key,
            is_delete,
            expires: false,
            sent,
            known_at: None,
            is_acknowledged,
            is_refused,
        });
        self.by_key.entry(key).or_default().push(id);
        id
    }

    /// Records that a write's value may expire at any time.
    pub(crate) fn set_expires(&mut self, id: WriteId) {
        self.writes[id].expires = true;
    }

    pub(crate) fn acknowledge(&mut self, id: WriteId) {
        let time = self.tick();
        self.writes[id].known_at.get_or_insert(time);
        self.writes[id].is_acknowledged = true;
    }

    /// Records that a write had no effect, according to its reply.
    pub(crate) fn refuse(&mut self, id: WriteId) -> Result<(), String> {
        self.writes[id].is_refused = true;
        match self.writes[id].known_at {
            Some(_) => Err(format!("write {id} was refused, but a read has returned its value")),
            None => Ok(()),
        }
    }

    /// Checks a read that returned the value of write `id`. The replies to earlier commands of its
    /// pipeline must have been recorded.
    pub(crate) fn read(&mut self, key: Key, sent: Sent, id: WriteId) -> Result<(), String> {
        let what = format!("a read of key {} in keyspace {} returned write {id}", key.1, key.0);
        let Some(write) = self.writes.get(id).filter(|it| it.key == key && !it.is_delete) else {
            return Err(format!("{what}, which did not set that key"));
        };
        if write.is_refused {
            return Err(format!("{what}, which was refused"));
        }
        if write.sent.time == sent.time && sent.position <= write.sent.position {
            return Err(format!("{what}, which comes later in its pipeline"));
        }
        if let Some(other) = self.replacement_of(write, sent) {
            let verb = if self.writes[other].is_delete { "deleted" } else { "overwritten" };
            return Err(format!("{what}, which write {other} had {verb}"));
        }
        let time = self.tick();
        self.writes[id].known_at.get_or_insert(time);
        Ok(())
    }

    /// Checks a command that found a key absent, in a keyspace that must not lose keys. Either no
    /// value was known before the command, or some delete may have been the last write.
    pub(crate) fn miss(&self, key: Key, sent: Sent) -> Result<(), String> {
        self.miss_since(key, sent, 0)
    }

    /// Like `miss`, if the writes that were sent before the logical time `since` may have been lost.
    pub(crate) fn miss_since(&self, key: Key, sent: Sent, since: u64) -> Result<(), String> {
        let is_kept = |it: &Write| !it.is_delete && since <= it.sent.time && it.precedes(sent);
        let ids = self.by_key.get(&key).map_or(&[][..], Vec::as_slice);
        let mut writes = ids.iter().rev().map(|id| (id, &self.writes[*id]));
        let Some((id, _)) = writes.clone().find(|(_, it)| is_kept(it)) else {
            return Ok(());
        };
        let may_be_last = |write: &Write| {
            let is_own_or_later =
                write.sent.time == sent.time && sent.position <= write.sent.position;
            !write.is_refused && !is_own_or_later && self.replacement_of(write, sent).is_none()
        };
        match writes.any(|(_, write)| (write.is_delete || write.expires) && may_be_last(write)) {
            true => Ok(()),
            false => Err(format!(
                "key {} in keyspace {} is absent, but nothing has deleted it since write {id}",
                key.1, key.0
            )),
        }
    }

    /// Returns a write that took effect after `write` and before a command.
    fn replacement_of(&self, write: &Write, sent: Sent) -> Option<WriteId> {
        let has_replaced = |other: &WriteId| {
            write.precedes(self.writes[*other].sent) && self.writes[*other].precedes(sent)
        };
        self.by_key[&write.key].iter().rev().copied().find(has_replaced)
    }
}

impl Write {
    /// Returns whether the write took effect before a command on the same key.
    fn precedes(&self, later: Sent) -> bool {
        let is_earlier_in_pipeline =
            self.sent.time == later.time && self.sent.position < later.position;
        self.known_at.is_some_and(|time| time < later.time)
            || self.is_acknowledged && is_earlier_in_pipeline
    }
}
