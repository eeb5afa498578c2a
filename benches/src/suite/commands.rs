//! The cases `commands-*`: one node's CPU time per operation for each kind of command, on large
//! collections. They share a table with a row for each kind.
//!
//! A server's time in a round is divided among the kinds. That is too short for clock ticks, so CPU
//! time comes from the scheduler's counters, from the first request to the last reply.

use std::borrow::Cow;
use std::iter::zip;

use clap::Parser;

use super::cases::{Baseline, Case, Measure};
use super::client::{Client, REPLY_TIMEOUT};
use super::table::{self, Column, geometric_mean, ratio, rounded};
use super::{Load, Peer, Role, Subject, SuiteArguments, WARM_UP_SHARE, in_turn, start_subjects};
use crate::console::say;
use crate::error::BenchError;
use crate::load::{self, Operation, PaceArguments, Place, Source, Verb, Window};
use crate::report::{Tally, median};
use crate::resp::{self, Outcome};
use crate::workload::Random;
use crate::{clock, cpu};

/// Number of elements in a collection, and of distinct keys.
const ELEMENT_COUNT: u64 = 10_000;
/// Number of elements that one command of the fill adds.
const FILL_BATCH: u64 = 500;
const RATE_LIMIT: &str = "local count = redis.call('INCR', KEYS[1]) \
    if count == 1 then redis.call('EXPIRE', KEYS[1], 60) end return count";

/// The title and the command of each row. A final `#` stands for a random element number.
const KINDS: [(&str, &[&str]); 11] = [
    ("`INCR`", &["INCR", "n:#"]),
    ("`HGET`", &["HGET", "hash", "m:#"]),
    ("`HSET`", &["HSET", "hash", "m:#", "#"]),
    ("`HSET`, small hashes", &["HSET", "h:#", "a", "#", "b", "2", "c", "3"]),
    ("`RPOPLPUSH`", &["RPOPLPUSH", "list", "list"]),
    ("`LRANGE` of 100", &["LRANGE", "list", "500", "599"]),
    ("`SISMEMBER`", &["SISMEMBER", "set", "m:#"]),
    ("`ZINCRBY`", &["ZINCRBY", "zset", "7", "m:#"]),
    ("`ZRANK`", &["ZRANK", "zset", "m:#"]),
    ("`XADD`", &["XADD", "stream", "MAXLEN", "~", "10000", "*", "job", "#"]),
    ("`EVAL` of a rate limit", &["EVAL", RATE_LIMIT, "1", "r:#"]),
];

const SHARED: Case = Case {
    name: "commands-shared",
    title: "One node, kinds of command in memory, pipeline 16",
    target: "node",
    setting: None,
    // The mix only prevents a fill with strings.
    load: "--mix set --connections 10 --pipeline 16",
    measure: Measure::Cpu,
    baseline: Baseline::Redis("redis"),
};
const DEFAULT: Case = Case {
    name: "commands-default",
    title: "One node, kinds of command on disk, pipeline 16",
    baseline: Baseline::Redis("redis-durable"),
    ..SHARED
};

/// The cases, each with the name and the number of its keyspace.
pub(super) const ALL: &[(Case, (&str, u8))] = &[(SHARED, ("shared", 2)), (DEFAULT, ("default", 0))];

/// A server's CPU microseconds per operation, by kind and round.
type Costs = [Vec<f64>; KINDS.len()];

/// Generates one kind of command for a fixed time.
struct Requests<'a> {
    template: &'a [&'a str],
    random: Random,
    place: &'a Place,
    duration_ns: u64,
    /// The server's CPU time and the clock at the first request, when all connections are open.
    start: Option<(Result<cpu::Threads, BenchError>, u64)>,
}

/// Runs a case beside Valkey, or else Redis, and returns its columns.
pub(super) fn run(
    case: &Case,
    (keyspace, database): (&str, u8),
    peers: &[Peer],
    arguments: &SuiteArguments,
) -> Result<Vec<Column>, BenchError> {
    let Load { workload, pace } = Load::parse_from(case.load.split(' '));
    let mut servers = Vec::new();
    for mut subject in start_subjects(case, &workload, &peers[..peers.len().min(1)], arguments)? {
        if subject.role != Role::Baseline {
            subject.target.place.keyspace = database;
        }
        match fill(&subject) {
            Ok(()) => servers.push((subject, Costs::default())),
            Err(error) if subject.role == Role::Older => {
                say(&format!("the older build cannot run this case: {error}"));
            }
            Err(error) => return Err(error),
        }
    }
    let seconds = arguments.seconds / KINDS.len() as f64;
    for (kind, (_, template)) in KINDS.iter().enumerate() {
        for round in 0..arguments.rounds {
            let seed = 2 * u64::from(round);
            for (subject, costs) in in_turn(&mut servers, round) {
                measure(subject, template, &pace, seconds * WARM_UP_SHARE, seed)?;
                costs[kind].push(measure(subject, template, &pace, seconds, seed + 1)?);
            }
        }
    }
    let (_, own) = &servers[0];
    let compare = |role, missing| {
        let other = servers.iter().find(|(subject, _)| subject.role == role);
        let name = other.map_or(missing, |(subject, _)| subject.name.as_str());
        Column::ratios(format!("`{keyspace}` ÷ {name}"), own, other.map(|(_, costs)| costs))
    };
    let mut columns = vec![
        Column::costs(format!("`{keyspace}`, {}", case.measure.unit()), own),
        compare(Role::Baseline, "baseline (not installed)"),
    ];
    columns.extend(arguments.older.is_some().then(|| compare(Role::Older, "Older build")));
    Ok(columns)
}

/// Waits until the keyspace accepts writes, and creates the collections.
fn fill(subject: &Subject) -> Result<(), BenchError> {
    let mut client = Client::open(subject)?;
    for batch in 0..ELEMENT_COUNT / FILL_BATCH {
        let [mut hash, mut list, mut set, mut sorted_set] =
            ["HSET hash", "RPUSH list", "SADD set", "ZADD zset"].map(str::to_owned);
        let mut commands = Vec::new();
        for offset in 0..FILL_BATCH {
            let member = numbered("m:", batch * FILL_BATCH + offset);
            hash += &format!(" {member} 1");
            list += &format!(" {member}");
            set += &format!(" {member}");
            sorted_set += &format!(" {offset} {member}");
            commands.push(format!("XADD stream * job {offset}"));
        }
        commands.extend([hash, list, set, sorted_set]);
        client.execute(&commands)?;
    }
    Ok(())
}

/// Returns the server's CPU microseconds per operation. Fails on an error reply or a missing one.
fn measure(
    subject: &Subject,
    template: &[&str],
    pace: &PaceArguments,
    seconds: f64,
    seed: u64,
) -> Result<f64, BenchError> {
    let place = &subject.target.place;
    let duration_ns = (seconds * 1e9) as u64;
    let end_ns = clock::now_ns() + duration_ns + REPLY_TIMEOUT.as_nanos() as u64;
    let share = load::share(pace, 0, 1, Window { begin_ns: 0, end_ns });
    let mut requests =
        Requests { template, random: Random::new(seed), place, duration_ns, start: None };
    let mut tally = Tally::new();
    load::drive(place, &share, &mut requests, &mut tally)?;
    let failed =
        |reason| BenchError::server(format!("`{}` on {}", template[0], subject.name), reason);
    if 0 < tally.errors || tally.operations == 0 {
        return Err(failed(tally.refusal.as_deref().unwrap_or("no reply")));
    }
    let (before, _) = requests.start.expect("a request was sent");
    let used_ns = cpu::Threads::of(&place.processes)?.ns_since(&before?);
    Ok(used_ns as f64 / 1e3 / tally.operations as f64)
}

fn numbered(prefix: &str, number: u64) -> String {
    format!("{prefix}{number:012}")
}

impl Source for Requests<'_> {
    /// The operation's key is the seed of the command's numbers. Its verb is unused.
    fn next(&mut self, _connection: usize) -> Option<Operation> {
        let now_ns = clock::now_ns();
        let (_, start_ns) = self
            .start
            .get_or_insert_with(|| (cpu::Threads::of(&self.place.processes), clock::now_ns()));
        (now_ns <= *start_ns + self.duration_ns)
            .then(|| Operation { verb: Verb::Set, key: self.random.draw() })
    }

    fn encode(&self, operation: Operation, output: &mut Vec<u8>) {
        let mut random = Random::new(operation.key);
        let words = self.template.iter().map(|&word| match word.strip_suffix('#') {
            Some(prefix) => Cow::Owned(numbered(prefix, random.below(ELEMENT_COUNT))),
            None => Cow::Borrowed(word),
        });
        let words: Vec<_> = words.collect();
        resp::command(&words.iter().map(|word| word.as_bytes()).collect::<Vec<_>>(), output);
    }

    fn answered(&mut self, _connection: usize, _operation: Operation, _outcome: Outcome) {}
}

impl Column {
    fn costs(heading: String, own: &Costs) -> Column {
        let medians = own.iter().map(|rounds| median(rounds.iter().copied()));
        let mean = geometric_mean(medians.clone());
        Column { heading, cells: medians.chain([mean]).map(rounded).collect() }
    }

    fn ratios(heading: String, own: &Costs, other: Option<&Costs>) -> Column {
        let cells =
            (0..KINDS.len()).map(|kind| ratio(&own[kind], other.map(|costs| &*costs[kind])));
        let mean = other.map_or("–".to_owned(), |other| {
            rounded(geometric_mean(zip(own, other).map(|(own_rounds, other_rounds)| {
                median(zip(own_rounds, other_rounds).map(|(own, other)| own / other))
            })))
        });
        Column { heading, cells: cells.chain([mean]).collect() }
    }
}

pub(super) fn table(columns: &[Column]) -> String {
    table::of_columns("Command", &KINDS.map(|(title, _)| title), columns)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_column_ends_with_the_geometric_mean_of_its_medians() {
        let other: Costs = KINDS.map(|_| vec![2.0; 3]);
        let mut own = other.clone();
        own[0] = vec![2.0, 8192.0, 4096.0];
        let text = table(&[
            Column::costs("own".to_owned(), &own),
            Column::ratios("peer".to_owned(), &own, Some(&other)),
            Column::ratios("missing".to_owned(), &own, None),
        ]);
        let lines: Vec<&str> = text.lines().collect();
        assert_eq!(lines[0], "| Command | own | peer | missing |");
        assert_eq!(lines[2], "| `INCR` | 4096 | 2048 (1.00–4096) | – |");
        assert_eq!(lines[13..], ["| Geometric mean | 4.00 | 2.00 | – |"]);
    }
}
