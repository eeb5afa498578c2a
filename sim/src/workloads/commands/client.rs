//! Sends a pipeline, and adds it to the history of its group with what became of each command.

use std::time::Duration;

use evenkeel_model::history::{Exchange, History, Outcome};
use evenkeel_model::{self as model, Command, Interval, Time, scan, script};
use evenkeel_runtime as runtime;
use evenkeel_runtime::simulated;
use evenkeel_wire::error::ErrorKind;
use evenkeel_wire::reply::{Protocol, Reply};

use super::keyspace::Keyspace;
use super::{ORACLE, PREFIX, detours};
use crate::checkers::history::Outcome as Failure;
use crate::checkers::rules::in_sync::replica_without;
use crate::environment::fault::{Fault, NodeIndex};
use crate::reports::commands::Recorder;
use crate::reports::text::word;
use crate::scenarios::plan::{NamedWorkload, Plan};
use crate::simulation::World;
use crate::workloads::clients::{Session, moved_to};
use crate::workloads::keyspaces::losses;

/// A pipeline that begins with this word and a number has as many microseconds between its commands.
pub(super) const PAUSE: &str = "PAUSE";
/// Tolerance for clocks that count whole milliseconds.
const ROUNDING_MS: i64 = 2;
/// How far a node's estimate of the majority's time may be off, including a round trip.
const ESTIMATE_ERROR_MS: u64 = 600;
/// Maximum duration of the check phase.
const CHECK_PHASE_MAX: Duration = Duration::from_secs(120);
/// A `SCAN` that needs more calls than this is abandoned unchecked.
const SCAN_CALL_COUNT_MAX: usize = 100;

#[derive(Clone)]
pub(super) struct Client {
    pub(super) workload: NamedWorkload,
    pub(super) number: u32,
    pub(super) keyspace: Keyspace,
    /// The target of the last redirect, which the client connects to next.
    pub(super) moved: Option<NodeIndex>,
    clock_error_ms: i64,
}

impl Client {
    pub(super) fn new(world: &World, workload: NamedWorkload, number: u32) -> Client {
        let keyspace = Keyspace::of(world, workload);
        let clock_error_ms = clock_error_ms(&world.plan) as i64;
        Client { workload, number, keyspace, moved: None, clock_error_ms }
    }

    /// Such a client does not write to shared keys, so it keeps reading while the others wait for a commit.
    pub(super) fn only_reads(&self) -> bool {
        self.number % 10 % 3 == 2
    }

    pub(super) async fn connect(&self, world: &World, node: NodeIndex) -> Option<Session> {
        // The model has the replies of RESP2.
        let address = World::client_address(node);
        let mut session = Session::connect_with(address, world.patience(), Protocol::Resp2).await?;
        session.recorder = Some(Recorder::new(node));
        let session = self.keyspace.select(world, session).await?;
        if self.reads_replicas(world) {
            return session.reading_replicas(Duration::ZERO).await;
        }
        Some(session)
    }

    /// Some clients read from replicas, if those reads are linearizable.
    fn reads_replicas(&self, world: &World) -> bool {
        let knobs = &world.plan.knobs;
        let is_reader = self.number % 10 < knobs.replica_readers.max(1) as u32;
        is_reader && self.keyspace.has_log() && knobs.replica_staleness.is_zero()
    }

    /// Returns the session unless it has ended, and the replies if no command has failed.
    pub(super) async fn send(
        &mut self,
        world: &World,
        mut session: Session,
        commands: &[Command],
    ) -> Option<(Session, Option<Vec<model::Reply>>)> {
        let (pause, commands) = split_pause(commands);
        if commands[0][0] == b"EVENKEEL" {
            return session.exchange(commands).await.ok().map(|_| (session, None));
        }
        let expanded = detours::expand(commands, self.keyspace, self.reads_replicas(world));
        let (sent, are_checked): (Vec<Command>, Vec<bool>) = expanded.into_iter().unzip();
        let commands =
            &Vec::from_iter(commands.iter().filter(|it| !detours::is_detour(it)).cloned());
        losses::sample(world);
        let start = (simulated::now_ns(), runtime::clock::wall_ms() as i64);
        let exchange = |command: &Command, outcome, (sent_ns, ended_ns)| Exchange {
            command: command.clone(),
            outcome,
            sent_ns,
            ended_ns,
            time: self.time(start, (sent_ns, ended_ns)),
        };
        let unanswered = |command| exchange(command, Outcome::Unknown, (start.0, start.0));
        let mut exchanges = Vec::from_iter(commands.iter().map(unanswered));
        let number =
            self.with_history(world, commands, |it| it.begin(self.number, exchanges.clone()));
        let mut answers = session.exchange_timed(&sent, pause).await;
        let mut are_checked = are_checked.into_iter();
        answers.retain(|_| are_checked.next() == Some(true));
        let mut replies = Vec::from_iter(answers.iter().map(|(reply, _)| convert(reply)));
        if let ([command], [reply], [(_, span)]) =
            (&commands[..], &mut replies[..], &mut answers[..])
        {
            finish_scan(&mut session, command, reply).await?;
            span.1 = simulated::now_ns();
        }
        losses::sample(world);
        let mut moved = None;
        for ((recorded, reply), (_, span)) in exchanges.iter_mut().zip(&replies).zip(&answers) {
            let failure = self.failure(&recorded.command, reply);
            moved = moved.or(failure.as_ref().and_then(|failure| moved_to(world, failure)));
            let outcome = match failure {
                None => Outcome::Replied(reply.clone()),
                Some(Failure::Refused(_)) => Outcome::Refused,
                Some(_) => Outcome::Unknown,
            };
            *recorded = exchange(&recorded.command, outcome, *span);
            self.check_replicas(world, recorded);
        }
        let has_succeeded = exchanges.iter().all(|it| matches!(it.outcome, Outcome::Replied(_)));
        if let Some(number) = number {
            self.with_history(world, commands, |history| history.end(number, exchanges));
        }
        self.moved = moved;
        let is_open = replies.len() == commands.len() && moved.is_none();
        is_open.then_some((session, has_succeeded.then_some(replies)))
    }

    /// Calls `change` with the history of the group that the commands name, if they name one.
    fn with_history<T>(
        &self,
        world: &World,
        commands: &[Command],
        change: impl FnOnce(&mut History) -> T,
    ) -> Option<T> {
        // A bound of `KEYRANGE` begins with a bracket.
        let is_bound = |word: &[u8]| matches!(word.first(), Some(b'[' | b'('));
        let mut words = commands.iter().flatten().map(|it| &it[usize::from(is_bound(it))..]);
        let key = words.find_map(|word| word.strip_prefix(PREFIX.as_bytes()))?;
        let (end, _) = key.iter().enumerate().filter(|(_, byte)| **byte == b':').nth(1)?;
        let prefix = [PREFIX.as_bytes(), &key[..=end]].concat();
        let histories = &mut world.commands.borrow_mut().histories;
        let new = || (self.workload.clients().start, History::new(&prefix));
        Some(change(&mut histories.entry(prefix.clone()).or_insert_with(new).1))
    }

    /// Converts a span of true time to what a node's clock may show in it. `start` is one moment in both.
    fn time(&self, (start_ns, start_ms): (u64, i64), (sent_ns, ended_ns): (u64, u64)) -> Time {
        let error_ms = self.clock_error_ms + ROUNDING_MS;
        let wall_ms = |ns: u64| start_ms + ((ns - start_ns) / 1_000_000) as i64;
        let now = Interval {
            earliest_ms: wall_ms(sent_ns) - error_ms,
            latest_ms: wall_ms(ended_ns) + 1 + error_ms,
        };
        Time { now, skew_ms: 2 * self.clock_error_ms }
    }

    /// The model predicts `EXECABORT`, and rejects the errors that no client expects.
    fn failure(&self, command: &Command, reply: &model::Reply) -> Option<Failure> {
        let model::Reply::Error(text) = reply else { return None };
        match ErrorKind::of(text) {
            ErrorKind::TransactionAborted => None,
            ErrorKind::FailedPrecondition if script::is_stopped(command) => {
                Some(Failure::Refused(text.clone()))
            }
            _ => self.keyspace.failure(text),
        }
    }

    /// Fails if a failover at this moment could lose a unique mark whose write has been acknowledged.
    fn check_replicas(&self, world: &World, Exchange { command, outcome, .. }: &Exchange) {
        if let ([_, key, mark], Outcome::Replied(model::Reply::Integer(_))) =
            (&command[..], outcome)
            && mark.starts_with(b"<")
            && let Some(replica) = replica_without(world, self.keyspace.number, key, mark)
        {
            let claim = format!(
                "{} has the acknowledged {}, but not on the in-sync {replica:?}",
                word(key),
                word(mark)
            );
            world.fail_keyspace(ORACLE, claim, (self.keyspace.number, Some(key)), Vec::new());
        }
    }
}

fn split_pause(commands: &[Command]) -> (Duration, &[Command]) {
    if let [first, rest @ ..] = commands
        && let [name, micros] = &first[..]
        && name == PAUSE.as_bytes()
        && let Ok(micros) = String::from_utf8_lossy(micros).parse()
    {
        return (Duration::from_micros(micros), rest);
    }
    (Duration::ZERO, commands)
}

/// Continues a `SCAN` to its end, and joins its pages. Returns `None` if the session has ended.
async fn finish_scan(
    session: &mut Session,
    command: &Command,
    reply: &mut model::Reply,
) -> Option<()> {
    for _ in 0..SCAN_CALL_COUNT_MAX {
        let Some(next) = scan::next_call(command, reply) else { return Some(()) };
        *reply = scan::join(reply, convert(session.exchange(&[next]).await.ok()?.first()?));
    }
    None
}

pub(crate) fn convert(reply: &Reply) -> model::Reply {
    match reply {
        Reply::Simple(text) => model::Reply::Simple(text.to_string()),
        Reply::Error(text) => model::Reply::Error(text.clone()),
        Reply::Integer(number) => model::Reply::Integer(*number),
        Reply::Bulk(bytes) => model::Reply::Bulk(bytes.to_vec()),
        Reply::Null | Reply::NullArray => model::Reply::Null,
        Reply::Array(replies) => model::Reply::Array(replies.iter().map(convert).collect()),
        // No modelled command has another type, so this is reported as a mismatch.
        other => model::Reply::Simple(format!("{other:?}")),
    }
}

/// Returns how far the time that any node uses may be from the clients' clocks, which are exact.
pub(crate) fn clock_error_ms(plan: &Plan) -> u64 {
    let mut error_ms = plan.clocks.iter().map(|(ms, _)| ms.unsigned_abs()).max().unwrap_or(0);
    let mut drift_ppm = plan.clocks.iter().map(|(_, ppm)| ppm.unsigned_abs()).max().unwrap_or(0);
    for planned in &plan.faults {
        match planned.fault {
            Fault::ClockJump { .. } if has_one_wrong_clock(plan) => error_ms = error_ms.max(1),
            Fault::ClockJump { by_ms, .. } => error_ms += by_ms.unsigned_abs(),
            Fault::ClockFreeze { lasts, .. } => error_ms += lasts.as_millis() as u64 + 1,
            Fault::ClockDrift { ppm, .. } => drift_ppm = drift_ppm.max(ppm.unsigned_abs()),
            _ => (),
        }
    }
    let run_ms = (plan.duration + CHECK_PHASE_MAX).as_millis() as u64;
    error_ms += (run_ms * u64::from(drift_ppm)).div_ceil(1_000_000);
    if error_ms == 0 { 0 } else { error_ms + ESTIMATE_ERROR_MS }
}

/// Returns whether the only faults are jumps of one node's clock, which the other nodes outvote.
fn has_one_wrong_clock(plan: &Plan) -> bool {
    let mut nodes = plan.faults.iter().map(|planned| match planned.fault {
        Fault::ClockJump { node, .. } => Some(node),
        _ => None,
    });
    let first = nodes.next().flatten();
    3 <= plan.node_count && nodes.all(|node| node == first)
}
