//! Takes a backup during the fault phase, using the same client as the command line.
//!
//! A shard's backup must equal one atomic read of all its keys at some time between the request
//! that began it and that request's reply, however long the parts take afterwards. It is recorded
//! in the history as such a read, so the linearizability checker detects missing writes, later
//! writes and values that were never written.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use evenkeel_client::Options;
use evenkeel_client::snapshot::{SnapshotClient, Step};
use evenkeel_node::api::slots;
use evenkeel_runtime as runtime;
use evenkeel_runtime::simulated;
use evenkeel_wire::backup;
use evenkeel_wire::reply::Protocol;

use super::requests::{KEY_COUNT, KeyNames};
use super::{commands, flushdb, named};
use crate::checkers::history::{EntryId, LogicalTime, Outcome};
use crate::checkers::model::{Action, Answer};
use crate::environment::fault::NodeIndex;
use crate::environment::operator::{address, next_number};
use crate::reports::coverage::Kind;
use crate::simulation::{World, world};

/// A backup is abandoned if no node responds for this long.
const TIMEOUT: Duration = Duration::from_secs(3);
/// A backup is abandoned after this many failed attempts on one shard.
const TRIES_MAX: u32 = 4;
/// Maximum time to store a part, in milliseconds.
const PAUSE_MS_MAX: u64 = 1_500;
/// The first client number of backups in the history.
const FIRST_CLIENT: u32 = 1_000;

/// The keys and values received. A string with chunks has `None`, because its entry is only their root.
type Contents = BTreeMap<Vec<u8>, Option<Vec<u8>>>;

/// Starts a backup that contacts `first` first, or an arbitrary node.
pub(crate) fn start(world: &Rc<World>, first: Option<NodeIndex>) {
    let number = next_number(world);
    let first = first.unwrap_or(number as usize % world.hosts.len());
    let operator = simulated::create_node(&format!("operator-{number}"), address(number), {
        move || back_up(number, first)
    });
    world.operators.borrow_mut().push(operator);
}

async fn back_up(number: u32, first: NodeIndex) {
    let world = world();
    let mut nodes: Vec<_> = (0..world.hosts.len()).map(World::client_address).collect();
    nodes.rotate_left(first);
    let options = Options {
        connect_timeout: Duration::from_secs(1),
        reply_timeout: Duration::from_secs(4),
        protocol: Protocol::Resp2,
    };
    let mut client = SnapshotClient::new(nodes, options, TIMEOUT);
    // Some clients disappear in the middle of a backup without ending it.
    let abandons = runtime::random_u64().is_multiple_of(4);
    for shard in 0..world.plan.knobs.shard_count as u16 {
        let mut tries = 0;
        if abandons && client.begin(shard).await.is_ok() {
            return world.note(&format!("backup {number} was abandoned"));
        }
        while let Err(reason) = fetch(&world, &mut client, number, shard).await {
            tries += 1;
            world.note(&format!("backup {number} of shard {shard}: {reason}"));
            if tries == TRIES_MAX {
                return;
            }
        }
    }
    world.note(&format!("backup {number} is complete"));
    world.record_effect(Kind::Backup, 1);
}

/// Fetches one shard and records its contents in the history.
async fn fetch(
    world: &World,
    client: &mut SnapshotClient,
    number: u32,
    shard: u16,
) -> Result<(), String> {
    let objects = world.objects().into_iter().filter(|object| shard_of(world, *object) == shard);
    let reads: Vec<(usize, EntryId)> = objects
        .map(|object| {
            let steps = (0..KEY_COUNT).map(|key| (key, Action::Get)).collect();
            let mut history = world.history.borrow_mut();
            let now_ns = simulated::now_ns();
            (object, history.invoke(now_ns, FIRST_CLIENT + number, object, steps))
        })
        .collect();
    let fetched = fetch_contents(world, client, shard).await;
    let mut history = world.history.borrow_mut();
    let now_ns = simulated::now_ns();
    match fetched {
        Ok((contents, logical_time)) => {
            for (object, entry) in reads {
                match answers(world, &contents, object) {
                    Some(answers) => {
                        history.end_as_of(now_ns, entry, logical_time, Outcome::Answered(answers));
                    }
                    None => history.end(now_ns, entry, Outcome::Refused("has chunks".to_owned())),
                }
            }
            Ok(())
        }
        Err(reason) => {
            let are_fault_free = world.hosts.iter().all(|host| host.drive.is_fault_free());
            if are_fault_free && reason.contains("damaged") {
                let claim = format!("shard {shard}: {reason}, although no disk has had a fault");
                world.fail("backup", claim, Vec::new());
            }
            for (_, entry) in reads {
                history.end(now_ns, entry, Outcome::Refused(reason.clone()));
            }
            Err(reason)
        }
    }
}

async fn fetch_contents(
    world: &World,
    client: &mut SnapshotClient,
    shard: u16,
) -> Result<(Contents, LogicalTime), String> {
    let begun = client.begin(shard).await.map_err(|error| error.to_string())?;
    let logical_time = world.history.borrow_mut().logical_time();
    let mut contents = Contents::new();
    for index in 0.. {
        maybe_pause(world).await;
        match client.next(&begun, index).await.map_err(|error| error.to_string())? {
            Step::Part(part) => check_part(world, shard, &part, &mut contents),
            Step::Done => break,
            Step::Gone(why) => return Err(why),
        }
    }
    client.end(&begun).await;
    Ok((contents, logical_time))
}

/// Sleeps for a random time in half of the calls, while the clients write. Afterwards the backup has a deadline, which
/// the pauses between many small parts would use up.
async fn maybe_pause(world: &World) {
    let random = runtime::random_u64();
    if random & 1 == 0 && world.asks.get() {
        runtime::sleep(Duration::from_millis((random >> 1) % PAUSE_MS_MAX)).await;
    }
}

fn check_part(world: &World, shard: u16, part: &[u8], contents: &mut Contents) {
    let Some((of, entries)) = backup::part(part) else {
        return world.fail(
            "backup",
            format!("shard {shard}: a part cannot be decoded"),
            Vec::new(),
        );
    };
    for (entry, value_type) in entries.typed() {
        let key_text = entry.key.escape_ascii();
        let others = [flushdb::PREFIX, commands::PREFIX, named::PREFIX];
        if others.iter().any(|prefix| entry.key.starts_with(prefix.as_bytes())) {
            continue; // An auxiliary workload's key, which has its own checker.
        }
        let is_known = (0..world.plan.objects.len())
            .any(|object| (0..KEY_COUNT).any(|key| name(world, object, key) == entry.key));
        if value_type != 0 && !is_known {
            continue; // A chunk, or a collection of an auxiliary workload.
        }

        let is_here = of == u32::from(shard) && shard_of_key(world, entry.key) == shard;
        if !is_known || !is_here {
            let claim = format!("the backup of shard {shard} has the key `{key_text}`");
            return world.fail("backup", claim, Vec::new());
        }
        let value = (value_type == 0).then(|| entry.value.to_vec());
        if contents.insert(entry.key.to_vec(), value).is_some() {
            let claim = format!("the backup of shard {shard} has the key `{key_text}` twice");
            return world.fail("backup", claim, Vec::new());
        }
    }
}

fn name(world: &World, object: usize, key: usize) -> Vec<u8> {
    KeyNames { padding: world.plan.knobs.key_padding }.key(object, key).into_bytes()
}

/// Returns `None` if one of the object's strings has chunks.
fn answers(world: &World, contents: &Contents, object: usize) -> Option<Vec<Answer>> {
    let text = |value: &Vec<u8>| String::from_utf8_lossy(value).as_ref().into();
    let answer = |key| match contents.get(&name(world, object, key)) {
        Some(value) => Some(Answer::Holds(Some(text(value.as_ref()?)))),
        None => Some(Answer::Holds(None)),
    };
    (0..KEY_COUNT).map(answer).collect()
}

/// Returns the shard that holds an object.
pub(crate) fn shard_of(world: &World, object: usize) -> u16 {
    shard_of_key(world, &name(world, object, 0))
}

fn shard_of_key(world: &World, key: &[u8]) -> u16 {
    let slot = u32::from(slots::slot(key));
    (slot * world.plan.knobs.shard_count / u32::from(slots::SLOT_COUNT)) as u16
}
