//! Sends one step of the workload, and passes its commands and replies to the checker.

use evenkeel_core::placement::catalog::DEFAULT_TTL_MS_MAX;
use evenkeel_wire::error::Outcome;
use evenkeel_wire::reply::Reply;

use super::paxos::{self, is_paxos};
use super::primary_replica::{FIRST_SMALL, SHARED, is_async};
use super::probe::Probe;
use super::session::Session;
use super::{KEY_COUNT_MAX, Shared, fail, losses, multi_master, splits, words};
use crate::checkers::stale_reads::{Key, Sent, StaleReadChecker, WriteId};
use crate::reports::text::describe;
use crate::scenarios::plan::NamedWorkload;
use crate::simulation::World;
use crate::workloads::requests::Command;

/// The padding of a value in a small primary-replica keyspace, whose budget then holds about ten values.
const PADDING_BYTES: usize = 6_000;

pub(super) struct Client {
    pub(super) workload: NamedWorkload,
    pub(super) hits: u64,
    pub(super) misses: u64,
    multi_master: multi_master::client::Client,
}

/// A command that has been sent.
struct Request<'a> {
    verb: &'a str,
    keys: Vec<Key>,
    sent: Sent,
    writes: Vec<WriteId>,
}

impl Client {
    pub(super) fn new(workload: NamedWorkload) -> Client {
        Client {
            workload,
            hits: 0,
            misses: 0,
            multi_master: multi_master::client::Client::default(),
        }
    }

    /// Reads a key through `probe`, and checks the reply.
    pub(super) async fn read_with(&mut self, world: &World, probe: &mut Probe<'_>, key: u32) {
        let steps = format!("GET {key}");
        let requests = begin_all(world, probe.keyspace, &steps);
        let reply = probe.ask(&requests[0].text()).await;
        self.record_all(world, &requests, &[reply], &steps);
    }

    /// Runs a step. Returns the connection unless it has ended.
    pub(super) async fn send(
        &mut self,
        world: &World,
        mut session: Session,
        steps: &str,
    ) -> Option<Session> {
        let parsed = steps.split_once(' ').and_then(|(it, rest)| Some((it.parse().ok()?, rest)));
        let Some((keyspace, pipeline)) = parsed else {
            // An admin command. The checks hold whether or not it takes effect.
            return session.exchange(world, &[words(steps)]).await.map(|_| session);
        };
        if keyspace != session.keyspace()
            && session.exchange(world, &[words(&format!("SELECT {keyspace}"))]).await?
                != [Reply::OK]
        {
            return Some(session);
        }
        if self.workload == NamedWorkload::MultiMaster {
            self.multi_master.send(world, &mut session, keyspace, pipeline).await?;
            return Some(session);
        }
        let transaction = pipeline.strip_prefix("MULTI;");
        let requests = begin_all(world, keyspace, transaction.unwrap_or(pipeline));
        let commands: Vec<_> = requests.iter().map(|request| words(&request.text())).collect();
        let replies = match transaction {
            Some(_) => exchange_transaction(world, &mut session, &commands).await?,
            None => session.exchange(world, &commands).await?,
        };
        self.record_all(world, &requests, &replies, steps);
        Some(session)
    }

    fn record_all(
        &mut self,
        world: &World,
        requests: &[Request<'_>],
        replies: &[Reply],
        steps: &str,
    ) {
        losses::sample(world);
        for (request, reply) in requests.iter().zip(replies) {
            let result = self.record(world, request, reply);
            if let Err((key, claim)) = result {
                let claim = format!("{claim} (`{}` in `{steps}`)", request.verb);
                fail(world, self.workload, claim, key);
            }
        }
    }

    fn record(
        &mut self,
        world: &World,
        request: &Request<'_>,
        reply: &Reply,
    ) -> Result<(), (Key, String)> {
        let Shared { checker, losses, .. } = &mut *world.keyspaces.borrow_mut();
        let miss = |checker: &StaleReadChecker, key: Key| match losses.kept_since(key.1) {
            Some(time) if key.0 == SHARED => checker.miss_since(key, request.sent, time),
            _ if is_paxos(key.0) => checker.miss(key, request.sent),
            _ => Ok(()),
        };
        let of = |key: Key| move |claim| (key, claim);
        let Request { verb, keys, sent, writes } = request;
        let is_applied = match (*verb, reply) {
            (_, Reply::Error(_)) => match reply.error_kind().map(|kind| kind.outcome()) {
                Some(Outcome::NotApplied) => false,
                _ => return Ok(()),
            },
            ("SETNX", Reply::Integer(0)) => false,
            ("SETXX", Reply::Null) if is_paxos(keys[0].0) => {
                checker.miss(keys[0], *sent).map_err(of(keys[0]))?;
                false
            }
            ("SETXX", Reply::Null) => {
                miss(checker, keys[0]).map_err(of(keys[0]))?;
                // The client was told that the key is absent, so no older value may return.
                let delete = checker.begin_write(keys[0], true, *sent);
                checker.acknowledge(delete);
                false
            }
            _ => true,
        };
        let scanned = splits::values_of(verb, reply).map_err(of(keys[0]))?;
        let values = match (*verb, reply) {
            (_, Reply::Error(_)) => &[],
            ("MGET", Reply::Array(values)) if values.len() == keys.len() => &values[..],
            ("GET" | "MGET" | "SCAN" | "GETSET" | "GETDEL", _) => std::slice::from_ref(reply),
            _ => &scanned,
        };
        for (key, value) in keys.iter().zip(values) {
            if *value == Reply::Null {
                self.misses += 1;
                miss(checker, *key).map_err(of(*key))?;
                continue;
            }
            self.hits += 1;
            let id = write_id(value)
                .ok_or_else(|| (*key, format!("unexpected reply {}", describe(value))))?;
            // A read at the start of time cannot be stale, so only the value's origin is checked.
            let sent = if is_async(world, key.0) { Sent { time: 0, ..*sent } } else { *sent };
            checker.read(*key, sent, id).map_err(of(*key))?;
        }
        for (key, id) in keys.iter().zip(writes) {
            match is_applied {
                true => checker.acknowledge(*id),
                false => checker.refuse(*id).map_err(of(*key))?,
            }
        }
        Ok(())
    }
}

impl<'a> Request<'a> {
    fn begin(
        checker: &mut StaleReadChecker,
        keyspace: u8,
        text: &'a str,
        sent: Sent,
    ) -> Request<'a> {
        let mut parts = text.split(' ');
        let verb = parts.next().unwrap_or_default();
        let keys: Vec<Key> = match verb {
            "FLUSHDB" => (0..KEY_COUNT_MAX as u32).map(|key| (keyspace, key)).collect(),
            _ if splits::scan_of(verb).is_some() => {
                (0..paxos::KEY_COUNT as u32).map(|key| (keyspace, key)).collect()
            }
            _ => parts.filter_map(|key| Some((keyspace, key.parse().ok()?))).collect(),
        };
        let is_delete = matches!(verb, "DEL" | "GETDEL" | "FLUSHDB");
        let is_read = matches!(verb, "GET" | "MGET" | "SCAN") || splits::scan_of(verb).is_some();
        let written = keys.iter().filter(|_| !is_read);
        let writes: Vec<WriteId> =
            written.map(|key| checker.begin_write(*key, is_delete, sent)).collect();
        if verb == "PSETEX" && !is_paxos(keyspace) {
            writes.iter().for_each(|id| checker.set_expires(*id));
        }
        Request { verb, keys, sent, writes }
    }

    /// Returns the command as words that are separated by spaces.
    fn text(&self) -> String {
        let names: Vec<String> = self.keys.iter().map(|(_, key)| format!("key:{key}")).collect();
        let value = |index: usize| {
            let padding = match self.keys[index].0 {
                FIRST_SMALL.. => PADDING_BYTES,
                number if is_paxos(number) => splits::PADDING_BYTES,
                _ => 0,
            };
            format!("{}{}", self.writes[index], ".".repeat(padding))
        };
        let pair = |index: usize| format!("{} {}", names[index], value(index));
        match self.verb {
            "FLUSHDB" => "FLUSHDB".to_owned(),
            "SET" | "SETNX" | "GETSET" => format!("{} {}", self.verb, pair(0)),
            "SETXX" => format!("SET {} XX", pair(0)),
            // The checker of durable keyspaces would take an expired key for a lost one.
            "PSETEX" if is_paxos(self.keys[0].0) => {
                format!("SET {} PX {DEFAULT_TTL_MS_MAX}", pair(0))
            }
            "PSETEX" => format!("SET {} PX 100", pair(0)),
            "MSET" => format!("MSET {} {}", pair(0), pair(1)),
            verb => {
                splits::scan_of(verb).map_or(format!("{verb} {}", names.join(" ")), str::to_owned)
            }
        }
    }
}

/// Returns one reply for each command. An error of `EXEC` counts for all of them.
async fn exchange_transaction(
    world: &World,
    session: &mut Session,
    commands: &[Command],
) -> Option<Vec<Reply>> {
    let all = [&[words("MULTI")], commands, &[words("EXEC")]].concat();
    Some(match session.exchange(world, &all).await?.pop()? {
        Reply::Array(replies) => replies,
        error => vec![error; commands.len()],
    })
}

/// Tells the checker that the commands of a pipeline are being sent.
fn begin_all<'a>(world: &World, keyspace: u8, pipeline: &'a str) -> Vec<Request<'a>> {
    losses::sample(world);
    let checker = &mut world.keyspaces.borrow_mut().checker;
    let time = checker.tick();
    let begin = |(position, it)| Request::begin(checker, keyspace, it, Sent { time, position });
    pipeline.split(';').enumerate().map(begin).collect()
}

pub(super) fn write_id(value: &Reply) -> Option<WriteId> {
    let Reply::Bulk(bytes) = value else { return None };
    std::str::from_utf8(bytes).ok()?.trim_end_matches('.').parse().ok()
}
