//! Decides when and how the members of a server stop, and tells the service manager.

use std::time::Duration;

use evenkeel_node::node::Node;
use evenkeel_runtime::{Either, either, next_tick, process, sleep};
use sd_notify::NotifyState;
use tracing::{info, warn};

use super::blocking::on_thread;
use super::members::Member;
use crate::config::Config;

/// The longest drain, and the time for closing the log after it.
const HANDOVER_MAX: Duration = Duration::from_secs(45);
/// The time after the save for its last flush and for the exit.
const EXIT_TIME_MAX: Duration = Duration::from_secs(10);
/// How often a further member looks whether it has been removed.
const RETIREMENT_INTERVAL: Duration = Duration::from_millis(100);

/// How a node shuts down.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Stop {
    /// The other nodes keep running. Transfer leadership first to minimize disruption for clients.
    TransferLeadership,
    /// The whole cluster is stopping, so leadership is not transferred.
    WithCluster,
}

/// How a member has ended. The later ones decide how its server exits.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Ended {
    Closed,
    /// Its server has drained and removed it, and keeps running.
    Retired,
    DiskIsSilent,
    /// A second signal has arrived.
    Interrupted,
}

/// Returns how long a node may take to stop.
pub(crate) fn stop_time_max(config: &Config) -> Duration {
    let delay = Duration::from_millis(config.node.shutdown_delay_ms);
    let timeout = Duration::from_millis(config.node.shutdown_timeout_ms);
    delay + timeout.max(HANDOVER_MAX) + EXIT_TIME_MAX
}

/// The first member listens for the signals, and the further ones for its request.
pub(super) async fn wait_for_stop_request(member: &Member, until_stdin_ends: bool) -> Stop {
    if member.number != 0 {
        return member.stop_requested().await;
    }

    let alone = either(process::terminated(), member.sibling_failed());
    match either(alone, wait_for_stdin_eof(until_stdin_ends)).await {
        Either::Left(_) => Stop::TransferLeadership,
        Either::Right(()) => Stop::WithCluster,
    }
}

/// Completes at the next stop signal, but only for the first member, which then ends the process.
pub(super) async fn next_signal(member: &Member) {
    match member.number {
        0 => process::terminated().await,
        _ => std::future::pending().await,
    }
}

/// On the first member, waits for the load balancers and then makes all members stop.
pub(super) async fn stop_server(
    member: &Member,
    node: &Node,
    stop: Stop,
    until_stdin_ends: bool,
) -> Stop {
    let config = member.server_config();
    notify("STOPPING=1");
    notify(&format!("EXTEND_TIMEOUT_USEC={}", stop_time_max(config).as_micros()));

    let delay_ms = config.node.shutdown_delay_ms;
    if stop == Stop::TransferLeadership && delay_ms != 0 {
        info!(delay_ms, "not ready any more; serving until `node.shutdown_delay_ms` has passed");
        node.announce_stop();
        member.announce_stop();
        let next_request = wait_for_stop_request(member, until_stdin_ends);
        either(next_request, sleep(Duration::from_millis(delay_ms))).await;
    }

    member.request_stop(stop);
    stop
}

/// Returns how a further member stops with its server, or `None` once it has been removed.
pub(super) async fn wait_as_further_member(member: &Member, node: &Node) -> Option<Stop> {
    let with_server = async {
        if let Either::Right(()) = either(member.stop_requested(), member.stop_announced()).await {
            node.announce_stop();
        }
        member.stop_requested().await
    };
    let retired = async {
        while !member.is_retired(node) {
            next_tick(RETIREMENT_INTERVAL).await;
        }
    };

    match either(with_server, retired).await {
        Either::Left(stop) => Some(stop),
        Either::Right(()) => None,
    }
}

/// Completes when stdin is closed if `stdin_ends` is set, and never otherwise.
async fn wait_for_stdin_eof(stdin_ends: bool) {
    if !stdin_ends {
        return std::future::pending().await;
    }
    // Polling a pipe would need its own reactor. A thread blocked in `read` is cheap and shares no
    // state with the node.
    on_thread(|| std::io::copy(&mut std::io::stdin().lock(), &mut std::io::sink()).ok()).await;
}

/// Sends a state notification to systemd (`Type=notify`) if `NOTIFY_SOCKET` is set. See
/// sd_notify(3).
pub(super) fn notify(state: &str) {
    if let Err(error) = sd_notify::notify(&[NotifyState::Custom(state)]) {
        warn!(%error, "cannot notify the service manager: {state}");
    }
}
