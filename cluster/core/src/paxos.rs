//! Multi-Paxos behind the `Consensus` trait. `replica` describes the protocol.

pub mod timing;

use alloc::vec::Vec;

use self::timing::{Limits, Timing};
use crate::consensus::{
    Ballot, Configuration, Consensus, Effect, Entry, Input, LogIndex, Micros, Recovered, ReplicaId,
    Status,
};
use crate::raft::Terms;
use crate::replica::{Effects, Replica};

/// A Multi-Paxos replica.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Paxos(Replica);

impl Paxos {
    /// See `Replica::new`.
    pub fn new(
        id: ReplicaId,
        configuration: Configuration,
        timing: Timing,
        seed: u64,
        recovered: Option<Recovered>,
        now: Micros,
    ) -> Paxos {
        Paxos(Replica::new(id, configuration, timing, seed, recovered, now))
    }

    /// See `Replica::with_limits`.
    pub fn with_limits(self, limits: Limits) -> Paxos {
        Paxos(self.0.with_limits(limits))
    }

    /// See `Replica::promised`.
    pub fn promised(&self) -> Ballot {
        self.0.promised()
    }

    /// See `Replica::configuration`.
    pub fn configuration(&self) -> &Configuration {
        self.0.configuration()
    }

    /// See `Replica::configuration_at`.
    pub fn configuration_at(&self, index: LogIndex) -> Option<&Configuration> {
        self.0.configuration_at(index)
    }
}

impl Consensus for Paxos {
    fn step(&mut self, now: Micros, input: Input, effects: &mut Vec<Effect>) {
        let mut new = Effects::default();
        self.0.step(now, input, Terms::None, &mut new);
        effects.extend(new.drain().map(|(effect, _)| effect));
    }

    fn entry(&self, index: LogIndex) -> Option<&Entry> {
        self.0.entry(index)
    }

    fn lease_holds(&self, now: Micros) -> bool {
        self.0.lease_holds(now)
    }

    fn due_at(&self) -> Micros {
        self.0.due_at()
    }

    fn status(&self) -> Status {
        self.0.status()
    }
}
