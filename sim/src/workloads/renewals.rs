//! The renewal workload, with one client per node. In one pipeline, a client deletes, sets and
//! reads a key, either around its expiry or while another connection's transaction on it is
//! aborted.
//!
//! **Invariant.** The read after the `SET` finds the key, whatever the preceding command did: no
//! other client deletes it, and it has no TTL.

use std::time::Duration;

use evenkeel_runtime as runtime;
use evenkeel_wire::reply::Reply;

use super::auxiliary::{self, AuxiliaryClient};
use super::clients::Session;
use super::operation::{Removal, Role, WorkloadOp};
use super::requests::{self, Command};
use crate::environment::fault::NodeIndex;
use crate::random::Random;
use crate::simulation::{World, host_name};

/// The prefix of all keys of this workload.
pub(crate) const PREFIX: &str = "renewed:";
/// Maximum pause between two renewals.
const THINK_US: u64 = 4_000;
/// Maximum TTL of a key before it is renewed.
const TTL_MS_MAX: u64 = 6;
/// Maximum delay between setting a key and renewing it.
const WAIT_US: u64 = 9_000;
/// The three concurrent actions start within this time of each other.
const AT_ONCE_US: u64 = 400;

pub(crate) fn start_all(world: &World) {
    if world.plan.knobs.renewals {
        auxiliary::start::<Renewer>(world.hosts.len());
    }
}

struct Renewer {
    node: NodeIndex,
    /// Part of the keys' hash tag.
    generation: u64,
    count: usize,
}

/// The connections that renew the key, run the transaction, and set and delete another key.
type Sessions = [Session; 3];

impl AuxiliaryClient for Renewer {
    const ROLE: Role = Role::Renewer;
    type Session = Sessions;

    fn new(_: &World, node: usize) -> Renewer {
        Renewer { node, generation: 1, count: 0 }
    }

    fn rest_us(&mut self, random: &mut Random) -> u64 {
        random.below(THINK_US)
    }

    fn node(&mut self) -> Option<NodeIndex> {
        Some(self.node)
    }

    async fn connect(world: &World, _: usize, node: NodeIndex) -> Option<Sessions> {
        let connect = || auxiliary::connect(world, node);
        Some([connect().await?, connect().await?, connect().await?])
    }

    fn draw(&mut self, _: &World, random: &mut Random) -> WorkloadOp {
        let by = *random.pick(&[Removal::Delete, Removal::Take, Removal::Expire]);
        if random.coin() {
            return WorkloadOp::RenewBeside {
                by,
                waits_us: [AT_ONCE_US; 3].map(|us| random.below(us)),
            };
        }
        WorkloadOp::RenewLate {
            by,
            ttl_ms: random.between(1, TTL_MS_MAX),
            wait_us: random.below(WAIT_US),
        }
    }

    async fn act(
        &mut self,
        world: &World,
        sessions: Sessions,
        op: &WorkloadOp,
    ) -> Option<Sessions> {
        let Renewer { node, generation, .. } = *self;
        let keys = Keys { tag: format!("{PREFIX}{{{node}-{generation}}}") };
        let (rest, replies) = match *op {
            WorkloadOp::RenewLate { by, ttl_ms, wait_us } => {
                renew_late(sessions, &keys, by, ttl_ms, wait_us).await
            }
            WorkloadOp::RenewBeside { by, waits_us } => {
                renew_beside(sessions, &keys, by, waits_us).await
            }
            _ => unreachable!("the operation matches the role"),
        };
        if let Err(unexpected) = requests::check_errors(&replies) {
            world.fail("renewals", format!("{}: {unexpected}", host_name(node)), Vec::new());
        }
        if is_lost(&replies) {
            let claim = format!(
                "{} reports {} as absent right after it was set",
                host_name(node),
                keys.tag
            );
            world.fail("renewals", claim, Vec::new());
        }
        self.count += usize::from(!replies.is_empty());
        // Commands with unknown outcome may still delete the key, so switch to new keys.
        self.generation += u64::from(rest.is_none());
        rest
    }

    fn leave(&self, world: &World) {
        world.note(&format!("{} renewed {} keys", host_name(self.node), self.count));
    }
}

/// Keys that share a hash tag, and so a hash slot.
struct Keys {
    tag: String,
}

impl Keys {
    fn command(&self, words: &[&str], key: &str) -> Command {
        let mut command: Command = words.iter().map(|word| word.as_bytes().to_vec()).collect();
        command.insert(1, format!("{}{key}", self.tag).into_bytes());
        command
    }

    /// Returns the commands that remove, set and read a key.
    fn renewal(&self, by: Removal) -> [Command; 3] {
        let first = match by {
            Removal::Delete => self.command(&["DEL"], "x"),
            Removal::Take => self.command(&["GETDEL"], "x"),
            Removal::Expire => self.command(&["EXPIRE", "-1"], "x"),
        };
        [first, self.command(&["SET", "new"], "x"), self.command(&["GET"], "x")]
    }
}

/// Renews a key that has just expired or is about to.
async fn renew_late(
    sessions: Sessions,
    keys: &Keys,
    by: Removal,
    ttl_ms: u64,
    wait_us: u64,
) -> (Option<Sessions>, Vec<Reply>) {
    let [mut one, two, three] = sessions;
    let set = keys.command(&["SET", "old", "PX", &ttl_ms.to_string()], "x");
    if one.exchange(&[set]).await.as_deref() != Ok(&[Reply::OK]) {
        return (None, Vec::new());
    }
    runtime::sleep(Duration::from_micros(wait_us)).await;
    match one.exchange(&keys.renewal(by)).await {
        Ok(replies) if all_succeeded(&replies) => (Some([one, two, three]), replies),
        _ => (None, Vec::new()),
    }
}

/// Renews a key while another connection's transaction on it is aborted, because another key in its
/// hash slot was deleted.
async fn renew_beside(
    sessions: Sessions,
    keys: &Keys,
    by: Removal,
    waits_us: [u64; 3],
) -> (Option<Sessions>, Vec<Reply>) {
    let [mut one, mut two, mut three] = sessions;
    let watch = keys.command(&["WATCH"], "lock");
    let set = keys.command(&["SET", "there"], "y");
    if three.exchange(&[set]).await.is_err() || two.exchange(&[watch]).await.is_err() {
        return (None, Vec::new());
    }
    let word = |word: &str| vec![word.as_bytes().to_vec()];
    let transaction = vec![word("MULTI"), keys.command(&["SET", "claimed"], "x"), word("EXEC")];
    let waits = waits_us.map(Duration::from_micros);
    let begin = |wait: Duration, mut session: Session, commands: Vec<Command>| {
        runtime::spawn(async move {
            runtime::sleep(wait).await;
            let replies = session.exchange(&commands).await;
            (session, replies)
        })
    };
    let gone = begin(waits[0], three, vec![keys.command(&["DEL"], "y")]);
    let claimed = begin(waits[1], two, transaction);
    runtime::sleep(waits[2]).await;
    let replies = one.exchange(&keys.renewal(by)).await;
    match (gone.await, claimed.await, replies) {
        (Some((three, Ok(_))), Some((two, Ok(_))), Ok(replies)) if all_succeeded(&replies) => {
            (Some([one, two, three]), replies)
        }
        _ => (None, Vec::new()),
    }
}

/// Returns true if no reply is an error.
fn all_succeeded(replies: &[Reply]) -> bool {
    replies.iter().all(|reply| !matches!(reply, Reply::Error(_)))
}

/// Returns true if the read after the `SET` found nothing.
fn is_lost(replies: &[Reply]) -> bool {
    replies.last() == Some(&Reply::Null)
}
