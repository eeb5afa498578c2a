//! The `bank` workload: transactions and scripts transfer amounts between accounts in several shards.
//! An account's value is its balance plus `VERSION` times the number of its writes.
//!
//! In a cache, an account starts at `OPENING_VERSION`, so a lower version shows that it was deleted. The clients
//! then open new accounts.
//!
//! **Invariant.** Transactions are strictly serializable, and a refused one has no effect. Every read of
//! all accounts and every backup has the total 0. No intent or decision outlasts the faults.

use std::collections::BTreeMap;
use std::time::Duration;

use evenkeel_runtime::simulated;
use evenkeel_wire::backup;
use evenkeel_wire::error::ErrorKind;
use evenkeel_wire::reply::Reply;

use super::named::{NamedClient, PREFIX, keyspaces};
use super::push_session::{PushSession, number_of};
use super::requests;
use crate::checkers::history::Outcome;
use crate::checkers::one_failure;
use crate::checkers::serializability::{Access, Transaction, Transactions};
use crate::random::Random;
use crate::scenarios::plan::NamedWorkload;
use crate::simulation::check_phase::is_done_within;
use crate::simulation::{Host, World};

const ACCOUNT_COUNT: u64 = 8;
const VERSION: i64 = 100_000_000;
const OPENING_VERSION: i64 = 1_000_000;
const RESOLVE_TIMEOUT: Duration = Duration::from_secs(20);
const VERBS: &str = "multi multi multi watch guard script script spread skew bump get get audit mget mget pair pair attach rare";

/// The state that the clients share.
#[derive(Debug, Default)]
pub(crate) struct Ledger {
    transactions: Transactions,
    /// For each account, the number of writes that may have taken effect.
    possible_writes: BTreeMap<u64, u64>,
    /// The first of the accounts that are in use in the cache, and of the latest that a client has tried to open.
    /// Only the durable ones start at 0.
    cached: Option<u64>,
    opened: u64,
}

pub(crate) struct Client<const IS_CACHED: bool> {
    index: u32,
    checked_count: u64,
}

/// One step of a client.
struct Step<'a> {
    world: &'a World,
    session: &'a mut PushSession,
    sent_ns: u64,
    /// The first account.
    first: u64,
}

impl<const IS_CACHED: bool> NamedClient for Client<IS_CACHED> {
    const WORKLOAD: NamedWorkload =
        if IS_CACHED { NamedWorkload::CachedBank } else { NamedWorkload::Bank };
    const THINK_US: u64 = 60_000;

    fn new(_: &World, index: u32) -> Self {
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
        let keyspace = if IS_CACHED { keyspaces::CACHE } else { keyspaces::durable(world) };
        keyspaces::select(world, session, keyspace).await?;
        let first = if IS_CACHED { world.ledger.borrow().cached } else { Some(0) };
        let mut step =
            Step { world, session, sent_ns: simulated::now_ns(), first: first.unwrap_or(0) };
        match verb {
            _ if first.is_none() => step.open_accounts().await?,
            "attach" | "pair" | "rare" if IS_CACHED => step.move_elements(operand).await?,
            // The reads of the first client may be stale.
            "get" if self.index == 0 => step.act("mget", operand).await?,
            _ => step.act(verb, operand).await?,
        }
        self.checked_count += 1;
        Some(())
    }

    fn checked_count(&self) -> u64 {
        self.checked_count
    }
}

impl Step<'_> {
    async fn act(&mut self, verb: &str, operand: u64) -> Option<()> {
        let world = self.world;
        let first = self.first;
        let from = first + operand % ACCOUNT_COUNT;
        let to = first + (from + 1 + operand / ACCOUNT_COUNT % (ACCOUNT_COUNT - 1)) % ACCOUNT_COUNT;
        let a = name(from);
        let b = name(to);
        let [debit, credit] = [VERSION - operand as i64, VERSION + operand as i64];
        let all = Vec::from_iter(first..first + ACCOUNT_COUNT);

        match verb {
            "multi" => {
                let lines = format!("MULTI\nINCRBY {a} {debit}\nINCRBY {b} {credit}\nEXEC");
                self.run(&lines, &[], &[from, to]).await?
            }
            "script" => {
                let calls = format!(
                    "redis.call('incrby', '{a}', {debit}), redis.call('incrby', '{b}', {credit})"
                );
                self.run(&format!("EVAL \"return {{{calls}}}\" 0"), &[], &[from, to]).await?;
            }
            "watch" => self.transfer_watched([(from, debit), (to, credit)]).await?,
            "guard" => self.bump_if_unchanged(from, to).await?,
            "spread" => {
                let third = (first..).find(|it| ![from, to].contains(it))?;
                let writes = format!(
                    "INCRBY {a} {debit}\nINCRBY {b} {credit}\nINCRBY {} {VERSION}",
                    name(third)
                );
                self.run(&format!("MULTI\n{writes}\nEXEC"), &[], &[from, to, third]).await?;
            }
            "skew" => {
                self.run(&format!("MULTI\nGET {a}\nINCRBY {b} {VERSION}\nEXEC"), &[from], &[to])
                    .await?
            }
            "bump" => self.run(&format!("INCRBY {a} {VERSION}"), &[], &[from]).await?,
            "get" => self.run(&format!("GET {a}"), &[from], &[]).await?,
            // A predicted value in the reply would change the total.
            "audit" if operand.is_multiple_of(2) => {
                let script = "local r = {} for i, k in ipairs(ARGV) do r[i] = redis.call('get', k) end return r";
                self.run(&format!("EVAL \"{script}\" 0 {}", names(first).join(" ")), &all, &[])
                    .await?
            }
            "audit" => {
                self.run(&format!("MULTI\nGET {}\nEXEC", names(first).join("\nGET ")), &all, &[])
                    .await?
            }
            // Its chunks are written ahead of the intent, and those of the old value are swept.
            "attach" if world.plan.knobs.log_size_max == 0 && operand < 500 => {
                let lines =
                    format!("MULTI\nSET {a}:note 1\nDEL {b}:page\nSETRANGE {b}:page 33000 x\nEXEC");
                self.ask(&lines, &[]).await?;
            }
            "pair" => self.use_pair(operand).await?,
            "rare" if operand < 500 => self.back_up().await?,
            "rare" if has_ranges(world) => {
                // The splits last through the run, and each moves all later keys of its range again.
                let next = ACCOUNT_COUNT * simulated::now_ns()
                    / (1 + world.plan.duration.as_nanos() as u64);
                let split =
                    format!("EVENKEEL KEYSPACE SPLIT bank {}", name(next.min(ACCOUNT_COUNT - 1)));
                self.session.ask(&split, 1).await?;
            }
            _ => check_total(
                (world, first),
                "MGET",
                &self.ask(&format!("MGET {}", names(first).join(" ")), &[]).await?,
            ),
        }
        Some(())
    }

    async fn open_accounts(&mut self) -> Option<()> {
        self.world.ledger.borrow_mut().opened += ACCOUNT_COUNT;
        let first = self.world.ledger.borrow().opened;
        let pairs = String::from_iter(
            names(first).iter().map(|name| format!(" {name} {}", OPENING_VERSION * VERSION)),
        );
        self.ask(&format!("MSETNX{pairs}"), &[]).await?;
        self.count_writes(&Vec::from_iter(first..first + ACCOUNT_COUNT), OPENING_VERSION);
        self.world.ledger.borrow_mut().cached.get_or_insert(first);
        Some(())
    }

    /// Changes and renames lists with chunk tables. The rules compare the tables of the replicas.
    async fn move_elements(&mut self, operand: u64) -> Option<()> {
        let [a, b] = [operand, operand + 1].map(|it| name(it % 3) + ":list");
        let elements = format!(" {}", operand.to_string().repeat(300)).repeat(3);
        let change = if operand.is_multiple_of(5) {
            format!("RENAME {a} {b}")
        } else {
            format!("RPOPLPUSH {a} {b}")
        };
        let trim = format!("LTRIM {a} -9 -1\nLTRIM {b} 0 8");
        let lines = format!("MULTI\nRPUSH {a}{elements}\n{change}\n{trim}\nLRANGE {b} 0 -1\nEXEC");
        if let Reply::Array(replies) = self.session.ask(&lines, 7).await?
            && let Some(error) = replies.iter().find(|it| it.is_error())
        {
            fail(self.world, format!("`{change}` got {error:?}"));
        }
        Some(())
    }

    /// Runs a transaction that returns the values of `reads`, and then those of `writes`.
    async fn run(&mut self, lines: &str, reads: &[u64], writes: &[u64]) -> Option<()> {
        let values = self.ask(lines, writes).await?;
        if values.len() != reads.len() + writes.len() {
            fail(self.world, format!("a transaction returned {} values", values.len()));
        } else if reads.len() as u64 == ACCOUNT_COUNT {
            check_total((self.world, self.first), "a transaction", &values);
        }
        self.record(reads, writes, &values);
        Some(())
    }

    async fn transfer_watched(
        &mut self,
        [(from, debit), (to, credit)]: [(u64, i64); 2],
    ) -> Option<()> {
        let a = name(from);
        let b = name(to);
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
        let a = name(watched);
        let b = name(written);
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
            fail(self.world, format!("only one of {a} and {b} exists"));
        }
        Some(())
    }

    async fn back_up(&mut self) -> Option<()> {
        let keyspace = if has_ranges(self.world) { "bank" } else { "default" };
        let begin = format!("EVENKEEL KEYSPACE SNAPSHOT {keyspace} ALL");
        let Reply::Array(snapshots) = self.session.ask(&begin, 1).await? else { return None };
        let names = names(0);
        let mut values = Vec::new();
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
        check_total((self.world, 0), "a backup", &values);
        Some(())
    }

    /// Returns the numbers in the last reply to commands that write these accounts.
    async fn ask(&mut self, lines: &str, writes: &[u64]) -> Option<Vec<i64>> {
        self.count_writes(writes, 1);
        let Some(reply) = self.session.ask(lines, lines.lines().count()).await else {
            let log = self.world.command_log.borrow();
            one_failure::check_failed(self.world, log.unanswered()?, "got no reply");
            return None;
        };
        let text = match reply {
            Reply::Error(text) => text,
            Reply::Array(replies) => return Some(replies.iter().map(value_of).collect()),
            reply => return Some(vec![value_of(&reply)]),
        };
        match requests::failure(&text) {
            Ok(Outcome::Unknown(_)) => (),
            Err(claim) if !ErrorKind::of(&text).is_out_of_capacity() => fail(self.world, claim),
            _ => self.count_writes(writes, -1),
        }
        None
    }

    fn count_writes(&self, accounts: &[u64], change: i64) {
        for account in accounts {
            let mut ledger = self.world.ledger.borrow_mut();
            let count = ledger.possible_writes.entry(*account).or_default();
            *count = count.saturating_add_signed(change);
        }
    }

    fn record(&self, reads: &[u64], writes: &[u64], values: &[i64]) {
        let access = |(key, value): (&u64, &i64)| Access {
            key: *key,
            version: version_of(*value) as u64,
            is_read: reads.contains(key),
        };
        let kept = reads
            .iter()
            .chain(writes)
            .zip(values)
            .filter(|(_, value)| !is_deleted(self.world, self.first, **value));
        let accesses = Vec::from_iter(kept.map(access));
        let mut ledger = self.world.ledger.borrow_mut();
        if let Some(access) = accesses
            .iter()
            .find(|it| *ledger.possible_writes.get(&it.key).unwrap_or(&0) < it.version)
        {
            fail(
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
        return fail(world, claim);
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
        fail(world, format!("{claim}; the accounts are {}", names(0).join(", ")));
    }
}

fn has_ranges(world: &World) -> bool {
    keyspaces::durable(world) == keyspaces::RANGES
}

fn fail(world: &World, claim: String) {
    Client::<false>::fail(world, claim);
}

/// If an account of the cache was deleted, also ends the use of the others.
fn is_deleted(world: &World, first: u64, value: i64) -> bool {
    let is_deleted = first != 0 && version_of(value) < OPENING_VERSION;
    if is_deleted && world.one_failure.borrow().protects(keyspaces::CACHE) {
        one_failure::fail(world, format!("one of {} was deleted", names(first).join(", ")));
    }
    world.ledger.borrow_mut().cached.take_if(|it| is_deleted && *it == first);
    is_deleted
}

fn check_total((world, first): (&World, u64), reader: &str, values: &[i64]) {
    let balances = Vec::from_iter(values.iter().map(|it| it - version_of(*it) * VERSION));
    if !values.iter().any(|it| is_deleted(world, first, *it)) && balances.iter().sum::<i64>() != 0 {
        fail(
            world,
            format!(
                "{reader} saw the balances {balances:?}, whose total is not 0, in {}",
                names(first).join(", ")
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

fn names(first: u64) -> Vec<String> {
    (first..first + ACCOUNT_COUNT).map(name).collect()
}
