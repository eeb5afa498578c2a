//! `evenkeel cluster`: shows and changes shard leaders and voters through the `EVENKEEL` admin
//! commands.
//!
//! The cluster commits a change immediately and carries it out in the background, so these commands
//! poll until the new voter sets are in effect. Interrupting a command does not cancel the change.

use std::time::{Duration, Instant};

use evenkeel_node::api::servers::split_name;
use evenkeel_node::api::{KEYSPACE_DEFAULT, Mode, slots};
use evenkeel_runtime::{block_on, sleep};
use evenkeel_wire::error::ErrorKind;
use evenkeel_wire::reply::Reply;
use serde::Serialize;

use self::arguments::ClusterCommand;
use crate::arguments::ClusterTarget;
use crate::connection::Connection;
use crate::connection::replies::{field, integer, list, string};
use crate::failure::{Exit, Failure};
use crate::listing::{self, Keyspace, Placement};
use crate::output::{Output, print_notice, write_out, write_table};

/// Longer than the nodes' own timeout of ten seconds.
const REPLY_TIMEOUT: Duration = Duration::from_secs(15);
const POLL_INTERVAL: Duration = Duration::from_millis(200);

pub(crate) mod arguments;
pub(crate) mod members;
mod ready;
pub(crate) mod rebalancer;
mod shrink;
mod upgrade;

/// Schema of `--output json`. Fields may be added but never renamed or removed.
#[derive(Debug, Default, Serialize)]
struct Report {
    /// Whether every shard has a leader and its target voter set.
    settled: bool,
    /// Number of replicas moved. `lower_bound` is the minimum that the change requires.
    votes_moved: i64,
    lower_bound: i64,
    /// Shards that needed a change that was not possible.
    stuck: Vec<i64>,
    /// The shards of `default`.
    shards: Vec<Shard>,
    /// The other Paxos keyspaces and the multi-master keyspaces. Empty for a command that concerns
    /// one shard of `default`.
    keyspaces: Vec<KeyspaceShards>,
    /// The primary-replica shards of which a drained node still has a copy.
    cache_shards_left: usize,
}

#[derive(Debug, Serialize)]
struct KeyspaceShards {
    name: String,
    replication: String,
    shards: Vec<Shard>,
    /// The text has one table for all databases of `listen.redis`.
    #[serde(skip)]
    is_database: bool,
    /// With `range`, the slots of the shards mean nothing.
    partitioner: Option<String>,
}

/// The shards that a command waits for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Scope<'a> {
    Default,
    AllKeyspaces,
    /// Also the primary-replica shards on this node.
    Drained(&'a str),
}

#[derive(Debug, Default, PartialEq, Eq, Serialize)]
pub(crate) struct Shard {
    pub(crate) shard: i64,
    pub(crate) slot_first: i64,
    pub(crate) slot_last: i64,
    pub(crate) leader: Option<String>,
    pub(crate) voters: Vec<String>,
    voters_wanted: Vec<String>,
    learner: Option<String>,
    lag_max: i64,
    settled: bool,
}

pub(crate) fn run(command: &ClusterCommand) -> Result<(), Failure> {
    match command {
        ClusterCommand::Status { target } => {
            let report = block_on(async {
                Report::default().refreshed(&mut open(target).await?, Scope::AllKeyspaces).await
            })?;
            show(target, &report)?;
            report.check_settled()
        }
        ClusterCommand::Nodes { target } => members::nodes(target),
        ClusterCommand::Ready { target } => ready::run(target),
        ClusterCommand::Join { node, target } => members::join(target, node),
        ClusterCommand::Remove { node, target } => members::remove(target, node),
        ClusterCommand::Replace { old, new, target } => members::replace(target, old, new),
        ClusterCommand::Shrink { keep, target } => shrink::run(target, keep),
        ClusterCommand::Rebalancer(command) => rebalancer::run(command),
        ClusterCommand::Upgrade { target } => upgrade::run(target),
        ClusterCommand::TransferLeader { shard, node, target } => {
            let mut args = vec!["TRANSFER".to_owned(), shard.to_string()];
            args.extend(node.clone());
            run_admin_command(target, args)
        }
        ClusterCommand::Move { shard, nodes, target } => {
            let mut args = vec!["MOVE".to_owned(), shard.to_string()];
            args.extend(nodes.iter().cloned());
            run_admin_command(target, args)
        }
        ClusterCommand::Drain { node, target } => {
            let report = block_on(drain(target, node))?;
            show(target, &report)?;
            report.check_settled().and_then(|()| report.check_drained(node))
        }
        ClusterCommand::Balance { without, target } => {
            let mut args = vec!["BALANCE".to_owned()];
            if !without.is_empty() {
                args.push("WITHOUT".to_owned());
                args.extend(without.iter().cloned());
            }
            let mut report = block_on(send_and_wait(target, &args, Scope::AllKeyspaces))?;
            if report.settled && (report.votes_moved != 0 || !report.keyspaces.is_empty()) {
                // `BALANCE` balances leaders only when it has no replicas to move, so send it
                // again.
                let Report { settled, shards, keyspaces, .. } =
                    block_on(send_and_wait(target, &args, Scope::AllKeyspaces))?;
                report = Report { settled, shards, keyspaces, ..report };
            }
            show(target, &report)?;
            report.check_settled()
        }
    }
}

fn run_admin_command(target: &ClusterTarget, args: Vec<String>) -> Result<(), Failure> {
    let report = block_on(send_and_wait(target, &args, Scope::Default))?;
    show(target, &report)?;
    report.check_settled()
}

async fn drain(target: &ClusterTarget, node: &str) -> Result<Report, Failure> {
    send_and_wait(target, &["DRAIN".to_owned(), node.to_owned()], Scope::Drained(node)).await
}

async fn open(target: &ClusterTarget) -> Result<Connection, Failure> {
    target.client.connect(REPLY_TIMEOUT).await
}

#[expect(clippy::disallowed_methods, reason = "a CLI timeout uses real time")]
/// Sends an admin command, then polls until all shards are settled or the timeout expires.
async fn send_and_wait(
    target: &ClusterTarget,
    args: &[String],
    scope: Scope<'_>,
) -> Result<Report, Failure> {
    let deadline = Instant::now() + Duration::from_secs(target.timeout_s);
    let mut connection = open(target).await?;
    let command: Vec<&[u8]> = std::iter::once("EVENKEEL")
        .chain(args.iter().map(|string| &**string))
        .map(str::as_bytes)
        .collect();
    let reply = connection.call(&command).await?;
    let mut report = Report {
        votes_moved: field(&reply, "votes_moved").map_or(0, integer),
        lower_bound: field(&reply, "lower_bound").map_or(0, integer),
        stuck: field(&reply, "stuck").map_or_else(Vec::new, |stuck| list(stuck, integer)),
        ..Report::default()
    };
    let mut previous_count = usize::MAX;
    loop {
        report = report.refreshed(&mut connection, scope).await?;
        let unsettled =
            report.all_shards().filter(|shard| !shard.settled).count() + report.cache_shards_left;
        if unsettled == 0 || deadline <= Instant::now() {
            return Ok(report);
        }
        if unsettled != previous_count {
            let count = report.all_shards().count() + report.cache_shards_left;
            print_notice(&format!("waiting for {unsettled} of {count} shards"));
            previous_count = unsettled;
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// Returns the state of every shard as its leader reports it. If a shard has no leader, the node
/// replies only after its request timeout.
pub(crate) async fn shards(connection: &mut Connection) -> Result<Vec<Shard>, Failure> {
    let reply = connection.call(&[b"EVENKEEL", b"SHARDS"]).await?;
    let shards = list(&reply, shard);
    if shards.is_empty() {
        return Err(Failure::new(Exit::Failed, "cannot parse the reply to EVENKEEL SHARDS")
            .hint("Check that the server is a compatible Evenkeel release."));
    }
    Ok(shards)
}

/// Like `shards`, for any Paxos keyspace.
pub(crate) async fn keyspace_shards(
    connection: &mut Connection,
    keyspace: &Keyspace,
) -> Result<Vec<Shard>, Failure> {
    if keyspace.number == KEYSPACE_DEFAULT {
        return shards(connection).await;
    }
    let command = [&b"EVENKEEL"[..], b"KEYSPACE", b"SHARDS", keyspace.name.as_bytes()];
    Ok(list(&connection.call(&command).await?, shard))
}

/// Returns the shards of every Paxos or multi-master keyspace except `default`.
async fn other_keyspaces(connection: &mut Connection) -> Result<Vec<KeyspaceShards>, Failure> {
    let mut all = Vec::new();
    let keyspaces = listing::fetch(connection).await?;
    for keyspace in keyspaces.into_iter().filter(|it| it.id.is_some()) {
        let shards = if keyspace.uses_consensus() {
            keyspace_shards(connection, &keyspace).await
        } else if keyspace.is(Mode::MultiMaster) {
            listing::placement(connection, &keyspace.name).await.map(multi_master_shards)
        } else {
            continue;
        };
        let is_database = keyspace.is_database() && keyspace.uses_consensus();
        let Keyspace { name, replication, partitioner, .. } = keyspace;
        match shards {
            Ok(shards) => {
                all.push(KeyspaceShards { name, replication, shards, is_database, partitioner })
            }
            Err(failure) if failure.kind == Some(ErrorKind::Rejected) => (), // It was just dropped.
            Err(failure) => return Err(failure),
        }
    }
    Ok(all)
}

/// Returns the number of primary-replica shards that should leave a node and still have a copy on it.
async fn count_cache_shards(connection: &mut Connection, node: &str) -> Result<usize, Failure> {
    let is_held = |it: &&Placement| {
        it.leader.iter().chain(&it.in_sync).any(|name| is_part_of(name, node))
            && !it.replicas.iter().any(|name| is_part_of(name, node))
    };
    let keyspaces = listing::fetch(connection).await?;
    let mut count = 0;
    for keyspace in keyspaces.iter().filter(|it| it.is(Mode::PrimaryReplica)) {
        match listing::placement(connection, &keyspace.name).await {
            Ok(shards) => count += shards.iter().filter(is_held).count(),
            Err(failure) if failure.kind == Some(ErrorKind::Rejected) => (), // It was just dropped.
            Err(failure) => return Err(failure),
        }
    }
    Ok(count)
}

/// Returns whether `member` is the node `name`, or a member of that server.
pub(crate) fn is_part_of(member: &str, name: &str) -> bool {
    member == name || split_name(member).0 == name
}

/// Describes multi-master shards in the terms of Paxos shards: the voters are the nodes that hold
/// the data.
fn multi_master_shards(placement: Vec<Placement>) -> Vec<Shard> {
    let count = placement.len();
    let slots_of = |shard: usize| slots::SlotLayout::equal(count).slots_of(shard as u16);
    let shard = |(number, nodes): (usize, Placement)| Shard {
        shard: number as i64,
        slot_first: slots_of(number).start.into(),
        slot_last: i64::from(slots_of(number).end) - 1,
        settled: !nodes.is_moving(),
        voters: nodes.in_sync,
        voters_wanted: nodes.replicas,
        ..Shard::default()
    };
    placement.into_iter().enumerate().map(shard).collect()
}

fn shard(reply: &Reply) -> Shard {
    let number = |name| field(reply, name).map_or(0, integer);
    let args = |name| field(reply, name).map_or_else(Vec::new, |args| list(args, string));
    let optional = |name| field(reply, name).map(string).filter(|string| !string.is_empty());
    Shard {
        shard: number("shard"),
        slot_first: number("slot_first"),
        slot_last: number("slot_last"),
        leader: optional("leader"),
        voters: args("voters"),
        voters_wanted: args("voters_wanted"),
        learner: optional("learner"),
        lag_max: number("lag_max"),
        settled: number("settled") == 1,
    }
}

impl Report {
    /// Replaces the shards with their current state.
    async fn refreshed(
        mut self,
        connection: &mut Connection,
        scope: Scope<'_>,
    ) -> Result<Report, Failure> {
        self.shards = shards(connection).await?;
        if let Scope::Drained(node) = scope {
            self.cache_shards_left = count_cache_shards(connection, node).await?;
        }
        if scope != Scope::Default {
            self.keyspaces = other_keyspaces(connection).await?;
        }
        Ok(self.with_settled())
    }

    fn with_settled(self) -> Report {
        let settled = self.all_shards().all(|shard| shard.settled) && self.cache_shards_left == 0;
        Report { settled, ..self }
    }

    fn all_shards(&self) -> impl Iterator<Item = &Shard> {
        self.shards.iter().chain(self.keyspaces.iter().flat_map(|keyspace| &keyspace.shards))
    }

    /// Fails if a shard is stuck or not settled, so that scripts can rely on the exit code.
    fn check_settled(&self) -> Result<(), Failure> {
        if !self.stuck.is_empty() {
            let message = format!(
                "{} shards could not be moved: every other reachable node is already a voter",
                self.stuck.len()
            );
            return Err(
                Failure::new(Exit::Failed, message).hint("Add a node, or restart a stopped one.")
            );
        }
        let unsettled = self.all_shards().filter(|shard| !shard.settled).count();
        let message = match (unsettled, self.cache_shards_left) {
            (0, 0) => return Ok(()),
            (0, left) => {
                let message = format!("the node still holds {left} cache shards");
                return Err(Failure::new(Exit::Unavailable, message)
                    .hint("They move in the background; run the command again to wait for them."));
            }
            _ => format!("{unsettled} of {} shards are not settled", self.all_shards().count()),
        };
        Err(Failure::new(Exit::Unavailable, message)
            .hint("Changes continue in the background; check with `evenkeel cluster status`."))
    }

    /// Fails if `node` is still a voter. A drained node is usually shut down next, and a concurrent
    /// command may have assigned replicas to it again.
    fn check_drained(&self, node: &str) -> Result<(), Failure> {
        let is_voter = |shard: &&Shard| shard.voters.iter().any(|voter| is_part_of(voter, node));
        let Some(Shard { shard, .. }) = self.all_shards().find(is_voter) else { return Ok(()) };
        Err(Failure::new(Exit::Failed, format!("`{node}` is a voter of shard {shard} again"))
            .hint("Another command is moving replicas; drain the node again when it is done."))
    }
}

fn show(target: &ClusterTarget, report: &Report) -> Result<(), Failure> {
    let text = match target.output {
        Output::Text => format_text(report),
        Output::Json => {
            let text = serde_json::to_string_pretty(report).expect("the report serializes to JSON");
            format!("{text}\n")
        }
    };
    write_out(text.as_bytes())
}

fn format_text(report: &Report) -> String {
    let mut text = String::new();
    if report.votes_moved != 0 {
        text =
            format!("{} replicas moved (minimum: {})\n\n", report.votes_moved, report.lower_bound);
    }
    write_shards(&mut text, report.shards.iter().map(numbered), slot_range);
    let (databases, others): (Vec<_>, Vec<_>) =
        report.keyspaces.iter().partition(|keyspace| keyspace.is_database);
    for KeyspaceShards { name, replication, shards, partitioner, .. } in others {
        text.push_str(&format!("\nkeyspace {name}\n"));
        if replication == Mode::MultiMaster.name() {
            write_multi_master_shards(&mut text, shards);
        } else if partitioner.as_deref() == Some("range") {
            write_shards(&mut text, shards.iter().map(numbered), |_| "none".to_owned());
            text.push_str(&format!("`evenkeel keyspace show {name}` lists its key ranges.\n"));
        } else {
            write_shards(&mut text, shards.iter().map(numbered), slot_range);
        }
    }
    if !databases.is_empty() {
        text.push_str("\nRedis databases\n");
        let rows = databases.iter().flat_map(|KeyspaceShards { name, shards, .. }| {
            shards.iter().map(move |shard| (format!("{name}/{}", shard.shard), shard))
        });
        write_shards(&mut text, rows, |it| {
            match it.slot_last - it.slot_first + 1 == i64::from(slots::SLOT_COUNT) {
                true => "all".to_owned(),
                false => slot_range(it),
            }
        });
    }
    text
}

fn slot_range(shard: &Shard) -> String {
    format!("{}-{}", shard.slot_first, shard.slot_last)
}

fn numbered(shard: &Shard) -> (String, &Shard) {
    (shard.shard.to_string(), shard)
}

fn write_multi_master_shards(text: &mut String, shards: &[Shard]) {
    let mut table = vec![["shard", "slots", "replicas", "pending"].map(str::to_owned)];
    table.extend(shards.iter().map(|shard| {
        [shard.shard.to_string(), slot_range(shard), shard.voters.join(", "), pending_change(shard)]
    }));
    write_table(text, &table);
}

fn write_shards<'a>(
    text: &mut String,
    shards: impl Iterator<Item = (String, &'a Shard)>,
    slots: fn(&Shard) -> String,
) {
    let mut table =
        vec![["shard", "slots", "leader", "voters", "lag", "pending"].map(str::to_owned)];
    for (label, shard) in shards {
        table.push([
            label,
            slots(shard),
            shard.leader.clone().unwrap_or_else(|| "none".to_owned()),
            shard.voters.join(", "),
            shard.lag_max.to_string(),
            pending_change(shard),
        ]);
    }
    write_table(text, &table);
}

fn pending_change(shard: &Shard) -> String {
    match (&shard.learner, shard.settled) {
        (Some(learner), _) => format!("{learner} is catching up"),
        (None, false) => format!("moving to {}", shard.voters_wanted.join(", ")),
        (None, true) => String::new(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shard_reply(shard: i64, is_settled: bool) -> Reply {
        let names = |names: &[&str]| Reply::Array(names.iter().map(Reply::bulk).collect());
        let wanted = if is_settled { ["a", "b"] } else { ["a", "c"] };
        Reply::Map(vec![
            (Reply::text("shard"), Reply::Integer(shard)),
            (Reply::text("slot_last"), Reply::Integer(9)),
            (Reply::text("leader"), Reply::bulk("a")),
            (Reply::text("voters"), names(&["a", "b"])),
            (Reply::text("voters_wanted"), names(&wanted)),
            (Reply::text("learner"), Reply::Null),
            (Reply::text("settled"), Reply::Integer(i64::from(is_settled))),
        ])
    }

    #[test]
    fn a_shard_is_parsed_from_a_map_or_a_resp2_array() {
        let Reply::Map(rows) = shard_reply(3, true) else { panic!("expected a map") };
        let flat = rows.iter().flat_map(|(name, value)| [name.clone(), value.clone()]).collect();
        let read = shard(&Reply::Array(flat));
        assert_eq!(read, shard(&shard_reply(3, true)));
        assert_eq!((read.shard, read.slot_last, read.leader.as_deref()), (3, 9, Some("a")));
        assert_eq!((read.voters, read.learner), (vec!["a".to_owned(), "b".to_owned()], None));
    }

    #[test]
    fn the_exit_code_reflects_shard_health() {
        let report = |is_settled| {
            let shards = vec![shard(&shard_reply(0, true)), shard(&shard_reply(1, is_settled))];
            Report { shards, ..Report::default() }.with_settled()
        };
        assert!(report(true).check_settled().is_ok());
        let failure = report(false).check_settled().unwrap_err();
        assert_eq!(failure.exit, Exit::Unavailable);
        assert!(failure.to_string().starts_with("1 of 2 shards are not settled"));
        let stuck = Report { stuck: vec![1], ..report(true) };
        assert_eq!(stuck.check_settled().unwrap_err().exit, Exit::Failed);
        let moving = KeyspaceShards {
            is_database: false,
            partitioner: None,
            name: "orders".to_owned(),
            replication: "paxos".to_owned(),
            shards: report(false).shards,
        };
        let other = Report { keyspaces: vec![moving], ..report(true) }.with_settled();
        assert!(!other.settled);
        assert!(other.check_settled().unwrap_err().to_string().starts_with("1 of 4 shards"));
        assert!(report(true).check_drained("c").is_ok());
        assert_eq!(report(true).check_drained("b").unwrap_err().exit, Exit::Failed);
    }
}
