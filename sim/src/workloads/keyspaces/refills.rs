//! The `refills` workload: clients replace all keys of a keyspace with one shard in a transaction, add keys, and list
//! them. It has a Paxos and a primary-replica keyspace, which the operand of a step selects.
//!
//! **Invariant.** All rows are of one refill, and `DBSIZE` agrees with `KEYS`. The Paxos keyspace also has as many keys
//! as its key `count` says, and is never empty again.

use std::collections::BTreeSet;

use evenkeel_runtime::simulated;
use evenkeel_wire::error::ErrorKind;
use evenkeel_wire::reply::Reply;

use super::multi_master::may_lose_data;
use crate::random::Random;
use crate::reports::text::describe;
use crate::scenarios::plan::NamedWorkload;
use crate::simulation::World;
use crate::workloads::named::{NamedClient, PREFIX};
use crate::workloads::push_session::{PushSession, number_of};

const KEYSPACES: [(u8, &str); 2] = [(203, "paxos"), (204, "primary-replica")];
const ROW_COUNT_MAX: u64 = 6;
/// A hash of these has chunks.
const FIELD_COUNT: usize = 40;
const FIELD_SIZE: usize = 200;

pub(crate) struct Client {
    index: u32,
    has_seen_rows: bool,
    checked_count: u64,
}

impl NamedClient for Client {
    const WORKLOAD: NamedWorkload = NamedWorkload::Refills;
    const THINK_US: u64 = 40_000;

    fn new(_: &World, index: u32) -> Client {
        Client { index, has_seen_rows: false, checked_count: 0 }
    }

    fn greeting(&self) -> Vec<String> {
        Vec::new()
    }

    fn draw(&self, _: &World, random: &mut Random) -> (&'static str, u64) {
        (*random.pick(&["refill", "add", "add", "list", "list"]), random.below(2 * ROW_COUNT_MAX))
    }

    async fn act(
        &mut self,
        world: &World,
        session: &mut PushSession,
        (verb, operand): (&str, u64),
    ) -> Option<()> {
        let is_durable = operand.is_multiple_of(2);
        select(session, "refills", KEYSPACES[usize::from(!is_durable)]).await?;
        let id = format!("{}-{}", self.index, simulated::now_ns());
        let row_count = 1 + operand / 2;
        let mut lines = match verb {
            "refill" => refill(world, &id, row_count),
            "add" => vec![format!("SET {PREFIX}added:{id} 1"), format!("INCR {PREFIX}count")],
            _ => Vec::new(),
        };
        // Between two writes, the reads are statements of the transaction.
        let listing = ["SET $probe 1", "DBSIZE", "KEYS *", "GET $count", "DEL $probe"];
        lines.extend(listing.iter().filter(|_| verb != "add").map(|it| it.replace('$', PREFIX)));
        let reply =
            session.ask(&format!("MULTI\n{}\nEXEC", lines.join("\n")), lines.len() + 2).await?;
        let checked = match &reply {
            Reply::Array(_) if verb == "add" => Ok(()),
            Reply::Array(replies) => self.check(world, replies, is_durable),
            Reply::Error(text) if text.starts_with("EXECABORT") => Err("it was refused"),
            _ if reply.error_kind() == Some(ErrorKind::Rejected) => Err("it was refused"),
            _ => Ok(()),
        };
        if let Err(claim) = checked {
            Client::fail(world, format!("{verb} replies {}: {claim}", describe(&reply)));
        }
        Some(())
    }

    fn checked_count(&self) -> u64 {
        self.checked_count
    }
}

impl Client {
    fn check(
        &mut self,
        world: &World,
        replies: &[Reply],
        is_durable: bool,
    ) -> Result<(), &'static str> {
        let [.., Reply::Integer(size), Reply::Array(keys), count, _] = replies else {
            return Err("the replies have other types");
        };
        let id_of = |key: &Reply| {
            let Reply::Bulk(key) = key else { return None };
            let row = str::from_utf8(key).ok()?.strip_prefix(PREFIX)?.strip_prefix("row:")?;
            Some(row.split_once(':')?.0.to_owned())
        };
        let ids = BTreeSet::from_iter(keys.iter().filter_map(id_of));
        // The count leaves out itself and the probe.
        let expected = number_of(count).map(|number| number + 1 + u64::from(number != 0));
        self.checked_count += 1;
        if *size != keys.len() as i64 {
            Err("DBSIZE and KEYS differ")
        } else if 1 < ids.len() {
            Err("it has the rows of several refills")
        } else if !is_durable || may_lose_data(&world.plan) {
            Ok(())
        } else if expected != Some(keys.len() as u64) {
            Err("it has another number of keys than were written")
        } else if self.has_seen_rows && ids.is_empty() {
            Err("it has no rows")
        } else {
            self.has_seen_rows |= !ids.is_empty();
            Ok(())
        }
    }
}

pub(super) fn needs_one_shard(keyspace: u8) -> bool {
    KEYSPACES.iter().any(|(number, _)| *number == keyspace)
}

/// If the node does not know the keyspace, requests its creation and ends the session.
pub(super) async fn select(
    session: &mut PushSession,
    name: &str,
    keyspace: (u8, &str),
) -> Option<()> {
    select_with_shards(session, name, keyspace, 1).await
}

pub(super) async fn select_with_shards(
    session: &mut PushSession,
    name: &str,
    (number, mode): (u8, &str),
    shard_count: u16,
) -> Option<()> {
    if session.keyspace() == number
        || !session.ask(&format!("SELECT {number}"), 1).await?.is_error()
    {
        return Some(());
    }
    let name = format!("{name}-{mode} NUMBER {number}");
    session
        .ask(&format!("EVENKEEL KEYSPACE CREATE {name} REPLICATION {mode} SHARDS {shard_count}"), 1)
        .await;
    None
}

/// The hash keeps its name, so that it replaces the chunks of an earlier one.
fn refill(world: &World, id: &str, row_count: u64) -> Vec<String> {
    let mut lines = vec![format!("SET {PREFIX}flushed 1"), "FLUSHDB".to_owned()];
    lines.extend((0..row_count).map(|row| format!("SET {PREFIX}row:{id}:{row} 1")));
    let has_room = world.plan.knobs.log_size_max == 0 && row_count == 1;
    let fields =
        (0..if has_room { FIELD_COUNT } else { 1 }).map(|it| format!(" {it} {id:.<FIELD_SIZE$}"));
    lines.push(format!("HSET {PREFIX}hash{}", String::from_iter(fields)));
    lines.push(format!("SET {PREFIX}count {}", row_count + 1));
    lines
}
