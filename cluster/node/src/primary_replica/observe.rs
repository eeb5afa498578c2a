//! Reports the steps of each write to the simulator, which checks every reply against what the replicas have.

use std::borrow::Cow;

use evenkeel_core::placement::catalog::ShardId;
use evenkeel_core::primary_replica::Round;

use super::host::Host;
use super::keyspace::Keyspace;
use super::replies::Executed;
use super::work::Work;
use crate::protocol_events::{ProtocolEvent, StreamEvent, Subject, Term, has_listener};

impl Host {
    /// Must be called when the entries of a change have been added to the current round.
    #[inline]
    pub(super) fn observe_change(&self, id: ShardId, subject: Subject<'_>) {
        if let Some(term) = self.observed_term(id) {
            let round = self.core.borrow().round();
            ProtocolEvent::Stream(StreamEvent::Changed(term, subject, round)).emit();
        }
    }

    #[inline]
    pub(super) fn observe_commit(&self, id: ShardId, round: Round) {
        if let Some(term) = self.observed_term(id) {
            ProtocolEvent::Stream(StreamEvent::Committed(term, round)).emit();
        }
    }

    #[inline]
    pub(super) fn observe_work(
        &self,
        keyspace: &Keyspace,
        id: ShardId,
        work: &Work,
        executed: &Executed,
    ) {
        if !has_listener() || executed.reply.is_error() {
            return;
        }

        let mut subjects = Vec::new();
        match work {
            // Its token shows nothing of the key.
            Work::Watch(_) => (),
            Work::ShardStep(step) => {
                subjects.extend(step.confirmed_by(&executed.reply).map(Subject::Outcome));
            }
            _ => work.for_each_key(|key| subjects.push(Subject::Key(Cow::Owned(key.to_vec())))),
        }
        self.observe_reply(keyspace, id, subjects, executed.awaits);
    }

    #[inline]
    pub(super) fn observe_reply<'a>(
        &self,
        keyspace: &Keyspace,
        id: ShardId,
        subjects: impl IntoIterator<Item = Subject<'a>>,
        awaits: Option<Round>,
    ) {
        if let Some(term) = self.observed_term(id).filter(|_| keyspace.is_sync()) {
            let subjects = &Vec::from_iter(subjects);
            ProtocolEvent::Stream(StreamEvent::Executed { term, subjects, awaits }).emit();
        }
    }

    #[inline]
    fn observed_term(&self, shard: ShardId) -> Option<Term> {
        if !has_listener() {
            return None;
        }
        let epoch = self.core.borrow().primary_of(shard)?.epoch;
        Some(Term { shard, primary: self.me, epoch })
    }
}
