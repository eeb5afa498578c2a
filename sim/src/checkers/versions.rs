//! Checks the versions that the typed API reports for the keys of a Paxos keyspace.
//!
//! **Invariant.** A version of a key has one value, and versions increase in real time. A write
//! that expects a version succeeds only if it is the next write after that version, and fails only
//! if the key no longer has that version.

use std::collections::BTreeMap;
use std::ops::Bound::{Excluded, Unbounded};

use super::model::Value;

#[cfg(test)]
mod tests;

/// An object and one of its keys.
pub(crate) type Key = (usize, usize);

#[derive(Debug, Default)]
pub(crate) struct VersionChecker {
    time: u64,
    keys: BTreeMap<Key, BTreeMap<u64, Version>>,
}

#[derive(Debug)]
struct Version {
    value: Value,
    /// When a response first had this version.
    known_at: u64,
    /// When a response first showed that the key no longer has this version.
    replaced_at: Option<u64>,
    /// The successful write that expected this version.
    successor: Option<Successor>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Successor {
    Version(u64),
    Delete,
}

impl VersionChecker {
    /// Returns the next logical time. Call it before a request is sent.
    pub(crate) fn tick(&mut self) -> u64 {
        self.time += 1;
        self.time
    }

    /// Checks a read that began at `began`.
    pub(crate) fn read(
        &mut self,
        key: Key,
        began: u64,
        (version, value): (u64, &Value),
    ) -> Result<(), String> {
        let known_at = self.tick();
        let versions = self.keys.entry(key).or_default();
        let mut later = versions.range((Excluded(version), Unbounded));
        if let Some((later, _)) = later.find(|(_, it)| it.known_at < began) {
            return Err(format!("version {version} was returned after version {later}"));
        }
        if let Some((earlier, Version { successor: Some(Successor::Version(next)), .. })) =
            versions.range(..version).next_back()
            && version < *next
        {
            return Err(lost_update(*earlier, version, *next));
        }
        let new = || Version { value: value.clone(), known_at, replaced_at: None, successor: None };
        let known = versions.entry(version).or_insert_with(new);
        if known.value != *value {
            let [first, second] = [&known.value, value].map(|it| it.replace('_', ""));
            return Err(format!("version {version} has two values, `{first}` and `{second}`"));
        }
        match known.replaced_at.is_some_and(|time| time < began) {
            true => Err(format!("version {version} was returned after it had been replaced")),
            false => Ok(()),
        }
    }

    /// Checks a successful put, which may have expected a version that a response has had.
    pub(crate) fn write(
        &mut self,
        key: Key,
        began: u64,
        expected: Option<u64>,
        (version, value): (u64, &Value),
    ) -> Result<(), String> {
        self.read(key, began, (version, value))?;
        let versions = &self.keys[&key];
        if versions[&version].known_at < began {
            return Err(format!("a write got version {version}, which the key had before"));
        }
        let Some(expected) = expected else { return Ok(()) };
        match versions.range(..version).next_back() {
            Some((&between, _)) if expected < between => {
                Err(lost_update(expected, between, version))
            }
            _ => self.succeed(key, began, expected, Successor::Version(version)),
        }
    }

    /// Checks a successful delete that expected a version.
    pub(crate) fn delete(&mut self, key: Key, began: u64, expected: u64) -> Result<(), String> {
        let mut later = self.keys[&key].range((Excluded(expected), Unbounded));
        if let Some((later, _)) = later.find(|(_, it)| it.known_at < began) {
            return Err(format!(
                "a delete expected version {expected} and removed version {later}"
            ));
        }
        self.succeed(key, began, expected, Successor::Delete)
    }

    /// Records that a write failed because the key did not have the expected version.
    pub(crate) fn mismatch(&mut self, key: Key, expected: u64) {
        let time = self.tick();
        self.version(key, expected).replaced_at.get_or_insert(time);
    }

    fn succeed(
        &mut self,
        key: Key,
        began: u64,
        expected: u64,
        successor: Successor,
    ) -> Result<(), String> {
        let time = self.tick();
        let version = self.version(key, expected);
        if version.successor.replace(successor).is_some() {
            return Err(format!("two writes that expected version {expected} succeeded"));
        }
        match *version.replaced_at.get_or_insert(time) < began {
            true => Err(format!("a write expected version {expected} after it had been replaced")),
            false => Ok(()),
        }
    }

    fn version(&mut self, key: Key, version: u64) -> &mut Version {
        let found = self.keys.get_mut(&key).and_then(|versions| versions.get_mut(&version));
        found.expect("a client expects only a version that it has seen")
    }
}

fn lost_update(expected: u64, between: u64, written: u64) -> String {
    format!(
        "a write that expected version {expected} got version {written}, so it overwrote version \
         {between}"
    )
}
