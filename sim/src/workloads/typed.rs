//! The `typed-clients` workload: gRPC and REST clients that use the same objects as the main
//! clients and share their history. The versions in their responses have a checker of their own.
//!
//! Their entries in the decision log have the main clients' format. A `Guarded` write expects the
//! version that its client saw last. Several steps are one batch, and each is recorded as an
//! operation of its own, because a batch is not atomic.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

use evenkeel_runtime as runtime;
use evenkeel_runtime::simulated;

use self::session::{Condition, Failure, Operation, Response, Session, Target};
use super::clients::{Choice, ClientContext, Decision, UNKNOWN_COUNT_MAX};
use super::replay;
use super::requests::{KeyNames, Request, Shape, Workload};
use crate::checkers::history::Outcome;
use crate::checkers::model::{Action, Answer, Step, Value};
use crate::checkers::versions::Key;
use crate::environment::fault::NodeIndex;
use crate::random::Random;
use crate::reports::repro::DecisionRecord;
use crate::scenarios::plan::{NamedWorkload, ObjectKind};
use crate::simulation::{World, world};

pub(crate) mod commands;
mod grpc;
mod rest;
mod session;

const WORKLOAD: NamedWorkload = NamedWorkload::TypedClients;
/// Minimum for the longest pause between two requests. HTTP costs more real time than RESP.
const THINK_MIN: Duration = Duration::from_millis(20);
/// One request in this many is followed by a change of node.
const REQUESTS_PER_CONNECTION: u64 = 50;

#[derive(Default)]
struct Client {
    number: u32,
    /// The version and value that the client saw last for each key. `None` if the key was absent.
    seen: BTreeMap<Key, Option<(u64, Value)>>,
    answered_count: u64,
    /// Number of writes that expected a version and succeeded, and of those that failed.
    match_count: u64,
    mismatch_count: u64,
}

/// Returns whether the plan enables the workload or the replayed log has entries for it. Only then
/// do the nodes listen for HTTP.
pub(crate) fn is_enabled(world: &World) -> bool {
    super::named::is_enabled(world, WORKLOAD)
}

pub(crate) fn start_all(world: &World) {
    for number in WORKLOAD.clients().filter(|_| is_enabled(world)) {
        let address = IpAddr::from([10, 2, (number >> 8) as u8, number as u8]);
        simulated::create_node(&format!("client-{number}"), address, move || run(number));
    }
}

async fn run(number: u32) {
    let world = &*world();
    let mut client = Client { number, ..Client::default() };
    if world.script.is_some() {
        let is_own = |record: &DecisionRecord| record.client == number;
        let connect = async |node| Session::connect(world, number, node).await;
        let send = async |session, record: &DecisionRecord| {
            client.send(world, session, record.object, record.request().ok()?).await
        };
        replay::replay(world, is_own, connect, send).await;
    } else {
        run_random(world, &mut client).await;
    }
    let Client { answered_count, match_count, mismatch_count, .. } = client;
    world.note(&format!(
        "client {number} had {answered_count} answers over {}; {match_count} expected versions \
         matched and {mismatch_count} did not",
        Session::protocol_of(number),
    ));
}

async fn run_random(world: &World, client: &mut Client) {
    let plan = &world.plan;
    let number = client.number;
    let mut random = Random::new(plan.seed, &format!("{} {number}", WORKLOAD.name()));
    let mut workload = Workload::new(random.child("requests"), number, plan.knobs.padding);
    let mut node = 0;
    let mut session = None;
    loop {
        let think_us = plan.think.max(THINK_MIN).as_micros() as u64;
        let rest = Duration::from_micros(1 + random.below(think_us));
        let due_ns = simulated::now_ns() + rest.as_nanos() as u64;
        let decide =
            |node, choice| world.decided(Decision { due_ns, client: number, node, choice });
        runtime::sleep(rest).await;
        if !world.asks.get() {
            return decide(node, Choice::Connect); // Records only when the client stopped.
        }
        let Some(open) = session.take().filter(|_| random.below(REQUESTS_PER_CONNECTION) != 0)
        else {
            node = random.below(world.hosts.len() as u64) as NodeIndex;
            decide(node, Choice::Connect);
            session = Session::connect(world, number, node).await;
            continue;
        };
        let (object, request) = draw(world, &mut workload, &mut random);
        decide(node, Choice::Ask(object, request.clone()));
        session = client.send(world, open, object, request).await;
    }
}

/// Draws a request as a main client does, and adapts it to the typed API.
fn draw(world: &World, workload: &mut Workload, random: &mut Random) -> (usize, Request) {
    let objects = &world.plan.objects;
    let cold_count = world.plan.knobs.cold_objects.min(objects.len() - 1);
    let object = cold_count + random.below((objects.len() - cold_count) as u64) as usize;
    if UNKNOWN_COUNT_MAX <= world.history.borrow().unknown_count(object) || world.only_reads() {
        return (object, Request { steps: vec![(0, Action::Get)], shape: Shape::Single });
    }
    let Request { mut steps, shape } = workload.request(objects[object]);
    for (_, action) in &mut steps {
        if matches!(action, Action::Increment(_) | Action::Append(_)) {
            *action = Action::Get;
        }
    }
    let shape = match &mut steps[..] {
        [(_, action @ Action::Set(_))] if random.coin() => {
            *action = Action::CompareAndSet(None, workload.value());
            Shape::Guarded
        }
        [(_, Action::Delete)] if objects[object] != ObjectKind::Lock && random.coin() => {
            Shape::Guarded
        }
        _ => shape,
    };
    (object, Request { steps, shape })
}

impl Client {
    /// Runs a request. Returns the session unless it has ended.
    async fn send(
        &mut self,
        world: &World,
        mut session: Session,
        object: usize,
        Request { mut steps, shape }: Request,
    ) -> Option<Session> {
        let key = (object, steps.first()?.0);
        let mut guard = Condition::Always;
        if shape == Shape::Guarded {
            if !self.seen.contains_key(&key) {
                let get = [(key.1, Action::Get)];
                self.exchange(world, &mut session, object, &get, &guard).await?;
            }
            let Some(seen) = self.seen.remove(&key) else { return Some(session) };
            guard = seen.as_ref().map_or(Condition::Absent, |it| Condition::Version(it.0));
            match (&mut steps[0].1, seen) {
                (Action::CompareAndSet(expected, _), seen) => *expected = seen.map(|it| it.1),
                (_, None) => return Some(session), // There is nothing to delete.
                _ => (),
            }
        }
        self.exchange(world, &mut session, object, &steps, &guard).await?;
        Some(session)
    }

    /// Sends steps and records each in the history. Returns `None` if the session has ended.
    async fn exchange(
        &mut self,
        world: &World,
        session: &mut Session,
        object: usize,
        steps: &[Step],
        guard: &Condition,
    ) -> Option<()> {
        let names = KeyNames { padding: world.plan.knobs.key_padding };
        let convert = |(key, action): &Step| operation(names.key(object, *key), action, guard);
        let operations = steps.iter().map(convert).collect::<Option<Vec<_>>>()?;
        world.asked(object, steps);
        let invoke = |step: &Step| {
            let history = &mut world.history.borrow_mut();
            history.invoke(simulated::now_ns(), self.number, object, vec![step.clone()])
        };
        let entries: Vec<_> = steps.iter().map(invoke).collect();
        let began = world.versions.borrow_mut().tick();
        let results = session.call(world, Target::default(), operations).await;
        let is_open = results.iter().all(|it| !matches!(it, Err(Failure::Disconnected(_))));
        for ((entry, (key, action)), result) in entries.into_iter().zip(steps).zip(results) {
            if let Err(claim) =
                self.check_version(world, (object, *key), began, action, guard, &result)
            {
                let claim = format!("{}: {claim}", KeyNames::default().key(object, *key));
                world.fail(WORKLOAD.oracle(), claim, Vec::new());
            }
            let outcome = outcome(action, result);
            self.answered_count += u64::from(matches!(outcome, Outcome::Answered(_)));
            world.answered(object, &outcome);
            world.history.borrow_mut().end(simulated::now_ns(), entry, outcome);
        }
        is_open.then_some(())
    }

    fn check_version(
        &mut self,
        world: &World,
        key: Key,
        began: u64,
        action: &Action,
        guard: &Condition,
        result: &Result<Response, Failure>,
    ) -> Result<(), String> {
        let checker = &mut world.versions.borrow_mut();
        let expected = if let Condition::Version(version) = guard { Some(*version) } else { None };
        self.match_count += u64::from(expected.is_some() && result.is_ok());
        let required = |version: &Option<u64>| version.ok_or("the response has no version");
        let seen = match (result, action) {
            (Ok(Response::Get { item: Some((value, version)), .. }), _) => {
                let version = required(version)?;
                let value = Value::from(value.as_str());
                checker.read(key, began, (version, &value))?;
                Some((version, value))
            }
            (
                Ok(Response::Put { version }),
                Action::Set(value) | Action::SetIfAbsent(value) | Action::CompareAndSet(_, value),
            ) => {
                checker.write(key, began, expected, (required(version)?, value))?;
                Some((required(version)?, value.clone()))
            }
            (Ok(Response::Delete { .. }), _) => {
                expected.map_or(Ok(()), |expected| checker.delete(key, began, expected))?;
                None
            }
            (Ok(_), _) => None,
            (Err(failure), _) => {
                if let (Failure::ConditionFailed, Some(expected)) = (failure, expected) {
                    self.mismatch_count += 1;
                    checker.mismatch(key, expected);
                }
                return Ok(());
            }
        };
        self.seen.insert(key, seen);
        Ok(())
    }
}

/// Returns `None` for an action that the typed API lacks.
fn operation(key: String, action: &Action, guard: &Condition) -> Option<Operation> {
    let (value, condition) = match action {
        Action::Get => return Some(Operation::Get { key }),
        Action::Delete => return Some(Operation::Delete { key, condition: guard.clone() }),
        Action::Set(value) => (value, Condition::Always),
        Action::SetIfAbsent(value) => (value, Condition::Absent),
        Action::CompareAndSet(_, value) if *guard != Condition::Always => (value, guard.clone()),
        _ => return None,
    };
    Some(Operation::Put { key, value: value.to_string(), ttl_ms: 0, condition })
}

fn outcome(action: &Action, result: Result<Response, Failure>) -> Outcome {
    let answer = match (result, action) {
        (Ok(Response::Get { item, .. }), _) => Answer::Holds(item.map(|(value, _)| value.into())),
        (Ok(Response::Put { .. }), Action::Set(_)) => Answer::Done,
        (Ok(Response::Put { .. }), _) => Answer::Happened(true),
        (Ok(Response::Delete { existed }), _) => Answer::Happened(existed),
        (
            Err(Failure::ConditionFailed),
            Action::SetIfAbsent(_) | Action::CompareAndSet(None, _),
        ) => Answer::Happened(false),
        // The model compares values, and a key can have the same value with another version.
        (Err(Failure::ConditionFailed), _) => {
            return Outcome::Refused("the version changed".to_owned());
        }
        (Err(Failure::NotApplied(reason)), _) => return Outcome::Refused(reason),
        (Err(Failure::Unknown(reason) | Failure::Disconnected(reason)), _) => {
            return Outcome::Unknown(reason);
        }
    };
    Outcome::Answered(vec![answer])
}
