//! The `leases` workload: clients fill a cache from a versioned source, often seconds after they have read it, while
//! others change the source and invalidate its keys.

use evenkeel_wire::number::parse_integer;
use evenkeel_wire::reply::Reply;

use super::named::keyspaces::{self, CACHE};
use super::named::{NamedClient, PREFIX};
use super::push_session::PushSession;
use crate::random::Random;
use crate::scenarios::plan::NamedWorkload;
use crate::simulation::World;

const KEY_COUNT: usize = 32;

#[derive(Default)]
pub(crate) struct Source {
    versions: [i64; KEY_COUNT],
    /// The latest version of each key whose invalidation was acknowledged.
    invalidated: [i64; KEY_COUNT],
}

#[derive(Default)]
pub(crate) struct Client {
    /// The key, the token and the version of each lease. A refused fill is repeated later.
    leases: Vec<(usize, i64, i64)>,
    checked_count: u64,
}

impl NamedClient for Client {
    const WORKLOAD: NamedWorkload = NamedWorkload::Leases;
    const THINK_US: u64 = 40_000;

    fn new(_: &World, _: u32) -> Client {
        Client::default()
    }

    fn greeting(&self) -> Vec<String> {
        Vec::new()
    }

    fn draw(&self, _: &World, random: &mut Random) -> (&'static str, u64) {
        let verbs: &[&str] = match random.below(8) {
            0 => &["delete", "delete", "multi", "script", "across"],
            1..4 => &["read", "read", "refresh", "block"],
            _ => &["fill"],
        };
        // Half of the steps are on one key, which is invalidated faster than it is filled.
        (*random.pick(verbs), if random.coin() { 0 } else { random.below(KEY_COUNT as u64) })
    }

    async fn act(
        &mut self,
        world: &World,
        session: &mut PushSession,
        (verb, number): (&str, u64),
    ) -> Option<()> {
        keyspaces::select(world, session, keyspace(world)).await?;
        let key = number as usize % KEY_COUNT;
        match verb {
            "read" => self.read(world, session, key, "").await,
            "refresh" => self.read(world, session, key, " REFRESH 1500").await,
            "block" => self.read(world, session, key, " BLOCK 120").await,
            "fill" => self.fill(world, session, key).await,
            _ => invalidate(world, session, key, verb).await,
        }
    }

    fn checked_count(&self) -> u64 {
        self.checked_count
    }
}

impl Client {
    async fn read(
        &mut self,
        world: &World,
        session: &mut PushSession,
        key: usize,
        options: &str,
    ) -> Option<()> {
        let version_min = world.source.borrow().invalidated[key];
        let Reply::Array(parts) =
            session.ask(&format!("GETLEASE {} 8000{options}", name(key)), 1).await?
        else {
            return None;
        };
        let [value, token] = [1, 2]
            .map(|at| if let Reply::Bulk(text) = &parts[at] { parse_integer(text) } else { None });
        self.check(world, key, value, version_min);
        self.leases.extend(token.map(|token| (key, token, world.source.borrow().versions[key])));
        Some(())
    }

    /// Uses the lease that is followed by `age` later ones.
    async fn fill(&mut self, world: &World, session: &mut PushSession, age: usize) -> Option<()> {
        let Some(&(key, token, version)) = self.leases.iter().nth_back(age) else {
            return Some(());
        };
        let version_min = world.source.borrow().invalidated[key];
        let reply = session
            .ask(&format!("SETLEASE {} {token} {version} PX 2000", name(key)), 1)
            .await?
            .into_result()
            .ok()?;
        self.check(world, key, (reply == Reply::Integer(1)).then_some(version), version_min);
        Some(())
    }

    fn check(&mut self, world: &World, key: usize, cached: Option<i64>, version_min: i64) {
        self.checked_count += u64::from(cached.is_some());
        if let Some(version) = cached.filter(|it| *it < version_min) {
            let claim = format!(
                "{} has version {version}, after it was invalidated for version {version_min}",
                name(key)
            );
            world.fail_keyspace(
                Self::WORKLOAD.oracle(),
                claim,
                (keyspace(world), Some(name(key).as_bytes())),
                Vec::new(),
            );
        }
    }
}

async fn invalidate(
    world: &World,
    session: &mut PushSession,
    key: usize,
    form: &str,
) -> Option<()> {
    world.source.borrow_mut().versions[key] += 1;
    let version = world.source.borrow().versions[key];
    let delete = format!("DEL {}", name(key));
    let reply = match form {
        "across" => session.ask_as("multi", &format!("GET {}\n{delete}", name(key ^ 1))).await?,
        _ => session.ask_as(form, &delete).await?,
    };
    let Reply::Integer(_) = reply else { return None };
    let invalidated = &mut world.source.borrow_mut().invalidated[key];
    *invalidated = version.max(*invalidated);
    Some(())
}

fn keyspace(world: &World) -> u8 {
    if world.plan.knobs.has_workload(NamedWorkload::DurableLeases) { 0 } else { CACHE }
}

fn name(key: usize) -> String {
    format!("{PREFIX}filled{key}")
}
