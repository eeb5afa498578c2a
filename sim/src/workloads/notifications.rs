//! The `notifications` workload. Each client writes its own keys, and subscribes to their keyspace notifications on
//! the same connection. Half of the clients use a primary-replica keyspace.
//!
//! **Invariant.** Each acknowledged write has its event, or the node closes the connection.

use std::collections::VecDeque;

use evenkeel_core::placement::slots::{self, SlotLayout};
use evenkeel_runtime::simulated::now_ns;
use evenkeel_wire::reply::Reply;

use super::named::keyspaces::{self, CACHE};
use super::named::{NamedClient, PREFIX};
use super::push_session::PushSession;
use crate::random::Random;
use crate::scenarios::plan::NamedWorkload;
use crate::simulation::World;

const KEY_COUNT: u64 = 8;
/// A node notices a silent peer within two seconds.
const WAIT_NS_MAX: u64 = 2_500_000_000;
/// A step counts for at most this long, because the node may have been paused.
const STEP_NS_MAX: u64 = 100_000_000;

#[derive(Default)]
pub(crate) struct Client {
    keyspace: u8,
    key_prefix: String,
    /// The connection that `awaited` belongs to.
    opened_ns: u64,
    /// The acknowledged writes without an event, oldest first.
    awaited: VecDeque<Write>,
    /// The time for which the node has answered.
    answered_ns: u64,
    stepped_at_ns: u64,
    event_count: u64,
}

struct Write {
    key: String,
    answered_ns: u64,
}

impl NamedClient for Client {
    const WORKLOAD: NamedWorkload = NamedWorkload::Notifications;
    const THINK_US: u64 = 60_000;

    fn new(world: &World, index: u32) -> Client {
        let uses_cache = !index.is_multiple_of(2);
        let keyspace = if uses_cache { CACHE } else { keyspaces::durable(world) };
        Client { keyspace, key_prefix: format!("{PREFIX}notified{index}:"), ..Client::default() }
    }

    fn greeting(&self) -> Vec<String> {
        let subscribe = format!("PSUBSCRIBE __keyspace@*__:{}*", self.key_prefix);
        vec!["CONFIG SET notify-keyspace-events K$".to_owned(), subscribe]
    }

    fn draw(&self, _: &World, random: &mut Random) -> (&'static str, u64) {
        (*random.pick(&["plain", "plain", "multi", "script"]), random.below(KEY_COUNT))
    }

    async fn act(
        &mut self,
        world: &World,
        session: &mut PushSession,
        (form, key): (&str, u64),
    ) -> Option<()> {
        keyspaces::select(world, session, self.keyspace).await?;
        if std::mem::replace(&mut self.opened_ns, session.opened_ns) != session.opened_ns {
            self.awaited.clear();
        }

        let key = format!("{}{key}", self.key_prefix);
        let reply = session.ask_as(form, &format!("SET {key} 1")).await?;
        let previous_ns = std::mem::replace(&mut self.stepped_at_ns, now_ns());
        self.answered_ns += STEP_NS_MAX.min(self.stepped_at_ns - previous_ns);
        if !reply.is_error() && !is_forwarded(world, session, &key) {
            self.awaited.push_back(Write { key, answered_ns: self.answered_ns });
        }

        session.pushes.drain(..).for_each(|push| self.receive(&push));
        if let Some(Write { key, answered_ns }) = self.awaited.front()
            && answered_ns + WAIT_NS_MAX < self.answered_ns
        {
            Self::fail(
                world,
                format!("a write of {key} has no event, but its subscriber is still connected"),
            );
            return None;
        }
        Some(())
    }

    fn checked_count(&self) -> u64 {
        self.event_count
    }
}

impl Client {
    /// An event counts for its key's latest write, or else later events would hide a loss.
    fn receive(&mut self, push: &[Reply]) {
        let [_, _, Reply::Bulk(channel), _] = push else { return };
        let is_of_key = |write: &Write| channel.ends_with(write.key.as_bytes());
        if let Some(position) = self.awaited.iter().rposition(is_of_key) {
            self.awaited.remove(position);
            self.event_count += 1;
        }
    }
}

/// In redirect mode, a node has only the events of the shards that it leads, but it forwards a write to `default` while
/// it knows no leader.
fn is_forwarded(world: &World, session: &PushSession, key: &str) -> bool {
    let knobs = &world.plan.knobs;
    let shard = SlotLayout::equal(knobs.shard_count as usize).shard_of(slots::slot(key.as_bytes()));
    let leader = world.invariants.borrow().leader(u32::from(shard) + 1);
    knobs.redirect && session.keyspace() == 0 && leader != Some(session.node())
}
