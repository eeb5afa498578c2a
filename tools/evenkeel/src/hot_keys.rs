//! `evenkeel hot-keys`: lists the keys that the clients of all nodes use most.

use std::time::Duration;

use clap::Args;
use evenkeel_runtime::block_on;
use evenkeel_wire::reply::Reply;
use serde::Serialize;

use crate::connection::ClientArguments;
use crate::connection::replies::{field, integer, list, string};
use crate::failure::Failure;
use crate::listing;
use crate::output::{Output, print_notice, show, write_table};

const TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Debug, Args)]
pub(crate) struct HotKeysArguments {
    /// Name or number of the keyspace. Defaults to all keyspaces.
    #[arg(long, value_name = "NAME")]
    keyspace: Option<String>,
    /// Maximum number of keys, up to 100.
    #[arg(long, default_value_t = 10, value_parser = clap::value_parser!(u8).range(1..=100))]
    count: u8,
    #[command(flatten)]
    client: ClientArguments,
    /// Output format.
    #[arg(long, value_enum, ignore_case = true, default_value_t = Output::Text)]
    output: Output,
}

/// Schema of `--output json`. Fields may be added but never renamed or removed.
#[derive(Debug, Serialize)]
struct Report {
    keys: Vec<HotKey>,
    missing_nodes: Vec<String>,
}

#[derive(Debug, Serialize)]
struct HotKey {
    keyspace: String,
    /// With escape sequences for the bytes that are not printable ASCII.
    key: String,
    reads: i64,
    writes: i64,
}

pub(crate) fn run(arguments: &HotKeysArguments) -> Result<(), Failure> {
    let report = block_on(fetch(arguments))?;
    if !report.missing_nodes.is_empty() {
        let nodes = report.missing_nodes.join(", ");
        print_notice(&format!("warning: no answer from {nodes}, whose clients are not counted"));
    }
    show(arguments.output, &report, &format_text(&report.keys))
}

async fn fetch(arguments: &HotKeysArguments) -> Result<Report, Failure> {
    let mut connection = arguments.client.connect(TIMEOUT).await?;
    let mut words = Vec::from(["EVENKEEL", "HOTKEYS", "COUNT"].map(str::to_owned));
    words.push(arguments.count.to_string());
    if let Some(name) = &arguments.keyspace {
        let keyspaces = listing::fetch(&mut connection).await?;
        words.extend(["KEYSPACE".to_owned(), listing::find(&keyspaces, name)?.name.clone()]);
    }
    let reply = connection.call(&Vec::from_iter(words.iter().map(String::as_bytes))).await?;
    Ok(Report {
        keys: field(&reply, "keys").map(|keys| list(keys, hot_key)).unwrap_or_default(),
        missing_nodes: field(&reply, "missing_nodes")
            .map(|it| list(it, string))
            .unwrap_or_default(),
    })
}

fn hot_key(row: &Reply) -> HotKey {
    HotKey {
        keyspace: field(row, "keyspace").map(string).unwrap_or_default(),
        key: match field(row, "key") {
            Some(Reply::Bulk(key)) => key.escape_ascii().to_string(),
            _ => String::new(),
        },
        reads: field(row, "reads").map_or(0, integer),
        writes: field(row, "writes").map_or(0, integer),
    }
}

fn format_text(keys: &[HotKey]) -> String {
    if keys.is_empty() {
        return "no key that you may list was used in the last minute\n".to_owned();
    }
    let mut table = vec![["reads", "writes", "keyspace", "key"].map(str::to_owned)];
    table.extend(keys.iter().map(|hot| {
        [hot.reads.to_string(), hot.writes.to_string(), hot.keyspace.clone(), hot.key.clone()]
    }));
    let mut text = String::new();
    write_table(&mut text, &table);
    text
}
