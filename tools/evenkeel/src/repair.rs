//! `evenkeel repair`: runs anti-entropy for each shard of the multi-master keyspaces.

use std::time::Duration;

use clap::Args;
use evenkeel_node::api::Mode;
use evenkeel_runtime::block_on;
use serde::Serialize;

use crate::connection::replies::{field, integer};
use crate::connection::{ClientArguments, Connection};
use crate::failure::{Exit, Failure};
use crate::flag_values::{TIMEOUT_S_MAX, duration};
use crate::input::SECONDS;
use crate::listing::{self, Keyspace};
use crate::output::{Output, print_notice, show, write_table};

#[derive(Debug, Args)]
pub(crate) struct RepairArguments {
    /// Name or number of the keyspace. Defaults to all multi-master keyspaces.
    #[arg(long, value_name = "NAME")]
    keyspace: Option<String>,
    #[command(flatten)]
    client: ClientArguments,
    /// How long to wait for the repair of one shard, in seconds.
    #[arg(long, default_value_t = 600, value_parser = duration(SECONDS, TIMEOUT_S_MAX), value_name = "SECONDS")]
    timeout_s: u64,
    /// Output format.
    #[arg(long, value_enum, ignore_case = true, default_value_t = Output::Text)]
    output: Output,
}

/// One element of the list that `--output json` prints. Fields may be added but never renamed or
/// removed.
#[derive(Debug, Default, Serialize)]
struct ShardReport {
    keyspace: String,
    shard: u16,
    /// Number of keys that were copied from one replica to another.
    keys_repaired: i64,
    /// Size of the messages between the replicas.
    bytes: i64,
    /// Why the repair is incomplete.
    error: Option<String>,
}

pub(crate) fn run(arguments: &RepairArguments) -> Result<(), Failure> {
    let reports = block_on(repair(arguments))?;
    show(arguments.output, &reports, &format_text(&reports))?;
    let failed: Vec<&String> = reports.iter().filter_map(|it| it.error.as_ref()).collect();
    let Some(first) = failed.first() else { return Ok(()) };
    let message = format!("{} of {} shards were not fully repaired", failed.len(), reports.len());
    Err(Failure::new(Exit::Unavailable, format!("{message}; first error: {first}"))
        .hint("Check `evenkeel status`, then run the repair again."))
}

async fn repair(arguments: &RepairArguments) -> Result<Vec<ShardReport>, Failure> {
    let timeout = Duration::from_secs(arguments.timeout_s);
    let mut connection = arguments.client.connect(timeout).await?;
    let keyspaces = select(listing::fetch(&mut connection).await?, arguments.keyspace.as_deref())?;
    let mut reports = Vec::new();
    for Keyspace { name, shards, .. } in &keyspaces {
        for shard in 0..*shards {
            let report = repair_shard(&mut connection, name, shard).await?;
            let result =
                report.error.clone().unwrap_or(format!("{} keys repaired", report.keys_repaired));
            print_notice(&format!("`{name}`, shard {shard} ({} of {shards}): {result}", shard + 1));
            reports.push(report);
        }
    }
    Ok(reports)
}

/// Fails only if the connection does. An error reply goes into the report, so that the other shards
/// are still repaired.
async fn repair_shard(
    connection: &mut Connection,
    name: &str,
    shard: u16,
) -> Result<ShardReport, Failure> {
    let mut report = ShardReport { keyspace: name.to_owned(), shard, ..ShardReport::default() };
    let number = shard.to_string();
    match connection.call(&["EVENKEEL", "REPAIR", name, &number].map(str::as_bytes)).await {
        Ok(reply) => {
            let number = |name| field(&reply, name).map_or(0, integer);
            report.keys_repaired = number("keys_sent") + number("keys_received");
            report.bytes = number("bytes");
        }
        Err(failure) if failure.kind.is_some() => report.error = Some(failure.to_string()),
        Err(failure) => return Err(failure),
    }
    Ok(report)
}

/// Returns the keyspace `wanted`, or all multi-master keyspaces.
fn select(mut keyspaces: Vec<Keyspace>, wanted: Option<&str>) -> Result<Vec<Keyspace>, Failure> {
    let Some(wanted) = wanted else {
        keyspaces.retain(|keyspace| keyspace.is(Mode::MultiMaster));
        return Ok(keyspaces);
    };
    let keyspace = listing::find(&keyspaces, wanted)?;
    if !keyspace.is(Mode::MultiMaster) {
        let Keyspace { name, replication, .. } = keyspace;
        let message = format!("the keyspace `{name}` is {replication}, not multi-master");
        return Err(Failure::new(Exit::Usage, message)
            .hint("To find and repair corrupt data on disk, run `evenkeel scrub`."));
    }
    Ok(vec![keyspace.clone()])
}

fn format_text(reports: &[ShardReport]) -> String {
    if reports.is_empty() {
        return "the cluster has no multi-master keyspace\n".to_owned();
    }
    let titles = ["keyspace", "shards repaired", "keys repaired", "bytes exchanged"];
    let mut table = vec![titles.map(str::to_owned)];
    table.extend(reports.chunk_by(|left, right| left.keyspace == right.keyspace).map(|shards| {
        let complete = shards.iter().filter(|shard| shard.error.is_none()).count();
        [
            shards[0].keyspace.clone(),
            format!("{complete} of {}", shards.len()),
            shards.iter().map(|shard| shard.keys_repaired).sum::<i64>().to_string(),
            shards.iter().map(|shard| shard.bytes).sum::<i64>().to_string(),
        ]
    }));
    let mut text = String::new();
    write_table(&mut text, &table);
    text
}
