//! Sends command sequences, and passes each reply or failure to the reference model.

use std::collections::VecDeque;
use std::time::Duration;

use evenkeel_model::{self as model, Checker, Command, Interval, Server, Time, scan, text};
use evenkeel_runtime as runtime;
use evenkeel_runtime::simulated;
use evenkeel_wire::error::ErrorKind;
use evenkeel_wire::reply::Reply;

use super::keyspace::Keyspace;
use crate::checkers::history::Outcome;
use crate::environment::fault::{Fault, NodeIndex};
use crate::scenarios::plan::{NamedWorkload, Plan, Replication};
use crate::simulation::World;
use crate::workloads::clients::{Session, moved_to};
use crate::workloads::keyspaces::splits;
use crate::workloads::requests;

/// Tolerance for clocks that count whole milliseconds.
const ROUNDING_MS: i64 = 2;
/// How far a node's estimate of the majority's time may be off, including a round trip.
const ESTIMATE_ERROR_MS: u64 = 600;
/// Maximum duration of the check phase.
const CHECK_PHASE_MAX: Duration = Duration::from_secs(120);
/// A `SCAN` that needs more calls than this is abandoned unchecked.
const SCAN_CALL_COUNT_MAX: usize = 100;
/// Number of commands that are kept for a failure report, and the most that it shows.
const HISTORY_COUNT: usize = 400;
const REPORTED_COUNT: usize = 24;
/// Maximum length of a command or a reply in a failure report.
const CHARACTER_COUNT_MAX: usize = 200;

/// One client and the model of its keys.
pub(super) struct Client {
    pub(super) number: u32,
    pub(super) checker: Checker,
    /// The target of the last redirect, which the client connects to next.
    pub(super) moved: Option<NodeIndex>,
    /// Number of commands that were refused or have an unknown outcome.
    pub(super) failure_count: u64,
    keyspace: Option<Keyspace>,
    uses_pipelines: bool,
    clock_error_ms: i64,
    sequence_count: u64,
    history: VecDeque<Exchange>,
}

/// A command and its result, for a failure report.
struct Exchange {
    /// The number of the sequence that the command was part of.
    sequence: u64,
    span_ns: (u64, u64),
    command: Command,
    reply: model::Reply,
}

impl Client {
    pub(super) fn new(world: &World, number: u32, prefix: &str, uses_pipelines: bool) -> Client {
        let keyspace = Keyspace::of(number);
        let mut checker = Checker::new(Server::Evenkeel, prefix.as_bytes());
        if keyspace.is_some_and(|it| it.mode == Replication::PrimaryReplica) {
            checker.allow_forgetting();
        }
        Client {
            number,
            checker,
            keyspace,
            moved: None,
            failure_count: 0,
            uses_pipelines,
            clock_error_ms: clock_error_ms(&world.plan) as i64,
            sequence_count: 0,
            history: VecDeque::new(),
        }
    }

    /// Sends a sequence and checks the replies. Returns the session unless it has ended.
    pub(super) async fn send(
        &mut self,
        world: &World,
        mut session: Session,
        commands: &[Command],
    ) -> Option<Session> {
        self.moved = None;
        self.sequence_count += 1;
        for pipeline in commands.chunks(if self.uses_pipelines { commands.len() } else { 1 }) {
            let (start_ns, start_ms) = (simulated::now_ns(), runtime::clock::wall_ms() as i64);
            let replies = exchange(&mut session, pipeline).await;
            let span_ns = (start_ns, simulated::now_ns());
            let Some(replies) = replies else {
                self.checker.record_disconnect(pipeline);
                self.failure_count += 1;
                for command in pipeline {
                    self.remember(span_ns, command, model::Reply::Error("no reply".to_owned()));
                }
                return None;
            };
            let error_ms = self.clock_error_ms + ROUNDING_MS;
            let latest_ms = runtime::clock::wall_ms() as i64 + error_ms;
            let now = Interval { earliest_ms: start_ms - error_ms, latest_ms };
            let time = Time { now, skew_ms: 2 * self.clock_error_ms };
            for (command, reply) in pipeline.iter().zip(replies) {
                let verdict = self.check(world, command, &reply, time);
                self.remember(span_ns, command, reply);
                if let Err(mismatch) = verdict {
                    let claim = format!("client {}: {mismatch}", self.number);
                    let (oracle, ledger) =
                        (NamedWorkload::Commands.oracle(), self.related_commands());
                    let key = command.iter().find(|it| it.starts_with(super::PREFIX.as_bytes()));
                    let number = self.keyspace.map_or(0, |it| it.number);
                    world.fail_keyspace(oracle, claim, (number, key.map(Vec::as_slice)), ledger);
                    return None;
                }
            }
        }
        self.moved.is_none().then_some(session)
    }

    fn check(
        &mut self,
        world: &World,
        command: &Command,
        reply: &model::Reply,
        time: Time,
    ) -> Result<(), model::Mismatch> {
        // Without a log, each node decides by its own clock whether a key has expired.
        let has_log = self.keyspace.is_none_or(|it| it.mode == Replication::Paxos);
        if world.commands.borrow().has_unlogged_expiry || !has_log && self.clock_error_ms != 0 {
            self.checker.forget_expiring_keys();
        }
        if has_log && self.keyspace.is_some() && splits::is_enabled(world) {
            self.checker.allow_abort();
        }
        // The model predicts `EXECABORT`, and rejects the errors that no client expects.
        let failure = match reply {
            model::Reply::Error(text) if text.contains("needs cluster version") => {
                Some(Outcome::Refused(text.clone()))
            }
            model::Reply::Error(text) if ErrorKind::of(text) != ErrorKind::TransactionAborted => {
                requests::failure(text).ok().or_else(|| self.keyspace?.failure(text))
            }
            _ => None,
        };
        let Some(outcome) = failure else { return self.checker.check(command, reply, time) };
        self.failure_count += 1;
        self.moved = moved_to(world, &outcome).or(self.moved);
        match outcome {
            Outcome::Refused(_) => self.checker.record_refusal(command),
            _ => self.checker.record_unknown(command),
        }
        Ok(())
    }

    fn remember(&mut self, span_ns: (u64, u64), command: &Command, reply: model::Reply) {
        if self.history.len() == HISTORY_COUNT {
            self.history.pop_front();
        }
        let (sequence, command) = (self.sequence_count, command.clone());
        self.history.push_back(Exchange { sequence, span_ns, command, reply });
    }

    /// Formats the last command and the earlier ones on its keys. For `EXEC`, those are the keys of
    /// its whole sequence.
    fn related_commands(&self) -> Vec<String> {
        let last = self.history.back().expect("the wrong reply is in the history");
        let (mut keys, mut related) = (Vec::new(), Vec::new());
        // The `EXEC` or `DISCARD` after the current command, until it is listed.
        let mut end = None;
        for exchange in self.history.iter().rev() {
            let words = exchange.command.iter();
            let own: Vec<_> = words.filter(|it| it.starts_with(super::PREFIX.as_bytes())).collect();
            let is_part =
                related.is_empty() || last.is(&["EXEC"]) && exchange.sequence == last.sequence;
            if !is_part && !own.iter().any(|key| keys.contains(key)) {
                end = Some(exchange).filter(|it| it.is(&["EXEC", "DISCARD"])).or(end);
                continue;
            }
            // These commands bring in the history of their other key.
            let name = exchange.command[0].to_ascii_uppercase();
            let moves_elements =
                ["STORE", "MOVE", "POPLPUSH"].iter().any(|end| name.ends_with(end.as_bytes()));
            if is_part || moves_elements || exchange.is(&["RENAME", "RENAMENX", "COPY", "BITOP"]) {
                keys.extend(own);
            }
            related.extend(end.take_if(|_| exchange.reply.to_string() == "QUEUED"));
            related.push(exchange);
        }
        let shown = related.iter().take(REPORTED_COUNT).enumerate().rev();
        shown.map(|(age, exchange)| exchange.line(age == 0)).collect()
    }
}

impl Exchange {
    fn is(&self, names: &[&str]) -> bool {
        names.iter().any(|name| self.command[0].eq_ignore_ascii_case(name.as_bytes()))
    }

    fn line(&self, is_wrong: bool) -> String {
        let short = |text: String| text.chars().take(CHARACTER_COUNT_MAX).collect::<String>();
        let (start_s, end_s) = (self.span_ns.0 as f64 / 1e9, self.span_ns.1 as f64 / 1e9);
        let command = short(text::print_command(&self.command));
        let (mark, reply) = (if is_wrong { '*' } else { ' ' }, short(self.reply.to_string()));
        format!("{mark} {start_s:>9.3}..{end_s:>9.3}s  {command}  ->  {reply}")
    }
}

/// Returns the replies to a pipeline, or `None` if the session has ended. A `SCAN` is continued to
/// its end.
async fn exchange(session: &mut Session, pipeline: &[Command]) -> Option<Vec<model::Reply>> {
    let mut replies: Vec<_> = session.exchange(pipeline).await.ok()?.iter().map(convert).collect();
    let ([command], [reply]) = (pipeline, &mut replies[..]) else { return Some(replies) };
    for _ in 0..SCAN_CALL_COUNT_MAX {
        let Some(next) = scan::next_call(command, reply) else { return Some(replies) };
        *reply = scan::join(reply, convert(session.exchange(&[next]).await.ok()?.first()?));
    }
    None
}

fn convert(reply: &Reply) -> model::Reply {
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
