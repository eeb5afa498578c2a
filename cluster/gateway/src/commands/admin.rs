//! The `EVENKEEL` admin commands. Any node accepts them on any connection.

use evenkeel_node::api::{
    Decided, NodePlace, NodeState, Operated, Operation, ScrubStatus, ShardState, SnapshotBegun,
    slots,
};
use evenkeel_node::config::NodeProfile;
use evenkeel_node::node::Node;
use evenkeel_wire::arguments::List;
use evenkeel_wire::backup::BODY_SIZE_MAX;
use evenkeel_wire::command::{EvenkeelCommand, SnapshotCommand};
use evenkeel_wire::reply::Reply;

use crate::commands::{CommandContext, Outcome};
use crate::service::Service;

pub(crate) fn execute<S: Service>(
    ctx: &CommandContext<'_, S>,
    command: &EvenkeelCommand<'_>,
) -> Outcome {
    let operation = match command {
        EvenkeelCommand::Shards => Operation::Shards,
        EvenkeelCommand::Transfer { shard, node } => {
            Operation::Transfer { shard: *shard, to: node.map(name) }
        }
        EvenkeelCommand::Move { shard, voters } => {
            Operation::Move { shard: *shard, voters: names(voters) }
        }
        EvenkeelCommand::Drain { node } => Operation::Drain { node: name(node) },
        EvenkeelCommand::Join { node } => Operation::Join { node: name(node) },
        EvenkeelCommand::Remove { node } => Operation::Remove { node: name(node) },
        EvenkeelCommand::Nodes => Operation::Nodes,
        EvenkeelCommand::Balance { without } => Operation::Balance { without: names(without) },
        EvenkeelCommand::Scrub { begin } => Operation::Scrub { begin: *begin },
        EvenkeelCommand::Snapshot(command) => snapshot(command),
    };
    let reply_size = if let Operation::SnapshotNext { .. } = operation { BODY_SIZE_MAX } else { 0 };
    let pending = ctx.shared.service.operate(operation);
    let node = ctx.shared.service.node();
    let reply = Box::pin(async move {
        match pending.await {
            Ok(Operated::Done) => Reply::OK,
            Ok(Operated::Decided(change)) => placement_change_reply(&change),
            Ok(Operated::Shards(states)) => shards_reply(&states),
            Ok(Operated::Epoch(epoch)) => Reply::Integer(epoch as i64),
            Ok(Operated::Nodes(states)) => {
                Reply::Array(states.iter().map(|it| node_reply(it, node.as_deref())).collect())
            }
            Ok(Operated::Scrub(status)) => scrub_reply(&status),
            Ok(Operated::Begun(snapshot)) => snapshot_begin_reply(&snapshot),
            Ok(Operated::Part(part)) => part.map_or(Reply::Null, Reply::Bulk),
            Err(error) => Reply::error(error),
        }
    });
    Outcome::Pending { reply, reply_size }
}

fn snapshot(command: &SnapshotCommand<'_>) -> Operation {
    match *command {
        SnapshotCommand::Begin { shard } => Operation::SnapshotBegin { shard },
        SnapshotCommand::Next { token, index } => {
            Operation::SnapshotNext { token: name(token), index }
        }
        SnapshotCommand::End { token } => Operation::SnapshotEnd { token: name(token) },
    }
}

fn scrub_reply(status: &ScrubStatus) -> Reply {
    let fields = scrub_fields(status);
    let field = |(name, value)| (Reply::text(name), Reply::Integer(value as i64));
    Reply::Map(fields.map(field).to_vec())
}

/// Returns the scrub status fields, which `EVENKEEL SCRUB` and `INFO` report under the same names.
pub(crate) fn scrub_fields(status: &ScrubStatus) -> [(&'static str, u64); 11] {
    [
        ("scrub_running", u64::from(status.is_running)),
        ("scrub_bytes_read", status.bytes_read),
        ("scrub_bytes", status.bytes),
        ("scrub_passes", status.passes),
        ("scrub_ended_ms", status.ended_ms),
        ("scrub_asked", status.asked),
        ("scrub_answered", status.answered),
        ("scrub_damaged", status.damaged),
        ("scrub_mended", status.repaired),
        ("scrub_left", status.left),
        ("scrub_detours", status.repair_checkpoints),
    ]
}

pub(super) fn snapshot_begin_reply(snapshot: &SnapshotBegun) -> Reply {
    let number = |number: u64| Reply::Integer(number as i64);
    Reply::Map(vec![
        (Reply::text("token"), Reply::bulk(&snapshot.token)),
        (Reply::text("shard"), number(u64::from(snapshot.shard))),
        (Reply::text("position"), number(snapshot.position)),
        (Reply::text("taken_ms"), number(snapshot.taken_ms)),
        (Reply::text("cluster"), Reply::bulk(format!("{:016x}", snapshot.cluster))),
        (Reply::text("epoch"), number(snapshot.epoch)),
        (Reply::text("shards"), number(u64::from(snapshot.shard_count))),
    ])
}

fn placement_change_reply(change: &Decided) -> Reply {
    let number = |number: usize| Reply::Integer(number as i64);
    let shards = change.shards.iter().map(|(shard, voters)| {
        Reply::Map(vec![
            (Reply::text("shard"), number(usize::from(*shard))),
            (Reply::text("voters"), bulk_array(voters)),
        ])
    });
    let stuck = change.stuck.iter().map(|shard| number(usize::from(*shard)));
    Reply::Map(vec![
        (Reply::text("epoch"), Reply::Integer(change.epoch as i64)),
        (Reply::text("votes_moved"), number(change.votes_moved)),
        (Reply::text("lower_bound"), number(change.lower_bound)),
        (Reply::text("shards"), Reply::Array(shards.collect())),
        (Reply::text("stuck"), Reply::Array(stuck.collect())),
    ])
}

/// A pending member, which has not joined yet, has null for its id and addresses, and no profile.
fn node_reply(state: &NodeState, node: Option<&Node>) -> Reply {
    let member_field = |show: fn(&NodePlace) -> String| {
        state.place.as_ref().map_or(Reply::Null, |place| Reply::bulk(show(place)))
    };
    let mut fields = vec![
        (Reply::text("name"), Reply::bulk(&state.name)),
        (Reply::text("id"), member_field(|place| format!("{:016x}", place.replica))),
        (Reply::text("peer"), member_field(|place| place.peer_address.to_string())),
        (Reply::text("client"), member_field(|place| place.client_address.to_string())),
        (Reply::text("connected"), Reply::Integer(i64::from(state.is_connected))),
        (Reply::text("votes"), Reply::Integer(state.votes as i64)),
    ];
    if let Some(NodeProfile { zone, host, weight, .. }) =
        node.and_then(|node| node.profile_of(&state.name))
    {
        fields.extend([
            (Reply::text("zone"), zone.map_or(Reply::Null, Reply::bulk)),
            (Reply::text("host"), host.map_or(Reply::Null, Reply::bulk)),
            (Reply::text("weight"), Reply::Integer(weight.into())),
        ]);
    }
    let liveness = node.and_then(|node| node.liveness_of(&state.name));
    fields.extend(liveness.map(|it| (Reply::text("liveness"), Reply::bulk(it.name()))));
    let is_voter = node.and_then(|node| node.is_placement_voter(&state.name));
    fields.extend(is_voter.map(|it| (Reply::text("placement_voter"), Reply::Integer(it.into()))));
    Reply::Map(fields)
}

pub(super) fn shards_reply(states: &[ShardState]) -> Reply {
    Reply::Array(states.iter().map(|state| shard_reply(state, states.len())).collect())
}

/// `count` is the number of shards among which the hash slots are divided.
fn shard_reply(state: &ShardState, count: usize) -> Reply {
    let slots = slots::SlotLayout::equal(count).slots_of(state.shard);
    let optional = |name: &Option<String>| name.as_ref().map_or(Reply::Null, Reply::bulk);
    Reply::Map(vec![
        (Reply::text("shard"), Reply::Integer(i64::from(state.shard))),
        (Reply::text("slot_first"), Reply::Integer(slots.start.into())),
        (Reply::text("slot_last"), Reply::Integer(i64::from(slots.end) - 1)),
        (Reply::text("leader"), optional(&state.leader)),
        (Reply::text("voters_wanted"), bulk_array(&state.voters_wanted)),
        (Reply::text("voters"), bulk_array(&state.voters)),
        (Reply::text("learner"), optional(&state.learner)),
        (Reply::text("lag_max"), Reply::Integer(state.lag_max as i64)),
        (Reply::text("settled"), Reply::Integer(i64::from(state.is_settled()))),
    ])
}

pub(super) fn bulk_array(names: &[String]) -> Reply {
    Reply::Array(names.iter().map(Reply::bulk).collect())
}

fn names(arguments: &List<'_>) -> Vec<String> {
    arguments.iter().map(name).collect()
}

fn name(argument: &[u8]) -> String {
    String::from_utf8_lossy(argument).into_owned()
}
