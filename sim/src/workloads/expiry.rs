//! Keys that end: a writer for each, who gives it times to live and takes them away again, and readers at all
//! nodes, every other one of them after `READONLY`.
//!
//! **The claims.** A key is not gone before its time. Once anybody was told that it is gone, nobody is told of
//! its value any more, whoever leads and whatever clocks do; unless a log was too full to say so. And it is gone when its
//! time is over.
//!
//! By true time that is known to a millisecond or two, and to the length of the request that set it, while the
//! world's clocks agree. Where they do not, a key may be gone so much earlier as they are apart, and
//! later by the length of an outage at most: a group's time runs on from what its entries have said, but for a
//! replica that was down or cut off meanwhile.

use std::time::Duration;

use evenkeel_runtime::simulated;
use evenkeel_wire::reply::Reply;

use super::auxiliary::{self, Companion};
use super::clients::Session;
use super::operation::{Deed, Role, TimeWish as Wish};
use super::requests;
use crate::environment::fault::{Fault, NodeIndex};
use crate::random::Random;
use crate::scenarios::plan::Plan;
use crate::simulation::{World, host_name};

/// How the names of all such keys begin.
pub(crate) const NAME: &[u8] = b"timed:";
/// Clocks count whole milliseconds.
const ROUNDING: Duration = Duration::from_millis(2);
/// So long a replica may have heard nothing before it leads, though clients were answered.
const OUTAGE_MAX: Duration = Duration::from_secs(5);
/// How long a world goes on after its weather, at most.
const FINALE_MAX: Duration = Duration::from_secs(120);
/// A reader waits up to so long between two requests.
const THINK_US: u64 = 20_000;

/// What is known of a key.
#[derive(Debug, Default)]
pub(crate) struct Key {
    /// After a write of which nobody knows the end, the key gets another name.
    name: u64,
    /// The value that it has, or had until it ended.
    value: Option<u64>,
    /// By true time it ends between these two moments; `None`: it stays.
    ends_ns: Option<(u64, u64)>,
    /// Somebody was told by then that it is gone.
    gone_ns: Option<u64>,
    /// Since it was set, a log has been too full to keep an end.
    is_excused: bool,
    /// When a leader last answered for it, and the longest time that none did since it was set.
    heard_ns: u64,
    silence_ns: u64,
    /// How often its writer has begun or ended a request: odd while one is under way.
    changes: u64,
    changed_ns: u64,
}

pub(crate) fn start_all(world: &World) {
    let count = world.plan.knobs.timed_keys;
    if count == 0 {
        return;
    }
    *world.timed.borrow_mut() = (0..count).map(|_| Key::default()).collect();
    auxiliary::start::<Timer>(count);
    auxiliary::start::<Watcher>(2 * world.hosts.len());
}

/// A node tells of an end that it cannot write down (0027). What was said before still holds.
pub(crate) fn excuse(world: &World) {
    world.timed.borrow_mut().iter_mut().for_each(|key| key.is_excused = true);
}

/// The writer of one key.
struct Timer {
    number: usize,
    /// The last value.
    value: u64,
    /// What it has just given the key to live.
    ttl_ms: Option<u64>,
}

impl Companion for Timer {
    const ROLE: Role = Role::Timer;
    type Session = Session;

    fn new(_: &World, number: usize) -> Timer {
        Timer { number, value: 0, ttl_ms: None }
    }

    fn rest_us(&mut self, random: &mut Random) -> u64 {
        let Some(ttl_ms) = self.ttl_ms.take() else { return THINK_US };
        // Now before its end, now after it, and now long after it.
        1_000 * random.pick(&[ttl_ms / 2, 2 * ttl_ms, ttl_ms + 300, ttl_ms + 7_000])
    }

    fn node(&mut self) -> Option<NodeIndex> {
        None
    }

    async fn connect(world: &World, _: usize, node: NodeIndex) -> Option<Session> {
        auxiliary::connect(world, node).await
    }

    fn draw(&mut self, _: &World, random: &mut Random) -> Deed {
        let wishes = [Wish::Set, Wish::Set, Wish::Take, Wish::Take, Wish::Extend, Wish::Persist];
        let (wish, ttl_ms) = (*random.pick(&wishes), *random.pick(&[20, 150, 700, 2_500]));
        (self.value, self.ttl_ms) = (self.value + 1, Some(ttl_ms));
        Deed::Time { wish, value: self.value, ttl_ms }
    }

    async fn act(&mut self, world: &World, mut session: Session, deed: &Deed) -> Option<Session> {
        let Deed::Time { wish, value, ttl_ms } = *deed else {
            unreachable!("a deed is of its role")
        };
        change(world, &mut session, self.number, (wish, value, ttl_ms)).await.then_some(session)
    }
}

/// One request of a key's writer. False: the session is over.
async fn change(
    world: &World,
    session: &mut Session,
    index: usize,
    (wish, value, ttl_ms): (Wish, u64, u64),
) -> bool {
    let name = format!("timed:{index}:{}", world.timed.borrow()[index].name);
    let (value_text, ttl) = (value.to_string(), ttl_ms.to_string());
    let command = match wish {
        Wish::Set => vec!["SET", &name, &value_text, "PX", &ttl],
        Wish::Take => vec!["SET", &name, &value_text, "PX", &ttl, "NX"],
        Wish::Extend => vec!["GETEX", &name, "PX", &ttl],
        Wish::Persist => vec!["PERSIST", &name],
    };
    let command = command.into_iter().map(|word| word.as_bytes().to_vec()).collect();
    let began_ns = simulated::now_ns();
    world.timed.borrow_mut()[index].changes(began_ns);
    let replies = session.exchange(&[command]).await;
    let ended_ns = simulated::now_ns();
    let reply = replies.as_ref().ok().and_then(|replies| replies.first());
    let refusal = replies.as_ref().map_or(Ok(()), |replies| requests::check_errors(replies));
    protest(world, &name, refusal);
    let key = &mut world.timed.borrow_mut()[index];
    key.changes(ended_ns);
    if replies.is_ok() {
        key.hear(ended_ns);
    }
    let ends_ns = Some((began_ns + ttl_ms * 1_000_000, ended_ns + ttl_ms * 1_000_000));
    let (told, lives) = match (wish, reply) {
        (Wish::Set, Some(Reply::Simple(_))) => (Ok(()), Some((value, ends_ns))),
        (Wish::Take, Some(Reply::Simple(_))) => {
            (key.gone(ended_ns, apart_ns(&world.plan)), Some((value, ends_ns)))
        }
        (Wish::Take, Some(Reply::Null)) => (key.there(None, began_ns, apart_ns(&world.plan)), None),
        (Wish::Extend, Some(Reply::Bulk(found))) => {
            let told = key.there(Some(found), began_ns, apart_ns(&world.plan));
            (told, key.value.map(|value| (value, ends_ns)))
        }
        (Wish::Persist, Some(Reply::Integer(1))) => {
            let told = key.there(None, began_ns, apart_ns(&world.plan));
            (told, key.value.map(|value| (value, None)))
        }
        (Wish::Persist, Some(Reply::Integer(0))) if key.ends_ns.is_none() => (Ok(()), None),
        (Wish::Extend, Some(Reply::Null)) | (Wish::Persist, Some(Reply::Integer(0))) => {
            (key.gone(ended_ns, apart_ns(&world.plan)), None)
        }
        _ => {
            // Refused, or nobody knows.
            let (name, changes, changed_ns) = (key.name + 1, key.changes, key.changed_ns);
            *key = Key { name, changes, changed_ns, ..Key::default() };
            (Ok(()), None)
        }
    };
    if let Some((value, ends_ns)) = lives {
        (key.value, key.ends_ns, key.gone_ns) = (Some(value), ends_ns, None);
        (key.silence_ns, key.is_excused) = (0, false);
    }
    protest(world, &name, told);
    replies.is_ok()
}

/// Each node has two.
struct Watcher {
    node: NodeIndex,
    of_replica: bool,
    /// How often it was told so.
    there: usize,
    gone: usize,
}

impl Companion for Watcher {
    const ROLE: Role = Role::Watcher;
    type Session = Session;

    fn new(_: &World, number: usize) -> Watcher {
        Watcher { node: number / 2, of_replica: number % 2 == 1, there: 0, gone: 0 }
    }

    fn rest_us(&mut self, random: &mut Random) -> u64 {
        random.below(THINK_US)
    }

    fn node(&mut self) -> Option<NodeIndex> {
        Some(self.node)
    }

    async fn connect(world: &World, number: usize, node: NodeIndex) -> Option<Session> {
        let session = auxiliary::connect(world, node).await?;
        match Watcher::new(world, number).of_replica {
            true => session.reading_replicas(world.plan.knobs.replica_staleness).await,
            false => Some(session),
        }
    }

    fn draw(&mut self, world: &World, random: &mut Random) -> Deed {
        Deed::Watch { key: random.below(world.plan.knobs.timed_keys as u64) as usize }
    }

    async fn act(&mut self, world: &World, mut session: Session, deed: &Deed) -> Option<Session> {
        let Deed::Watch { key } = *deed else { unreachable!("a deed is of its role") };
        let Watcher { node, of_replica, .. } = *self;
        let knobs = &world.plan.knobs;
        let staleness = if of_replica { knobs.replica_staleness } else { Duration::ZERO };
        let index = key % knobs.timed_keys;
        let (name, changes) = {
            let key = &world.timed.borrow()[index];
            (format!("timed:{index}:{}", key.name), key.changes)
        };
        // What it is told may be as of then.
        let since_ns = simulated::now_ns().saturating_sub(staleness.as_nanos() as u64);
        let command = vec![b"GET".to_vec(), name.as_bytes().to_vec()];
        let replies = session.exchange(&[command]).await.ok()?;
        let key = &mut world.timed.borrow_mut()[index];
        if !of_replica && matches!(replies[..], [Reply::Bulk(_) | Reply::Null]) {
            key.hear(simulated::now_ns());
        }
        let is_quiet =
            changes.is_multiple_of(2) && key.changes == changes && key.changed_ns < since_ns;
        let told = match &replies[..] {
            [Reply::Bulk(found)] if is_quiet => {
                self.there += 1;
                key.there(Some(found), since_ns, apart_ns(&world.plan))
            }
            [Reply::Null] if is_quiet => {
                self.gone += 1;
                key.gone(simulated::now_ns(), apart_ns(&world.plan))
            }
            _ => requests::check_errors(&replies),
        };
        let who = if of_replica { "as a replica" } else { "as whoever leads says" };
        protest(world, &format!("{name}, says {} {who},", host_name(node)), told);
        Some(session)
    }

    fn leave(&self, world: &World) {
        let Watcher { node, there, gone, .. } = *self;
        world.note(&format!(
            "of keys that end, {} said {there} times that one is there, and {gone} times that it is gone",
            host_name(node)
        ));
    }
}

fn protest(world: &World, what: &str, told: Result<(), String>) {
    if let Err(claim) = told {
        world.fail("deadlines", format!("{what} {claim}"), Vec::new());
    }
}

impl Key {
    fn changes(&mut self, now_ns: u64) {
        (self.changes, self.changed_ns) = (self.changes + 1, now_ns);
    }

    /// A leader has answered for it.
    fn hear(&mut self, now_ns: u64) {
        self.silence_ns = self.silence_ns.max(now_ns.saturating_sub(self.heard_ns));
        self.heard_ns = now_ns;
    }

    /// Somebody is told now that it is gone.
    fn gone(&mut self, now_ns: u64, apart_ns: u64) -> Result<(), String> {
        if self.value.is_none() {
            return Ok(());
        }
        let Some((earliest_ns, _)) = self.ends_ns else {
            return Err("is gone, and was to stay".to_owned());
        };
        if !self.is_excused {
            self.gone_ns.get_or_insert(now_ns);
        }
        match earliest_ns.saturating_sub(now_ns + ROUNDING.as_nanos() as u64 + apart_ns) {
            0 => Ok(()),
            _ => Err(format!("is gone {:?} before its time", span(now_ns, earliest_ns))),
        }
    }

    /// How long after its time it may be there: as long as clocks are apart, and as an outage was, or is by now.
    fn late_ns(&self, as_of_ns: u64, apart_ns: u64) -> u64 {
        let silence_ns = self.silence_ns.max(as_of_ns.saturating_sub(self.heard_ns));
        let outage_ns = silence_ns + OUTAGE_MAX.as_nanos() as u64;
        ROUNDING.as_nanos() as u64 + apart_ns.min(outage_ns)
    }

    /// Somebody was told that it is there, as of this moment or later.
    fn there(&self, found: Option<&[u8]>, as_of_ns: u64, apart_ns: u64) -> Result<(), String> {
        let value = self.value.map(|value| value.to_string());
        let is_last = found.is_none() || found == value.as_deref().map(str::as_bytes);
        if value.is_none() || !is_last {
            let found = found.map(String::from_utf8_lossy);
            return Err(format!("has {found:?}, and {value:?} is the last word"));
        }
        if let Some(gone_ns) = self.gone_ns.filter(|gone_ns| *gone_ns < as_of_ns) {
            return Err(format!("is back {:?} after it was gone", span(gone_ns, as_of_ns)));
        }
        match self.ends_ns {
            Some((_, latest_ns)) if latest_ns + self.late_ns(as_of_ns, apart_ns) < as_of_ns => {
                Err(format!("is there {:?} after its time", span(latest_ns, as_of_ns)))
            }
            _ => Ok(()),
        }
    }
}

fn span(from_ns: u64, to_ns: u64) -> Duration {
    Duration::from_nanos(to_ns - from_ns)
}

/// How far any two looks at the clocks of a world may be apart, beside the time between them, in nanoseconds.
fn apart_ns(plan: &Plan) -> u64 {
    let offsets = plan.clocks.iter().map(|(offset_ms, _)| *offset_ms);
    let (least, most) = (offsets.clone().min(), offsets.max());
    let mut apart = Duration::from_millis(most.unwrap_or(0).abs_diff(least.unwrap_or(0)));
    let mut drift_ppm = plan.clocks.iter().map(|(_, ppm)| ppm.unsigned_abs()).max().unwrap_or(0);
    for planned in &plan.faults {
        match planned.fault {
            Fault::ClockJump { by_ms, .. } => apart += Duration::from_millis(by_ms.unsigned_abs()),
            Fault::ClockFreeze { lasts, .. } => apart += lasts,
            Fault::ClockDrift { ppm, .. } => drift_ppm = drift_ppm.max(ppm.unsigned_abs()),
            _ => (),
        }
    }
    apart += (plan.duration + FINALE_MAX) * 2 * drift_ppm / 1_000_000;
    apart.as_nanos() as u64
}
