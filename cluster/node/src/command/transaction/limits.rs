//! Bounds the work and the memory of a transaction. A short command can read or write a megabyte,
//! and evaluation blocks the node's only thread.

use evenkeel_engine::limits::RECORD_PAYLOAD_SIZE_MAX;
use evenkeel_wire::limits::FRAME_BODY_SIZE_MAX;
use evenkeel_wire::reply::Reply;
use evenkeel_wire::table::FLAG_FAST;

use super::Destination;
use crate::command::Invocation;
use crate::command::properties::CONSUMES;
use crate::encoding::refusal::Limit;
use crate::evaluation::hidden_keys::is_chunk;
use crate::evaluation::{Done, REPLY_SIZE_MAX, reply_too_large, value_size, write_too_large};
use crate::types::collection::Kind;

const MIB: usize = 1024 * 1024;
const HELD_SIZE_MAX: usize = 64 * RECORD_PAYLOAD_SIZE_MAX;
const ELEMENTS_SIZE_MAX: usize = 96 * MIB;
/// A command such as `HSET` passes about this much of a tree without decoding it. The number of commands bounds that.
const SEARCHED_SIZE: usize = 32 * 1024;
/// Copying or counting this many bytes takes about as long as a script may run.
const COPIED_SIZE_MAX: usize = 4096 * MIB;
/// In memory, the new values may have this size even if the keyspace's budget is smaller.
const HELD_SIZE_MIN: usize = 64 * MIB;
/// The replies to all statements, with their framing.
const REPLIES_SIZE_MAX: usize = REPLY_SIZE_MAX + MIB / 2;

const _: () =
    assert!(REPLIES_SIZE_MAX < FRAME_BODY_SIZE_MAX, "a reply that was accepted can be forwarded");

/// A worker's script records a lock or a result for its job. A full keyspace admits this much of that.
const JOB_RECORD_SIZE: isize = 2048;

/// What a transaction has used so far. Sizes are in bytes.
#[derive(Default)]
pub(super) struct Usage {
    /// The transaction has a script, so its time is limited.
    pub(super) is_timed: bool,
    pub(super) write_count: usize,
    /// The strings that commands such as `BITCOUNT` have processed whole.
    pub(super) strings: usize,
    /// What was read of collections.
    elements: usize,
    /// All values that were written, including overwritten ones.
    produced: usize,
    /// The last value of each key, without chunks.
    held: usize,
    held_chunks: usize,
    replies: usize,
    /// What the commands may have added, less `JOB_RECORD_SIZE` for each consumed job.
    growth: isize,
}

impl Usage {
    pub(super) fn add_write(&mut self, key: &[u8], size: usize, freed: usize) {
        self.write_count += 1;
        self.produced += size;
        let held = if is_chunk(key) { &mut self.held_chunks } else { &mut self.held };
        *held = *held + size - freed;
    }

    /// Records that all writes so far were discarded.
    pub(super) fn release_all(&mut self) {
        (self.held, self.held_chunks) = (0, 0);
    }

    /// Counts a command with writes. Returns whether the transaction so far needs free space.
    pub(super) fn add_growth(&mut self, command: &Invocation<'_>, done: &Done<'_>) -> bool {
        if command.may_add(done) {
            // A change of one collection writes whole nodes, but adds only its arguments.
            let is_in_place = command.is_on_collections() && command.keys().nth(1).is_none();
            let values = done
                .writes
                .iter()
                .take_while(|_| !is_in_place)
                .filter_map(|it| it.value.as_deref());
            self.growth +=
                values.chain(command.arguments.iter()).map(<[u8]>::len).sum::<usize>() as isize;
            // A job that is put back was not consumed.
            self.growth += JOB_RECORD_SIZE * isize::from(command.row.kind == Some(Kind::List));
        } else if command.has(CONSUMES) {
            self.growth -= JOB_RECORD_SIZE;
        }
        0 < self.growth
    }

    pub(super) fn add_elements_of(
        &mut self,
        command: &Invocation<'_>,
        size: usize,
    ) -> Result<(), Reply> {
        let is_fast = command.row.spec().has(FLAG_FAST);
        self.add_elements(size.saturating_sub(if is_fast { SEARCHED_SIZE } else { 0 }))
    }

    /// The command that crosses the limit still succeeds.
    pub(super) fn add_elements(&mut self, size: usize) -> Result<(), Reply> {
        let before = self.elements;
        self.elements += size;
        check(if size == 0 || self.is_timed { 0 } else { before }, ELEMENTS_SIZE_MAX, |_, max| {
            format!("processes more than {max} bytes of elements")
        })
    }

    pub(super) fn add_reply(&mut self, reply: &Reply) -> Result<(), Reply> {
        self.replies += value_size(reply);
        if REPLIES_SIZE_MAX < self.replies { Err(reply_too_large()) } else { Ok(()) }
    }

    /// Checks the work of a transaction that has no script, and so no time limit.
    pub(super) fn check_work(&self, destination: Destination) -> Result<(), Reply> {
        check(self.strings, COPIED_SIZE_MAX, |size, max| {
            format!("would process {size} bytes of values, but the limit is {max}")
        })?;
        match destination {
            Destination::Memory { .. } => Ok(()),
            Destination::Log if RECORD_PAYLOAD_SIZE_MAX < self.held => {
                Err(write_too_large(self.held))
            }
            _ => check(self.produced, COPIED_SIZE_MAX, |size, max| {
                format!(
                    "produces at least {size} bytes including overwritten values, but the limit \
                     is {max}"
                )
            }),
        }
    }

    pub(super) fn check_memory(&self, destination: Destination) -> Result<(), Reply> {
        let max = match destination {
            Destination::Memory { budget } => HELD_SIZE_MIN.max(budget as usize),
            _ => HELD_SIZE_MAX,
        };
        check(self.held + self.held_chunks, max, |_, max| {
            format!("writes more than {max} bytes of values")
        })
    }
}

fn check(size: usize, max: usize, describe: fn(usize, usize) -> String) -> Result<(), Reply> {
    if size <= max { Ok(()) } else { Err(Limit::Transaction.reply(describe(size, max))) }
}
