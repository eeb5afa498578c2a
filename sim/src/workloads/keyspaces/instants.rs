//! The `instants` workload: clients write, move, delete and flush a set of keys in several shards, always as a
//! whole, while others read, count and list them. It has a Paxos and a primary-replica keyspace, which the operand of
//! a step selects.
//!
//! **Invariant.** Every read finds all keys of the set or none, and all with the same value. After a fault, a cache
//! may have lost some.

use std::collections::BTreeSet;

use evenkeel_runtime::simulated;
use evenkeel_wire::error::ErrorKind;
use evenkeel_wire::reply::Reply;

use super::multi_master::may_lose_data;
use super::refills::select_with_shards;
use crate::random::Random;
use crate::reports::text::describe;
use crate::scenarios::plan::NamedWorkload;
use crate::simulation::World;
use crate::workloads::named::{NamedClient, PREFIX};
use crate::workloads::push_session::PushSession;

const KEYSPACES: [(u8, &str); 2] = [(211, "paxos"), (212, "primary-replica")];
const SHARD_COUNT: u16 = 3;
const KEY_COUNT: usize = 6;
const VERBS: &str = "set set set move move move move delete flush get get exists count count list list multi script";

const LIST_AND_DELETE: &str = "return {#redis.call('KEYS', '*'), redis.call('DEL', unpack(KEYS))}";

pub(crate) struct Client {
    index: u32,
    checked_count: u64,
}

impl NamedClient for Client {
    const WORKLOAD: NamedWorkload = NamedWorkload::Instants;
    const THINK_US: u64 = 40_000;

    fn new(_: &World, index: u32) -> Client {
        Client { index, checked_count: 0 }
    }

    fn greeting(&self) -> Vec<String> {
        Vec::new()
    }

    fn draw(&self, _: &World, random: &mut Random) -> (&'static str, u64) {
        (*random.pick(&Vec::from_iter(VERBS.split(' '))), random.below(2 * KEY_COUNT as u64))
    }

    async fn act(
        &mut self,
        world: &World,
        session: &mut PushSession,
        (verb, operand): (&str, u64),
    ) -> Option<()> {
        let is_durable = operand.is_multiple_of(2);
        select_with_shards(session, "instants", KEYSPACES[usize::from(!is_durable)], SHARD_COUNT)
            .await?;

        // Each key of the set has one of two names.
        let [left, right] = ["left", "right"]
            .map(|side| Vec::from_iter((0..KEY_COUNT).map(|key| format!("{PREFIX}{side}:{key}"))));
        let all = [left.join(" "), right.join(" ")].join(" ");
        let lines = match verb {
            "set" => {
                let value = format!("{}-{}", self.index, simulated::now_ns());
                let pairs = String::from_iter(left.iter().map(|key| format!(" {key} {value}")));
                format!("MULTI\nDEL {all}\nMSET{pairs}\nEXEC")
            }
            "move" => {
                let key = operand as usize / 2 % KEY_COUNT;
                format!("RENAME {0} {1}\nRENAME {1} {0}\nRENAME {0} {1}", left[key], right[key])
            }
            "delete" => format!("DEL {all}"),
            "flush" => "FLUSHDB".to_owned(),
            "get" => format!("MGET {all}"),
            "exists" => format!("EXISTS {all}"),
            "count" => "DBSIZE".to_owned(),
            "multi" => format!("MULTI\nDBSIZE\nDEL {all}\nEXEC"),
            "script" => format!("EVAL \"{LIST_AND_DELETE}\" {} {all}", 2 * KEY_COUNT),
            _ => "KEYS *".to_owned(),
        };
        let elections = world.invariants.borrow().elections();
        let reply = session.ask(&lines, lines.lines().count()).await?;
        let is_disturbed =
            world.fault_count() != 0 || world.invariants.borrow().elections() != elections;

        let may_lose_keys = may_lose_data(&world.plan) || !is_durable && world.fault_count() != 0;
        if world.plan.knobs.promises_one_redis() && !matches!(verb, "set" | "move") {
            self.checked_count += u64::from(!reply.is_error());
            if let Err(claim) = check(verb, &reply, may_lose_keys, is_disturbed) {
                Client::fail(world, format!("{verb} replies {}: {claim}", describe(&reply)));
            }
        }
        Some(())
    }

    fn checked_count(&self) -> u64 {
        self.checked_count
    }
}

fn check(
    verb: &str,
    reply: &Reply,
    may_lose_keys: bool,
    is_disturbed: bool,
) -> Result<(), &'static str> {
    let (count, values) = match reply {
        Reply::Array(counts)
            if let [Reply::Integer(listed), Reply::Integer(deleted)] = counts[..] =>
        {
            return if listed == deleted || is_disturbed {
                Ok(())
            } else {
                Err("a write came between its two parts")
            };
        }
        Reply::Integer(count) => (*count as usize, BTreeSet::new()),
        Reply::Array(_) if verb == "multi" => return Ok(()),
        Reply::Array(items) => {
            let found = items
                .iter()
                .filter_map(|item| if let Reply::Bulk(it) = item { Some(it) } else { None });
            (found.clone().count(), BTreeSet::from_iter(found.filter(|_| verb == "get")))
        }
        _ if reply.error_kind() == Some(ErrorKind::Rejected) => return Err("it was refused"),
        _ => return Ok(()),
    };

    if KEY_COUNT < count {
        Err("it has found a key under both of its names")
    } else if 1 < values.len() {
        Err("it has the values of several writes")
    } else if count % KEY_COUNT != 0 && !may_lose_keys {
        Err("it has found only some of the keys")
    } else {
        Ok(())
    }
}
