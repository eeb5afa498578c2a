//! Asks for each key that the run has used or left behind, through each node, and then deletes it. A lock,
//! a waiter or a queue that is stuck on one key shows here.

use std::collections::BTreeSet;
use std::time::Duration;

use evenkeel_engine::store::TRANSFER_PREFIX;
use evenkeel_model::history;
use evenkeel_node::api::Mode;
use evenkeel_runtime as runtime;
use evenkeel_wire::reply::Reply;

use crate::environment::fault::NodeIndex;
use crate::random::Random;
use crate::reports::text::{describe, word};
use crate::simulation::{World, host_name, world};
use crate::workloads::commands::convert;
use crate::workloads::keyspaces::probe::{self, Probe};
use crate::workloads::keyspaces::transfers;
use crate::workloads::requests::{Command, KEY_COUNT, KeyNames};

const ORACLE: &str = "audit";
/// The time in which a pipeline must be answered, including retries.
const PROMPT: Duration = Duration::from_secs(3);
pub(super) const PIPELINE_LENGTH: usize = 16;
/// In a larger cluster, the keys take turns on the nodes.
const NODE_COUNT_MAX: usize = 7;
/// Every key is read and deleted. This many also get the other kinds of write.
const WRITTEN_COUNT: usize = 12;
/// By then a blocking pop is waiting.
const BLOCKING_PAUSE: Duration = Duration::from_millis(20);

/// A failure, and the key that shows it.
pub(super) type Checked<T = ()> = Result<T, (String, Vec<u8>)>;

#[derive(Clone, Copy)]
struct Keyspace {
    number: u8,
    mode: Mode,
}

pub(super) async fn check(simulation: &World) {
    let node = simulation.hosts[0].node.borrow().upgrade();
    for info in node.map(|node| node.keyspaces()).unwrap_or_default() {
        let keyspace = Keyspace { number: info.number, mode: info.mode };
        let work = move || async move {
            let world = &*world();
            if let Err((claim, key)) = keyspace.audit(world).await {
                world.fail_keyspace(ORACLE, claim, (keyspace.number, Some(&key)), Vec::new());
            }
            true
        };
        // Each request has its own limit.
        probe::run_within(simulation, Duration::from_secs(3_600), work).await;
    }
}

impl Keyspace {
    async fn audit(self, world: &World) -> Checked {
        let node_count = world.hosts.len();
        let mut probes = Vec::from_iter((0..node_count).map(|it| self.probe(world, it)));
        let mut keys = self.used_keys(world);
        // Otherwise any node lists all keys.
        let is_divided = self.mode == Mode::Local || world.plan.knobs.redirect;
        let listers = if is_divided { probes.len() } else { 1 };
        for probe in &mut probes[..listers] {
            let listed = scan(probe, None).await?;
            if let Some(key) = listed.iter().find(|key| key.starts_with(TRANSFER_PREFIX)) {
                return Err((format!("SCAN lists the transfer key {}", word(key)), key.clone()));
            }
            keys.extend(listed);
            // A killed node leaves its transfer key until that expires.
            if transfers::has_keyspace(self.number) {
                keys.extend(scan(probe, Some(&[TRANSFER_PREFIX, b"*"].concat())).await?);
            }
        }
        let mut keys = Vec::from_iter(keys);
        Random::new(world.plan.seed, ORACLE).shuffle(&mut keys);
        for (turn, keys) in keys.chunks(PIPELINE_LENGTH).enumerate() {
            let on_each = |name| Vec::from_iter(keys.iter().map(|key| command(name, key)));
            for node in (turn..).take(probes.len().min(NODE_COUNT_MAX)).map(|it| it % node_count) {
                let types = ask(&mut probes[node], &on_each("TYPE _")).await?;
                if self.mode == Mode::Local || node == turn % probes.len() {
                    let reads = keys.iter().zip(&types).map(|(key, kind)| read_all(key, kind));
                    ask(&mut probes[node], &Vec::from_iter(reads)).await?;
                }
            }
            for node in 0..probes.len() {
                if self.mode == Mode::Local || node == turn % probes.len() {
                    ask(&mut probes[node], &on_each("DEL _")).await?;
                }
            }
        }
        for (turn, pair) in keys.chunks(2).take(WRITTEN_COUNT / 2).enumerate() {
            self.write(world, turn % world.hosts.len(), pair).await?;
        }
        Ok(())
    }

    fn probe(self, world: &World, node: NodeIndex) -> Probe<'_> {
        Probe::new(world, self.number).pinned_to(node)
    }

    fn used_keys(self, world: &World) -> BTreeSet<Vec<u8>> {
        // The log is text, and 0xff is the only byte of a workload's key that text cannot have.
        let restore = |key: Vec<u8>| match key.strip_suffix("\u{fffd}".as_bytes()) {
            Some(start) => [start, b"\xff"].concat(),
            None => key,
        };
        let logged = world.command_log.borrow().keys_in(self.number);
        let mut keys = BTreeSet::from_iter(logged.into_iter().map(restore));
        let names = KeyNames { padding: world.plan.knobs.key_padding };
        for object in world.objects().into_iter().filter(|_| self.number == 0) {
            keys.extend((0..KEY_COUNT).map(|key| names.key(object, key).into_bytes()));
        }
        keys
    }

    /// Sends a write, a blocking pop, a TTL and a transaction, as far as the keyspace has them.
    async fn write(self, world: &World, node: NodeIndex, keys: &[Vec<u8>]) -> Checked {
        let mut probe = self.probe(world, node);
        let next = if self.mode == Mode::Local { node } else { (node + 1) % world.hosts.len() };
        for key in keys {
            if self.mode == Mode::MultiMaster {
                ask(&mut probe, &[command("SET _ audit", key)]).await?;
                continue;
            }
            expire(&mut probe, key).await?;
            let pop = [command("BLPOP _ 2", key)];
            let push = [command("RPUSH _ audit", key)];
            let mut popper = self.probe(world, next);
            let pushed = async {
                runtime::sleep(BLOCKING_PAUSE).await;
                ask(&mut probe, &push).await
            };
            let (popped, pushed) = futures_util::future::join(ask(&mut popper, &pop), pushed).await;
            let pushed = pushed?;
            let popped = popped?;
            if !pushed[0].is_error() && !matches!(popped[0], Reply::Array(_)) {
                let name = word(key);
                let reply = describe(&popped[0]);
                let claim = format!("a blocking pop of {name} returns {reply} despite a push");
                return Err((claim, key.clone()));
            }
        }
        let has_transactions = self.mode != Mode::MultiMaster && !world.plan.knobs.redirect;
        if let ([one, other], true) = (keys, has_transactions) {
            let both = [command("MSETNX _ audit", one), command("_ audit", other)].concat();
            ask(&mut probe, &[both]).await?;
        }
        ask(&mut probe, &Vec::from_iter(keys.iter().map(|key| command("DEL _", key))))
            .await
            .map(drop)
    }
}

async fn expire(probe: &mut Probe<'_>, key: &[u8]) -> Checked {
    ask(probe, &[command("SET _ audit PX 5", key)]).await?;
    for _ in 0..PROMPT.as_millis() / BLOCKING_PAUSE.as_millis() {
        runtime::sleep(BLOCKING_PAUSE).await;
        if ask(probe, &[command("GET _", key)]).await? == [Reply::Null] {
            return Ok(());
        }
    }
    Err((
        format!("{} has a TTL of 5 ms, but still exists after {PROMPT:?}", word(key)),
        key.to_vec(),
    ))
}

pub(super) async fn scan(probe: &mut Probe<'_>, pattern: Option<&[u8]>) -> Checked<Vec<Vec<u8>>> {
    let mut cursor = b"0".to_vec();
    let mut keys = Vec::new();
    loop {
        let mut request = command("SCAN _ COUNT 1000", &cursor);
        request.extend(pattern.into_iter().flat_map(|pattern| command("MATCH _", pattern)));
        let replies = ask(probe, &[request]).await?;
        let Reply::Array(parts) = &replies[0] else { return Ok(keys) };
        let [Reply::Bulk(next), Reply::Array(page)] = &parts[..] else { return Ok(keys) };
        for key in page {
            keys.extend(if let Reply::Bulk(key) = key { Some(key.to_vec()) } else { None });
        }
        cursor = next.to_vec();
        if cursor == b"0" {
            return Ok(keys);
        }
    }
}

/// Returns the replies. The only errors among them refuse new data for lack of capacity.
pub(super) async fn ask(probe: &mut Probe<'_>, commands: &[Command]) -> Checked<Vec<Reply>> {
    let mut replies = Vec::new();
    if runtime::timeout(PROMPT, probe.ask_all(commands, &mut replies)).await.is_ok() {
        return Ok(replies);
    }
    let unanswered = &commands[replies.len()];
    let text = Vec::from_iter(unanswered.iter().map(|it| word(it))).join(" ");
    let error = if probe.last_error.is_empty() { "no reply" } else { &probe.last_error };
    let claim = format!(
        "in the healed cluster, `{text}` through {} fails for {PROMPT:?}: {error}",
        host_name(probe.first_node())
    );
    Err((claim, unanswered.get(1).cloned().unwrap_or_default()))
}

pub(super) fn read_all(key: &[u8], kind: &Reply) -> Command {
    if transfers::is_bitmap(key) {
        return command("BITCOUNT _ 1 -1", key); // It does not fit into a reply.
    }
    history::read_all(key, &convert(kind)).unwrap_or_else(|| command("TYPE _", key))
}

/// Replaces the word `_` by the key.
pub(super) fn command(template: &str, key: &[u8]) -> Command {
    let words = template.split(' ');
    words.map(|word| if word == "_" { key } else { word.as_bytes() }.to_vec()).collect()
}
