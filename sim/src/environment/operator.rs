//! The simulated operator, which sends admin commands over RESP to an arbitrary node: leadership
//! transfers, membership changes and `CLIENT KILL`. A command may succeed or be refused for an
//! expected reason.

use evenkeel_wire::error::ErrorKind;
use std::net::IpAddr;
use std::rc::Rc;
use std::time::Duration;

use evenkeel_runtime as runtime;
use evenkeel_runtime::simulated;
use evenkeel_wire::reply::Reply;

use super::fault::NodeIndex;
use crate::reports::coverage::Kind;
use crate::simulation::{World, host_name};
use crate::workloads::clients::Session;

/// Timeout for connecting to a node and for its reply.
const TIMEOUT: Duration = Duration::from_secs(3);

pub(crate) async fn transfer(world: &Rc<World>, to: Option<NodeIndex>) {
    let mut words = words("EVENKEEL TRANSFER 0");
    words.extend(to.map(host_name));
    execute(world, words, Some(Kind::TransferLeader)).await;
}

pub(crate) async fn lead(world: &Rc<World>, shard: u32, node: NodeIndex) {
    let words = words(&format!("EVENKEEL TRANSFER {shard} {}", host_name(node)));
    execute(world, words, None).await;
}

pub(crate) async fn move_first_shard(world: &Rc<World>, voters: &[NodeIndex]) {
    let mut words = words("EVENKEEL MOVE 0");
    words.extend(voters.iter().copied().map(host_name));
    execute(world, words, Some(Kind::MoveVoters)).await;
}

pub(crate) async fn drain(world: &Rc<World>, node: NodeIndex) {
    execute(world, words(&format!("EVENKEEL DRAIN {}", host_name(node))), Some(Kind::Drain)).await;
}

pub(crate) async fn remove(world: &Rc<World>, node: NodeIndex) -> bool {
    execute(world, words(&format!("EVENKEEL REMOVE {}", host_name(node))), None).await
}

pub(crate) async fn join(world: &Rc<World>, node: NodeIndex) -> bool {
    execute(world, words(&format!("EVENKEEL JOIN {}", host_name(node))), None).await
}

pub(crate) async fn balance(world: &Rc<World>) {
    execute(world, words("EVENKEEL BALANCE"), None).await;
}

pub(crate) async fn cut_clients(world: &Rc<World>) {
    execute(world, words("CLIENT KILL USER default"), Some(Kind::CutClients)).await;
}

fn words(line: &str) -> Vec<String> {
    line.split(' ').map(str::to_owned).collect()
}

/// Sends an admin command from a new machine, so that a missing reply blocks nothing else. Returns
/// true if the command is known to have succeeded.
async fn execute(world: &Rc<World>, words: Vec<String>, kind: Option<Kind>) -> bool {
    let number = next_number(world);
    let address = address(number);
    let node = number as usize % world.hosts.len();
    let operator = simulated::create_node(&format!("operator-{number}"), address, {
        let words = words.clone();
        move || send_command(number, node, words.clone(), kind)
    });
    world.operators.borrow_mut().push(operator);
    let end_ns = simulated::now_ns() + 2 * TIMEOUT.as_nanos() as u64;
    while simulated::is_running(operator) && simulated::now_ns() < end_ns {
        simulated::sleep_true(Duration::from_millis(5)).await;
    }
    world.completed_commands.borrow().contains(&number)
}

/// Waits until every admin command has been answered or has timed out. A command sent shortly
/// before healing can still move leaders and voters afterwards.
pub(crate) async fn wait_until_idle(world: &Rc<World>) {
    while world.operators.borrow().iter().any(|&operator| simulated::is_running(operator)) {
        simulated::sleep_true(Duration::from_millis(5)).await;
    }
}

/// Returns the next request number.
pub(crate) fn next_number(world: &World) -> u32 {
    let number = world.operations.get();
    world.operations.set(number + 1);
    number
}

/// Returns the address of the machine that sends request `number`.
pub(crate) fn address(number: u32) -> IpAddr {
    IpAddr::from([10, 0, 3 + (number / 250) as u8, (number % 250) as u8 + 1])
}

async fn send_command(number: u32, node: NodeIndex, words: Vec<String>, kind: Option<Kind>) {
    let world = crate::simulation::world();
    let command: Vec<Vec<u8>> = words.iter().map(|word| word.clone().into_bytes()).collect();
    let line = words.join(" ");
    // Try each node once; all nodes have the same placement map.
    for step in 0..world.hosts.len() {
        let node = (node + step) % world.hosts.len();
        let address = World::client_address(node);
        let Some(mut session) = Session::connect(address, TIMEOUT).await else {
            runtime::sleep(Duration::from_millis(20)).await;
            continue;
        };
        match session.exchange(std::slice::from_ref(&command)).await.as_deref() {
            Ok([Reply::Error(refusal)]) if is_expected(refusal) => {
                return world.note(&format!("{} refused {line}: {refusal}", host_name(node)));
            }
            Ok([Reply::Error(refusal)]) => {
                let claim = format!(
                    "{} replied to {line} with an unexpected error: {refusal}",
                    host_name(node)
                );
                return world.fail("operator", claim, Vec::new());
            }
            Ok(replies) => {
                let effects = match replies {
                    [Reply::Integer(count)] => *count as u64,
                    _ => 1,
                };
                kind.into_iter().for_each(|kind| world.record_effect(kind, effects));
                world.completed_commands.borrow_mut().insert(number);
                return world.note(&format!("{} executed {line}", host_name(node)));
            }
            Err(_) => {
                world.has_unknown_admin_outcome.set(true);
                return world.note(&format!("the outcome of {line} is unknown"));
            }
        }
    }
}

/// Returns true for refusals that faults can cause: a timeout, no leader, a failed transfer, or a
/// target that is not a voter, is still a voter or has been removed.
fn is_expected(refusal: &str) -> bool {
    matches!(
        ErrorKind::of(refusal),
        ErrorKind::Timeout
            | ErrorKind::NoLeader
            | ErrorKind::FailedPrecondition
            | ErrorKind::Incomplete
    )
}
