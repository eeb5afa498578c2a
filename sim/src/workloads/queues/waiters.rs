//! Blocks one client on each of three nodes, one after the other, and pushes fewer jobs than that.
//!
//! **Invariant.** While nothing fails, those that came first get the jobs.

use std::time::Duration;

use evenkeel_runtime as runtime;
use evenkeel_runtime::simulated;
use evenkeel_wire::reply::Reply;

use super::Client;
use crate::simulation::{World, world};
use crate::workloads::keyspaces::probe;
use crate::workloads::named::{NamedClient, PREFIX};
use crate::workloads::push_session::PushSession;

/// Longer than any message of a healed cluster takes.
const PAUSE: Duration = Duration::from_millis(300);
/// Leaders still move in a healed cluster, so one trial may fail.
const FAILURE_COUNT_MAX: usize = 2;

pub(crate) async fn check(simulation: &World) {
    let work = async || {
        let world = world();
        let mut failures = Vec::new();
        for (keyspace, nodes) in [(0, [0, 1, 2]), (2, [2, 1, 0]), (0, [1, 2, 0])] {
            while let Err(failure) =
                trial(&world, keyspace, nodes).await.ok_or(None).and_then(|it| it.map_err(Some))
            {
                failures.extend(failure);
                if FAILURE_COUNT_MAX < failures.len() {
                    Client::fail(&world, failures.swap_remove(0));
                    return true;
                }
                runtime::sleep(PAUSE).await;
            }
        }
        true
    };
    if simulation.plan.knobs.has_workload(Client::WORKLOAD) && !probe::run(simulation, work).await {
        Client::fail(simulation, "the healed cluster does not serve blocked clients".to_owned());
    }
}

/// Returns `None` if a request fails.
async fn trial(world: &World, keyspace: u8, nodes: [usize; 3]) -> Option<Result<(), String>> {
    let [urgent, bulk] =
        ["urgent", "bulk"].map(|name| format!("{PREFIX}{name}{}", simulated::now_ns()));
    let connect = async |node| {
        PushSession::connect(world, node % world.hosts.len(), &[format!("SELECT {keyspace}")]).await
    };
    let mut producer = connect(0).await?;
    let mut pops = Vec::new();
    for node in nodes {
        let mut session = connect(node).await?;
        let command = format!("BLPOP {urgent} {bulk} 2");
        pops.push(runtime::spawn(async move {
            session.with_timeout(20 * PAUSE).ask(&command, 1).await
        }));
        runtime::sleep(PAUSE).await;
    }
    for key in [&bulk, &urgent] {
        if producer
            .ask(&format!("RPUSH {key} job"), 1)
            .await?
            .error_kind()
            .is_some_and(|it| it.is_out_of_capacity())
        {
            return Some(Ok(()));
        }
        runtime::sleep(PAUSE).await;
    }
    let mut replies = Vec::new();
    for pop in pops {
        replies.push(pop.await??.into_result().ok()?);
    }
    let job = |key: &str| Reply::Array(vec![Reply::bulk(key), Reply::bulk("job")]);
    let is_fair = replies == [job(&bulk), job(&urgent), Reply::Null];
    Some(is_fair.then_some(()).ok_or(format!(
        "three clients blocked in turn on {urgent} and {bulk}, and got {replies:?}"
    )))
}
