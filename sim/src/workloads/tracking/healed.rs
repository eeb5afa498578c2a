//! Tries each way to change a tracked key in the healed cluster. During faults, clients are often told to
//! empty their caches, which hides a single invalidation that is missing.

use std::ops::Range;
use std::time::Duration;

use evenkeel_runtime as runtime;

use super::{CHANGES, Client, FORMS, KEY_COUNT, MODES};
use crate::checkers::client_cache::stale_claim;
use crate::random::Random;
use crate::simulation::{World, world};
use crate::workloads::keyspaces::probe;
use crate::workloads::named::keyspaces::{self, CACHE};
use crate::workloads::named::{NamedClient, is_enabled};
use crate::workloads::push_session::PushSession;

/// The keyspace `cache`, which each node has for itself.
const LOCAL: u8 = 1;
const POLL_INTERVAL: Duration = Duration::from_millis(100);
const POLL_COUNT_MAX: u32 = 30;

/// A client with a cache, and one without.
struct Pair {
    reader: (Client, PushSession),
    writer: (Client, PushSession),
    random: Random,
}

pub(crate) async fn check(simulation: &World) {
    if is_enabled(simulation, Client::WORKLOAD) && !simulation.plan.knobs.redirect {
        let is_complete = probe::run(simulation, async || try_all(&world()).await.is_some()).await;
        let amount = if is_complete { "all" } else { "only some" };
        simulation.note(&format!("{amount} changes of tracked keys were tried"));
    }
}

async fn try_all(world: &World) -> Option<()> {
    let mut random = Random::new(world.plan.seed, "tracking after healing");
    let durable = keyspaces::durable(world);
    let keyspace = *random.pick(&[durable, durable, CACHE, CACHE, LOCAL]);
    let [one, other] = [(); 2].map(|()| random.below(world.hosts.len() as u64) as usize);
    let connect = async |node, mode| {
        let client = Client { keyspace, mode, ..Client::default() };
        let mut session = PushSession::connect(world, node, &client.greeting()).await?;
        keyspaces::select(world, &mut session, keyspace).await.map(|()| (client, session))
    };
    let reader = connect(one, Some(*random.pick(&MODES))).await?;
    let writer = connect(if keyspace == LOCAL { one } else { other }, None).await?;
    let mut pair = Pair { reader, writer, random };
    let keys = KEY_COUNT..KEY_COUNT + CHANGES.len() as u64;
    pair.fill_cache(keys.clone()).await?;
    for key in keys.clone() {
        let form = pair.random.pick(&FORMS);
        let (writer, session) = &mut pair.writer;
        session.ask_as(form, &writer.command(key, 1)).await?;
    }
    pair.verify(world, keys).await?;
    let key = KEY_COUNT + 1;
    let evicting =
        String::from_iter((0..24).map(|it| format!("SETRANGE named:{{{key}}}{it} 60000 x\n")));
    let removals: &[&str] = match keyspace {
        0 => &[], // The final checks need the other keys.
        CACHE => &[&evicting, "FLUSHDB"],
        _ => &["FLUSHDB"],
    };
    for lines in removals {
        pair.fill_cache(key..key + 1).await?;
        pair.writer.1.ask_as("plain", lines).await?;
        pair.verify(world, key..key + 1).await?;
    }
    Some(())
}

impl Pair {
    async fn fill_cache(&mut self, keys: Range<u64>) -> Option<()> {
        let (reader, tracked) = &mut self.reader;
        let (writer, session) = &mut self.writer;
        // The first key expires soon, so it is written last and read first.
        for key in keys.clone().rev() {
            session.ask(&writer.command(key, 0), 1).await?;
        }
        runtime::sleep(POLL_INTERVAL).await;
        reader.cache.entries.clear();
        for key in keys {
            reader.get(tracked, key, self.random.pick::<&str>(&FORMS)).await?;
        }
        Some(())
    }

    /// Reads the keys only after the wait, because a read would announce an expiry by itself.
    async fn verify(&mut self, world: &World, keys: Range<u64>) -> Option<()> {
        let (reader, tracked) = &mut self.reader;
        let (writer, session) = &mut self.writer;
        for _ in 0..POLL_COUNT_MAX {
            runtime::sleep(POLL_INTERVAL).await;
            reader.poll(tracked).await?;
            if reader.cache.entries.is_empty() {
                break;
            }
        }
        for (key, name) in keys.map(|key| (key, reader.name(key))) {
            let Some(cached) = reader.cache.entries.get(&name) else { continue };
            let later = writer.read(session, key, "plain").await?;
            if later.value != cached.value {
                Client::fail(world, stale_claim(&name, cached, &later));
            }
        }
        Some(())
    }
}
