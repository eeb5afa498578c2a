//! Runs `KEYS` as a series of `SCAN` calls, so that it does not block a node for a whole keyspace.

use std::rc::Rc;

use evenkeel_runtime as runtime;
use evenkeel_wire::error::ErrorKind;
use evenkeel_wire::reply::Reply;

use super::key_scan::{SCANNED_COUNT_MAX, too_many_keys};
use crate::command::{OwnedInvocation, scan};
use crate::evaluation::{REPLY_SIZE_MAX, value_size};
use crate::work_memory::{NO_MEMORY, WorkMemory};

/// With a memory limit, only one listing at a time grows beyond this many bytes.
const SMALL_SIZE_MAX: usize = 128 * 1024;

/// Returns the reply to `KEYS`. `read_page` gets each `SCAN` command.
pub(crate) async fn list_keys(
    pattern: &[u8],
    memory: &Rc<WorkMemory>,
    read_page: impl AsyncFn(&OwnedInvocation) -> Reply,
) -> Reply {
    let mut keys = Vec::new();
    let mut size = 0;
    let mut cursor = 0;
    let mut turn = None;
    let mut room = None;
    loop {
        let from = cursor.to_string();
        let count = SCANNED_COUNT_MAX.to_string();
        let arguments = [b"SCAN", from.as_bytes(), b"MATCH", pattern, b"COUNT", count.as_bytes()];
        let reply = read_page(&OwnedInvocation::of(&arguments)).await;
        if reply.is_error() {
            return reply;
        }
        let Some((next, page)) = scan::parts(reply) else {
            return ErrorKind::InvalidPeerReply.reply("an invalid reply to SCAN");
        };
        size += page.iter().map(value_size).sum::<usize>();
        if REPLY_SIZE_MAX < size {
            return too_many_keys();
        }

        // The reply is a copy of the keys, and their list is copied whenever it doubles.
        if SMALL_SIZE_MAX < size && memory.has_limit() {
            if turn.is_none() {
                turn = Some(memory.growth_turn.lock().await);
            }
            drop(room.take());
            room = memory.reserve(size + size_of_val(keys.as_slice())).await;
            if room.is_none() {
                return Reply::error(NO_MEMORY);
            }
        }

        keys.extend(page);
        if next == 0 {
            return Reply::Array(keys);
        }
        cursor = next;
        runtime::yield_now().await; // Nothing else here yields if every shard is local.
    }
}
