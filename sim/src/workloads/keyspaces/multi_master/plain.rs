//! Sends the commands of the `multi-master` workload that take no causal context, and checks them.

use evenkeel_runtime::simulated;
use evenkeel_wire::reply::Reply;

use super::client::{Checked, ask, is_refusal};
use super::{EVENTUAL, REGISTERS, TIMED};
use crate::checkers::last_writer::{Effect, Tolerance};
use crate::checkers::stale_reads::{Key, Sent, WriteId};
use crate::reports::text::describe;
use crate::simulation::World;
use crate::workloads::commands::clock_error_ms;
use crate::workloads::keyspaces::client::write_id;
use crate::workloads::keyspaces::session::Session;
use crate::workloads::keyspaces::words;

/// Tolerance for clocks that count whole milliseconds.
const ROUNDING_MS: u64 = 2;

/// When a command was sent, for both checkers.
#[derive(Debug, Clone, Copy)]
pub(super) struct Start {
    sent: Sent,
    ms: u64,
}

/// A command's change of one key, as both checkers number it.
struct Change {
    key: Key,
    write: Option<WriteId>,
    number: usize,
}

impl Start {
    pub(super) fn now(world: &World) -> Start {
        let time = world.keyspaces.borrow_mut().checker.tick();
        Start { sent: Sent { time, position: 0 }, ms: now_ms() }
    }
}

pub(super) async fn send(world: &World, session: &mut Session, step: &str, key: Key) -> Checked {
    let (verb, ttl) = step.split_once(':').unwrap_or((step, ""));
    let start = Start::now(world);
    let name = format!("key:{}", key.1);
    let changed = match verb {
        "GET" | "SCAN" => 0..0,
        "FLUSHDB" => REGISTERS.start..TIMED.end,
        _ => key.1..key.1 + 1,
    };
    let changes =
        Vec::from_iter(changed.map(|it| begin(world, (key.0, it), verb, ttl.parse().ok(), start)));
    let id = changes.first().and_then(|it| it.write).unwrap_or_default();
    let command = match verb {
        "SET" => format!("SET {name} {id}"),
        // The value is long enough to be discarded when it expires.
        "PSETEX" => format!("SET {name} {id:.<40} PX {ttl}"),
        "GETEX" => format!("GETEX {name} PX {ttl}"),
        "FLUSHDB" => verb.to_owned(),
        _ => format!("{verb} {name} {ttl}"),
    };
    let reply = ask(world, session, words(command.trim_end())).await?;
    let checked = match (verb, &reply, write_id(&reply)) {
        _ if EVENTUAL.contains(&key.1) => Ok(()),
        ("DEL" | "PEXPIRE", Reply::Integer(0), _) | (_, Reply::Null, _) => {
            check_read(world, key, start, None)
        }
        (_, _, Some(id)) => check_read(world, key, start, Some(id)),
        (_, Reply::Error(_) | Reply::Integer(_) | Reply::Simple(_), _) => Ok(()),
        _ => Err(format!("unexpected reply {}", describe(&reply))),
    };
    Some(checked.and_then(|()| changes.iter().try_for_each(|it| end(world, it, verb, &reply))))
}

/// Checks a read that must reflect every acknowledged write.
pub(super) fn check_read(
    world: &World,
    key: Key,
    start: Start,
    value: Option<WriteId>,
) -> Result<(), String> {
    let shared = &mut *world.keyspaces.borrow_mut();
    let is_eventual = EVENTUAL.contains(&key.1);
    match value {
        Some(id) if !is_eventual => shared.checker.read(key, start.sent, id)?,
        None if REGISTERS.contains(&key.1) => shared.checker.miss(key, start.sent)?,
        _ => (),
    }
    let expiry_ms = 2 * clock_error_ms(&world.plan) + ROUNDING_MS;
    // Only timestamps order the writes that have not seen each other.
    let tolerance = Tolerance { order_ms: if is_eventual { expiry_ms } else { 0 }, expiry_ms };
    shared.multi_master.last_writer.read(key, start.ms..=now_ms(), value, tolerance)
}

fn begin(world: &World, key: Key, verb: &str, ttl_ms: Option<u64>, start: Start) -> Change {
    let shared = &mut *world.keyspaces.borrow_mut();
    let (write, effect) = match verb {
        "DEL" | "FLUSHDB" => {
            (Some(shared.checker.begin_write(key, true, start.sent)), Effect::Delete)
        }
        "SET" | "PSETEX" => {
            let id = shared.checker.begin_write(key, false, start.sent);
            (Some(id), Effect::Set(id, ttl_ms))
        }
        _ => (None, Effect::Renew(ttl_ms)),
    };
    Change { key, write, number: shared.multi_master.last_writer.begin(key, effect, start.ms) }
}

fn end(world: &World, change: &Change, verb: &str, reply: &Reply) -> Result<(), String> {
    let is_eventual = EVENTUAL.contains(&change.key.1);
    let is_applied = match (verb, reply) {
        _ if is_refusal(reply) => false,
        (_, Reply::Error(_)) => return Ok(()),
        // These write a tombstone only if they see a version, and may have missed one at `one`.
        ("FLUSHDB", _) | ("DEL", Reply::Integer(0)) if is_eventual => return Ok(()),
        ("DEL", _) => true,
        _ => !matches!(reply, Reply::Integer(0) | Reply::Null),
    };
    let shared = &mut *world.keyspaces.borrow_mut();
    shared.multi_master.last_writer.end(change.key, change.number, is_applied.then(now_ms));
    match change.write {
        Some(id) if is_applied => shared.checker.acknowledge(id),
        Some(id) => shared.checker.refuse(id)?,
        None => (),
    }
    Ok(())
}

fn now_ms() -> u64 {
    simulated::now_ns() / 1_000_000
}
