//! Checks that a full device is recoverable: the cluster is filled until it refuses writes, and
//! all nodes crash repeatedly. Reads and deletes must then work, and writes must resume.
//!
//! It applies to a scenario file with automatic segment sizes in which every node's device is still
//! full when the workload ends.

use std::net::IpAddr;
use std::rc::Rc;
use std::time::Duration;

use evenkeel_engine::limits::SEGMENT_SIZE_AUTO;
use evenkeel_runtime as runtime;
use evenkeel_runtime::simulated;
use evenkeel_wire::error::ErrorKind;
use evenkeel_wire::reply::Reply;

use crate::environment::disk::image::Tearing;
use crate::environment::fault::KillMode;
use crate::environment::injector;
use crate::random::Random;
use crate::reports::text::describe;
use crate::simulation::check_phase::SERVE_TIMEOUT;
use crate::simulation::{World, world};
use crate::workloads::auxiliary;

const VALUE_SIZE: usize = 200_000;
/// More values than this cannot fit into the reserve.
const KEY_COUNT_MAX: usize = 1_000;
/// Several times the number of segments in the reserve.
const CRASH_COUNT: usize = 60;
/// A node is killed at most 2 to the power of this many microseconds after it starts.
const UPTIME_BITS_MAX: u64 = 20;
const RETRY_PAUSE: Duration = Duration::from_millis(50);

/// Call before the faults are healed.
pub(crate) async fn check(world: &Rc<World>) {
    let are_full = world.hosts.iter().all(|host| host.drive.faults().size_max == 0);
    let is_auto = world.plan.knobs.segment_size == SEGMENT_SIZE_AUTO;
    if !(world.plan.written.is_some() && is_auto && are_full) {
        return;
    }
    let client = simulated::create_node("filler", IpAddr::from([10, 0, 2, 201]), || async {
        let world = self::world();
        if let Err(claim) = fill_crash_and_recover(&world).await {
            world.fail("full-device", claim, Vec::new());
        }
    });
    while simulated::is_running(client) {
        simulated::sleep_true(RETRY_PAUSE).await;
    }
}

async fn fill_crash_and_recover(world: &World) -> Result<(), String> {
    let mut random = Random::new(world.plan.seed, "full device");
    let mut count = 0;
    let is_decided = |reply: &Reply| *reply == Reply::OK || is_disk_full(reply);
    while send(world, "SET", count, is_decided).await? == Reply::OK {
        count += 1;
        if KEY_COUNT_MAX < count {
            return Err(format!("a full device accepted {count} values"));
        }
    }
    world.note(&format!("the devices are full after {count} values"));
    for _ in 0..CRASH_COUNT {
        for node in 0..world.hosts.len() {
            let mode = *random.pick(&[KillMode::Process, KillMode::Power(Tearing::Shuffled)]);
            injector::kill(world, node, mode, Duration::ZERO);
        }
        while !(0..world.hosts.len()).all(|node| simulated::is_running(world.id(node))) {
            simulated::sleep_true(Duration::from_millis(1)).await;
        }
        let bits = UPTIME_BITS_MAX - random.below(8);
        simulated::sleep_true(Duration::from_micros(random.below(1 << bits))).await;
    }
    for key in 0..count {
        let expected = Reply::Bulk(value(key).into());
        send(world, "GET", key, |reply| *reply == expected).await?;
    }
    for key in 0..count {
        send(world, "DEL", key, |reply| matches!(reply, Reply::Integer(_))).await?;
    }
    for key in 0..count.div_ceil(4) {
        send(world, "SET", key, |reply| *reply == Reply::OK).await?;
    }
    Ok(())
}

/// Repeats a command on the key with this number until it gets an expected reply.
async fn send(
    world: &World,
    name: &str,
    key: usize,
    is_expected: impl Fn(&Reply) -> bool,
) -> Result<Reply, String> {
    let mut command = vec![name.into(), format!("filler:{key}").into_bytes()];
    command.extend((name == "SET").then(|| value(key)));
    let deadline_ns = simulated::now_ns() + SERVE_TIMEOUT.as_nanos() as u64;
    let mut last = "no reply".to_owned();
    while simulated::now_ns() < deadline_ns {
        if let Some(mut session) = auxiliary::connect(world, key % world.hosts.len()).await
            && let Ok(mut replies) = session.exchange(std::slice::from_ref(&command)).await
            && let Some(reply) = replies.pop()
        {
            if is_expected(&reply) {
                return Ok(reply);
            }
            last = describe(&reply);
        }
        runtime::sleep(RETRY_PAUSE).await;
    }
    Err(format!("on a full device, {name} of key {key} fails for {SERVE_TIMEOUT:?}: {last:.300}"))
}

fn value(key: usize) -> Vec<u8> {
    vec![key as u8; VALUE_SIZE]
}

fn is_disk_full(reply: &Reply) -> bool {
    reply.error_kind() == Some(ErrorKind::DiskFull)
}
