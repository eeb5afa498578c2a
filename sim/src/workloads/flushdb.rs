//! The `FLUSHDB` workload: clients append marks to keys, read and list the keys, and occasionally
//! run `FLUSHDB`.
//!
//! **Invariant.** A successful `FLUSHDB` removes everything that existed when it began, even if the
//! key was written again since, and removes nothing after it returns. A refused one removes
//! nothing. A listing contains every key that existed throughout. See `checkers::flushdb`.

use std::time::Duration;

use evenkeel_runtime::simulated;
use evenkeel_wire::reply::Reply;

use super::auxiliary::{self, AuxiliaryClient};
use super::clients::Session;
use super::operation::{Role, WorkloadOp};
use super::requests::{self, Command};
use crate::checkers::flushdb::WriteStatus;
use crate::checkers::history::Outcome;
use crate::environment::fault::NodeIndex;
use crate::random::Random;
use crate::simulation::World;

/// The prefix of all keys of this workload.
pub(crate) const PREFIX: &str = "slate:";
const KEY_COUNT: usize = 12;
/// This many keys share a hash slot, so that scan cursors must stop within a slot.
const KEYS_PER_SLOT: usize = 3;
const CLIENT_COUNT: usize = 6;
/// Maximum pause between two requests.
const THINK_US: u64 = 20_000;

pub(crate) fn start_all(world: &World) {
    if world.plan.knobs.flushes {
        auxiliary::start::<FlushClient>(CLIENT_COUNT);
    }
}

/// Waits until the last `FLUSHDB` can no longer take effect, so that other clients may write. None
/// is sent after healing.
pub(crate) async fn wait_until_settled(world: &World) {
    let knobs = &world.plan.knobs;
    if knobs.flushes {
        // A node's clock may run at half speed, and delayed messages may still arrive.
        let lasts = knobs.client_timeout + 4 * knobs.request_timeout + Duration::from_secs(2);
        simulated::sleep_true(lasts).await;
    }
}

#[derive(Default)]
struct FlushClient {
    number: usize,
    flush_count: usize,
    list_count: usize,
}

impl AuxiliaryClient for FlushClient {
    const ROLE: Role = Role::FlushClient;
    type Session = Session;

    fn new(_: &World, number: usize) -> FlushClient {
        FlushClient { number, ..FlushClient::default() }
    }

    fn rest_us(&mut self, random: &mut Random) -> u64 {
        random.below(THINK_US)
    }

    fn node(&mut self) -> Option<NodeIndex> {
        None
    }

    async fn connect(world: &World, _: usize, node: NodeIndex) -> Option<Session> {
        auxiliary::connect(world, node).await
    }

    fn draw(&mut self, _: &World, random: &mut Random) -> WorkloadOp {
        let key = random.below(KEY_COUNT as u64) as usize;
        match random.below(300) {
            0 => WorkloadOp::Flush,
            1..8 => WorkloadOp::List { count: *random.pick(&[None, Some(1), Some(1_000)]) },
            8..100 => WorkloadOp::ReadMarks { key },
            _ => WorkloadOp::Mark { key },
        }
    }

    async fn act(
        &mut self,
        world: &World,
        mut session: Session,
        op: &WorkloadOp,
    ) -> Option<Session> {
        match *op {
            WorkloadOp::Mark { key } => mark(world, &mut session, key % KEY_COUNT).await?,
            WorkloadOp::ReadMarks { key } => read(world, &mut session, key % KEY_COUNT).await?,
            WorkloadOp::List { count } => {
                list(world, &mut session, count).await?;
                self.list_count += 1;
            }
            WorkloadOp::Flush if world.is_healed.get() => (),
            WorkloadOp::Flush => {
                flush(world, &mut session).await?;
                self.flush_count += 1;
            }
            _ => unreachable!("the operation matches the role"),
        }
        Some(session)
    }

    fn leave(&self, world: &World) {
        let FlushClient { number, flush_count, list_count } = self;
        world.note(&format!(
            "flushdb client {number} completed {flush_count} FLUSHDBs and {list_count} listings"
        ));
    }
}

/// This and the following functions return `None` if the command failed and the session has ended.
async fn mark(world: &World, session: &mut Session, key: usize) -> Option<()> {
    let number = world.flush_checker.borrow_mut().mark(key, simulated::now_ns());
    let status = write(world, session, &["APPEND", &name(key), &format!("{number},")]).await;
    let verdict = world.flush_checker.borrow_mut().marked(number, status);
    fail_on_error(world, key, verdict);
    matches!(status, WriteStatus::Done(_)).then_some(())
}

async fn flush(world: &World, session: &mut Session) -> Option<()> {
    let number = world.flush_checker.borrow_mut().flush(simulated::now_ns());
    let status = write(world, session, &["FLUSHDB"]).await;
    world.flush_checker.borrow_mut().flushed(number, status);
    matches!(status, WriteStatus::Done(_)).then_some(())
}

async fn read(world: &World, session: &mut Session, key: usize) -> Option<()> {
    let asked_ns = simulated::now_ns();
    let marks = text(&ask(world, session, &["GET", &name(key)]).await.ok()?);
    let number = |mark: &str| mark.parse().unwrap_or(usize::MAX);
    let found: Vec<usize> = marks.split_terminator(',').map(number).collect();
    let now_ns = simulated::now_ns();
    let verdict = world.flush_checker.borrow_mut().check_marks(key, &found, asked_ns, now_ns);
    fail_on_error(world, key, verdict);
    Some(())
}

async fn list(world: &World, session: &mut Session, count: Option<u64>) -> Option<()> {
    let asked_ns = simulated::now_ns();
    let listed = match count {
        None => items(ask(world, session, &["KEYS", "*"]).await.ok()?),
        Some(count) => scan(world, session, count).await?,
    };
    for key in 0..KEY_COUNT {
        let is_listed = listed.contains(&Reply::bulk(name(key)));
        let verdict = world.flush_checker.borrow().check_listed(key, is_listed, asked_ns);
        fail_on_error(world, key, verdict);
    }
    Some(())
}

async fn scan(world: &World, session: &mut Session, count: u64) -> Option<Vec<Reply>> {
    let mut listed = Vec::new();
    let mut cursor = "0".to_owned();
    let count = count.to_string();
    loop {
        let reply = ask(world, session, &["SCAN", &cursor, "COUNT", &count]).await.ok()?;
        let Ok([next, keys]) = <[Reply; 2]>::try_from(items(reply)) else {
            world.fail("flushes", "a SCAN reply has no cursor".to_owned(), Vec::new());
            return None;
        };
        listed.extend(items(keys));
        cursor = text(&next);
        if cursor == "0" {
            return Some(listed);
        }
    }
}

async fn write(world: &World, session: &mut Session, words: &[&str]) -> WriteStatus {
    match ask(world, session, words).await {
        Ok(_) => WriteStatus::Done(simulated::now_ns()),
        Err(Outcome::Refused(_)) => WriteStatus::Refused,
        Err(_) => WriteStatus::Open,
    }
}

/// Returns the reply, or the outcome if the reply is an error.
async fn ask(world: &World, session: &mut Session, words: &[&str]) -> Result<Reply, Outcome> {
    let command: Command = words.iter().map(|word| word.as_bytes().to_vec()).collect();
    match session.exchange(&[command]).await?.remove(0) {
        Reply::Error(error) => Err(requests::failure(&error).unwrap_or_else(|unexpected| {
            world.fail("flushes", format!("{}: {unexpected}", words[0]), Vec::new());
            Outcome::Unknown(unexpected)
        })),
        reply => Ok(reply),
    }
}

fn fail_on_error(world: &World, key: usize, verdict: Result<(), String>) {
    if let Err(problem) = verdict {
        world.fail("flushes", format!("`{}` {problem}", name(key)), Vec::new());
    }
}

fn name(key: usize) -> String {
    format!("{PREFIX}{{{}}}{key}", key / KEYS_PER_SLOT)
}

fn text(reply: &Reply) -> String {
    match reply {
        Reply::Bulk(bytes) => String::from_utf8_lossy(bytes).into_owned(),
        _ => String::new(),
    }
}

fn items(reply: Reply) -> Vec<Reply> {
    if let Reply::Array(items) = reply { items } else { Vec::new() }
}
