//! The keyspace of a `commands` workload for one replication mode.

use evenkeel_model::Command;
use evenkeel_wire::error::ErrorKind;
use evenkeel_wire::table::{self, Group};

use crate::checkers::history::Outcome;
use crate::random::Random;
use crate::scenarios::plan::Replication;
use crate::simulation::World;
use crate::workloads::clients::Session;
use crate::workloads::keyspaces::{draw_settings, splits, words};

/// The keyspaces are numbered from here on.
const FIRST_NUMBER: u8 = 5;

#[derive(Debug, Clone, Copy)]
pub(super) struct Keyspace {
    pub(super) mode: Replication,
    pub(super) number: u8,
}

impl Keyspace {
    /// Returns the keyspace of a client, or `None` if it uses `default`.
    pub(super) fn of(client: u32) -> Option<Keyspace> {
        let mut all = (FIRST_NUMBER..).zip(Replication::ALL);
        let (number, &(_, mode)) =
            all.find(|(_, it)| it.1.commands().clients().contains(&client))?;
        Some(Keyspace { mode, number })
    }

    /// Selects the keyspace. If the node does not know it, requests its creation and ends the session.
    pub(super) async fn select(self, world: &World, mut session: Session) -> Option<Session> {
        let number = self.number;
        let select = [words(&format!("SELECT {number}")), words("CONSISTENCY quorum")];
        if !session.exchange(&select).await.ok()?[0].is_error() {
            return Some(session);
        }
        let name = format!("model-{number}");
        let mut settings =
            draw_settings(world, self.mode, &mut Random::new(world.plan.seed, &name));
        if self.mode == Replication::Paxos && splits::is_enabled(world) {
            settings = settings.with_ranges(0, &splits::model_key(2));
        }
        // The model has neither default TTLs nor stale reads.
        let create = settings.with("DEFAULT-TTL-MS", 0).with("ACKS", "sync").create(&name, number);
        let _retried = session.exchange(&[words(&format!("EVENKEEL KEYSPACE {create}"))]).await;
        None
    }

    /// Returns false for the commands whose refusal the model cannot follow.
    pub(super) fn can_check(self, command: &Command) -> bool {
        table::lookup(&command[0]).is_none_or(|info| {
            info.name != "keyrange"
                && (info.group, self.mode) != (Group::Transactions, Replication::MultiMaster)
        })
    }

    /// Returns the outcome of an error that this mode has in addition to those of `default`.
    pub(super) fn failure(self, error: &str) -> Option<Outcome> {
        match (self.mode, ErrorKind::of(error)) {
            (Replication::Paxos, _) => None,
            (_, ErrorKind::Incomplete) => Some(Outcome::Unknown(error.to_owned())),
            (Replication::MultiMaster, ErrorKind::Rejected)
                if !error.contains("needs consensus") =>
            {
                None
            }
            (Replication::MultiMaster, ErrorKind::Rejected | ErrorKind::NoReplicas)
            | (Replication::PrimaryReplica, ErrorKind::OutOfMemory) => {
                Some(Outcome::Refused(error.to_owned()))
            }
            _ => None,
        }
    }
}
