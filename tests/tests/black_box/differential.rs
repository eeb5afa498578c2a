//! Sends the same generated commands to Evenkeel and to Redis or Valkey, and checks the replies of
//! each against the reference model. See docs/internals/command-checking.md.
//!
//! `EVENKEEL_MODEL_SEED` and `EVENKEEL_MODEL_SEQUENCES` select another or a longer run.

use std::process::{Command as Program, Stdio};
use std::time::{SystemTime, UNIX_EPOCH};

use evenkeel_model::{
    self as model, Checker, Command, Difference, Generator, GeneratorOptions, Interval, Server,
    Time, scan, text,
};

use crate::binary::{Process, TempDir};
use crate::cluster::{Cluster, free_ports, wait_until};
use crate::programs::redis_server;
use crate::resp::{Reply, Resp};

mod command_table;
mod key_positions;
mod transcripts;

const SEED: u64 = 1;
/// Number of command sequences for each keyspace.
const SEQUENCE_COUNT: u64 = 1_500;
/// Number of earlier commands in a failure message.
const CONTEXT_COUNT: usize = 40;
/// Servers and the test truncate their clocks to milliseconds at different moments.
const ROUNDING_MS: i64 = 2;

/// Commands that visit every shard are slow with the default number of shards.
const ARGUMENTS: &[&str] = &[
    "--set=keyspaces.default.ordered=true",
    "--set=keyspaces.cache.ordered=true",
    "--set=cluster.shards=16",
    "--set=listen.redis=null",
];

/// A running Redis or Valkey.
struct Reference {
    program: &'static str,
    version: [u32; 2],
    port: u16,
    _process: Process,
}

/// Starts those of `redis-server` and `valkey-server` that are on the `PATH`.
fn start_references(temp: &TempDir) -> Vec<Reference> {
    let start = |program| {
        let (_, version) = redis_server(program)?;
        let port = free_ports(1);
        let mut command = Program::new(program);
        command.args(["--bind", "127.0.0.1", "--port", &port.to_string(), "--save", ""]);
        command.args(["--hz", "100"]); // Blocked commands time out only on a tick.
        let process = Process::spawn(command.current_dir(&temp.path).stdin(Stdio::null()));
        wait_until("the reference server accepts clients", || Resp::connect(port).is_ok());
        Some(Reference { program, version, port, _process: process })
    };
    ["redis-server", "valkey-server"].into_iter().filter_map(start).collect()
}

/// A connection to one server, with its model.
struct Target {
    name: String,
    resp: Resp,
    checker: Checker,
    history: Vec<String>,
    has_field_ttls: bool,
    has_valkey_9: bool,
    /// The reply to the last `DUMP`, unless it was null.
    last_dump: Option<Vec<u8>>,
}

impl Target {
    fn connect(name: &str, server: Server, port: u16, database: u8) -> Target {
        let mut resp = Resp::connect(port).unwrap();
        for command in ["FLUSHALL", &format!("SELECT {database}")] {
            assert_eq!(resp.ask(command), Reply::Simple("OK".to_owned()));
        }
        let name = format!("{name}, database {database}");
        let has_field_ttls =
            server == Server::Evenkeel || matches!(resp.ask("HTTL k FIELDS 1 f"), Reply::Array(_));
        let has_valkey_9 = server == Server::Evenkeel
            || ["DELIFEQ k v", "MSETEX 1 k v XX"]
                .iter()
                .all(|it| resp.ask(it) == Reply::Integer(0));
        let checker = Checker::new(server, b"");
        let history = Vec::new();
        Target { name, resp, checker, history, has_field_ttls, has_valkey_9, last_dump: None }
    }

    /// Sends a pipeline, checks its replies and returns the last one.
    fn send(&mut self, commands: &[Command]) -> Option<model::Reply> {
        let mut sent = commands.to_vec();
        if let Some(payload) = &self.last_dump {
            let words = sent.iter_mut().flatten().filter(|word| *word == model::LAST_DUMP);
            words.for_each(|word| word.clone_from(payload));
        }
        let earliest_ms = now_ms() - ROUNDING_MS;
        let replies = self.resp.pipeline(&sent).unwrap();
        let mut replies: Vec<model::Reply> = replies.into_iter().map(convert).collect();
        if let ([command], [reply]) = (commands, &mut replies[..]) {
            while let Some(next) = scan::next_call(command, reply) {
                *reply = scan::join(reply, convert(self.resp.pipeline(&[next]).unwrap().remove(0)));
            }
        }
        let now = Interval { earliest_ms, latest_ms: now_ms() + ROUNDING_MS };
        for (command, reply) in commands.iter().zip(&replies) {
            if let Err(mismatch) = self.checker.check(command, reply, Time { now, skew_ms: 0 }) {
                let earlier = &self.history[self.history.len().saturating_sub(CONTEXT_COUNT)..];
                panic!("{}: {mismatch}, after:\n{}", self.name, earlier.join("\n"));
            }
            if is_dump(command) {
                self.last_dump =
                    if let model::Reply::Bulk(bytes) = reply { Some(bytes.clone()) } else { None };
            }
            self.history.push(format!("{} -> {reply}", text::print_command(command)));
        }
        replies.pop()
    }
}

fn is_dump(command: &Command) -> bool {
    command[0].eq_ignore_ascii_case(b"DUMP")
}

/// Every server that has field TTLs also has `NOVALUES`.
fn needs_field_ttls(word: &[u8]) -> bool {
    word.eq_ignore_ascii_case(b"FIELDS") || word.eq_ignore_ascii_case(b"NOVALUES")
}

fn needs_valkey_9(word: &[u8]) -> bool {
    let names = ["DELIFEQ", "HGETDEL", "HGETEX", "HSETEX", "IFEQ", "MSETEX"];
    names.iter().any(|name| word.eq_ignore_ascii_case(name.as_bytes()))
}

fn convert(reply: Reply) -> model::Reply {
    match reply {
        Reply::Simple(text) => model::Reply::Simple(text),
        Reply::Error(text) => model::Reply::Error(text),
        Reply::Integer(number) => model::Reply::Integer(number),
        Reply::Bulk(bytes) => model::Reply::Bulk(bytes),
        Reply::Null => model::Reply::Null,
        Reply::Array(replies) => model::Reply::Array(replies.into_iter().map(convert).collect()),
    }
}

fn now_ms() -> i64 {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_millis() as i64
}

fn setting(name: &str, default: u64) -> u64 {
    std::env::var(name).map_or(default, |text| text.parse().expect("the variable is a number"))
}

/// Returns a connection to Evenkeel, followed by one to each reference server.
fn connect_all(cluster: &Cluster, references: &[Reference], database: u8) -> Vec<Target> {
    let evenkeel = Target::connect("evenkeel", Server::Evenkeel, cluster.port, database);
    let others = references.iter();
    let others = others.map(|it| Target::connect(it.program, Server::Redis, it.port, database));
    [evenkeel].into_iter().chain(others).collect()
}

/// Without a reference server, this still checks Evenkeel against the model.
#[test]
#[ignore = "ci"]
fn evenkeel_and_redis_reply_as_the_model_does() {
    let seed = setting("EVENKEEL_MODEL_SEED", SEED);
    let count = setting("EVENKEEL_MODEL_SEQUENCES", SEQUENCE_COUNT);
    println!(
        "replay: EVENKEEL_MODEL_SEED={seed} EVENKEEL_MODEL_SEQUENCES={count} \
         cargo test -p evenkeel-tests --test black_box -- --include-ignored differential::"
    );
    let data = TempDir::new();
    let temp = TempDir::new();
    let cluster = Cluster::start_with(&data.path, 3, ARGUMENTS);
    let references = start_references(&temp);
    for definition in ["3 REPLICATION paxos", "4 REPLICATION primary-replica"] {
        let command = format!(
            "EVENKEEL KEYSPACE CREATE single-{} NUMBER {definition} SHARDS 1",
            &definition[..1]
        );
        let reply = Resp::connect(cluster.port).unwrap().ask(&command);
        assert!(!matches!(reply, Reply::Error(_)), "{reply:?}");
    }
    // In thirds of `count`.
    for (database, share) in [(0, 2), (1, 2), (2, 2), (3, 1), (4, 1)] {
        let mut targets = connect_all(&cluster, &references, database);
        let prefix = String::new();
        let options =
            GeneratorOptions { prefix, tag_count: 4, keys_per_tag: 3, key_padding: 0, database };
        let mut generator = Generator::new(seed ^ u64::from(database) << 32, options);
        generator.enable_collections();
        generator.enable_streams();
        generator.enable_all_extras();
        generator.enable_valkey_9();
        if !matches!(database, 0 | 2) {
            generator.assume_one_shard();
        }
        for number in 0..count * share / 3 {
            let mut commands = generator.draw();
            // Only the first two have an ordered index.
            commands.retain(|it| database < 2 || !it[0].eq_ignore_ascii_case(b"KEYRANGE"));
            let is_for_all = !commands.iter().flatten().any(|word| needs_field_ttls(word));
            let is_for_older = !commands.iter().flatten().any(|word| needs_valkey_9(word));
            let is_capable = |it: &&mut Target| {
                (is_for_all || it.has_field_ttls) && (is_for_older || it.has_valkey_9)
            };
            // Every other sequence is one pipeline, except that `RESTORE` waits for its payload.
            let length = if number % 2 == 0 { commands.len().max(1) } else { 1 };
            for pipeline in commands.chunks(length).flat_map(|it| it.split_inclusive(is_dump)) {
                let capable = targets.iter_mut().filter(is_capable);
                capable.for_each(|target| drop(target.send(pipeline)));
            }
        }
        for Target { name, checker, history, .. } in targets {
            println!("{name}: {} replies checked", checker.checked_count());
            assert_eq!(checker.checked_count(), history.len() as u64, "{name}: unchecked replies");
        }
    }
}

/// Keeps the list of differences from outliving them.
#[test]
#[ignore = "ci"]
fn every_intended_difference_exists() {
    let data = TempDir::new();
    let temp = TempDir::new();
    let cluster = Cluster::start_with(&data.path, 1, ARGUMENTS);
    let references = start_references(&temp);
    for difference in Difference::ALL {
        let commands = text::parse(difference.example()).unwrap();
        let last_reply = |mut target: Target| {
            commands.chunks(1).filter_map(|command| target.send(command)).last().unwrap()
        };
        let replies: Vec<_> =
            connect_all(&cluster, &references, 0).into_iter().map(last_reply).collect();
        assert!(!replies[1..].contains(&replies[0]), "{difference:?}: {replies:?}");
    }
}
