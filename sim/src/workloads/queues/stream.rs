//! The jobs that pass through a consumer group. One counts as popped when it is acknowledged.
//!
//! **Invariant.** The group delivers an entry as new only once. It is then pending until it is deleted.

use evenkeel_wire::reply::Reply;

use super::{Client, JOB_SIZES, NamedClient, PREFIX, PushSession, World, ask, numbers_in};

pub(super) fn key() -> String {
    format!("{PREFIX}queue:stream")
}

/// Adds two jobs in the same millisecond.
pub(super) async fn append(world: &World, session: &mut PushSession) -> Option<()> {
    let key = key();
    let jobs = [(); 2].map(|()| world.deliveries.borrow_mut().begin_push());
    let adds = jobs.map(|job| {
        format!(
            "XADD {key} * job {job:0>size$}\n",
            size = JOB_SIZES[job as usize % JOB_SIZES.len()]
        )
    });
    let lines = format!("MULTI\nXGROUP CREATE {key} workers 0 MKSTREAM\n{}EXEC", adds.concat());
    let reply = ask(world, session, &lines).await?;
    jobs.into_iter().for_each(|job| world.deliveries.borrow_mut().end_push(job, reply.is_some()));
    Some(())
}

/// Takes a job and finishes it. Every fourth new one is left for a claim.
pub(super) async fn work(
    world: &World,
    session: &mut PushSession,
    consumer: u32,
    claims: bool,
) -> Option<()> {
    let key = key();
    let command = match claims {
        true => format!("XAUTOCLAIM {key} workers {consumer} 0 - COUNT 1"),
        false => format!("XREADGROUP GROUP workers {consumer} COUNT 1 BLOCK 200 STREAMS {key} >"),
    };
    let reply = ask(world, session, &command).await?.unwrap_or(Reply::Null);
    let Some(((ms, sequence), job)) = ids_in(&reply).pop().zip(numbers_in(&reply).pop()) else {
        return Some(());
    };
    if !claims && !world.deliveries.borrow_mut().deliver(job) {
        Client::fail(world, format!("job {job} was delivered as new twice"));
    } else if !claims && job % 4 == 0 {
        return Some(());
    }
    world.deliveries.borrow_mut().begin_pop();
    let lines =
        format!("MULTI\nXACK {key} workers {ms}-{sequence}\nXDEL {key} {ms}-{sequence}\nEXEC");
    let is_first =
        ask(world, session, &lines).await? == Some(Reply::Array(vec![Reply::Integer(1); 2]));
    let result = world.deliveries.borrow_mut().end_pop(is_first.then_some(job));
    result.map_err(|claim| Client::fail(world, claim)).ok()
}

pub(super) async fn inspect(world: &World, session: &mut PushSession) -> Option<()> {
    let key = key();
    let lines = format!(
        "MULTI\nXINFO GROUPS {key}\nXPENDING {key} workers - + 99999\nXRANGE {key} - +\nEXEC"
    );
    let Reply::Array(replies) = ask(world, session, &lines).await?? else { return None };
    let [last, pending, mut delivered] = [0, 1, 2].map(|at| ids_in(&replies[at]));
    delivered.retain(|id| Some(id) <= last.first());
    if delivered != pending {
        Client::fail(
            world,
            format!("the entries {delivered:?} were delivered, but {pending:?} are pending"),
        );
    }
    Some(())
}

fn ids_in(reply: &Reply) -> Vec<(u64, u64)> {
    let parse = |(ms, sequence): (&str, &str)| ms.parse().ok().zip(sequence.parse().ok());
    match reply {
        Reply::Array(items) => items.iter().flat_map(ids_in).collect(),
        Reply::Map(fields) => fields.iter().flat_map(|(_, it)| ids_in(it)).collect(),
        Reply::Bulk(text) => {
            Vec::from_iter(String::from_utf8_lossy(text).split_once('-').and_then(parse))
        }
        _ => Vec::new(),
    }
}
