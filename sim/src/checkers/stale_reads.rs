//! Checks the guarantee of a primary-replica keyspace with `acks sync`.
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
        let (is_acknowledged, is_refused) = (false, false);
        self.writes.push(Write {
            key,
            is_delete,
            sent,
            known_at: None,
            is_acknowledged,
            is_refused,
        });
        self.by_key.entry(key).or_default().push(id);
        id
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
        let has_replaced = |other: &&WriteId| {
            write.precedes(self.writes[**other].sent) && self.writes[**other].precedes(sent)
        };
        if let Some(other) = self.by_key[&key].iter().rev().find(has_replaced) {
            let verb = if self.writes[*other].is_delete { "deleted" } else { "overwritten" };
            return Err(format!("{what}, which write {other} had {verb}"));
        }
        let time = self.tick();
        self.writes[id].known_at.get_or_insert(time);
        Ok(())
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
