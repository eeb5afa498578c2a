//! Clients that ask about all keys: they append marks to some, read and list them, and now and then flush the keyspace.
//!
//! **The claim.** A flush that says OK has taken all that was there when it began, however often it was written since,
//! and takes nothing afterwards; one that is refused takes nothing. A list has the keys that were there all the time
//! (see `slates`).

use std::time::Duration;

use evenkeel_runtime::simulated;
use evenkeel_wire::reply::Reply;

use super::auxiliary::{self, Companion};
use super::clients::Session;
use super::operation::{Deed, Role};
use super::requests::{self, Command};
use crate::checkers::flushdb::Fate;
use crate::checkers::history::Outcome;
use crate::environment::fault::NodeIndex;
use crate::random::Random;
use crate::simulation::World;

/// How the names of all such keys begin.
pub(crate) const PREFIX: &str = "slate:";
const SLATE_COUNT: usize = 12;
/// So many keys share a hash slot: cursors have to stop within it.
const TOGETHER: usize = 3;
const SCRIBE_COUNT: usize = 6;
/// Each waits up to so long between two requests.
const THINK_US: u64 = 20_000;

pub(crate) fn start_all(world: &World) {
    if world.plan.knobs.flushes {
        auxiliary::start::<Scribe>(SCRIBE_COUNT);
    }
}

/// Ends when the last flush has had its time, so that others may write. None begins once the weather is over.
pub(crate) async fn are_over(world: &World) {
    let knobs = &world.plan.knobs;
    if knobs.flushes {
        // A node's clock may run at half speed, and what was held up on a link has yet to arrive.
        let lasts = knobs.client_timeout + 4 * knobs.request_timeout + Duration::from_secs(2);
        simulated::sleep_true(lasts).await;
    }
}

#[derive(Default)]
struct Scribe {
    number: usize,
    flush_count: usize,
    list_count: usize,
}

impl Companion for Scribe {
    const ROLE: Role = Role::Scribe;
    type Session = Session;

    fn new(_: &World, number: usize) -> Scribe {
        Scribe { number, ..Scribe::default() }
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

    fn draw(&mut self, _: &World, random: &mut Random) -> Deed {
        let key = random.below(SLATE_COUNT as u64) as usize;
        match random.below(300) {
            0 => Deed::Flush,
            1..8 => Deed::List { count: *random.pick(&[None, Some(1), Some(1_000)]) },
            8..100 => Deed::ReadMarks { key },
            _ => Deed::Mark { key },
        }
    }

    async fn act(&mut self, world: &World, mut session: Session, deed: &Deed) -> Option<Session> {
        match *deed {
            Deed::Mark { key } => mark(world, &mut session, key % SLATE_COUNT).await?,
            Deed::ReadMarks { key } => read(world, &mut session, key % SLATE_COUNT).await?,
            Deed::List { count } => {
                list(world, &mut session, count).await?;
                self.list_count += 1;
            }
            Deed::Flush if world.is_healed.get() => (),
            Deed::Flush => {
                flush(world, &mut session).await?;
                self.flush_count += 1;
            }
            _ => unreachable!("a deed is of its role"),
        }
        Some(session)
    }

    fn leave(&self, world: &World) {
        let Scribe { number, flush_count, list_count } = self;
        world.note(&format!(
            "scribe-{number} has seen {flush_count} flushes and {list_count} lists"
        ));
    }
}

/// `None`, here and below: it was not done, and the session is over.
async fn mark(world: &World, session: &mut Session, slate: usize) -> Option<()> {
    let number = world.slates.borrow_mut().mark(slate, simulated::now_ns());
    let fate = write(world, session, &["APPEND", &name(slate), &format!("{number},")]).await;
    let verdict = world.slates.borrow_mut().marked(number, fate);
    judge(world, slate, verdict);
    matches!(fate, Fate::Done(_)).then_some(())
}

async fn flush(world: &World, session: &mut Session) -> Option<()> {
    let number = world.slates.borrow_mut().flush(simulated::now_ns());
    let fate = write(world, session, &["FLUSHDB"]).await;
    world.slates.borrow_mut().flushed(number, fate);
    matches!(fate, Fate::Done(_)).then_some(())
}

async fn read(world: &World, session: &mut Session, slate: usize) -> Option<()> {
    let asked_ns = simulated::now_ns();
    let marks = text(&ask(world, session, &["GET", &name(slate)]).await.ok()?);
    let number = |mark: &str| mark.parse().unwrap_or(usize::MAX);
    let found: Vec<usize> = marks.split_terminator(',').map(number).collect();
    let now_ns = simulated::now_ns();
    let verdict = world.slates.borrow_mut().check_marks(slate, &found, asked_ns, now_ns);
    judge(world, slate, verdict);
    Some(())
}

async fn list(world: &World, session: &mut Session, count: Option<u64>) -> Option<()> {
    let asked_ns = simulated::now_ns();
    let shown = match count {
        None => items(ask(world, session, &["KEYS", "*"]).await.ok()?),
        Some(count) => scan(world, session, count).await?,
    };
    for slate in 0..SLATE_COUNT {
        let is_shown = shown.contains(&Reply::bulk(name(slate)));
        let verdict = world.slates.borrow().check_listed(slate, is_shown, asked_ns);
        judge(world, slate, verdict);
    }
    Some(())
}

async fn scan(world: &World, session: &mut Session, count: u64) -> Option<Vec<Reply>> {
    let (mut shown, mut cursor, count) = (Vec::new(), "0".to_owned(), count.to_string());
    loop {
        let reply = ask(world, session, &["SCAN", &cursor, "COUNT", &count]).await.ok()?;
        let Ok([next, keys]) = <[Reply; 2]>::try_from(items(reply)) else {
            world.fail("flushes", "a scan is answered without a cursor".to_owned(), Vec::new());
            return None;
        };
        shown.extend(items(keys));
        cursor = text(&next);
        if cursor == "0" {
            return Some(shown);
        }
    }
}

async fn write(world: &World, session: &mut Session, words: &[&str]) -> Fate {
    match ask(world, session, words).await {
        Ok(_) => Fate::Done(simulated::now_ns()),
        Err(Outcome::Refused(_)) => Fate::Refused,
        Err(_) => Fate::Open,
    }
}

/// The reply, unless it is an error.
async fn ask(world: &World, session: &mut Session, words: &[&str]) -> Result<Reply, Outcome> {
    let command: Command = words.iter().map(|word| word.as_bytes().to_vec()).collect();
    match session.exchange(&[command]).await?.remove(0) {
        Reply::Error(error) => Err(requests::failure(&error).unwrap_or_else(|strange| {
            world.fail("flushes", format!("{}: {strange}", words[0]), Vec::new());
            Outcome::Unknown(strange)
        })),
        reply => Ok(reply),
    }
}

fn judge(world: &World, slate: usize, verdict: Result<(), String>) {
    if let Err(problem) = verdict {
        world.fail("flushes", format!("`{}` {problem}", name(slate)), Vec::new());
    }
}

fn name(slate: usize) -> String {
    format!("{PREFIX}{{{}}}{slate}", slate / TOGETHER)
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
