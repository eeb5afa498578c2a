//! The failure detector, without I/O: SWIM (Das, Gupta & Motivala 2002), and a periodic exchange of
//! whole tables. SWIM repeats an update only a few times, so the tables inform a member that has
//! restarted or was cut off.
//!
//! Time is counted in ticks. The timeouts of a slow or paused node therefore stretch, and it does not
//! blame its own delay on the others.

use std::collections::BTreeMap;
use std::num::NonZeroUsize;
use std::time::Duration;

use evenkeel_core::consensus::ReplicaId;
use evenkeel_core::planted::PlantedBug;
use foca::{
    AccumulatingRuntime, Config, Foca, Identity as _, Member, NoCustomBroadcast, PeriodicParams,
    State, Timer,
};
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};

use super::codec::{Codec, Entry, Identity, Packet};

pub(crate) const TICK: Duration = Duration::from_millis(100);
/// One member is probed in each period: directly, and after one tick through `FAN_OUT` others.
const PROBE_PERIOD: Duration = Duration::from_millis(300);
/// How long a suspect has to refute the suspicion.
const SUSPICION_TIMEOUT: Duration = Duration::from_secs(2);
const EXCHANGE_PERIOD: Duration = Duration::from_millis(500);
/// A table grows with the cluster. Above this many members, whole tables are sent less often in
/// proportion, except during `START_PERIOD`.
const SMALL_TABLE_COUNT_MAX: usize = 10;
const START_PERIOD: Duration = Duration::from_secs(2);
const FAN_OUT: NonZeroUsize = NonZeroUsize::new(3).expect("it is not zero");

/// Packets to send, each with its recipient.
pub(super) type Outbox = Vec<(ReplicaId, Packet)>;

#[derive(evenkeel_derive::Tables)]
pub(super) struct Detector {
    swim: Foca<Identity, Codec, SmallRng, NoCustomBroadcast>,
    effects: AccumulatingRuntime<Identity>,
    timers: Vec<(Duration, Timer<Identity>)>,
    /// The other members of the map.
    members: Vec<ReplicaId>,
    random: SmallRng,
    now: Duration,
    next_exchange: Duration,
}

impl Detector {
    pub(super) fn new(own: ReplicaId, seed: u64) -> Detector {
        let config = Config {
            probe_period: PROBE_PERIOD,
            probe_rtt: TICK,
            num_indirect_probes: FAN_OUT,
            suspect_to_down_after: SUSPICION_TIMEOUT,
            // An update about a forgotten member would be news, and be passed on for ever.
            remove_down_after: None,
            periodic_gossip: Some(PeriodicParams { frequency: TICK, num_members: FAN_OUT }),
            ..Config::simple()
        };
        let mut random = SmallRng::seed_from_u64(seed);
        Detector {
            swim: Foca::new(first_identity(own), config, SmallRng::from_rng(&mut random), Codec),
            effects: AccumulatingRuntime::new(),
            timers: Vec::new(),
            members: Vec::new(),
            random,
            now: Duration::ZERO,
            next_exchange: Duration::ZERO,
        }
    }

    /// Returns the state of another member.
    pub(super) fn state_of(&self, node: ReplicaId) -> Option<State> {
        self.swim.iter_membership_state().find(|it| it.id().addr() == node).map(Member::state)
    }

    /// Returns the states of all other members.
    pub(super) fn states(&self) -> BTreeMap<ReplicaId, State> {
        self.swim.iter_membership_state().map(|it| (it.id().addr(), it.state())).collect()
    }

    /// Advances the time by `TICK`. `members` are the other members of the map.
    pub(super) fn tick(&mut self, members: Vec<ReplicaId>) -> Outbox {
        if members != self.members {
            // These entries are older than any that is known.
            self.merge(members.iter().map(|node| Member::alive(first_identity(*node))), false);
            self.members = members;
        }
        self.now += TICK;
        for (_, timer) in Vec::from_iter(self.timers.extract_if(.., |(at, _)| *at <= self.now)) {
            let backlog = self.effects.backlog();
            log_error(self.swim.handle_timer(timer.clone(), &mut self.effects));
            if let Timer::SendIndirectProbe { probed_id, .. } = timer
                && backlog < self.effects.backlog()
                && PlantedBug::DeadAfterDirectProbe.is_planted()
            {
                self.merge([Member::down(probed_id)], true);
            }
        }
        let mut outbox = self.take_effects();
        if self.next_exchange <= self.now && !self.members.is_empty() {
            self.next_exchange = self.now + EXCHANGE_PERIOD;
            outbox.extend(self.exchange_tables());
        }
        outbox
    }

    pub(super) fn receive(&mut self, from: ReplicaId, packet: &Packet) -> Outbox {
        match packet.swim.is_empty() {
            true => self.merge_table(from, &packet.table),
            false => log_error(self.swim.handle_data(&packet.swim, &mut self.effects)),
        }
        let mut outbox = self.take_effects();
        let is_whole = 2 < packet.table.len();
        outbox.extend(packet.wants_table.then(|| (from, self.table(from, is_whole, false))));
        outbox
    }

    fn merge_table(&mut self, from: ReplicaId, table: &[Entry]) {
        // A member that was cut off takes all others for dead.
        let dead = table.iter().filter_map(Entry::parse).filter(|it| it.state() == State::Down);
        let is_credible =
            self.state_of(from) != Some(State::Down) || 2 * dead.count() < table.len();
        for member in table.iter().filter_map(Entry::parse) {
            let own = *self.swim.identity();
            let id = *member.id();
            if id == own
                || self.members.contains(&id.addr())
                    && (is_credible || member.state() == State::Alive)
            {
                self.merge([member], true);
            } else if id.addr() == own.addr()
                && id.win_addr_conflict(&own)
                && let Some(next) = id.renew()
            {
                // An earlier process of this node had that generation.
                log_error(self.swim.change_identity(next, &mut self.effects));
            }
        }
    }

    fn merge(&mut self, members: impl IntoIterator<Item = Member<Identity>>, pass_on: bool) {
        log_error(self.swim.apply_many(members.into_iter(), pass_on, &mut self.effects));
    }

    /// Sends the table to a random member, and to each member that is not alive.
    fn exchange_tables(&mut self) -> Outbox {
        let count = self.members.len();
        let chosen = self.members[self.random.random_range(0..count)];
        let is_due = count <= SMALL_TABLE_COUNT_MAX
            || self.now < START_PERIOD
            || self.random.random_range(0..count) < SMALL_TABLE_COUNT_MAX;
        let chosen = is_due.then_some(chosen);
        let states = self.states();
        let recipients = self
            .members
            .iter()
            .copied()
            .filter(|it| Some(*it) == chosen || states.get(it) != Some(&State::Alive));
        recipients.map(|to| (to, self.table(to, Some(to) == chosen, true))).collect()
    }

    /// Unless `is_whole`, a large table is reduced to the entries of its sender and its recipient.
    fn table(&self, to: ReplicaId, is_whole: bool, wants_table: bool) -> Packet {
        let is_whole = is_whole || self.members.len() <= SMALL_TABLE_COUNT_MAX;
        let is_listed = |node| (is_whole || node == to) && self.members.contains(&node);
        let own = Member::alive(*self.swim.identity());
        let others = self.swim.iter_membership_state().filter(|it| is_listed(it.id().addr()));
        Packet {
            table: others.chain([&own]).map(Entry::of).collect(),
            wants_table,
            ..Packet::default()
        }
    }

    fn take_effects(&mut self) -> Outbox {
        while self.effects.to_notify().is_some() {}
        while let Some((delay, timer)) = self.effects.to_schedule() {
            self.timers.push((self.now + delay, timer));
        }
        let sent = std::iter::from_fn(|| self.effects.to_send());
        sent.map(|(to, swim)| (to.addr(), Packet { swim, ..Packet::default() })).collect()
    }
}

fn first_identity(node: ReplicaId) -> Identity {
    Identity { replica: node.0, generation: 0 }
}

/// An error loses one packet or probe, which the protocol tolerates.
fn log_error(result: Result<(), foca::Error>) {
    if let Err(error) = result {
        tracing::debug!(%error, "gossip has failed");
    }
}
