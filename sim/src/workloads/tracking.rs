//! The `tracking` workload: two clients write, and four cache what they read until it is invalidated.
//! Half of them use `shared`. See `checkers::client_cache`.

use evenkeel_runtime::simulated::now_ns;
use evenkeel_wire::reply::Reply;

use super::named::{NamedClient, PREFIX};
use super::push_session::{PushSession, number_of};
use crate::checkers::client_cache::ClientCache;
use crate::random::Random;
use crate::scenarios::plan::NamedWorkload;
use crate::simulation::World;

/// With fewer keys, the next write would soon make up for a lost invalidation.
const KEY_COUNT: u64 = 64;
const WRITER_COUNT: u32 = 2;

#[derive(Default)]
pub(crate) struct Client {
    index: u32,
    keyspace: u32,
    /// The connection that `cache` belongs to.
    opened_ns: u64,
    cache: ClientCache,
    hit_count: u64,
}

impl NamedClient for Client {
    const WORKLOAD: NamedWorkload = NamedWorkload::Tracking;
    const THINK_US: u64 = 80_000;

    fn new(world: &World, index: u32) -> Client {
        // That workload expects only its own keys in `shared`.
        let is_taken = world.plan.knobs.has_workload(NamedWorkload::PrimaryReplica);
        Client { index, keyspace: if is_taken { 0 } else { index % 2 * 2 }, ..Client::default() }
    }

    fn greeting(&self) -> Vec<String> {
        let options = match self.index / WRITER_COUNT {
            0 => "OFF".to_owned(),
            1 => "ON".to_owned(),
            _ => format!("ON BCAST PREFIX {PREFIX}"),
        };
        let select = format!("SELECT {}", self.keyspace);
        vec![select, "READONLY".to_owned(), format!("CLIENT TRACKING {options}")]
    }

    fn draw(&self, _: &World, random: &mut Random) -> (&'static str, u64) {
        (if self.index < WRITER_COUNT { "write" } else { "read" }, random.below(KEY_COUNT))
    }

    async fn act(
        &mut self,
        world: &World,
        session: &mut PushSession,
        (verb, key): (&str, u64),
    ) -> Option<()> {
        let (key, history) =
            (format!("{PREFIX}tracked{}:{key}", self.keyspace), &world.tracked_writes);
        if verb == "write" {
            let value = history.borrow_mut().begin(&key, now_ns());
            session.ask(&format!("SET {key} {value}"), 1).await.filter(|it| *it == Reply::OK)?;
            history.borrow_mut().acknowledge(&key, value, now_ns());
            return Some(());
        } else if std::mem::replace(&mut self.opened_ns, session.opened_ns) != session.opened_ns {
            self.cache = ClientCache::default();
        }
        let is_hit = self.cache.entries.contains_key(&key);
        self.hit_count += u64::from(is_hit);
        let reply =
            session.ask(&if is_hit { "PING".into() } else { format!("GET {key}") }, 1).await?;
        for push in session.pushes.drain(..) {
            match push.last() {
                Some(Reply::Array(keys)) => {
                    self.cache.entries.retain(|key, _| !keys.contains(&Reply::bulk(key)));
                }
                _ => self.cache.entries.clear(),
            }
        }
        self.cache.entries.extend(number_of(&reply).map(|value| (key, (value, now_ns()))));
        self.cache.check(&history.borrow(), now_ns()).map_err(|claim| Self::fail(world, claim)).ok()
    }

    fn checked_count(&self) -> u64 {
        self.hit_count
    }
}
