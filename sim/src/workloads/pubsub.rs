//! The `pub-sub` workload. Each client subscribes to one channel or pattern, and publishes messages
//! of the form `connection:number:condition`.
//!
//! **Invariant.** The numbers of one connection arrive in ascending order, and those of its plain
//! messages without a gap. In a healed cluster, scripts publish in the order of their commits. The message of an aborted
//! transaction or a stopped script never arrives, and that of a committed one only after its write.

use std::collections::BTreeMap;
use std::time::Duration;

use evenkeel_runtime as runtime;
use evenkeel_wire::reply::Reply;

use super::keyspaces::probe;
use super::named::{NamedClient, PREFIX};
use super::push_session::{PushSession, number_of};
use crate::random::Random;
use crate::scenarios::plan::NamedWorkload;
use crate::simulation::{World, world};

/// The time that a message has to arrive in a healed cluster.
const DELIVERY_TIME: Duration = Duration::from_secs(1);

#[derive(Default)]
pub(crate) struct Client {
    index: u32,
    sent_count: u64,
    /// The number of the latest message, if it was outside a transaction.
    plain_number: u64,
    /// The acknowledged increments of this client's counter.
    counter_min: u64,
    /// The latest number by receiving and by sending connection.
    latest: BTreeMap<(u64, String), u64>,
    received_count: u64,
}

impl NamedClient for Client {
    const WORKLOAD: NamedWorkload = NamedWorkload::PubSub;
    const THINK_US: u64 = 80_000;

    fn new(_: &World, index: u32) -> Client {
        Client { index, ..Client::default() }
    }

    fn greeting(&self) -> Vec<String> {
        let first = if self.index.is_multiple_of(2) { "SUBSCRIBE news" } else { "PSUBSCRIBE n*" };
        vec![first.to_owned(), "SSUBSCRIBE news".to_owned()]
    }

    fn draw(&self, _: &World, random: &mut Random) -> (&'static str, u64) {
        let verbs = ["PUBLISH", "PUBLISH", "SPUBLISH", "commit", "script", "abort", "stop"];
        (*random.pick(&verbs), random.between(1, 4))
    }

    async fn act(
        &mut self,
        world: &World,
        session: &mut PushSession,
        (verb, count): (&str, u64),
    ) -> Option<()> {
        let key = format!("{PREFIX}published{}", self.index);
        let written = format!("{key}={}", self.counter_min + 1);
        let mut next = |condition: &str| {
            let follows_plain = condition.is_empty()
                && std::mem::replace(&mut self.plain_number, self.sent_count + 1)
                    == self.sent_count;
            let condition = if follows_plain { "next" } else { condition };
            self.sent_count += 1;
            format!("{}.{}:{}:{condition}", self.index, session.opened_ns, self.sent_count)
        };
        let script = |end: &str, message: String| {
            format!("EVAL \"redis.call('publish', 'news', ARGV[1]) {end}\" 1 {key} {message}")
        };
        let lines = match verb {
            "commit" => format!("MULTI\nPUBLISH news {}\nINCR {key}\nEXEC", next(&written)),
            "script" => script("return {redis.call('incr', KEYS[1])}", next(&written)),
            "stop" => script("string.rep('x', 1e9)", next("never")),
            // In `cache`, the watched key changes for certain.
            "abort" => format!(
                "SELECT 1\nWATCH {key}\nSET {key} 1\nDEL {key}\nMULTI\nPUBLISH news {}\nEXEC\nSELECT 0",
                next("never")
            ),
            _ => (0..count.max(1)).map(|_| format!("{verb} news {}\n", next(""))).collect(),
        };
        let reply = session.ask(&lines, lines.lines().count()).await?;
        self.counter_min += u64::from(matches!(reply, Reply::Array(_)));
        for mut push in std::mem::take(&mut session.pushes) {
            let Some(Reply::Bulk(message)) = push.pop() else { continue };
            self.check_message(world, session, &String::from_utf8_lossy(&message)).await?;
        }
        Some(())
    }

    fn checked_count(&self) -> u64 {
        self.received_count
    }
}

impl Client {
    async fn check_message(
        &mut self,
        world: &World,
        session: &mut PushSession,
        message: &str,
    ) -> Option<()> {
        let fail = |problem: &str| Self::fail(world, format!("the message {message} {problem}"));
        let (sender, rest) = message.split_once(':')?;
        let (number, condition) = rest.split_once(':')?;
        let number = number.parse().ok()?;
        self.received_count += 1;
        let previous = self.latest.insert((session.opened_ns, sender.to_owned()), number);
        if Some(number) <= previous {
            fail("arrived twice, or after a later one");
        } else if condition == "next" && previous.is_some_and(|it| it + 1 < number) {
            fail("arrived, but the one before it did not");
        } else if condition == "never" {
            fail("arrived, although its transaction had no effect");
        } else if let Some((key, min)) = condition.split_once('=')
            && let Some(value) = number_of(&session.ask(&format!("GET {key}"), 1).await?)
            && value < min.parse().ok()?
        {
            fail(&format!("arrived while its counter was {value}"));
        }
        Some(())
    }
}

/// Checks that every node of the healed cluster gets the messages of every other.
pub(crate) async fn check(simulation: &World) {
    let work = async || {
        while exchange_messages(&world()).await != Some(true) {
            runtime::sleep(DELIVERY_TIME).await;
        }
        // Leaders still move in a healed cluster, so one trial may fail.
        if let Some(numbers) = find_disorder(&world()).await
            && find_disorder(&world()).await.is_some()
        {
            Client::fail(&world(), format!("scripts on one key published {numbers:?}"));
        }
        true
    };
    if simulation.plan.knobs.has_workload(Client::WORKLOAD) && !probe::run(simulation, work).await {
        Client::fail(simulation, "the healed cluster does not deliver all messages".to_owned());
    }
}

async fn exchange_messages(world: &World) -> Option<bool> {
    let mut sessions = Vec::new();
    for node in 0..world.hosts.len() {
        sessions.push(PushSession::connect(world, node, &["SUBSCRIBE probe".to_owned()]).await?);
    }
    for command in ["PUBLISH probe message", "PING"] {
        for session in &mut sessions {
            session.ask(command, 1).await?;
        }
        runtime::sleep(DELIVERY_TIME).await;
    }
    Some(sessions.iter().all(|session| session.pushes.len() == sessions.len()))
}

/// Publishes a counter through all nodes at once. Returns what a subscriber gets, if that is out of order.
async fn find_disorder(world: &World) -> Option<Vec<u64>> {
    let mut subscriber = PushSession::connect(world, 0, &["SUBSCRIBE counter".to_owned()]).await?;
    let script = format!(
        "EVAL \"redis.call('publish', 'counter', redis.call('incr', KEYS[1]))\" 1 {PREFIX}counter\n"
    );
    let mut writers = Vec::new();
    for node in (0..6).map(|it| it % world.hosts.len()) {
        let mut session = PushSession::connect(world, node, &[]).await?;
        let lines = script.repeat(8);
        writers.push(async move { session.ask(&lines, 8).await });
    }
    for writer in Vec::from_iter(writers.into_iter().map(runtime::spawn)) {
        writer.await;
    }
    subscriber.ask("PING", 1).await?;
    Some(Vec::from_iter(subscriber.pushes.iter().filter_map(|it| number_of(it.last()?))))
        .filter(|it| !it.is_sorted())
}
