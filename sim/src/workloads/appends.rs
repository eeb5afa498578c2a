//! The `appends` workload: all clients append to two strings and a list, with commands, transactions
//! and scripts. See `checkers::appends`.

use evenkeel_runtime::simulated::now_ns;
use evenkeel_wire::reply::Reply;

use super::named::keyspaces::{self, CACHE};
use super::named::{NamedClient, PREFIX};
use super::push_session::PushSession;
use super::requests;
use crate::checkers::history::Outcome;
use crate::checkers::rules::in_sync::replica_without;
use crate::random::Random;
use crate::scenarios::plan::NamedWorkload;
use crate::simulation::World;

const KEY_COUNT: u64 = 3;
/// New keys are used after this time, which keeps the values short.
const GENERATION_NS: u64 = 4_000_000_000;
/// It outlasts every jump of the clocks.
const TTL_S: u64 = 10_000_000;
const VERBS: [&str; 12] = [
    "append",
    "append",
    "append",
    "multi",
    "script",
    "both",
    "renew",
    "read",
    "read",
    "read",
    "read-multi",
    "read-script",
];

pub(crate) struct Client {
    keyspace: u8,
    read_count: u64,
}

impl NamedClient for Client {
    const WORKLOAD: NamedWorkload = NamedWorkload::Appends;
    const THINK_US: u64 = 50_000;

    fn new(world: &World, _: u32) -> Client {
        let uses_cache = world.plan.knobs.has_workload(NamedWorkload::PrimaryReplica);
        Client {
            keyspace: if uses_cache { CACHE } else { keyspaces::durable(world) },
            read_count: 0,
        }
    }

    fn greeting(&self) -> Vec<String> {
        Vec::new()
    }

    fn draw(&self, _: &World, random: &mut Random) -> (&'static str, u64) {
        // The keys of the previous generation show what a fault at its end has done.
        let generation = (now_ns() / GENERATION_NS).saturating_sub(random.below(8) / 7);
        (*random.pick(&VERBS), generation * KEY_COUNT + random.below(KEY_COUNT))
    }

    async fn act(
        &mut self,
        world: &World,
        session: &mut PushSession,
        (verb, key): (&str, u64),
    ) -> Option<()> {
        keyspaces::select(world, session, self.keyspace).await?;
        if let Some(form) = verb.strip_prefix("read") {
            return self.read(world, session, form.trim_start_matches('-'), key).await;
        } else if verb == "renew" {
            return session.ask(&format!("EXPIRE {} {TTL_S}", name(key)), 1).await.map(drop);
        }
        // A transaction in the cache covers one shard.
        let other = if self.keyspace == CACHE { key } else { key ^ 1 };
        let keys = [key].into_iter().chain((verb == "both").then_some(other));
        let writes = Vec::from_iter(
            keys.map(|it| (it, world.appends.borrow_mut().begin(&name(it), now_ns()))),
        );
        let commands = writes.iter().map(|(key, element)| {
            format!("{} {} <{element}>", if is_list(*key) { "RPUSH" } else { "APPEND" }, name(*key))
        });
        let form = if verb == "both" { "multi" } else { verb };
        let reply = session.ask_as(form, &Vec::from_iter(commands).join("\n")).await?;
        for (key, element) in writes {
            match &reply {
                Reply::Integer(_) => {
                    world.appends.borrow_mut().acknowledge(element, now_ns());
                    self.check_replicas(world, key, element);
                }
                Reply::Error(text) if let Ok(Outcome::Refused(_)) = requests::failure(text) => {
                    world.appends.borrow_mut().refuse(element)
                }
                _ => (),
            }
        }
        reply.into_result().ok().map(drop)
    }

    fn checked_count(&self) -> u64 {
        self.read_count
    }
}

impl Client {
    async fn read(
        &mut self,
        world: &World,
        session: &mut PushSession,
        form: &str,
        key: u64,
    ) -> Option<()> {
        let (name, sent_ns) = (name(key), now_ns());
        let command =
            if is_list(key) { format!("LRANGE {name} 0 -1") } else { format!("GET {name}") };
        let mut value = Vec::new();
        add_elements(&session.ask_as(form, &command).await?.into_result().ok()?, &mut value);
        let result = world.appends.borrow_mut().read(
            &name,
            &value,
            (sent_ns, now_ns()),
            self.keyspace == CACHE,
        );
        result.unwrap_or_else(|claim| self.fail_key(world, key, &claim));
        value.last().into_iter().for_each(|element| self.check_replicas(world, key, *element));
        self.read_count += 1;
        Some(())
    }

    /// Fails if a failover at this moment could lose an element that this client has just been told of.
    fn check_replicas(&self, world: &World, key: u64, element: usize) {
        let (name, part) = (name(key), format!("<{element}>"));
        if let Some(replica) =
            replica_without(world, self.keyspace, name.as_bytes(), part.as_bytes())
        {
            self.fail_key(
                world,
                key,
                &format!("has element {element} for a client, but not on the in-sync {replica:?}"),
            );
        }
    }

    fn fail_key(&self, world: &World, key: u64, claim: &str) {
        let (name, oracle) = (name(key), Self::WORKLOAD.oracle());
        world.fail_keyspace(
            oracle,
            format!("{name} {claim}"),
            (self.keyspace, Some(name.as_bytes())),
            Vec::new(),
        );
    }
}

/// The keys lie between the accounts of `bank`, so its splits move them.
fn name(key: u64) -> String {
    format!("{PREFIX}account{}:log{key}", [3, 7, 6][(key % KEY_COUNT) as usize])
}

fn is_list(key: u64) -> bool {
    key % KEY_COUNT == 1
}

fn add_elements(reply: &Reply, elements: &mut Vec<usize>) {
    match reply {
        Reply::Array(parts) => parts.iter().for_each(|part| add_elements(part, elements)),
        Reply::Bulk(text) => {
            let parse = |it: &str| it.trim_start_matches('<').parse().unwrap_or(usize::MAX);
            elements.extend(String::from_utf8_lossy(text).split_terminator('>').map(parse));
        }
        _ => (),
    }
}
