//! Whether a read may tell of an older state of its shard than one that was sent before it.
//!
//! Nobody knows the instant at which a read was looked up, but two moments between which it lies:
//!
//! ```text
//! earlier read   first ├───────┤ last
//! later read                       first ├───────┤ last      in order
//! later read              first ├────────────────────┤ last  overtaken: it is asked again
//! ```
//!
//! What one other node is sent, it looks up in that order, or says that it has not: among such reads the moment of
//! sending is both ends. For a read that anybody else answers, they last until their answers have come.

use std::collections::BTreeMap;

use evenkeel_core::consensus::ReplicaId;

/// Counts up, within one connection.
pub(crate) type Moment = u64;

/// When a read of one group was looked up.
#[derive(Debug, Clone, Copy)]
pub(crate) struct ReadInterval {
    pub(crate) group: u32,
    /// Not before this.
    pub(crate) first: Moment,
    /// Not after this; but see `answered`.
    pub(crate) last: Moment,
    /// Which other node did, and when its answer came.
    pub(crate) answered: Option<(ReplicaId, Moment)>,
}

impl ReadInterval {
    pub(crate) fn at(group: u32, moment: Moment) -> ReadInterval {
        ReadInterval { group, first: moment, last: moment, answered: None }
    }
}

/// Until when the reads that have ended may have been looked up, by group.
#[derive(Debug, Default)]
pub(super) struct Ended(BTreeMap<u32, ReadInterval>);

impl Ended {
    /// Whether one of them may know of something that this one does not.
    pub(super) fn overtake(&self, read: ReadInterval) -> bool {
        let Some(ended) = self.0.get(&read.group) else { return false };
        let is_same = |node| read.answered.is_some_and(|(own, _)| own == node);
        let elsewhere = ended.answered.filter(|(node, _)| !is_same(*node));
        read.first < ended.last.max(elsewhere.map_or(0, |(_, came)| came))
    }

    /// Whether another node has answered one of this group.
    pub(super) fn has_remote(&self, group: u32) -> bool {
        self.0.get(&group).is_some_and(|ended| ended.answered.is_some())
    }

    pub(super) fn add(&mut self, read: ReadInterval) {
        let ended = self.0.entry(read.group).or_insert(read);
        ended.last = ended.last.max(read.last);
        match (ended.answered, read.answered) {
            (_, None) => (),
            (Some((node, came)), Some((own, _))) if node != own => {
                // One node is remembered: what the one before it said counts against everybody.
                ended.last = ended.last.max(came);
                ended.answered = read.answered;
            }
            _ => ended.answered = ended.answered.max(read.answered),
        }
    }

    pub(super) fn clear(&mut self) {
        self.0.clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn span(first: Moment, last: Moment, answered: Option<(u64, Moment)>) -> ReadInterval {
        let answered = answered.map(|(node, came)| (ReplicaId(node), came));
        ReadInterval { group: 1, first, last, answered }
    }

    fn ended(reads: &[ReadInterval]) -> Ended {
        let mut ended = Ended::default();
        reads.iter().for_each(|read| ended.add(*read));
        ended
    }

    /// Goal: an answer that came late is not taken for new (seed 180008200).
    #[test]
    fn a_late_answer_may_be_as_old_as_its_question() {
        let asked_again = ended(&[span(3, 3, Some((7, 4)))]);
        assert!(asked_again.overtake(span(2, 5, Some((7, 5)))));
        assert!(!asked_again.overtake(ReadInterval { group: 2, ..span(2, 5, Some((7, 5))) }));
        assert!(ended(&[span(1, 3, None)]).overtake(span(2, 2, None)), "and as new as its coming");
    }

    /// Goal: a pipeline to one leader is asked once; a replica, or the next leader, is not trusted to be behind it.
    #[test]
    fn only_one_node_keeps_the_order_of_sending() {
        let first = ended(&[span(1, 1, Some((7, 6))), span(2, 2, Some((7, 5)))]);
        assert!(!first.overtake(span(3, 3, Some((7, 8)))));
        assert!(first.overtake(span(5, 5, Some((9, 8)))) && first.overtake(span(5, 5, None)));
        assert!(!first.overtake(span(7, 7, None)));
        assert!(first.has_remote(1) && !ended(&[span(1, 1, None)]).has_remote(1));

        let both = ended(&[span(1, 1, Some((7, 4))), span(2, 2, Some((9, 6)))]);
        assert!(
            both.overtake(span(3, 3, Some((9, 8)))) && !both.overtake(span(5, 5, Some((9, 8))))
        );
    }
}
