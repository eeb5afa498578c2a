//! Lists the ranges of a keyspace, and waits for a split.

use std::time::Duration;

use evenkeel_runtime::sleep;
use evenkeel_wire::reply::Reply;
use serde::Serialize;

use crate::connection::Connection;
use crate::connection::replies::{field, list};
use crate::failure::{Exit, Failure};
use crate::listing::{Placement, optional_number};
use crate::output::write_table;
use crate::progress::{Progress, mib};

const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// A range in `--output json`. Fields may be added but never renamed or removed.
#[derive(Debug, Serialize)]
pub(super) struct KeyRange {
    shard: u64,
    /// Bytes other than printable ASCII are escaped.
    start: String,
    filling: bool,
    keys: Option<u64>,
    bytes: Option<u64>,
}

pub(super) async fn fetch(
    connection: &mut Connection,
    name: &str,
) -> Result<Vec<KeyRange>, Failure> {
    let reply = connection.call(&[b"EVENKEEL", b"KEYSPACE", b"RANGES", name.as_bytes()]).await?;
    Ok(list(&reply, |range| KeyRange {
        shard: optional_number(range, "shard").unwrap_or(0),
        start: match field(range, "start") {
            Some(Reply::Bulk(key)) => key.escape_ascii().to_string(),
            _ => String::new(),
        },
        filling: optional_number(range, "filling") == Some(1),
        keys: optional_number(range, "keys"),
        bytes: optional_number(range, "bytes"),
    }))
}

/// Splits a range, and waits until its keys have moved or none has for `timeout_s`.
pub(super) async fn split(
    connection: &mut Connection,
    name: &str,
    key: &[u8],
    timeout_s: u64,
) -> Result<(), Failure> {
    connection.call(&[b"EVENKEEL", b"KEYSPACE", b"SPLIT", name.as_bytes(), key]).await?;
    let start = key.escape_ascii().to_string();
    let mut progress = Progress::new();
    let mut last = (0, 0.0);
    while let Some(range) =
        fetch(connection, name).await?.iter().find(|it| it.filling && it.start == start)
    {
        if let Some(keys) = range.keys.filter(|keys| last.0 < *keys) {
            last = (keys, progress.seconds());
            progress.at(|_| format!("{keys} keys moved"));
        } else if last.1 + (timeout_s as f64) < progress.seconds() {
            let message =
                format!("the split has moved no key for {timeout_s} s; it continues when it can");
            return Err(Failure::new(Exit::Unavailable, message)
                .hint("Check `evenkeel status` for a full disk or a missing node."));
        }
        sleep(POLL_INTERVAL).await;
    }
    Ok(())
}

pub(super) fn write(text: &mut String, ranges: &[KeyRange], placement: &[Placement]) {
    let mut table =
        vec![["shard", "from key", "keys", "size", "leader", "replicas", ""].map(str::to_owned)];
    table.extend(ranges.iter().map(|range| {
        let nodes = placement.get(range.shard as usize);
        [
            range.shard.to_string(),
            format!("\"{}\"", range.start),
            range.keys.map_or("-".to_owned(), |keys| keys.to_string()),
            range.bytes.map_or("-".to_owned(), |it| {
                if it < 1 << 20 { format!("{} KiB", it.div_ceil(1024)) } else { mib(it) }
            }),
            nodes.and_then(|it| it.leader.as_deref()).unwrap_or("none").to_owned(),
            nodes.map_or(String::new(), |it| it.replicas.join(", ")),
            if range.filling { "being filled" } else { "" }.to_owned(),
        ]
    }));
    write_table(text, &table);
}
