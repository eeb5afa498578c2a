//! The `merging-types` workload: clients on all nodes change the same counter, hash, set and sorted set, at `one` and
//! at `quorum`. `checkers::merges` has the model.
//!
//! An element takes few increments, so the clients move on to a new *group* of these four keys every two seconds.
//! The operand of a step is 100 times the group, plus 10 times the element, plus 1 for `quorum`.

use std::collections::BTreeMap;

use evenkeel_runtime::simulated;
use evenkeel_wire::error::{ErrorKind, Outcome};
use evenkeel_wire::reply::Reply;

use super::multi_master::{may_be_full, may_lose_data};
use crate::checkers::merges::{Effect, Observed, Reach, RequestId};
use crate::random::Random;
use crate::reports::text::describe;
use crate::scenarios::plan::NamedWorkload;
use crate::simulation::World;
use crate::workloads::named::{NamedClient, PREFIX};
use crate::workloads::push_session::PushSession;

pub(crate) mod expiry;
pub(crate) mod healed;

const KEYSPACE: u8 = 201;
const GROUP_NS: u64 = 2_000_000_000;
/// With this, a hash is sent as deltas and stored in pages.
const PADDING_BYTES: usize = 2_000;

/// The names of the elements that are incremented, and of those that are assigned.
const COUNTED: &[&str] = &["n0", "n1"];
const ASSIGNED: &[&str] = &["v0", "v1", "v2", "v3", "v4", "v5", "v6", "v7"];
const MEMBERS: &[&str] = &["m0", "m1", "m2"];

/// Each key, the command that reads it, and its elements.
const KEYS: [(&str, &str, &[&[&str]]); 4] = [
    ("counter", "GET KEY", &[&["n"]]),
    ("hash", "HGETALL KEY", &[COUNTED, ASSIGNED]),
    ("set", "SMEMBERS KEY", &[MEMBERS]),
    ("zset", "ZRANGE KEY 0 -1 WITHSCORES", &[COUNTED]),
];

/// The verb of a step, its weight, its key, its command, and the elements from which it takes `NAME`.
const WRITES: &[(&str, usize, &str, &str, &[&str])] = &[
    ("incrby", 8, "counter", "INCRBY KEY AMOUNT", &["n"]),
    ("del-counter", 2, "counter", "DEL KEY", &[]),
    ("hincrby", 8, "hash", "HINCRBY KEY NAME AMOUNT", COUNTED),
    ("hdel-counted", 2, "hash", "HDEL KEY NAME", COUNTED),
    ("hset", 16, "hash", "HSET KEY NAME VALUE", ASSIGNED),
    ("hdel", 2, "hash", "HDEL KEY NAME", ASSIGNED),
    ("pexpire", 1, "hash", "PEXPIRE KEY 3000000000000", &[]),
    ("del-hash", 1, "hash", "DEL KEY", &[]),
    ("sadd", 8, "set", "SADD KEY NAME", MEMBERS),
    ("srem", 4, "set", "SREM KEY NAME", MEMBERS),
    ("del-set", 1, "set", "DEL KEY", &[]),
    ("zincrby", 6, "zset", "ZINCRBY KEY AMOUNT NAME", COUNTED),
    ("zrem", 2, "zset", "ZREM KEY NAME", COUNTED),
];

pub(crate) struct Client {
    index: u32,
    checked_count: u64,
}

impl NamedClient for Client {
    const WORKLOAD: NamedWorkload = NamedWorkload::MergingTypes;
    const THINK_US: u64 = 60_000;

    fn new(world: &World, index: u32) -> Client {
        let checker = &mut world.keyspaces.borrow_mut().merges;
        checker.loses_unreplicated = may_lose_data(&world.plan);
        checker.purges_early = may_be_full(&world.plan);
        Client { index, checked_count: 0 }
    }

    fn greeting(&self) -> Vec<String> {
        Vec::new()
    }

    fn draw(&self, _: &World, random: &mut Random) -> (&'static str, u64) {
        let group = (simulated::now_ns() / GROUP_NS).saturating_sub(random.below(4) / 3);
        // Two clients keep writing on the minority side of a partition.
        let is_quorum = 2 <= self.index && random.below(5) != 0;
        let verb = if random.below(4) == 0 { random.pick(&KEYS).0 } else { draw_write(random) };
        (verb, 100 * group + 10 * random.below(8) + u64::from(is_quorum))
    }

    async fn act(
        &mut self,
        world: &World,
        session: &mut PushSession,
        (verb, operand): (&str, u64),
    ) -> Option<()> {
        select(world, session).await?;
        let reach = if operand % 10 == 1 { Reach::Quorum } else { Reach::One };
        if let Some(key) = KEYS.iter().position(|(key, ..)| *key == verb) {
            let reply = read(world, session, reach, operand / 100, key).await?;
            self.checked_count += u64::from(!reply.is_error());
            return Some(());
        }
        write(world, session, reach, verb, operand).await.map(drop)
    }

    fn checked_count(&self) -> u64 {
        self.checked_count
    }
}

fn draw_write(random: &mut Random) -> &'static str {
    let weighted = WRITES.iter().flat_map(|(verb, weight, ..)| std::iter::repeat_n(*verb, *weight));
    random.pick::<&str>(&Vec::from_iter(weighted))
}

/// If the node does not know the keyspace, requests its creation and ends the session.
async fn select(world: &World, session: &mut PushSession) -> Option<()> {
    if session.keyspace() == KEYSPACE
        || !session.ask(&format!("SELECT {KEYSPACE}"), 1).await?.is_error()
    {
        return Some(());
    }
    let mut random = Random::new(world.plan.seed, Client::WORKLOAD.name());
    let replicas = world.plan.server_count().min(*random.pick(&[3, 3, 3, 5]));
    let conflicts = random.pick(&["siblings", "lww"]);
    let budget = random.pick(&[64 << 10, 16 << 20]);
    let create = format!(
        "EVENKEEL KEYSPACE CREATE merging NUMBER {KEYSPACE} REPLICATION multi-master SHARDS 1 \
         REPLICAS {replicas} CONFLICTS {conflicts} MEMORY-MAX {budget}"
    );
    session.ask(&create, 1).await;
    None
}

async fn write(
    world: &World,
    session: &mut PushSession,
    reach: Reach,
    verb: &str,
    operand: u64,
) -> Option<Reply> {
    let &(_, _, kind, template, names) = WRITES.iter().find(|write| write.0 == verb)?;
    let key = format!("{PREFIX}{kind}{}", operand / 100);
    let name = names.get((operand / 10 % 10) as usize % names.len().max(1)).copied();
    let (id, amount) = {
        let checker = &mut world.keyspaces.borrow_mut().merges;
        let amount = checker.next_amount(&format!("{key} {}", name.unwrap_or_default()));
        let effect = match verb {
            _ if template.contains("AMOUNT") && amount.is_none() => return Some(Reply::Null),
            _ if template.contains("AMOUNT") => Effect::Add(amount?),
            "hset" | "sadd" => Effect::Assign,
            _ => Effect::Remove,
        };
        let id = checker.begin(reach);
        let all = KEYS.iter().find(|it| it.0 == kind)?.2.concat();
        for changed in all.into_iter().filter(|it| Some(*it) == name || verb.starts_with("del-")) {
            checker.write(id, format!("{key} {changed}"), effect);
        }
        (id, amount.unwrap_or(0))
    };
    let knobs = &world.plan.knobs;
    let has_room = knobs.log_size_max == 0 && 256 << 10 <= knobs.segment_size;
    let width = if has_room { PADDING_BYTES } else { PADDING_BYTES / 20 };
    let command = template
        .replace("NAME", name.unwrap_or_default())
        .replace("AMOUNT", &amount.to_string())
        .replace("VALUE", &format!("{id:.<width$}"));
    send(world, session, (id, reach), &command, &key).await
}

/// Reads the key with this index in `KEYS`, and checks its elements.
async fn read(
    world: &World,
    session: &mut PushSession,
    reach: Reach,
    group: u64,
    index: usize,
) -> Option<Reply> {
    let (kind, command, names) = KEYS[index];
    let key = format!("{PREFIX}{kind}{group}");
    let id = world.keyspaces.borrow_mut().merges.begin(reach);
    let reply = send(world, session, (id, reach), command, &key).await?;
    if reply.is_error() {
        return Some(reply);
    }
    let parsed = parse(&reply).ok_or_else(|| format!("unexpected reply {}", describe(&reply)));
    let checked = parsed.and_then(|found| {
        let checker = &world.keyspaces.borrow().merges;
        names.concat().into_iter().try_for_each(|name| {
            let observed = found.get(name).copied().unwrap_or(Observed::Absent);
            checker.check(id, &format!("{key} {name}"), observed)
        })
    });
    if let Err(claim) = checked {
        fail(world, &key, claim);
    }
    Some(reply)
}

async fn send(
    world: &World,
    session: &mut PushSession,
    (id, reach): (RequestId, Reach),
    command: &str,
    key: &str,
) -> Option<Reply> {
    let level = if reach == Reach::Quorum { "quorum" } else { "one" };
    let reply =
        session.ask(&format!("CONSISTENCY {level}\n{}", command.replace("KEY", key)), 2).await?;
    match reply.error_kind() {
        Some(
            ErrorKind::Rejected
            | ErrorKind::WrongType
            | ErrorKind::Conflict
            | ErrorKind::InvalidPeerReply,
        ) => {
            fail(world, key, format!("unexpected reply {}", describe(&reply)));
        }
        Some(kind) if kind.outcome() != Outcome::NotApplied => (),
        kind => world.keyspaces.borrow_mut().merges.end(id, kind.is_some()),
    }
    Some(reply)
}

fn parse(reply: &Reply) -> Option<BTreeMap<&str, Observed>> {
    fn text(reply: &Reply) -> Option<&str> {
        if let Reply::Bulk(bytes) = reply { str::from_utf8(bytes).ok() } else { None }
    }
    let content = |reply: &Reply| match (reply, text(reply)) {
        (Reply::Double(score), _) => Some(Observed::Sum(*score as i64)),
        (_, Some(text)) if text.ends_with('.') => {
            text.trim_end_matches('.').parse().ok().map(Observed::Value)
        }
        (_, text) => text?.parse().ok().map(Observed::Sum),
    };
    match reply {
        Reply::Null => Some(BTreeMap::new()),
        Reply::Map(fields) => {
            fields.iter().map(|(name, value)| text(name).zip(content(value))).collect()
        }
        Reply::Set(all) | Reply::Array(all) => all
            .iter()
            .map(|element| match element {
                Reply::Array(pair) => text(pair.first()?).zip(content(pair.last()?)),
                member => Some((text(member)?, Observed::Member)),
            })
            .collect(),
        counter => Some([("n", content(counter)?)].into()),
    }
}

fn fail(world: &World, key: &str, claim: String) {
    let place = (KEYSPACE, Some(key.as_bytes()));
    world.fail_keyspace(Client::WORKLOAD.oracle(), claim, place, Vec::new());
}
