//! `MULTI`, `EXEC`, `DISCARD`, `WATCH` and `UNWATCH`.
//!
//! **Invariant.** `EXEC` aborts if a watched key was written, deleted or expired since `WATCH`,
//! whatever its value is now.

use std::mem;

use evenkeel_wire::table::{CommandInfo, Group};

use super::{Failure, Model, Outcome, Rejected, execute, model};
use crate::Difference;
use crate::reply::{Expected, Reply};
use crate::state::{Connection, Evaluation, Watch};

pub(super) const MODELS: &[Model] = &[
    model("discard", "", discard),
    model("exec", "", exec),
    model("multi", "", multi),
    model("unwatch", "", unwatch),
    model("watch", "key ...", watch),
];

/// Returns whether the command is queued after `MULTI`.
pub(crate) fn is_queued(info: &CommandInfo) -> bool {
    info.group != Group::Transactions || info.name == "unwatch"
}

fn multi(it: &mut Evaluation<'_>, _: &[Vec<u8>]) -> Outcome {
    reject_in_transaction(it)?;
    it.state.connection.queue = Some(Vec::new());
    Ok(Expected::ok())
}

fn reject_in_transaction(it: &mut Evaluation<'_>) -> Result<(), Failure> {
    if it.state.connection.queue.is_none() {
        return Ok(());
    }
    // Newer releases of Valkey also discard the transaction.
    it.state.connection.has_rejected_command |= it.choose_for_redis();
    Err(Rejected)
}

fn discard(it: &mut Evaluation<'_>, _: &[Vec<u8>]) -> Outcome {
    it.state.connection.queue.take().ok_or(Rejected)?;
    it.state.connection = Connection::default();
    Ok(Expected::ok())
}

fn watch(it: &mut Evaluation<'_>, keys: &[Vec<u8>]) -> Outcome {
    reject_in_transaction(it)?;
    for key in keys {
        let may_abort = it.get(key).is_none() && it.has(Difference::AbsentKeyWatchedBySlot);
        let watch = &mut it.state.connection.watch;
        watch.may_abort |= may_abort || it.context.is_cache;
        watch.keys.insert(key.clone());
    }
    Ok(Expected::ok())
}

fn unwatch(it: &mut Evaluation<'_>, _: &[Vec<u8>]) -> Outcome {
    it.state.connection.watch = Watch::default();
    Ok(Expected::ok())
}

fn exec(it: &mut Evaluation<'_>, _: &[Vec<u8>]) -> Outcome {
    let queue = it.state.connection.queue.take().ok_or(Rejected)?;
    for key in it.state.connection.watch.keys.clone() {
        it.get(&key); // Removes the key if it has expired.
    }
    let Connection { has_rejected_command, watch, .. } = mem::take(&mut it.state.connection);
    if has_rejected_command || watch.has_failed {
        return Ok(Expected::Error("EXECABORT"));
    }
    if watch.must_abort || watch.may_abort && it.choose() {
        return Ok(Expected::NULL);
    }
    let observed = it.observed.elements();
    let mut expected = Vec::new();
    for (position, command) in queue.iter().enumerate() {
        it.observed = observed.get(position).unwrap_or(&Reply::Null);
        expected.push(execute(it, command));
    }
    Ok(Expected::Array(expected))
}
