//! The rules for votes, acknowledgements and changes of voters. They compare each message with the logs
//! in memory, whereas `invariants` sees only what is durable or committed.

use std::collections::BTreeMap;

use evenkeel_core::ascending::Ascending;
use evenkeel_core::consensus::{Ballot, Effect, Entry, LogIndex, Message, Payload, Role};
use evenkeel_core::replica::{Algorithm, Replica};
use evenkeel_runtime::simulated;

use super::Checked;
use crate::environment::fault::NodeIndex;
use crate::simulation::World;

#[derive(Default)]
pub(super) struct Logs(BTreeMap<u32, Group>);

#[derive(Default)]
struct Group {
    /// The term and the index of each candidate's last entry, and its commit index.
    candidates: BTreeMap<Ballot, ((u64, LogIndex), LogIndex)>,
    leaders: BTreeMap<Ballot, Leader>,
    /// The term of each committed entry.
    terms: Ascending<u64>,
    /// By node: the process run and the ballot of its last acknowledgement, and the highest index in them.
    acknowledged: BTreeMap<NodeIndex, ((u64, Ballot), LogIndex)>,
}

struct Leader {
    node: NodeIndex,
    noop: LogIndex,
    /// The terms of the entries that were uncommitted at the election.
    terms: BTreeMap<u64, u64>,
}

impl Logs {
    pub(super) fn forget(&mut self, group: u32, node: NodeIndex) {
        self.0.entry(group).or_default().acknowledged.remove(&node);
    }

    pub(super) fn check(
        &mut self,
        world: &World,
        (group, node): (u32, NodeIndex),
        core: &Replica,
        effect: &Effect,
    ) -> Checked {
        let group = self.0.entry(group).or_default();
        match effect {
            Effect::Role(Role::Leader) => {
                let open = core.commit().next().0..=core.last().0;
                let terms = open.map(|it| (it, core.term_at(LogIndex(it)))).collect();
                group.leaders.entry(core.promised()).or_insert(Leader {
                    node,
                    noop: core.last(),
                    terms,
                });
            }
            Effect::Commit(upto) if core.algorithm() == Algorithm::Raft => {
                for index in group.terms.last().unwrap_or(0) + 1..=upto.0 {
                    group.terms.insert(index, core.term_at(LogIndex(index)));
                }
                group.check_committed_term(core)?;
            }
            Effect::Persist { entries, .. } => {
                entries.iter().try_for_each(|it| group.check_entry(node, core, it))?
            }
            Effect::Send { message: Message::Prepare { ballot, .. }, .. } => {
                group.check_committed_term(core)?;
                group.candidates.insert(*ballot, (last_entry(core), core.commit()));
            }
            Effect::Send { message: Message::Promise { ballot, accepted, .. }, .. } => {
                group.check_vote(core, *ballot, accepted)?
            }
            Effect::Send {
                message:
                    Message::Accepted { ballot, upto } | Message::HeartbeatOk { ballot, have: upto, .. },
                ..
            } => {
                group.check_match(core, *ballot, *upto)?;
                group.check_kept(
                    node,
                    (simulated::incarnation(world.id(node)), *ballot),
                    core,
                    *upto,
                )?;
            }
            _ => (),
        }
        Ok(())
    }
}

impl Group {
    fn check_vote(&self, core: &Replica, ballot: Ballot, reported: &[Entry]) -> Checked {
        let Some(&(theirs, commit)) = self.candidates.get(&ballot) else { return Ok(()) };
        let own = last_entry(core);
        if core.algorithm() == Algorithm::Raft {
            require!(
                "vote-for-complete-log",
                own <= theirs,
                "votes for {ballot:?}, whose log ends at index {} of term {}, but has index {} of term {}",
                theirs.1.0,
                theirs.0,
                own.1.0,
                own.0
            );
            return self.check_committed_term(core);
        }
        for entry in (commit.next().0..=own.1.0).filter_map(|it| core.entry(LogIndex(it))) {
            let is_reported =
                reported.iter().any(|it| (it.slot, it.ballot) == (entry.slot, entry.ballot));
            require!(
                "promise-reports-entries",
                is_reported,
                "promises {ballot:?} without reporting index {}",
                entry.slot.0
            );
        }
        Ok(())
    }

    /// A follower claims to have its leader's entries up to `index`.
    fn check_match(&self, core: &Replica, ballot: Ballot, index: LogIndex) -> Checked {
        let Some(leader) = self.leaders.get(&ballot).filter(|_| core.commit() < index) else {
            return self.check_committed_term(core);
        };
        let own = core.entry(index).map_or(0, |entry| entry.ballot.round);
        let wanted = match core.algorithm() == Algorithm::Raft && index < leader.noop {
            true => leader.terms.get(&index.0).or(self.terms.get(index.0)).copied().unwrap_or(0),
            false => ballot.round,
        };
        require!(
            "ack-matches-leader",
            own == wanted || wanted == 0,
            "acknowledges index {} to {ballot:?}, but has it from term {own} and not {wanted}",
            index.0
        );
        Ok(())
    }

    fn check_kept(
        &mut self,
        node: NodeIndex,
        period: (u64, Ballot),
        core: &Replica,
        index: LogIndex,
    ) -> Checked {
        let (of, highest) = self.acknowledged.entry(node).or_default();
        if std::mem::replace(of, period) != period {
            *highest = index;
        }
        *highest = index.max(*highest);
        require!(
            "acked-stays-in-log",
            *highest <= core.last(),
            "has acknowledged index {} to {:?}, but its log now ends at {}",
            highest.0,
            period.1,
            core.last().0
        );
        Ok(())
    }

    /// A replica must also know this term after a restart or a snapshot, because its votes depend on it.
    fn check_committed_term(&self, core: &Replica) -> Checked {
        let Some(&wanted @ 1..) = self.terms.get(core.commit().0) else { return Ok(()) };
        let own = core.term_at(core.commit());
        require!(
            "committed-term-is-known",
            own == wanted,
            "takes the committed index {} to be of term {own} and not {wanted}",
            core.commit().0
        );
        Ok(())
    }

    fn check_entry(&self, node: NodeIndex, core: &Replica, entry: &Entry) -> Checked {
        let index = entry.slot;
        let terms = [index.previous(), index, core.last()].map(|it| core.term_at(it));
        require!(
            "terms-never-fall",
            terms.is_sorted() && terms[2] <= core.promised().round,
            "has the terms {terms:?} before index {}, at it and at the end of its log",
            index.0
        );
        if let Payload::Configuration(new) = &entry.payload
            && let Some(leader) =
                self.leaders.get(&core.promised()).filter(|it| it.node == node && it.noop < index)
            && let Some(old) = core.configuration_at(core.commit())
        {
            let changed = old
                .voters
                .iter()
                .chain(&new.voters)
                .filter(|it| old.contains(**it) != new.contains(**it));
            require!(
                "one-voter-at-a-time",
                changed.count() == 1,
                "proposes the voters {:?}, but {:?} are committed",
                new.voters,
                old.voters
            );
            require!(
                "one-voter-at-a-time",
                leader.noop <= core.commit(),
                "proposes other voters before it has committed an entry of its own"
            );
        }
        Ok(())
    }
}

fn last_entry(core: &Replica) -> (u64, LogIndex) {
    (core.term_at(core.last()), core.last())
}
