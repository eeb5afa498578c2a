//! The `sequences` workload: a client sets keys of several shards to a new value, in a fixed order. Meanwhile it reads
//! them through another node: in a pipeline of the opposite order, or from a backup.
//!
//! **Invariant.** A reader that finds the new value in one key finds it in all earlier ones.

use std::collections::BTreeSet;
use std::time::Duration;

use evenkeel_runtime as runtime;
use evenkeel_wire::backup;
use evenkeel_wire::reply::Reply;
use futures_util::future::join;

use super::multi_master::may_lose_data;
use super::refills::select_with_shards;
use crate::environment::fault::NodeIndex;
use crate::random::Random;
use crate::scenarios::plan::NamedWorkload;
use crate::simulation::World;
use crate::workloads::named::{NamedClient, PREFIX};
use crate::workloads::push_session::PushSession;

const NAME: &str = "sequences";
const DURABLE: [(u8, &str); 2] = [(213, "paxos"), (214, "raft")];
const CACHE: (u8, &str) = (215, "primary-replica");
const SHARD_COUNT: u16 = 3;
const KEY_COUNT: usize = 8;
const READ_COUNT: usize = 4;

pub(crate) struct Client {
    index: u32,
    /// Part of each key. It changes after an error, because that write may still take effect.
    generation: u64,
    value: u64,
    checked_count: u64,
}

/// For each key in the order of writing, whether a reader has found the new value.
type Seen = Vec<bool>;

impl NamedClient for Client {
    const WORKLOAD: NamedWorkload = NamedWorkload::Sequences;
    const THINK_US: u64 = 100_000;

    fn new(_: &World, index: u32) -> Client {
        Client { index, generation: 0, value: 0, checked_count: 0 }
    }

    fn greeting(&self) -> Vec<String> {
        Vec::new()
    }

    fn draw(&self, _: &World, random: &mut Random) -> (&'static str, u64) {
        (*random.pick(&["store", "store", "cache", "cache", "backup"]), random.below(10_000))
    }

    async fn act(
        &mut self,
        world: &World,
        session: &mut PushSession,
        (verb, operand): (&str, u64),
    ) -> Option<()> {
        let keyspaces = match verb {
            "store" => &DURABLE[..1],
            "cache" => &[CACHE],
            _ => &DURABLE,
        };
        for keyspace in keyspaces {
            select_with_shards(session, NAME, *keyspace, SHARD_COUNT).await?;
        }
        let node = (operand % world.hosts.len() as u64) as NodeIndex;
        let mut reader =
            PushSession::connect(world, node, &[format!("SELECT {}", keyspaces[0].0)]).await?;

        self.value += 1;
        let key = |index| format!("{PREFIX}sequence:{}:{}:{index}", self.index, self.generation);
        let keys = Vec::from_iter((0..KEY_COUNT).map(key));
        let value = self.value.to_string();
        let write = async {
            runtime::sleep(Duration::from_micros(operand)).await;
            write_all(session, keyspaces, &keys, &value).await
        };
        let read = async {
            match verb {
                "backup" => read_backup(&mut reader, &keys, &value).await,
                _ => read_pipelines(&mut reader, &keys, &value).await,
            }
        };
        let (written, reads) = join(write, read).await;
        self.generation += u64::from(written.is_none());
        written?;

        let knobs = &world.plan.knobs;
        let may_lose_keys =
            may_lose_data(&world.plan) || verb == "cache" && world.fault_count() != 0;
        if knobs.promises_one_redis()
            && !knobs.has_workload(NamedWorkload::KeyOrder)
            && !may_lose_keys
        {
            for seen in reads? {
                self.checked_count += 1;
                if !seen.is_sorted_by(|earlier, later| later <= earlier) {
                    Client::fail(
                        world,
                        format!(
                            "a reader of `{verb}` found a later write without an earlier one: {seen:?}"
                        ),
                    );
                }
            }
        }
        Some(())
    }

    fn checked_count(&self) -> u64 {
        self.checked_count
    }
}

/// Sends one pipeline, in which the keyspaces take turns. Returns `None` unless all of it succeeds.
async fn write_all(
    session: &mut PushSession,
    keyspaces: &[(u8, &str)],
    keys: &[String],
    value: &str,
) -> Option<()> {
    let mut lines = Vec::new();
    for (key, (number, _)) in keys.iter().zip(keyspaces.iter().cycle()) {
        lines.extend((1 < keyspaces.len()).then(|| format!("SELECT {number}")));
        lines.push(format!("SET {key} {value}"));
    }
    session.ask_each(&lines.join("\n")).await?.iter().all(|reply| *reply == Reply::OK).then_some(())
}

async fn read_pipelines(
    session: &mut PushSession,
    keys: &[String],
    value: &str,
) -> Option<Vec<Seen>> {
    let lines = Vec::from_iter(keys.iter().rev().map(|key| format!("GET {key}"))).join("\n");
    let mut all = Vec::new();
    for _ in 0..READ_COUNT {
        let replies = session
            .ask_each(&lines)
            .await
            .filter(|replies| !replies.iter().any(Reply::is_error))?;
        all.push(replies.iter().rev().map(|reply| *reply == Reply::bulk(value)).collect());
    }
    Some(all)
}

async fn read_backup(session: &mut PushSession, keys: &[String], value: &str) -> Option<Vec<Seen>> {
    let [first, second] = DURABLE.map(|(_, mode)| format!("{NAME}-{mode}"));
    let begin = format!("EVENKEEL KEYSPACE SNAPSHOT {first} {second} ALL");
    let Reply::Array(snapshots) = session.ask(&begin, 1).await? else { return None };

    let mut written = BTreeSet::new();
    for snapshot in snapshots {
        let Reply::Map(fields) = snapshot else { panic!("a snapshot is a map") };
        let Some((_, Reply::Bulk(token))) = fields.first() else { panic!("its token comes first") };
        let token = token.escape_ascii();
        for index in 0.. {
            let reply = session.ask(&format!("EVENKEEL SNAPSHOT NEXT {token} {index}"), 1).await?;
            let Reply::Bulk(part) = reply.into_result().ok()? else { break };
            let (_, entries) = backup::part(&part).expect("a part is valid");
            written.extend(
                entries.iter().filter(|it| it.value == value.as_bytes()).map(|it| it.key.to_vec()),
            );
        }
        session.ask(&format!("EVENKEEL SNAPSHOT END {token}"), 1).await?;
    }
    Some(vec![keys.iter().map(|key| written.contains(key.as_bytes())).collect()])
}
