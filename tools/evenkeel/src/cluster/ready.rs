//! `evenkeel cluster ready`: checks that a rolling restart may stop the next node.

use evenkeel_node::api::Mode;
use evenkeel_runtime::block_on;

use super::members::{check_connected, list_nodes};
use super::{Report, Scope, open, rebalancer};
use crate::arguments::ClusterTarget;
use crate::connection::Connection;
use crate::connection::replies::fetch_info;
use crate::failure::{Exit, Failure};
use crate::listing::{self, Placement};
use crate::output::{Output, write_out};

/// The `INFO` fields that count shards in which a node cannot complete a quorum.
const PENDING_FIELDS: [&str; 3] = ["shards_loading", "shards_in_repair", "snapshots_arriving"];

/// With this many voters, a shard keeps its quorum while one of them is stopped.
const VOTER_COUNT_SAFE: usize = 3;

pub(super) fn run(target: &ClusterTarget) -> Result<(), Failure> {
    let result = block_on(async {
        let mut connection = open(target).await?;
        let member_count = check_members(&mut connection).await?;
        let report = Report::default().refreshed(&mut connection, Scope::AllKeyspaces).await?;
        report.check_settled()?;
        check_voters(&mut connection, &report, member_count).await?;
        check_caches(&mut connection).await
    });
    match target.output {
        Output::Json => {
            write_out(
                format!("{:#}\n", serde_json::json!({ "ready": result.is_ok() })).as_bytes(),
            )?;
            result
        }
        Output::Text => result.and_then(|()| write_out(b"all members and shards are ready\n")),
    }
}

/// Returns the number of members.
async fn check_members(connection: &mut Connection) -> Result<usize, Failure> {
    let nodes = list_nodes(connection).await?;
    check_connected(&nodes)?;
    for (name, address) in nodes.iter().filter_map(|it| Some((&it.name, it.address()?))) {
        let info = fetch_info(connection, address).await?;
        if info.word("node_ready") == "0" || PENDING_FIELDS.iter().any(|it| info.number(it) != 0) {
            return Err(not_ready(format!("`{name}` is stopping, or loading or copying its data")));
        } else if let count @ 1.. = info.number("shards_changing_voters") {
            return Err(not_ready(format!("{count} shards of `{name}` are changing their voters")));
        } else if info.number("members_relayed") != 0 {
            return Err(not_ready(format!("`{name}` reaches a member only through a third node")));
        }
    }
    Ok(nodes.len())
}

/// In a cluster that has just grown, a shard can be settled on its first node alone.
async fn check_voters(
    connection: &mut Connection,
    report: &Report,
    member_count: usize,
) -> Result<(), Failure> {
    let wanted = member_count.min(VOTER_COUNT_SAFE);
    let count = report.all_shards().filter(|shard| shard.voters.len() < wanted).count();
    if count != 0 && rebalancer::fetch(connection).await?.has_work() {
        return Err(not_ready(format!("{count} shards wait for the rebalancer to add voters")));
    }
    Ok(())
}

async fn check_caches(connection: &mut Connection) -> Result<(), Failure> {
    let lacks_copy = |shard: &&Placement| {
        let has_copy =
            |node: &String| shard.leader.iter().chain(&shard.in_sync).any(|it| it == node);
        !shard.replicas.iter().all(has_copy)
    };
    for keyspace in
        listing::fetch(connection).await?.iter().filter(|it| it.is(Mode::PrimaryReplica))
    {
        let name = &keyspace.name;
        let count = listing::placement(connection, name).await?.iter().filter(lacks_copy).count();
        if count != 0 {
            return Err(not_ready(format!("{count} shards of `{name}` lack an in-sync replica")));
        }
    }
    Ok(())
}

fn not_ready(cause: String) -> Failure {
    Failure::new(Exit::Unavailable, cause).hint("Stop no other node yet, and try again.")
}
