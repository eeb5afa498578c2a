//! Checks the keys of a multi-master keyspace that are written only with `VSET` and `VDEL`.
//!
//! A write *supersedes* the values that were returned with its context, and everything that those
//! supersede. A write is *stable* once it is acknowledged at quorum or a quorum read has returned it.
//!
//! **Invariant.** A quorum read returns each value that was stable when it began, unless the value
//! is superseded by a returned value or by a delete. It returns no value that a stable write
//! supersedes, and none that an earlier quorum read found superseded.

use std::collections::{BTreeMap, BTreeSet};

use super::stale_reads::{Key, WriteId};

#[cfg(test)]
mod tests;

#[derive(Debug, Default)]
pub(crate) struct CausalityChecker {
    time: u64,
    writes: Vec<Write>,
    by_key: BTreeMap<Key, Vec<WriteId>>,
}

#[derive(Debug)]
struct Write {
    key: Key,
    is_delete: bool,
    /// The values that were returned with its context.
    seen: Vec<WriteId>,
    is_acknowledged: bool,
    is_refused: bool,
    was_read: bool,
    stable_at: Option<u64>,
    /// When a quorum read first omitted the value after it had become stable.
    omitted_at: Option<u64>,
}

impl CausalityChecker {
    /// Returns the next logical time.
    pub(crate) fn tick(&mut self) -> u64 {
        self.time += 1;
        self.time
    }

    /// Records a write whose context was returned with the values `seen`. Its outcome is unknown
    /// until `acknowledge` or `refuse`.
    pub(crate) fn begin_write(&mut self, key: Key, is_delete: bool, seen: &[WriteId]) -> WriteId {
        let id = self.writes.len();
        self.writes.push(Write {
            key,
            is_delete,
            seen: seen.to_vec(),
            is_acknowledged: false,
            is_refused: false,
            was_read: false,
            stable_at: None,
            omitted_at: None,
        });
        self.by_key.entry(key).or_default().push(id);
        id
    }

    pub(crate) fn acknowledge(&mut self, id: WriteId, is_quorum: bool) {
        let time = self.tick();
        self.writes[id].is_acknowledged = true;
        if is_quorum {
            self.writes[id].stable_at.get_or_insert(time);
        }
    }

    /// Records that a write had no effect, according to its reply.
    pub(crate) fn refuse(&mut self, id: WriteId) -> Result<(), String> {
        self.writes[id].is_refused = true;
        match self.writes[id].was_read {
            true => Err(format!("write {id} was refused, but a read has returned its value")),
            false => Ok(()),
        }
    }

    /// Makes every acknowledged write stable. Call when the replicas have converged, unless a disk
    /// may have lost the only copy of a write.
    pub(crate) fn stabilize_acknowledged(&mut self) {
        let time = self.tick();
        for write in self.writes.iter_mut().filter(|write| write.is_acknowledged) {
            write.stable_at.get_or_insert(time);
        }
    }

    /// Checks what must hold for a read at any consistency level.
    pub(crate) fn read(&mut self, key: Key, values: &[WriteId]) -> Result<(), String> {
        let superseded = self.superseded_by(values.iter().copied());
        for (index, id) in values.iter().enumerate() {
            let write = self.writes.get_mut(*id).filter(|it| it.key == key && !it.is_delete);
            let problem = match write {
                None => "which did not set that key",
                Some(write) if write.is_refused => "which was refused",
                Some(_) if values[..index].contains(id) => "which it lists twice",
                Some(_) if superseded.contains_key(id) => "which another of them supersedes",
                Some(write) => {
                    write.was_read = true;
                    continue;
                }
            };
            return Err(format!("{}, including write {id}, {problem}", describe(key, values)));
        }
        Ok(())
    }

    /// Checks a read at `quorum` or `all` that began at the logical time `began`.
    pub(crate) fn quorum_read(
        &mut self,
        key: Key,
        began: u64,
        values: &[WriteId],
    ) -> Result<(), String> {
        self.read(key, values)?;
        let ids = self.by_key.get(&key).map_or(&[][..], Vec::as_slice).iter().copied();
        let is_earlier = |time: Option<u64>| time.is_some_and(|time| time < began);
        let stable = ids.clone().filter(|id| is_earlier(self.writes[*id].stable_at));
        let superseded = self.superseded_by(stable.clone());
        for id in values {
            let problem = match superseded.get(id) {
                Some(other) => format!("write {other} had superseded it"),
                None if is_earlier(self.writes[*id].omitted_at) => {
                    "an earlier quorum read had found it deleted or replaced".to_owned()
                }
                None => continue,
            };
            return Err(format!("{}: write {id} is back after {problem}", describe(key, values)));
        }
        let deletes = ids.filter(|id| self.writes[*id].is_delete && !self.writes[*id].is_refused);
        let may_be_absent = self.superseded_by(deletes.chain(values.iter().copied()));
        let omitted: BTreeSet<WriteId> =
            stable.filter(|id| !self.writes[*id].is_delete && !values.contains(id)).collect();
        if let Some(id) = omitted.iter().find(|id| !may_be_absent.contains_key(id)) {
            let known = if self.writes[*id].is_acknowledged { "acknowledged" } else { "read" };
            return Err(format!(
                "{}: write {id} had been {known}, but is neither present nor superseded",
                describe(key, values)
            ));
        }
        let time = self.tick();
        omitted.iter().for_each(|id| _ = self.writes[*id].omitted_at.get_or_insert(time));
        values.iter().for_each(|id| _ = self.writes[*id].stable_at.get_or_insert(time));
        Ok(())
    }

    /// Returns the values that `writes` supersede, each with one write that supersedes it.
    fn superseded_by(&self, writes: impl Iterator<Item = WriteId>) -> BTreeMap<WriteId, WriteId> {
        let mut superseded = BTreeMap::new();
        let mut pending: Vec<WriteId> = writes.collect();
        while let Some(id) = pending.pop() {
            for seen in self.writes.get(id).map_or(&[][..], |write| &write.seen) {
                if superseded.insert(*seen, id).is_none() {
                    pending.push(*seen);
                }
            }
        }
        superseded
    }
}

fn describe((keyspace, key): Key, values: &[WriteId]) -> String {
    format!("key {key} in keyspace {keyspace} has the siblings {values:?}")
}
