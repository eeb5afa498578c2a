//! `evenkeel cluster rebalancer`: shows, pauses and configures the rebalancer.

use std::time::{Duration, Instant};

use clap::Subcommand;
use evenkeel_node::api::RebalancerState;
use evenkeel_runtime::{block_on, sleep};
use evenkeel_wire::reply::Reply;
use serde::Serialize;

use super::{POLL_INTERVAL, open};
use crate::arguments::ClusterTarget;
use crate::connection::Connection;
use crate::connection::replies::{field, integer, list, string};
use crate::failure::{Exit, Failure};
use crate::input::{self, SECONDS};
use crate::output::{Output, print_notice, write_out, write_table};

#[derive(Debug, Subcommand)]
pub(crate) enum RebalancerCommand {
    /// Show what the rebalancer is doing, and its settings.
    Status {
        #[command(flatten)]
        target: ClusterTarget,
    },
    /// Show the progress until nothing is left to do. Exits 69 on a timeout, and 1 if the rebalancer
    /// is paused or off.
    Wait {
        #[command(flatten)]
        target: ClusterTarget,
    },
    /// Start no further moves. Those that have begun continue.
    Pause {
        #[command(flatten)]
        target: ClusterTarget,
    },
    /// Continue after a pause, or turn the rebalancer on in an upgraded cluster.
    Resume {
        #[command(flatten)]
        target: ClusterTarget,
    },
    /// Change the settings for the whole cluster.
    Set {
        /// How long a node must be down before its replicas are restored elsewhere: seconds, or a
        /// duration such as 30m. A new cluster has 5m.
        #[arg(long, value_name = "DURATION", value_parser = seconds, required_unless_present = "moves_max")]
        delay: Option<u64>,
        /// Maximum number of shards that move at one time, 1 to 256. A new cluster has 4.
        #[arg(long, value_name = "N")]
        moves_max: Option<u32>,
        #[command(flatten)]
        target: ClusterTarget,
    },
}

/// Schema of `--output json`. Fields may be added but never renamed or removed.
#[derive(Debug, Serialize)]
pub(crate) struct Rebalancer {
    state: String,
    message: String,
    shards_moving: i64,
    shards_pending: i64,
    shards_blocked: i64,
    delay_ms: i64,
    moves_max: i64,
    excluded_nodes: Vec<String>,
    pinned_shards: Vec<i64>,
}

pub(super) fn run(command: &RebalancerCommand) -> Result<(), Failure> {
    let (target, words) = match command {
        RebalancerCommand::Status { target } | RebalancerCommand::Wait { target } => {
            (target, "STATUS".to_owned())
        }
        RebalancerCommand::Pause { target } => (target, "SET PAUSED yes".to_owned()),
        RebalancerCommand::Resume { target } => (target, "SET PAUSED no".to_owned()),
        RebalancerCommand::Set { delay, moves_max, target } => {
            let mut words = "SET".to_owned();
            words.extend(delay.map(|it| format!(" DELAY-MS {}", it.saturating_mul(1_000))));
            words.extend(moves_max.map(|count| format!(" MOVES-MAX {count}")));
            (target, words)
        }
    };
    let status = block_on(async {
        let mut connection = open(target).await?;
        match command {
            RebalancerCommand::Wait { .. } => wait(&mut connection, target.timeout_s).await,
            _ => call(&mut connection, &words).await,
        }
    })?;
    let text = match target.output {
        Output::Text => status.format_text(),
        Output::Json => format!("{:#}\n", serde_json::json!(status)),
    };
    write_out(text.as_bytes())
}

pub(crate) async fn fetch(connection: &mut Connection) -> Result<Rebalancer, Failure> {
    call(connection, "STATUS").await
}

#[expect(clippy::disallowed_methods, reason = "a CLI timeout uses real time")]
async fn wait(connection: &mut Connection, timeout_s: u64) -> Result<Rebalancer, Failure> {
    let deadline = Instant::now() + Duration::from_secs(timeout_s);
    let mut shown = None;
    loop {
        let status = call(connection, "STATUS").await?;
        let line = format!("the rebalancer is {}", status.summary());
        let progress = (status.state.clone(), status.shards_moving + status.shards_pending);
        if status.state == RebalancerState::Idle.name() {
            return Ok(status);
        } else if !status.is_active() {
            return Err(Failure::new(Exit::Failed, line));
        } else if deadline <= Instant::now() {
            return Err(Failure::new(Exit::Unavailable, format!("after {timeout_s} s, {line}")));
        } else if shown.replace(progress.clone()) != Some(progress) {
            print_notice(&line);
        }
        sleep(POLL_INTERVAL).await;
    }
}

async fn call(connection: &mut Connection, words: &str) -> Result<Rebalancer, Failure> {
    let words = ["EVENKEEL", "REBALANCER"].into_iter().chain(words.split(' '));
    let reply = connection.call(&Vec::from_iter(words.map(str::as_bytes))).await?;
    let field = |name| field(&reply, name).unwrap_or(&Reply::Null);
    Ok(Rebalancer {
        state: string(field("state")),
        message: string(field("message")),
        shards_moving: integer(field("shards_moving")),
        shards_pending: integer(field("shards_pending")),
        shards_blocked: integer(field("shards_blocked")),
        delay_ms: integer(field("delay_ms")),
        moves_max: integer(field("moves_max")),
        excluded_nodes: list(field("excluded_nodes"), string),
        pinned_shards: list(field("pinned_shards"), integer),
    })
}

fn seconds(text: &str) -> Result<u64, String> {
    input::duration(text, SECONDS)
}

impl Rebalancer {
    pub(super) fn has_work(&self) -> bool {
        self.is_active() && self.state != RebalancerState::Idle.name()
    }

    pub(super) fn is_active(&self) -> bool {
        ![RebalancerState::Off.name(), RebalancerState::Paused.name()].contains(&&*self.state)
    }

    /// Returns the lines for `evenkeel status`.
    pub(crate) fn describe(&self) -> String {
        let mut text = format!("The rebalancer is {}.\n", self.summary());
        let pinned = Vec::from_iter(self.pinned_shards.iter().map(i64::to_string));
        for (what, all) in [("Excluded nodes", &self.excluded_nodes), ("Pinned shards", &pinned)] {
            if !all.is_empty() {
                text += &format!("{what}, until `evenkeel cluster balance`: {}.\n", all.join(", "));
            }
        }
        text + "\n"
    }

    fn summary(&self) -> String {
        let Rebalancer { state, message, .. } = self;
        match [self.shards_moving, self.shards_pending, self.shards_blocked] {
            [0, 0, 0] => format!("{state}: {message}"),
            [moving, pending, blocked] => format!(
                "{state}: {message} (shards: {moving} moving, {pending} pending, {blocked} blocked)"
            ),
        }
    }

    fn format_text(&self) -> String {
        let mut text = self.describe();
        let delay = Duration::from_millis(self.delay_ms.unsigned_abs());
        let values = [humantime::format_duration(delay).to_string(), self.moves_max.to_string()];
        write_table(&mut text, &[["delay", "moves at one time"].map(str::to_owned), values]);
        text
    }
}
