//! Clients that renew keys, one for each node: a key ends or is taken, is deleted, set again and read, all in one
//! pipeline, while somebody else has a transaction on it called off.
//!
//! **The claim.** Who sets a key hears of it in the next command, whatever became of the one before: nobody else
//! deletes it, and it does not end.

use std::time::Duration;

use evenkeel_runtime as runtime;
use evenkeel_wire::reply::Reply;

use super::auxiliary::{self, Companion};
use super::clients::Session;
use super::operation::{Deed, Removal, Role};
use super::requests::{self, Command};
use crate::environment::fault::NodeIndex;
use crate::random::Random;
use crate::simulation::{World, host_name};

/// How the names of all such keys begin.
pub(crate) const PREFIX: &str = "renewed:";
/// A client waits up to so long between two renewals.
const THINK_US: u64 = 4_000;
/// A key lives for so long at most before it is renewed.
const TTL_MS_MAX: u64 = 6;
/// Its renewal begins up to so long after it was set.
const WAIT_US: u64 = 9_000;
/// What three people do at the same time begins within so long.
const AT_ONCE_US: u64 = 400;

pub(crate) fn start_all(world: &World) {
    if world.plan.knobs.renewals {
        auxiliary::start::<Renewer>(world.hosts.len());
    }
}

struct Renewer {
    node: NodeIndex,
    /// Which names its keys have.
    generation: u64,
    count: usize,
}

/// Whoever renews, whoever has a transaction, and whoever has another key come and go.
type Sessions = [Session; 3];

impl Companion for Renewer {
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

    fn draw(&mut self, _: &World, random: &mut Random) -> Deed {
        let by = *random.pick(&[Removal::Delete, Removal::Take, Removal::Expire]);
        if random.coin() {
            return Deed::RenewBeside { by, waits_us: [AT_ONCE_US; 3].map(|us| random.below(us)) };
        }
        Deed::RenewLate {
            by,
            ttl_ms: random.between(1, TTL_MS_MAX),
            wait_us: random.below(WAIT_US),
        }
    }

    async fn act(&mut self, world: &World, sessions: Sessions, deed: &Deed) -> Option<Sessions> {
        let Renewer { node, generation, .. } = *self;
        let keys = Keys { tag: format!("{PREFIX}{{{node}-{generation}}}") };
        let (rest, replies) = match *deed {
            Deed::RenewLate { by, ttl_ms, wait_us } => {
                renew_late(sessions, &keys, by, ttl_ms, wait_us).await
            }
            Deed::RenewBeside { by, waits_us } => renew_beside(sessions, &keys, by, waits_us).await,
            _ => unreachable!("a deed is of its role"),
        };
        if let Err(strange) = requests::check_errors(&replies) {
            world.fail("renewals", format!("{}: {strange}", host_name(node)), Vec::new());
        }
        if is_lost(&replies) {
            let said: Vec<String> = replies.iter().map(|reply| format!("{reply:?}")).collect();
            let claim =
                format!("{} says that {} is not there, just set", host_name(node), keys.tag);
            world.fail("renewals", claim, said);
        }
        self.count += usize::from(!replies.is_empty());
        // What became of the last commands nobody knows: they may still come, and end the key.
        self.generation += u64::from(rest.is_none());
        rest
    }

    fn leave(&self, world: &World) {
        world.note(&format!("{} has renewed {} keys", host_name(self.node), self.count));
    }
}

/// Names with one tag: all are of one hash slot.
struct Keys {
    tag: String,
}

impl Keys {
    fn command(&self, words: &[&str], key: &str) -> Command {
        let mut command: Command = words.iter().map(|word| word.as_bytes().to_vec()).collect();
        command.insert(1, format!("{}{key}", self.tag).into_bytes());
        command
    }

    /// A key is taken away, set again and read.
    fn renewal(&self, by: Removal) -> [Command; 3] {
        let first = match by {
            Removal::Delete => self.command(&["DEL"], "x"),
            Removal::Take => self.command(&["GETDEL"], "x"),
            Removal::Expire => self.command(&["EXPIRE", "-1"], "x"),
        };
        [first, self.command(&["SET", "new"], "x"), self.command(&["GET"], "x")]
    }
}

/// The key has just ended, or is about to.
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
        Ok(replies) if is_sound(&replies) => (Some([one, two, three]), replies),
        _ => (None, Vec::new()),
    }
}

/// Somebody else has a transaction about it called off at that moment, since another key of its slot has gone.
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
        (Some((three, Ok(_))), Some((two, Ok(_))), Ok(replies)) if is_sound(&replies) => {
            (Some([one, two, three]), replies)
        }
        _ => (None, Vec::new()),
    }
}

/// Whether each command was carried out.
fn is_sound(replies: &[Reply]) -> bool {
    replies.iter().all(|reply| !matches!(reply, Reply::Error(_)))
}

/// Whether a key that was set is said not to be there.
fn is_lost(replies: &[Reply]) -> bool {
    replies.last() == Some(&Reply::Null)
}
