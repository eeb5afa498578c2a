//! Checks each reply of a primary-replica keyspace when it is sent: every in-sync replica has applied the latest
//! change of each key and transaction that the reply rests on.

use std::borrow::Cow;
use std::collections::BTreeMap;

use evenkeel_core::consensus::ReplicaId;
use evenkeel_core::placement::catalog::ShardId;
use evenkeel_core::primary_replica::Round;
use evenkeel_node::protocol_events::{StreamEvent, Subject, Term};

use super::Checked;
use crate::reports::text::word;

#[derive(Default)]
pub(super) struct Replies {
    /// The latest round that each replica has applied, by the run id of the primary.
    applied: BTreeMap<(u64, ReplicaId), Round>,
    /// The uncommitted changes of each shard, by the run id of the primary.
    shards: BTreeMap<(u64, ShardId), Changes>,
}

#[derive(Default)]
struct Changes {
    epoch: u64,
    rounds: BTreeMap<Subject<'static>, Round>,
}

impl Replies {
    /// `in_sync` returns the replicas that could succeed a primary.
    pub(super) fn check(
        &mut self,
        event: &StreamEvent<'_>,
        in_sync: impl Fn(Term) -> Vec<ReplicaId>,
    ) -> Checked {
        match *event {
            StreamEvent::Changed(term, ref subject, round) => {
                self.rounds(term).insert(to_owned(subject), round);
            }
            StreamEvent::Applied { primary, replica, round } => {
                self.applied.insert((primary.run_id, replica.node), round);
            }
            StreamEvent::Executed { term, subjects, awaits } => {
                let rounds = &*self.rounds(term);
                let changes = subjects.iter().filter_map(|it| Some((*rounds.get(it)?, it)));
                if let Some((round, subject)) = changes.max()
                    && awaits.is_none_or(|awaited| awaited < round)
                {
                    self.check_applied(term, &in_sync(term), subject, round)?;
                }
            }
            StreamEvent::Committed(term, committed) => {
                let changes = self.rounds(term).extract_if(.., |_, round| *round <= committed);
                if let Some((subject, round)) = changes.max_by_key(|(_, round)| *round) {
                    self.check_applied(term, &in_sync(term), &subject, round)?;
                }
            }
        }
        Ok(())
    }

    fn rounds(&mut self, term: Term) -> &mut BTreeMap<Subject<'static>, Round> {
        let changes = self.shards.entry((term.primary.run_id, term.shard)).or_default();
        if changes.epoch != term.epoch {
            *changes = Changes { epoch: term.epoch, rounds: BTreeMap::new() };
        }
        &mut changes.rounds
    }

    fn check_applied(
        &self,
        term: Term,
        replicas: &[ReplicaId],
        subject: &Subject<'_>,
        round: Round,
    ) -> Checked {
        for replica in replicas.iter().filter(|replica| **replica != term.primary.node) {
            let applied = self.applied.get(&(term.primary.run_id, *replica)).unwrap_or(&0);
            require!(
                "reply-follows-replication",
                round <= *applied,
                "lets a reply show {} of round {round}, but {replica:?}, which the map or an open \
                 proposal lists as in sync, has only round {applied}",
                describe(subject)
            );
        }
        Ok(())
    }
}

fn to_owned(subject: &Subject<'_>) -> Subject<'static> {
    match subject {
        Subject::Key(key) => Subject::Key(Cow::Owned(key.to_vec())),
        Subject::Outcome(id) => Subject::Outcome(*id),
    }
}

fn describe(subject: &Subject<'_>) -> String {
    match subject {
        Subject::Key(key) => format!("the write to {}", word(key)),
        Subject::Outcome(id) => format!("the outcome of transaction {:04x}", *id as u16),
    }
}
