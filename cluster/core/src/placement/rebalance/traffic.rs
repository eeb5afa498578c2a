//! Chooses the home of each keyspace that has one, from the requests that each server gets.
//!
//! **Invariant.** A keyspace that is in use gets another home only if that server has had two thirds of its
//! requests, both in each of the last seconds and in the last minute, and at most once a minute.

use alloc::collections::BTreeMap;

use super::view::DEFAULT_ID;
use super::{MemberState, Observed};
use crate::consensus::ReplicaId;
use crate::placement::PlacementMap;
use crate::placement::catalog::KeyspaceId;
use crate::planted::PlantedBug;

/// A keyspace with fewer requests is idle. So few could reach one server by chance.
const REQUESTS_PER_S_MIN: f64 = 10.0;
/// Requests count for about this long, or for the rebalancer's delay if that is shorter.
const WINDOW_US_MAX: u64 = 60_000_000;
/// A server must have most requests throughout this part of the window.
const STREAKS_PER_WINDOW: u64 = 12;

/// What one member reports about one keyspace.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Load {
    /// The member.
    pub member: ReplicaId,
    /// The keyspace.
    pub keyspace: KeyspaceId,
    /// The requests of the member's own clients.
    pub requests_per_s: u32,
    /// Whether its copy would take long to move.
    pub is_large: bool,
}

/// The server that should lead a keyspace.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Home {
    /// The server's first member.
    pub server: ReplicaId,
    /// Whether it has most of the requests now.
    pub has_clients: bool,
    /// Whether that justifies moving a copy to it.
    pub deserves_copy: bool,
}

/// The recent requests of all keyspaces with a home. A new leader of the placement group starts without any.
#[derive(Debug, Default)]
pub struct Traffic {
    keyspaces: BTreeMap<KeyspaceId, History>,
    updated_us: Option<u64>,
}

/// An amount of requests for each server.
type Shares = BTreeMap<ReplicaId, f64>;

#[derive(Debug, Default)]
struct History {
    /// The requests so far. Each counts less as it gets older.
    requests: Shares,
    /// The server that has had most requests in each of the latest samples, and the duration of those.
    streak: Option<(ReplicaId, u64)>,
    /// For how long the keyspace has been idle.
    idle_us: u64,
    home: Option<ReplicaId>,
    /// For how long the home has had most of `requests`.
    clients_us: u64,
    /// The time until requests can move the home again.
    pause_us: u64,
}

#[derive(Clone, Copy)]
struct Times {
    elapsed_us: u64,
    streak_us: u64,
    window_us: u64,
    delay_us: u64,
}

impl Traffic {
    /// Records the members' latest reports, and writes the homes to `observed`, which has the members' states.
    /// `master` is the member that Sentinel names.
    pub fn update(
        &mut self,
        map: &PlacementMap,
        now_us: u64,
        loads: &[Load],
        master: Option<ReplicaId>,
        observed: &mut Observed,
    ) {
        let delay_us = map.catalog().rebalancing().delay_ms * 1_000;
        let window_us = delay_us.min(WINDOW_US_MAX);
        let elapsed_us = now_us - self.updated_us.replace(now_us).unwrap_or(now_us);
        let streak_us = window_us / STREAKS_PER_WINDOW;
        // One sample is no evidence for a long time in which none was taken.
        let elapsed_us = elapsed_us.min(WINDOW_US_MAX / STREAKS_PER_WINDOW / 2);
        let times = Times { elapsed_us, streak_us, window_us, delay_us };

        let members = &observed.members;
        let is_up = |server: &ReplicaId| {
            !matches!(members.get(server), None | Some(MemberState::Down | MemberState::Lost))
        };
        let server_of = |member| {
            let first = map.node_named(map.server_of(&map.node(member)?.name))?;
            Some(first.replica).filter(is_up)
        };

        let ids = map.catalog().keyspaces().iter().map(|entry| entry.id).chain([DEFAULT_ID]);
        let mut previous = core::mem::take(&mut self.keyspaces);
        observed.homes.clear();
        for id in ids.filter(|id| map.has_home(*id)) {
            let mut own = loads.iter().filter(|load| load.keyspace == id);
            let mut rates = Shares::new();
            for (server, load) in own.clone().filter_map(|it| Some((server_of(it.member)?, it))) {
                *rates.entry(server).or_default() += f64::from(load.requests_per_s);
            }

            let history =
                self.keyspaces.entry(id).or_insert(previous.remove(&id).unwrap_or_default());
            history.forget_failed(is_up);
            history.advance(&rates, master.and_then(server_of), times);

            let is_large = own.any(|load| load.is_large);
            observed.homes.extend(history.home(is_large, times).map(|home| (id, home)));
        }
    }
}

impl History {
    /// The clients of a server that is down have gone elsewhere, and the home follows them without a pause.
    fn forget_failed(&mut self, is_up: impl Fn(&ReplicaId) -> bool) {
        self.requests.retain(|server, _| is_up(server));
        self.streak.take_if(|(server, _)| !is_up(server));
        if self.home.take_if(|server| !is_up(server)).is_some() {
            self.clients_us = 0;
            self.pause_us = 0;
        }
    }

    fn advance(&mut self, rates: &Shares, master: Option<ReplicaId>, times: Times) {
        self.pause_us = self.pause_us.saturating_sub(times.elapsed_us);
        let kept = 1.0 - (times.elapsed_us as f64 / times.window_us as f64).min(1.0);
        self.requests.values_mut().for_each(|amount| *amount *= kept);

        if REQUESTS_PER_S_MIN <= rates.values().sum() {
            self.idle_us = 0;
            return self.follow_requests(rates, times);
        }

        // A keyspace that is used in bursts stays where they arrive.
        self.idle_us += times.elapsed_us;
        let idle_us_max = if self.requests.is_empty() { times.streak_us } else { times.delay_us };
        if idle_us_max <= self.idle_us {
            *self = History { idle_us: self.idle_us, home: master, ..History::default() };
        }
    }

    fn follow_requests(&mut self, rates: &Shares, times: Times) {
        for (server, rate) in rates {
            *self.requests.entry(*server).or_default() += rate * times.elapsed_us as f64;
        }
        self.streak = dominant(rates).map(|server| match self.streak {
            Some((same, streak_us)) if same == server => (server, streak_us + times.elapsed_us),
            _ => (server, times.elapsed_us),
        });

        let in_window = match PlantedBug::HomeFollowsEachBurst.is_planted() {
            true => dominant(rates),
            false => dominant(&self.requests),
        };
        let has_streak =
            |(server, streak_us)| Some(server) == in_window && times.streak_us <= streak_us;
        if in_window.is_some() && in_window == self.home {
            self.clients_us += times.elapsed_us;
        } else if self.streak.is_some_and(has_streak) && self.pause_us == 0 {
            self.home = in_window;
            self.clients_us = times.streak_us;
            self.pause_us = times.window_us;
        } else {
            self.clients_us = 0;
        }
    }

    fn home(&self, is_large: bool, times: Times) -> Option<Home> {
        let has_clients = times.streak_us <= self.clients_us;
        let deserves_copy = if is_large { times.delay_us <= self.clients_us } else { has_clients };
        self.home.map(|server| Home { server, has_clients, deserves_copy })
    }
}

/// Returns the server that has at least two thirds.
fn dominant(shares: &Shares) -> Option<ReplicaId> {
    let total: f64 = shares.values().sum();
    let found = shares.iter().find(|(_, share)| 0.0 < total && 2.0 * total <= 3.0 * **share);
    found.map(|(server, _)| *server)
}

#[cfg(test)]
mod tests;
