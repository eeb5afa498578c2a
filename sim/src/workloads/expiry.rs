//! The expiry workload. Each key has one writer, which sets and removes TTLs. Every node has two
//! readers, one of which uses `READONLY`.
//!
//! **Invariants.**
//! - A key does not expire early.
//! - Once any client has seen a key as expired, no client sees its value again, across leader
//!   changes and clock faults. The exception is a log that was too full to record the expiry.
//! - A key is gone after its expiry time.
//!
//! While the nodes' clocks agree, the expiry is known in true time to within about two milliseconds
//! plus the duration of the request that set it. Otherwise a key may expire early by the clock
//! skew, and late by at most the length of an outage: a group's time continues from the time in its
//! entries, except on a replica that was down or partitioned meanwhile.

use std::time::Duration;

use evenkeel_runtime::simulated;
use evenkeel_wire::reply::Reply;

use super::auxiliary::{self, AuxiliaryClient};
use super::clients::Session;
use super::operation::{Role, TtlCommand, WorkloadOp};
use super::requests;
use crate::environment::fault::{Fault, NodeIndex};
use crate::random::Random;
use crate::scenarios::plan::Plan;
use crate::simulation::{World, host_name};

/// The prefix of all keys of this workload.
pub(crate) const KEY_PREFIX: &[u8] = b"timed:";
/// Tolerance for clocks that count whole milliseconds.
const ROUNDING: Duration = Duration::from_millis(2);
/// How long a replica may have been out of contact before it becomes leader, while clients were
/// still served.
const OUTAGE_MAX: Duration = Duration::from_secs(5);

/// How far a node may follow its own clock away from the majority's, including a round trip.
const OUTVOTED_SKEW_MAX: Duration = Duration::from_millis(600);
/// Maximum duration of the check phase.
const CHECK_PHASE_MAX: Duration = Duration::from_secs(120);
/// Maximum pause between two requests of a reader.
const THINK_US: u64 = 20_000;

/// The expected state of a key.
#[derive(Debug, Default)]
pub(crate) struct Key {
    /// Part of the key. It is incremented after a write with unknown outcome.
    name: u64,
    /// The current value, or the last one before expiry.
    value: Option<u64>,
    /// The earliest and latest expiry in true time; `None` if the key has no TTL.
    expiry_ns: Option<(u64, u64)>,
    /// The time by which some client had seen the key as expired.
    gone_ns: Option<u64>,
    /// True if a log was too full to record an expiry since the key was set.
    may_reappear: bool,
    /// When a leader last replied for this key. `silence_ns` is the longest gap between such
    /// replies since it was set.
    replied_ns: u64,
    silence_ns: u64,
    /// Number of request starts and ends by the writer; odd while a request is in flight.
    changes: u64,
    changed_ns: u64,
}

pub(crate) fn start_all(world: &World) {
    let count = world.plan.knobs.timed_keys;
    if count == 0 {
        return;
    }
    *world.expiring_keys.borrow_mut() = (0..count).map(|_| Key::default()).collect();
    auxiliary::start::<TtlWriter>(count);
    auxiliary::start::<TtlReader>(2 * world.hosts.len());
}

/// Called when a node reports an expiry that it cannot log, so the key may reappear. Expiries
/// observed earlier still hold.
pub(crate) fn allow_reappearance(world: &World) {
    world.expiring_keys.borrow_mut().iter_mut().for_each(|key| key.may_reappear = true);
}

/// The writer of one key.
struct TtlWriter {
    number: usize,
    /// The last value written.
    value: u64,
    /// The TTL that was just set.
    ttl_ms: Option<u64>,
}

impl AuxiliaryClient for TtlWriter {
    const ROLE: Role = Role::TtlWriter;
    type Session = Session;

    fn new(_: &World, number: usize) -> TtlWriter {
        TtlWriter { number, value: 0, ttl_ms: None }
    }

    fn rest_us(&mut self, random: &mut Random) -> u64 {
        let Some(ttl_ms) = self.ttl_ms.take() else { return THINK_US };
        // Wake up before, shortly after or long after the expiry.
        1_000 * random.pick(&[ttl_ms / 2, 2 * ttl_ms, ttl_ms + 300, ttl_ms + 7_000])
    }

    fn node(&mut self) -> Option<NodeIndex> {
        None
    }

    async fn connect(world: &World, _: usize, node: NodeIndex) -> Option<Session> {
        auxiliary::connect(world, node).await
    }

    fn draw(&mut self, _: &World, random: &mut Random) -> WorkloadOp {
        let commands = [
            TtlCommand::Set,
            TtlCommand::Set,
            TtlCommand::Take,
            TtlCommand::Take,
            TtlCommand::Extend,
            TtlCommand::Persist,
        ];
        let (ttl_command, ttl_ms) = (*random.pick(&commands), *random.pick(&[20, 150, 700, 2_500]));
        (self.value, self.ttl_ms) = (self.value + 1, Some(ttl_ms));
        WorkloadOp::Time { wish: ttl_command, value: self.value, ttl_ms }
    }

    async fn act(
        &mut self,
        world: &World,
        mut session: Session,
        op: &WorkloadOp,
    ) -> Option<Session> {
        let WorkloadOp::Time { wish: ttl_command, value, ttl_ms } = *op else {
            unreachable!("the operation matches the role")
        };
        change(world, &mut session, self.number, (ttl_command, value, ttl_ms))
            .await
            .then_some(session)
    }
}

/// Sends one request of a key's writer. Returns false if the session has ended.
async fn change(
    world: &World,
    session: &mut Session,
    index: usize,
    (ttl_command, value, ttl_ms): (TtlCommand, u64, u64),
) -> bool {
    let name = format!("timed:{index}:{}", world.expiring_keys.borrow()[index].name);
    let (value_text, ttl) = (value.to_string(), ttl_ms.to_string());
    let command = match ttl_command {
        TtlCommand::Set => vec!["SET", &name, &value_text, "PX", &ttl],
        TtlCommand::Take => vec!["SET", &name, &value_text, "PX", &ttl, "NX"],
        TtlCommand::Extend => vec!["GETEX", &name, "PX", &ttl],
        TtlCommand::Persist => vec!["PERSIST", &name],
    };
    let command = command.into_iter().map(|word| word.as_bytes().to_vec()).collect();
    let began_ns = simulated::now_ns();
    world.expiring_keys.borrow_mut()[index].changes(began_ns);
    let replies = session.exchange(&[command]).await;
    let ended_ns = simulated::now_ns();
    let reply = replies.as_ref().ok().and_then(|replies| replies.first());
    let refusal = replies.as_ref().map_or(Ok(()), |replies| requests::check_errors(replies));
    fail_on_error(world, &name, refusal);
    let key = &mut world.expiring_keys.borrow_mut()[index];
    key.changes(ended_ns);
    if replies.is_ok() {
        key.record_reply(ended_ns);
    }
    let expiry_ns = Some((began_ns + ttl_ms * 1_000_000, ended_ns + ttl_ms * 1_000_000));
    let (verdict, written) = match (ttl_command, reply) {
        (TtlCommand::Set, Some(Reply::Simple(_))) => (Ok(()), Some((value, expiry_ns))),
        (TtlCommand::Take, Some(Reply::Simple(_))) => {
            (key.check_absent(ended_ns, skew_ns(&world.plan)), Some((value, expiry_ns)))
        }
        (TtlCommand::Take, Some(Reply::Null)) => {
            (key.check_present(None, began_ns, skew_ns(&world.plan)), None)
        }
        (TtlCommand::Extend, Some(Reply::Bulk(found))) => {
            let verdict = key.check_present(Some(found), began_ns, skew_ns(&world.plan));
            (verdict, key.value.map(|value| (value, expiry_ns)))
        }
        (TtlCommand::Persist, Some(Reply::Integer(1))) => {
            let verdict = key.check_present(None, began_ns, skew_ns(&world.plan));
            (verdict, key.value.map(|value| (value, None)))
        }
        (TtlCommand::Persist, Some(Reply::Integer(0))) if key.expiry_ns.is_none() => (Ok(()), None),
        (TtlCommand::Extend, Some(Reply::Null))
        | (TtlCommand::Persist, Some(Reply::Integer(0))) => {
            (key.check_absent(ended_ns, skew_ns(&world.plan)), None)
        }
        _ => {
            // Refused, or the outcome is unknown.
            let (name, changes, changed_ns) = (key.name + 1, key.changes, key.changed_ns);
            *key = Key { name, changes, changed_ns, ..Key::default() };
            (Ok(()), None)
        }
    };
    if let Some((value, expiry_ns)) = written {
        (key.value, key.expiry_ns, key.gone_ns) = (Some(value), expiry_ns, None);
        (key.silence_ns, key.may_reappear) = (0, false);
    }
    fail_on_error(world, &name, verdict);
    replies.is_ok()
}

/// A reader of expiring keys. Each node has two.
struct TtlReader {
    node: NodeIndex,
    of_replica: bool,
    /// How often the reader found a key present, and absent.
    present: usize,
    gone: usize,
}

impl AuxiliaryClient for TtlReader {
    const ROLE: Role = Role::TtlReader;
    type Session = Session;

    fn new(_: &World, number: usize) -> TtlReader {
        TtlReader { node: number / 2, of_replica: number % 2 == 1, present: 0, gone: 0 }
    }

    fn rest_us(&mut self, random: &mut Random) -> u64 {
        random.below(THINK_US)
    }

    fn node(&mut self) -> Option<NodeIndex> {
        Some(self.node)
    }

    async fn connect(world: &World, number: usize, node: NodeIndex) -> Option<Session> {
        let session = auxiliary::connect(world, node).await?;
        match TtlReader::new(world, number).of_replica {
            true => session.reading_replicas(world.plan.knobs.replica_staleness).await,
            false => Some(session),
        }
    }

    fn draw(&mut self, world: &World, random: &mut Random) -> WorkloadOp {
        WorkloadOp::Watch { key: random.below(world.plan.knobs.timed_keys as u64) as usize }
    }

    async fn act(
        &mut self,
        world: &World,
        mut session: Session,
        op: &WorkloadOp,
    ) -> Option<Session> {
        let WorkloadOp::Watch { key } = *op else { unreachable!("the operation matches the role") };
        let TtlReader { node, of_replica, .. } = *self;
        let knobs = &world.plan.knobs;
        let staleness = if of_replica { knobs.replica_staleness } else { Duration::ZERO };
        let index = key % knobs.timed_keys;
        let (name, changes) = {
            let key = &world.expiring_keys.borrow()[index];
            (format!("timed:{index}:{}", key.name), key.changes)
        };
        // The reply may be as old as this.
        let since_ns = simulated::now_ns().saturating_sub(staleness.as_nanos() as u64);
        let command = vec![b"GET".to_vec(), name.as_bytes().to_vec()];
        let replies = session.exchange(&[command]).await.ok()?;
        let key = &mut world.expiring_keys.borrow_mut()[index];
        if !of_replica && matches!(replies[..], [Reply::Bulk(_) | Reply::Null]) {
            key.record_reply(simulated::now_ns());
        }
        let is_quiet =
            changes.is_multiple_of(2) && key.changes == changes && key.changed_ns < since_ns;
        let verdict = match &replies[..] {
            [Reply::Bulk(found)] if is_quiet => {
                self.present += 1;
                key.check_present(Some(found), since_ns, skew_ns(&world.plan))
            }
            [Reply::Null] if is_quiet => {
                self.gone += 1;
                key.check_absent(simulated::now_ns(), skew_ns(&world.plan))
            }
            _ => requests::check_errors(&replies),
        };
        let source = if of_replica { "as a replica" } else { "through the leader" };
        fail_on_error(world, &format!("{name}, read from {} {source},", host_name(node)), verdict);
        Some(session)
    }

    fn leave(&self, world: &World) {
        let TtlReader { node, present, gone, .. } = *self;
        world.note(&format!(
            "{} reported expiring keys {present} times as present and {gone} times as absent",
            host_name(node)
        ));
    }
}

fn fail_on_error(world: &World, what: &str, verdict: Result<(), String>) {
    if let Err(claim) = verdict {
        world.fail("deadlines", format!("{what} {claim}"), Vec::new());
    }
}

impl Key {
    fn changes(&mut self, now_ns: u64) {
        (self.changes, self.changed_ns) = (self.changes + 1, now_ns);
    }

    /// Records that a leader replied for this key.
    fn record_reply(&mut self, now_ns: u64) {
        self.silence_ns = self.silence_ns.max(now_ns.saturating_sub(self.replied_ns));
        self.replied_ns = now_ns;
    }

    /// Checks and records a reply, received now, that the key is absent.
    fn check_absent(&mut self, now_ns: u64, skew_ns: u64) -> Result<(), String> {
        if self.value.is_none() {
            return Ok(());
        }
        let Some((earliest_ns, _)) = self.expiry_ns else {
            return Err("is absent although it has no TTL".to_owned());
        };
        if !self.may_reappear {
            self.gone_ns.get_or_insert(now_ns);
        }
        match earliest_ns.saturating_sub(now_ns + ROUNDING.as_nanos() as u64 + skew_ns) {
            0 => Ok(()),
            _ => Err(format!("expired {:?} early", span(now_ns, earliest_ns))),
        }
    }

    /// Returns how long the key may outlive its expiry: the clock skew, capped at the longest
    /// outage so far.
    fn late_ns(&self, as_of_ns: u64, skew_ns: u64) -> u64 {
        let silence_ns = self.silence_ns.max(as_of_ns.saturating_sub(self.replied_ns));
        let outage_ns = silence_ns + OUTAGE_MAX.as_nanos() as u64;
        ROUNDING.as_nanos() as u64 + skew_ns.min(outage_ns)
    }

    /// Checks a reply that the key was present at or after `as_of_ns`.
    fn check_present(
        &self,
        found: Option<&[u8]>,
        as_of_ns: u64,
        skew_ns: u64,
    ) -> Result<(), String> {
        let value = self.value.map(|value| value.to_string());
        let is_last = found.is_none() || found == value.as_deref().map(str::as_bytes);
        if value.is_none() || !is_last {
            let found = found.map(String::from_utf8_lossy);
            return Err(format!("has {found:?}, but the last value written is {value:?}"));
        }
        if let Some(gone_ns) = self.gone_ns.filter(|gone_ns| *gone_ns < as_of_ns) {
            return Err(format!("reappeared {:?} after it expired", span(gone_ns, as_of_ns)));
        }
        match self.expiry_ns {
            Some((_, latest_ns)) if latest_ns + self.late_ns(as_of_ns, skew_ns) < as_of_ns => {
                Err(format!("is still present {:?} after its expiry", span(latest_ns, as_of_ns)))
            }
            _ => Ok(()),
        }
    }
}

fn span(from_ns: u64, to_ns: u64) -> Duration {
    Duration::from_nanos(to_ns - from_ns)
}

/// Returns whether the only faults are jumps of one node's clock, which the other nodes outvote.
fn has_one_wrong_clock(plan: &Plan) -> bool {
    let jumping = |fault: &Fault| match *fault {
        Fault::ClockJump { node, .. } => Some(node),
        _ => None,
    };
    let mut nodes = plan.faults.iter().map(|planned| jumping(&planned.fault));
    let first = nodes.next().flatten();
    3 <= plan.node_count && first.is_some() && nodes.all(|node| node == first)
}

/// Returns the maximum skew between any two times that nodes use in this run, in nanoseconds.
fn skew_ns(plan: &Plan) -> u64 {
    let offsets = plan.clocks.iter().map(|(offset_ms, _)| *offset_ms);
    let (least, most) = (offsets.clone().min(), offsets.max());
    let mut skew = Duration::from_millis(most.unwrap_or(0).abs_diff(least.unwrap_or(0)));
    let mut drift_ppm = plan.clocks.iter().map(|(_, ppm)| ppm.unsigned_abs()).max().unwrap_or(0);
    let jump_max = if has_one_wrong_clock(plan) { OUTVOTED_SKEW_MAX } else { Duration::MAX };
    for planned in &plan.faults {
        match planned.fault {
            Fault::ClockJump { by_ms, .. } => {
                skew += Duration::from_millis(by_ms.unsigned_abs()).min(jump_max)
            }
            Fault::ClockFreeze { lasts, .. } => skew += lasts,
            Fault::ClockDrift { ppm, .. } => drift_ppm = drift_ppm.max(ppm.unsigned_abs()),
            _ => (),
        }
    }
    skew += (plan.duration + CHECK_PHASE_MAX) * 2 * drift_ppm / 1_000_000;
    skew.as_nanos() as u64
}
