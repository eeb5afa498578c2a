//! `evenkeel scrub`: starts a scrub pass on every node and waits for the results. A pass reads all
//! data on the node's disk and repairs corrupt values.

use std::net::SocketAddr;
use std::time::Duration;

use evenkeel_runtime::{block_on, sleep};
use evenkeel_wire::reply::Reply;
use serde::Serialize;

use crate::arguments::ScrubArguments;
use crate::cluster::members;
use crate::connection::Connection;
use crate::connection::replies::{field, integer};
use crate::failure::{Exit, Failure};
use crate::output::{Output, write_out, write_table};
use crate::progress::{Progress, mib};

const POLL_INTERVAL: Duration = Duration::from_millis(200);
const REPLY_TIMEOUT: Duration = Duration::from_secs(15);

/// One element of the list that `--output json` prints. Fields may be added but never renamed or
/// removed.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
struct NodeReport {
    node: String,
    /// Why the node's pass could not be followed to its end. If set, the other fields are from the
    /// node's last reply.
    failed: Option<String>,
    bytes_read: i64,
    /// Number of corrupt values that this pass found.
    damaged: i64,
    /// Number of those values that were repaired.
    #[serde(rename = "mended")]
    repaired: i64,
    /// Number of corrupt values that no replica could supply.
    left: i64,
}

/// Tracks the scrub pass on one node.
struct NodeScrub {
    report: NodeReport,
    /// `None` once the pass has finished or failed.
    connection: Option<Connection>,
    /// Number of the requested pass.
    pass: i64,
    bytes: i64,
    /// The node's counters before the pass.
    damaged_before: i64,
    repaired_before: i64,
}

pub(crate) fn run(arguments: &ScrubArguments) -> Result<(), Failure> {
    let reports = block_on(async {
        let mut scrubs = begin(arguments).await?;
        let mut progress = Progress::new();
        while scrubs.iter().any(|scrub| scrub.connection.is_some()) {
            sleep(POLL_INTERVAL).await;
            for scrub in &mut scrubs {
                scrub.poll().await;
            }
            progress.at(|_| progress_line(&scrubs));
        }
        Ok::<Vec<NodeReport>, Failure>(scrubs.into_iter().map(|scrub| scrub.report).collect())
    })?;
    let text = match arguments.output {
        Output::Text => format_text(&reports),
        Output::Json => {
            let text =
                serde_json::to_string_pretty(&reports).expect("the report serializes to JSON");
            format!("{text}\n")
        }
    };
    write_out(text.as_bytes())?;
    check_reports(&reports)
}

/// Starts a pass on every member, or only on the node given by `--node`.
async fn begin(arguments: &ScrubArguments) -> Result<Vec<NodeScrub>, Failure> {
    let mut connection = arguments.client.connect(REPLY_TIMEOUT).await?;
    let mut nodes = members::list_nodes(&mut connection).await?;
    nodes.retain(|node| node.id.is_some());
    if let Some(wanted) = &arguments.node {
        nodes.retain(|node| node.name == *wanted);
        if nodes.is_empty() {
            return Err(Failure::new(Exit::Failed, format!("unknown node `{wanted}`"))
                .hint("See `evenkeel cluster nodes`."));
        }
    }
    let mut scrubs = Vec::new();
    for node in nodes {
        let address = node.address();
        scrubs.push(NodeScrub::begin(&connection, node.name, address).await);
    }
    Ok(scrubs)
}

impl NodeScrub {
    async fn begin(first: &Connection, node: String, address: Option<SocketAddr>) -> NodeScrub {
        let report = NodeReport { node, ..NodeReport::default() };
        let mut scrub = NodeScrub {
            report,
            connection: None,
            pass: 0,
            bytes: 0,
            damaged_before: 0,
            repaired_before: 0,
        };
        let opened = match address {
            Some(address) => first.open_other(address).await,
            None => Err(Failure::new(Exit::Unavailable, "cannot resolve the node's address")),
        };
        match opened {
            Ok(mut connection) => match connection.call(&[b"EVENKEEL", b"SCRUB"]).await {
                Ok(reply) => {
                    let number = |name| field(&reply, name).map_or(0, integer);
                    scrub.pass = number("scrub_asked");
                    scrub.damaged_before = number("scrub_damaged");
                    scrub.repaired_before = number("scrub_mended");
                    scrub.connection = Some(connection);
                }
                Err(failure) => scrub.report.failed = Some(failure.to_string()),
            },
            Err(failure) => scrub.report.failed = Some(failure.to_string()),
        }
        scrub
    }

    async fn poll(&mut self) {
        let Some(connection) = &mut self.connection else { return };
        match connection.call(&[b"EVENKEEL", b"SCRUB", b"STATUS"]).await {
            Ok(reply) => self.update(&reply),
            Err(failure) => {
                self.report.failed = Some(failure.to_string());
                self.connection = None;
            }
        }
    }

    fn update(&mut self, reply: &Reply) {
        let number = |name| field(reply, name).map_or(0, integer);
        if number("scrub_asked") < self.pass {
            self.report.failed = Some("the node restarted during the scrub".to_owned());
            self.connection = None;
            return;
        }
        self.bytes = number("scrub_bytes");
        self.report.bytes_read = number("scrub_bytes_read");
        self.report.damaged = number("scrub_damaged") - self.damaged_before;
        self.report.repaired = number("scrub_mended") - self.repaired_before;
        self.report.left = number("scrub_left");
        if self.pass <= number("scrub_answered") {
            self.connection = None;
        }
    }
}

fn progress_line(scrubs: &[NodeScrub]) -> String {
    let finished = scrubs.iter().filter(|scrub| scrub.connection.is_none()).count();
    let read: i64 = scrubs.iter().map(|scrub| scrub.report.bytes_read).sum();
    let bytes: i64 = scrubs.iter().map(|scrub| scrub.bytes).sum();
    let damaged: i64 = scrubs.iter().map(|scrub| scrub.report.damaged).sum();
    let read = mib(read.max(0) as u64);
    let bytes = mib(bytes.max(0) as u64);
    let count = scrubs.len();
    let values = if damaged == 1 { "value" } else { "values" };
    format!("{finished} of {count} nodes, {read} of {bytes}, {damaged} damaged {values}")
}

fn format_text(reports: &[NodeReport]) -> String {
    let mut table =
        vec![["node", "read", "damaged", "repaired", "unrepaired", ""].map(str::to_owned)];
    for report in reports {
        table.push([
            report.node.clone(),
            mib(report.bytes_read.max(0) as u64),
            report.damaged.to_string(),
            report.repaired.to_string(),
            report.left.to_string(),
            report.failed.clone().unwrap_or_default(),
        ]);
    }
    let mut text = String::new();
    write_table(&mut text, &table);
    text
}

fn check_reports(reports: &[NodeReport]) -> Result<(), Failure> {
    let left: i64 = reports.iter().map(|report| report.left).sum();
    if left != 0 {
        let message =
            format!("{left} values are damaged and no reachable replica has an intact copy");
        return Err(Failure::new(Exit::Failed, message).hint(
            "Start all nodes and scrub again. If damage remains, the node's log messages name the \
             affected segments; rewrite those keys or restore a backup.",
        ));
    }
    match reports.iter().find(|report| report.failed.is_some()) {
        Some(report) => {
            let message = format!("`{}` did not finish scrubbing", report.node);
            Err(Failure::new(Exit::Unavailable, message).hint("Run the scrub again."))
        }
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn reply(numbers: &[(&'static str, i64)]) -> Reply {
        let field =
            |&(name, number): &(&'static str, i64)| (Reply::text(name), Reply::Integer(number));
        Reply::Map(numbers.iter().map(field).collect())
    }

    fn scrub() -> NodeScrub {
        let report = NodeReport { node: "a".to_owned(), ..NodeReport::default() };
        NodeScrub {
            report,
            connection: None,
            pass: 3,
            bytes: 0,
            damaged_before: 5,
            repaired_before: 5,
        }
    }

    #[test]
    fn only_damage_found_by_this_pass_is_counted() {
        let mut scrub = scrub();
        scrub.update(&reply(&[
            ("scrub_asked", 3),
            ("scrub_bytes_read", 1 << 20),
            ("scrub_bytes", 1 << 21),
            ("scrub_damaged", 9),
            ("scrub_mended", 8),
            ("scrub_left", 1),
        ]));
        assert_eq!((scrub.report.damaged, scrub.report.repaired), (4, 3));
        assert_eq!(progress_line(&[scrub]), "1 of 1 nodes, 1.0 MiB of 2.0 MiB, 4 damaged values");
    }

    #[test]
    fn a_restart_during_the_pass_is_a_failure() {
        let mut scrub = scrub();
        scrub.update(&reply(&[("scrub_asked", 0), ("scrub_answered", 0)]));
        let text = check_reports(&[scrub.report]).unwrap_err().to_string();
        assert!(text.starts_with("`a` did not finish scrubbing"), "{text}");
    }

    #[test]
    fn unrepaired_values_are_a_failure() {
        let report = NodeReport { left: 2, ..NodeReport::default() };
        let failure = check_reports(&[NodeReport::default(), report]).unwrap_err();
        assert_eq!(failure.exit, Exit::Failed);
        assert!(check_reports(&[NodeReport::default()]).is_ok());
    }
}
