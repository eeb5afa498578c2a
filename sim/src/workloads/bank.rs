//! The `bank` workload: transactions and scripts transfer amounts between accounts in several shards.
//! An account's value is its balance plus `VERSION` times the number of its writes.
//!
//! **Invariant.** Transactions are strictly serializable, and a refused one has no effect. Every read of
//! all accounts and every backup has the total 0. No intent or decision outlasts the faults.

use std::time::Duration;

use evenkeel_runtime::simulated;
use evenkeel_wire::backup;
use evenkeel_wire::error::ErrorKind;
use evenkeel_wire::reply::Reply;

use super::named::{NamedClient, PREFIX, keyspaces};
use super::push_session::{PushSession, number_of};
use super::requests;
use crate::checkers::history::Outcome;
use crate::checkers::serializability::{Access, Transaction, Transactions};
use crate::random::Random;
use crate::scenarios::plan::NamedWorkload;
use crate::simulation::check_phase::is_done_within;
use crate::simulation::{Host, World};

const ACCOUNT_COUNT: u64 = 8;
const VERSION: i64 = 100_000_000;
const RESOLVE_TIMEOUT: Duration = Duration::from_secs(20);
const VERBS: &str = "multi multi multi watch guard script script spread skew bump get get audit mget mget pair pair attach rare";

/// The state that the clients share.
#[derive(Debug, Default)]
pub(crate) struct Ledger {
    transactions: Transactions,
    /// For each account, the number of writes that may have taken effect.
    possible_writes: [u64; ACCOUNT_COUNT as usize],
}

pub(crate) struct Client {
    index: u32,
    checked_count: u64,
}

/// One step of a client.
struct Step<'a> {
    world: &'a World,
    session: &'a mut PushSession,
    sent_ns: u64,
}

impl NamedClient for Client {
    const WORKLOAD: NamedWorkload = NamedWorkload::Bank;
    const THINK_US: u64 = 60_000;

    fn new(_: &World, index: u32) -> Client {
        Client { index, checked_count: 0 }
    }

    fn greeting(&self) -> Vec<String> {
        Vec::from_iter((self.index == 0).then(|| "READONLY".to_owned()))
    }

    fn draw(&self, world: &World, random: &mut Random) -> (&'static str, u64) {
        // The first accounts in this order are in different shards and ranges.
        let mut used = Vec::from_iter(
            (0..world.bursts.key_count(ACCOUNT_COUNT)).map(|it| it * 5 % ACCOUNT_COUNT),
        );
        random.shuffle(&mut used);
        let distance = (used[1] + ACCOUNT_COUNT - used[0] - 1) % ACCOUNT_COUNT;
        let operand = used[0] + ACCOUNT_COUNT * (distance + (ACCOUNT_COUNT - 1) * random.below(18));
        (*random.pick(&Vec::from_iter(VERBS.split(' '))), operand)
    }

    async fn act(
        &mut self,
        world: &World,
        session: &mut PushSession,
        (verb, operand): (&str, u64),
    ) -> Option<()> {
        keyspaces::select(world, session, keyspaces::durable(world)).await?;
        let from = operand % ACCOUNT_COUNT;
        let to = (from + 1 + operand / ACCOUNT_COUNT % (ACCOUNT_COUNT - 1)) % ACCOUNT_COUNT;
        let (a, b) = (name(from), name(to));
        let [debit, credit] = [VERSION - operand as i64, VERSION + operand as i64];
        let all = Vec::from_iter(0..ACCOUNT_COUNT);
        let mut step = Step { world, session, sent_ns: simulated::now_ns() };
        match verb {
            "multi" => {
                step.run(
                    &format!("MULTI\nINCRBY {a} {debit}\nINCRBY {b} {credit}\nEXEC"),
                    &[],
                    &[from, to],
                )
                .await?
            }
            "script" => {
                let calls = format!(
                    "redis.call('incrby', '{a}', {debit}), redis.call('incrby', '{b}', {credit})"
                );
                step.run(&format!("EVAL \"return {{{calls}}}\" 0"), &[], &[from, to]).await?;
            }
            "watch" => step.transfer_watched([(from, debit), (to, credit)]).await?,
            "guard" => step.bump_if_unchanged(from, to).await?,
            "spread" => {
                let third = (0..ACCOUNT_COUNT).find(|it| ![from, to].contains(it))?;
                let writes = format!(
                    "INCRBY {a} {debit}\nINCRBY {b} {credit}\nINCRBY {} {VERSION}",
                    name(third)
                );
                step.run(&format!("MULTI\n{writes}\nEXEC"), &[], &[from, to, third]).await?;
            }
            "skew" => {
                step.run(&format!("MULTI\nGET {a}\nINCRBY {b} {VERSION}\nEXEC"), &[from], &[to])
                    .await?
            }
            "bump" => step.run(&format!("INCRBY {a} {VERSION}"), &[], &[from]).await?,
            // The reads of the first client may be stale.
            "get" if self.index != 0 => step.run(&format!("GET {a}"), &[from], &[]).await?,
            // A predicted value in the reply would change the total.
            "audit" if operand % 2 == 0 => {
                let script = "local r = {} for i, k in ipairs(ARGV) do r[i] = redis.call('get', k) end return r";
                step.run(&format!("EVAL \"{script}\" 0 {}", names().join(" ")), &all, &[]).await?
            }
            "audit" => {
                step.run(&format!("MULTI\nGET {}\nEXEC", names().join("\nGET ")), &all, &[]).await?
            }
            // Its chunks are written ahead of the intent, and those of the old value are swept.
            "attach" if world.plan.knobs.log_size_max == 0 && operand < 500 => {
                let lines =
                    format!("MULTI\nSET {a}:note 1\nDEL {b}:page\nSETRANGE {b}:page 33000 x\nEXEC");
                step.ask(&lines, &[]).await?;
            }
            "pair" => step.use_pair(operand).await?,
            "rare" if operand < 500 => step.back_up().await?,
            "rare" if has_ranges(world) => {
                // The splits last through the run, and each moves all later keys of its range again.
                let next = ACCOUNT_COUNT * simulated::now_ns()
                    / (1 + world.plan.duration.as_nanos() as u64);
                let split =
                    format!("EVENKEEL KEYSPACE SPLIT bank {}", name(next.min(ACCOUNT_COUNT - 1)));
                step.session.ask(&split, 1).await?;
            }
            _ => check_total(
                world,
                "MGET",
                &step.ask(&format!("MGET {}", names().join(" ")), &[]).await?,
            ),
        }
        self.checked_count += 1;
        Some(())
    }

    fn checked_count(&self) -> u64 {
        self.checked_count
    }
}

impl Step<'_> {
    /// Runs a transaction that returns the values of `reads`, and then those of `writes`.
    async fn run(&mut self, lines: &str, reads: &[u64], writes: &[u64]) -> Option<()> {
        let values = self.ask(lines, writes).await?;
        if values.len() != reads.len() + writes.len() {
            Client::fail(self.world, format!("a transaction returned {} values", values.len()));
        } else if reads.len() as u64 == ACCOUNT_COUNT {
            check_total(self.world, "a transaction", &values);
        }
        self.record(reads, writes, &values);
        Some(())
    }

    async fn transfer_watched(
        &mut self,
        [(from, debit), (to, credit)]: [(u64, i64); 2],
    ) -> Option<()> {
        let (a, b) = (name(from), name(to));
        self.ask(&format!("WATCH {a} {b}"), &[]).await?;
        // A script always runs on the current state.
        let old = self
            .ask(&format!("EVAL_RO \"return redis.call('mget', unpack(KEYS))\" 2 {a} {b}"), &[])
            .await?;
        self.sent_ns = simulated::now_ns();
        let [left, right] = [old.first()? + debit, old.get(1)? + credit];
        match self
            .ask(&format!("MULTI\nSET {a} {left}\nSET {b} {right}\nEXEC"), &[from, to])
            .await?
            .len()
        {
            2 => self.record(&[], &[from, to], &[left, right]),
            _ => self.count_writes(&[from, to], -1),
        }
        Some(())
    }

    /// Writes one account under the condition that another, which is only watched, keeps its value.
    async fn bump_if_unchanged(&mut self, watched: u64, written: u64) -> Option<()> {
        let (a, b) = (name(watched), name(written));
        self.ask(&format!("WATCH {a}"), &[]).await?;
        let old =
            self.ask(&format!("EVAL_RO \"return redis.call('get', KEYS[1])\" 1 {a}"), &[]).await?;
        self.sent_ns = simulated::now_ns();
        match self.ask(&format!("MULTI\nINCRBY {b} {VERSION}\nEXEC"), &[written]).await?[..] {
            [new @ (1..)] => self.record(&[watched], &[written], &[*old.first()?, new]),
            _ => self.count_writes(&[written], -1),
        }
        Some(())
    }

    /// Creates, deletes or counts two keys that exist only together.
    async fn use_pair(&mut self, operand: u64) -> Option<()> {
        let [a, b] = [0, ACCOUNT_COUNT - 1].map(|account| name(account) + "pair");
        let lines = match operand % 3 {
            0 => return self.ask(&format!("MSETNX {a} 1 {b} 1"), &[]).await.map(drop),
            1 => format!("MULTI\nDEL {a} {b}\nEXEC"),
            _ => format!("EXISTS {a} {b}"),
        };
        if self.ask(&lines, &[]).await? == [1] {
            Client::fail(self.world, format!("only one of {a} and {b} exists"));
        }
        Some(())
    }

    async fn back_up(&mut self) -> Option<()> {
        let keyspace = if has_ranges(self.world) { "bank" } else { "default" };
        let begin = format!("EVENKEEL KEYSPACE SNAPSHOT {keyspace} ALL");
        let Reply::Array(snapshots) = self.session.ask(&begin, 1).await? else { return None };
        let (names, mut values) = (names(), Vec::new());
        for snapshot in snapshots {
            let Reply::Map(fields) = snapshot else { panic!("a snapshot is a map") };
            let Some((_, Reply::Bulk(token))) = fields.first() else {
                panic!("its token comes first")
            };
            let token = token.escape_ascii();
            for index in 0.. {
                let reply =
                    self.session.ask(&format!("EVENKEEL SNAPSHOT NEXT {token} {index}"), 1).await?;
                let Reply::Bulk(part) = reply.into_result().ok()? else { break };
                let (_, entries) = backup::part(&part).expect("a part is valid");
                let accounts =
                    entries.iter().filter(|it| names.iter().any(|name| name.as_bytes() == it.key));
                values.extend(accounts.map(|it| value_of(&Reply::bulk(it.value))));
            }
            self.session.ask(&format!("EVENKEEL SNAPSHOT END {token}"), 1).await?;
        }
        check_total(self.world, "a backup", &values);
        Some(())
    }

    /// Returns the numbers in the last reply to commands that write these accounts.
    async fn ask(&mut self, lines: &str, writes: &[u64]) -> Option<Vec<i64>> {
        self.count_writes(writes, 1);
        let text = match self.session.ask(lines, lines.lines().count()).await? {
            Reply::Error(text) => text,
            Reply::Array(replies) => return Some(replies.iter().map(value_of).collect()),
            reply => return Some(vec![value_of(&reply)]),
        };
        match requests::failure(&text) {
            Ok(Outcome::Unknown(_)) => (),
            Err(claim) if !ErrorKind::of(&text).is_out_of_capacity() => {
                Client::fail(self.world, claim)
            }
            _ => self.count_writes(writes, -1),
        }
        None
    }

    fn count_writes(&self, accounts: &[u64], change: i64) {
        for account in accounts {
            let count = &mut self.world.ledger.borrow_mut().possible_writes[*account as usize];
            *count = count.saturating_add_signed(change);
        }
    }

    fn record(&self, reads: &[u64], writes: &[u64], values: &[i64]) {
        let access = |(key, value): (&u64, &i64)| Access {
            key: *key,
            version: version_of(*value) as u64,
            is_read: reads.contains(key),
        };
        let accesses = Vec::from_iter(reads.iter().chain(writes).zip(values).map(access));
        let mut ledger = self.world.ledger.borrow_mut();
        if let Some(access) =
            accesses.iter().find(|it| ledger.possible_writes[it.key as usize] < it.version)
        {
            Client::fail(
                self.world,
                format!(
                    "{} has had {} writes, which counts a refused one, or one twice",
                    name(access.key),
                    access.version
                ),
            );
        }
        ledger.transactions.add(Transaction {
            sent_ns: self.sent_ns,
            answered_ns: simulated::now_ns(),
            accesses,
        });
    }
}

/// Checks the history, and that the healed cluster finishes all transactions.
pub(crate) async fn check(world: &World) {
    if let Err(claim) = world.ledger.borrow().transactions.check(name) {
        return Client::fail(world, claim);
    }
    let status = |host: &Host| Some(host.node.borrow().upgrade()?.transaction_status());
    let unfinished =
        || world.hosts.iter().filter_map(status).find(|it| it.intents + it.decisions != 0);
    let finishing = async {
        while unfinished().is_some() {
            simulated::sleep_true(Duration::from_millis(50)).await;
        }
    };
    if unfinished().is_some() && !is_done_within(RESOLVE_TIMEOUT, finishing).await {
        let (intents, decisions) = unfinished().map_or((0, 0), |it| (it.intents, it.decisions));
        let claim = format!(
            "a node still has {intents} intents and {decisions} decisions after {RESOLVE_TIMEOUT:?}"
        );
        Client::fail(world, format!("{claim}; the accounts are {}", names().join(", ")));
    }
}

fn has_ranges(world: &World) -> bool {
    keyspaces::durable(world) == keyspaces::RANGES
}

fn check_total(world: &World, reader: &str, values: &[i64]) {
    let balances = Vec::from_iter(values.iter().map(|it| it - version_of(*it) * VERSION));
    if balances.iter().sum::<i64>() != 0 {
        Client::fail(
            world,
            format!(
                "{reader} saw the balances {balances:?}, whose total is not 0, in {}",
                names().join(", ")
            ),
        );
    }
}

fn version_of(value: i64) -> i64 {
    (value + VERSION / 2) / VERSION
}

fn value_of(reply: &Reply) -> i64 {
    if let Reply::Integer(value) = reply { *value } else { number_of(reply).unwrap_or(0) as i64 }
}

fn name(account: u64) -> String {
    format!("{PREFIX}account{account}")
}

fn names() -> Vec<String> {
    (0..ACCOUNT_COUNT).map(name).collect()
}
