//! Commands on HyperLogLogs.
//!
//! **Invariant.** The generated elements are few and have distinct registers, so estimates are exact.

use super::collections::load;
use super::{Failure, Model, Outcome, read, typed, write};
use crate::Server;
use crate::reply::Expected;
use crate::state::{Entry, Evaluation};
use crate::value::{HyperLogLog, Set};

pub(super) const MODELS: &[Model] = &[
    write("pfadd", -2, "key | key member | key members", add),
    read("pfcount", -2, "keys", count).keys(1, -1),
    write("pfmerge", -2, "keys", merge).keys(1, -1),
];

fn add(it: &mut Evaluation<'_>, words: &[Vec<u8>]) -> Outcome {
    extend(it, &words[0], words[1..].iter().cloned().collect()).map(Expected::integer)
}

fn count(it: &mut Evaluation<'_>, keys: &[Vec<u8>]) -> Outcome {
    if it.context.server == Server::Redis {
        it.allow_abort(&keys[0]); // Redis caches the count in the value.
    }
    Ok(Expected::count(union(it, keys)?.len()))
}

fn merge(it: &mut Evaluation<'_>, keys: &[Vec<u8>]) -> Outcome {
    let elements = union(it, &keys[1..])?;
    extend(it, &keys[0], elements)?;
    it.allow_abort(&keys[0]);
    Ok(Expected::ok())
}

/// Returns whether the key was created or changed.
fn extend(it: &mut Evaluation<'_>, key: &[u8], elements: Set) -> Result<bool, Failure> {
    let old: Option<Entry<HyperLogLog>> = typed(it, key)?;
    let is_changed = old.as_ref().is_none_or(|old| !elements.is_subset(&old.value.0));
    if is_changed {
        let mut entry = old.unwrap_or_default();
        entry.value.0.extend(elements);
        it.put(key, entry);
    }
    Ok(is_changed)
}

fn union(it: &mut Evaluation<'_>, keys: &[Vec<u8>]) -> Result<Set, Failure> {
    keys.iter().try_fold(Set::new(), |all, key| Ok(&all | &load::<HyperLogLog>(it, key)?.0))
}
