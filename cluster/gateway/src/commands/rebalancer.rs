//! `EVENKEEL REBALANCER`, which shows and configures the rebalancer.

use evenkeel_node::api::RebalancerChange;
use evenkeel_wire::error::ErrorKind;
use evenkeel_wire::reply::Reply;

use super::admin::bulk_array;
use super::keyspaces::{number, words};
use super::registry::{AccessRule, Row};
use super::{CommandContext, NEEDS_NODE, Outcome, admin_spec};
use crate::api::rebalancer::Rebalancer;
use crate::security::rules;
use crate::service::Service;

const USAGE: &str =
    "REBALANCER STATUS | SET [PAUSED yes|no] [DELAY-MS <milliseconds>] [MOVES-MAX <count>]";

pub(super) fn rows<S: Service>() -> Vec<Row<S>> {
    let summary = "Shows the rebalancer with STATUS, and pauses or configures it with SET.";
    let row = |name, access: AccessRule<S>| {
        Row::new(admin_spec(name, -2, summary), access, execute).grouped()
    };
    vec![
        row("evenkeel|rebalancer", rules::admin),
        row("evenkeel|rebalancer|set", rules::admin),
        row("evenkeel|rebalancer|status", rules::monitor),
    ]
}

fn execute<S: Service>(ctx: &mut CommandContext<'_, S>) -> Outcome {
    let Some(node) = ctx.shared.service.node() else { return Outcome::error(NEEDS_NODE) };
    match parse(&words(ctx.arguments)[2..]) {
        Err(problem) => Outcome::Reply(ErrorKind::Rejected.reply(problem)),
        Ok(None) => Outcome::Reply(reply(&node.rebalancer_status().into())),
        Ok(Some(change)) => Outcome::pending(async move {
            node.configure_rebalancer(change).await.map_or_else(Reply::from, |it| reply(&it.into()))
        }),
    }
}

/// Returns `None` for `STATUS`.
fn parse(words: &[String]) -> Result<Option<RebalancerChange>, String> {
    let mut change = RebalancerChange::default();
    let usage = || format!("use EVENKEEL {USAGE}");
    let (verb, options) = words.split_first().ok_or_else(usage)?;
    match (&*verb.to_ascii_uppercase(), options.len()) {
        ("STATUS", 0) => return Ok(None),
        ("SET", 2 | 4 | 6) => (),
        _ => return Err(usage()),
    }
    for pair in options.as_chunks::<2>().0 {
        match &*pair[0].to_ascii_uppercase() {
            "PAUSED" if change.is_paused.is_none() => {
                let answer = ["no", "yes"].iter().position(|it| pair[1].eq_ignore_ascii_case(it));
                change.is_paused = Some(answer.ok_or_else(usage)? == 1);
            }
            name @ "DELAY-MS" if change.delay_ms.is_none() => {
                change.delay_ms = Some(number(name, &pair[1])?)
            }
            name @ "MOVES-MAX" if change.moves_max.is_none() => {
                change.moves_max = Some(number(name, &pair[1])?)
            }
            _ => return Err(usage()),
        }
    }
    Ok(Some(change))
}

fn reply(status: &Rebalancer) -> Reply {
    let number = |number: u64| Reply::Integer(number as i64);
    let pinned = status.pinned_shards.iter().map(|shard| number((*shard).into()));
    let fields = [
        ("state", Reply::bulk(status.state)),
        ("message", Reply::bulk(&status.message)),
        ("shards_moving", number(status.shards_moving)),
        ("shards_pending", number(status.shards_pending)),
        ("shards_blocked", number(status.shards_blocked)),
        ("delay_ms", number(status.delay_ms)),
        ("moves_max", number(status.moves_max.into())),
        ("excluded_nodes", bulk_array(&status.excluded_nodes)),
        ("pinned_shards", Reply::Array(pinned.collect())),
    ];
    Reply::Map(fields.map(|(name, value)| (Reply::text(name), value)).into())
}
