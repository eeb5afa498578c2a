//! The clients of a `one-failure` run that always have a write with a long reply in flight. Each swaps
//! the value of its own key, and all keys are in one shard.
//!
//! **Invariant.** A swap returns the value of the client's previous one, so no write is applied twice.

use std::collections::BTreeSet;

use evenkeel_runtime::simulated;

use super::named::{NamedClient, PREFIX};
use super::push_session::{PushSession, number_of};
use crate::checkers::one_failure;
use crate::random::Random;
use crate::scenarios::plan::NamedWorkload;
use crate::simulation::World;

/// More than a session's short replies have.
const VALUE_SIZE: usize = 1_500;

pub(crate) struct Client {
    key: String,
    /// The values are the numbers from 1 on.
    last_sent: u64,
    last_acknowledged: u64,
    /// The values of the swaps that have got no reply, and may be applied at any time.
    in_doubt: BTreeSet<u64>,
    checked_count: u64,
}

impl NamedClient for Client {
    const WORKLOAD: NamedWorkload = NamedWorkload::Swaps;
    const THINK_US: u64 = 30_000;

    fn new(_: &World, index: u32) -> Client {
        Client {
            key: format!("{PREFIX}{{swap}}:{index}"),
            last_sent: 0,
            last_acknowledged: 0,
            in_doubt: BTreeSet::new(),
            checked_count: 0,
        }
    }

    fn greeting(&self) -> Vec<String> {
        Vec::new()
    }

    fn draw(&self, _: &World, _: &mut Random) -> (&'static str, u64) {
        ("swap", 0)
    }

    async fn act(
        &mut self,
        world: &World,
        session: &mut PushSession,
        _: (&str, u64),
    ) -> Option<()> {
        self.last_sent += 1;
        let value = self.last_sent;
        self.in_doubt.insert(value);

        let sent_ns = simulated::now_ns();
        let reply = session.ask(&format!("SET {} {value:0>VALUE_SIZE$} GET", self.key), 1).await;
        one_failure::check_delay(world, session.node(), sent_ns);
        let previous = number_of(&reply?)?;

        self.in_doubt.remove(&value);
        let expected = std::mem::replace(&mut self.last_acknowledged, value);
        if previous != expected && !self.in_doubt.remove(&previous) {
            let key = &self.key;
            Client::fail(
                world,
                format!("swap {value} of {key} returns {previous}, not {expected}"),
            );
        }
        self.checked_count += 1;
        Some(())
    }

    fn checked_count(&self) -> u64 {
        self.checked_count
    }
}
