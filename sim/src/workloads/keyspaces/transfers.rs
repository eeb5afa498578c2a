//! The `transfers` workload: clients change hashes and sparse bitmaps, and copy them with `DUMP` and `RESTORE`, with
//! `COPY` or with `BITOP`. They also set and get a string that exceeds a reply. It has a Paxos and a primary-replica
//! keyspace, which the operand of a step selects.
//!
//! **Invariant.** A hash has all of its fields, with one value. In a bitmap, each bit of the first directory is equal
//! to one in a distant directory, and there are no others. The string has equal bytes at both ends.

use evenkeel_wire::error::ErrorKind;
use evenkeel_wire::reply::Reply;

use super::refills::select;
use crate::random::Random;
use crate::reports::text::describe;
use crate::scenarios::plan::NamedWorkload;
use crate::simulation::World;
use crate::workloads::named::{NamedClient, PREFIX};
use crate::workloads::push_session::PushSession;

const KEYSPACES: [(u8, &str); 2] = [(205, "paxos"), (206, "primary-replica")];
const VERBS: &[&str] = &[
    "write", "write", "write", "restore", "read", "flip", "flip", "copy", "count", "combine",
    "string", "mark", "mark",
];
const FIELD_COUNT: usize = 12;
/// The offset of the distant bits, and the distance between the changed ones.
const DISTANT_BIT: u64 = 1 << 30;
const BIT_STEP: u64 = 40_000;
const STRING_SIZE: usize = 15 * 1024 * 1024 + 1;

pub(crate) struct Client {
    checked_count: u64,
}

pub(crate) fn has_keyspace(number: u8) -> bool {
    KEYSPACES.iter().any(|(own, _)| *own == number)
}

/// Returns whether a key is one of the workload's sparse bitmaps.
pub(crate) fn is_bitmap(key: &[u8]) -> bool {
    key.strip_prefix(PREFIX.as_bytes()).is_some_and(|name| name.starts_with(b"bitmap"))
}

impl NamedClient for Client {
    const WORKLOAD: NamedWorkload = NamedWorkload::Transfers;
    const THINK_US: u64 = 60_000;

    fn new(_: &World, _: u32) -> Client {
        Client { checked_count: 0 }
    }

    fn greeting(&self) -> Vec<String> {
        Vec::new()
    }

    fn draw(&self, _: &World, random: &mut Random) -> (&'static str, u64) {
        (*random.pick(VERBS), random.below(1_000))
    }

    async fn act(
        &mut self,
        world: &World,
        session: &mut PushSession,
        (verb, operand): (&str, u64),
    ) -> Option<()> {
        select(session, "transfers", KEYSPACES[operand as usize % 2]).await?;
        let [hash, bitmap] =
            ["hash", "bitmap"].map(|name| format!("{PREFIX}{name}{}", operand / 2 % 2));
        let [other_hash, other_bitmap] =
            ["hash", "bitmap"].map(|name| format!("{PREFIX}{name}{}", 1 - operand / 2 % 2));
        let reply = match verb {
            "string" | "mark" => use_string(session, verb, operand).await?,
            "write" => {
                let fields = (0..FIELD_COUNT).map(|field| format!(" {field} {operand}"));
                session.ask(&format!("HSET {hash}{}", String::from_iter(fields)), 1).await?
            }
            "restore" => {
                match session.ask(&format!("DUMP {hash}"), 1).await? {
                    Reply::Bulk(payload) => {
                        let escaped =
                            String::from_iter(payload.iter().map(|byte| format!("\\x{byte:02x}")));
                        session.ask(&format!("RESTORE {other_hash} 0 \"{escaped}\" REPLACE\nHVALS {other_hash}"), 2).await?
                    }
                    other => other,
                }
            }
            "read" => session.ask(&format!("HVALS {hash}"), 1).await?,
            "flip" => {
                let near = operand / 4 % 4 * BIT_STEP;
                let flips =
                    [DISTANT_BIT + near, near].map(|offset| format!("INCRBY u1 {offset} 1"));
                session.ask(&format!("BITFIELD {bitmap} {}", flips.join(" ")), 1).await?
            }
            "copy" => session.ask(&format!("COPY {bitmap} {other_bitmap} REPLACE"), 1).await?,
            "combine" => {
                let operator = ["OR", "XOR", "AND"][operand as usize / 4 % 3];
                session
                    .ask(&format!("BITOP {operator} {other_bitmap} {bitmap} {other_bitmap}"), 1)
                    .await?
            }
            _ => {
                let counts = [format!("0 {}", DISTANT_BIT - 1), format!("{DISTANT_BIT} -1")];
                let [near, distant] = counts.map(|range| format!("BITCOUNT {bitmap} {range} BIT"));
                session.ask(&format!("MULTI\n{near}\n{distant}\nEXEC"), 4).await?
            }
        };
        let is_right = match &reply {
            Reply::Array(items) => {
                self.checked_count += 1;
                let count = if matches!(verb, "restore" | "read") { FIELD_COUNT } else { 2 };
                items.is_empty()
                    || items.len() == count && items.iter().all(|item| *item == items[0])
            }
            // The parts of a payload are lost with all copies of their shard.
            Reply::Error(text) if text.contains("evicted or flushed") => true,
            _ => !matches!(
                reply.error_kind(),
                Some(ErrorKind::Rejected | ErrorKind::InvalidPeerReply)
            ),
        };
        if !is_right {
            Client::fail(world, format!("{verb} replies {}", describe(&reply)));
        }
        Some(())
    }

    fn checked_count(&self) -> u64 {
        self.checked_count
    }
}

/// Returns the first and the last byte of the string if it reads that, or the old ones if it changes them.
async fn use_string(session: &mut PushSession, verb: &str, operand: u64) -> Option<Reply> {
    let key = format!("{PREFIX}bitmap-string");
    let mark = (operand / 8) as u8;
    let last = STRING_SIZE - 1;
    let reply = if verb == "mark" {
        session.ask(&format!("BITFIELD {key} SET u8 #{last} {mark} SET u8 0 {mark}"), 1).await?
    } else if (operand / 2).is_multiple_of(4) {
        let mut value = vec![0; STRING_SIZE];
        value[0] = mark;
        value[last] = mark;
        session.ask_large(&[b"SET", key.as_bytes(), &value]).await?
    } else {
        session.ask_large(&[b"GET", key.as_bytes()]).await?
    };

    let Reply::Bulk(value) = reply else { return Some(reply) };
    Some(Reply::Array([0, last].map(|at| Reply::Integer(value[at].into())).into()))
}
