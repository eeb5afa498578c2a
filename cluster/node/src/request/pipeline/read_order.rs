//! Detects whether a read may have seen an older state of its shard than an earlier read of the
//! same connection.
//!
//! The exact instant of a read's lookup is unknown, but it lies in an interval of the connection's
//! logical time:
//!
//! ```text
//! earlier read   start ├───────┤ end
//! later read                       start ├───────┤ end       in order
//! later read              start ├────────────────────┤ end   may be stale: retried
//! ```
//!
//! A remote node looks up forwarded reads in the order in which they were sent, or marks the reply
//! as late. Among reads sent to the same node, the interval is therefore just the time of sending.
//! Compared with a read that any other node serves, the interval extends to the arrival of the
//! reply.

use std::collections::BTreeMap;

use evenkeel_core::consensus::ReplicaId;

/// A per-connection counter that orders the events of its reads.
pub(crate) type LogicalTime = u64;

/// The interval in which a read of one group was looked up.
#[derive(Debug, Clone, Copy)]
pub(crate) struct ReadInterval {
    pub(crate) group: u32,
    /// The earliest possible time of the lookup.
    pub(crate) start: LogicalTime,
    /// The latest possible time of the lookup. For a forwarded read, this holds only relative to
    /// reads that the same node served; see `remote_reply`.
    pub(crate) end: LogicalTime,
    /// For a forwarded read, the node that served it and the time at which its reply arrived.
    pub(crate) remote_reply: Option<(ReplicaId, LogicalTime)>,
}

impl ReadInterval {
    pub(crate) fn at(group: u32, time: LogicalTime) -> ReadInterval {
        ReadInterval { group, start: time, end: time, remote_reply: None }
    }
}

/// For each group, the latest time at which a finished read may have been looked up.
#[derive(Debug, Default)]
pub(super) struct FinishedReads(BTreeMap<u32, ReadInterval>);

impl FinishedReads {
    /// Returns whether a finished read may have seen a newer state than `read`.
    pub(super) fn may_be_newer_than(&self, read: ReadInterval) -> bool {
        let Some(finished) = self.0.get(&read.group) else { return false };
        let is_same_node = |node| read.remote_reply.is_some_and(|(read_node, _)| read_node == node);
        let other_node_reply = finished.remote_reply.filter(|(node, _)| !is_same_node(*node));
        read.start < finished.end.max(other_node_reply.map_or(0, |(_, arrival)| arrival))
    }

    /// Returns whether another node served a finished read of this group.
    pub(super) fn has_remote(&self, group: u32) -> bool {
        self.0.get(&group).is_some_and(|finished| finished.remote_reply.is_some())
    }

    pub(super) fn add(&mut self, read: ReadInterval) {
        let finished = self.0.entry(read.group).or_insert(read);
        finished.end = finished.end.max(read.end);
        match (finished.remote_reply, read.remote_reply) {
            (_, None) => (),
            (Some((node, arrival)), Some((read_node, _))) if node != read_node => {
                // Only one node is tracked. The previous node's reply time becomes a bound for all
                // reads.
                finished.end = finished.end.max(arrival);
                finished.remote_reply = read.remote_reply;
            }
            _ => finished.remote_reply = finished.remote_reply.max(read.remote_reply),
        }
    }

    pub(super) fn clear(&mut self) {
        self.0.clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn interval(
        start: LogicalTime,
        end: LogicalTime,
        remote_reply: Option<(u64, LogicalTime)>,
    ) -> ReadInterval {
        let remote_reply = remote_reply.map(|(node, arrival)| (ReplicaId(node), arrival));
        ReadInterval { group: 1, start, end, remote_reply }
    }

    fn finished(reads: &[ReadInterval]) -> FinishedReads {
        let mut finished = FinishedReads::default();
        reads.iter().for_each(|read| finished.add(*read));
        finished
    }

    /// A late reply may reflect any state between the sending of the request and the arrival of the
    /// reply.
    #[test]
    fn a_late_reply_may_be_as_old_as_its_request() {
        let retried = finished(&[interval(3, 3, Some((7, 4)))]);
        assert!(retried.may_be_newer_than(interval(2, 5, Some((7, 5)))));
        assert!(
            !retried.may_be_newer_than(ReadInterval { group: 2, ..interval(2, 5, Some((7, 5))) })
        );
        assert!(
            finished(&[interval(1, 3, None)]).may_be_newer_than(interval(2, 2, None)),
            "it may be as new as its arrival"
        );
    }

    /// Reads pipelined to one leader need no retry. A read that a follower or the next leader
    /// serves must start after the earlier replies arrived.
    #[test]
    fn send_order_holds_only_among_reads_served_by_one_node() {
        let first = finished(&[interval(1, 1, Some((7, 6))), interval(2, 2, Some((7, 5)))]);
        assert!(!first.may_be_newer_than(interval(3, 3, Some((7, 8)))));
        assert!(
            first.may_be_newer_than(interval(5, 5, Some((9, 8))))
                && first.may_be_newer_than(interval(5, 5, None))
        );
        assert!(!first.may_be_newer_than(interval(7, 7, None)));
        assert!(first.has_remote(1) && !finished(&[interval(1, 1, None)]).has_remote(1));

        let both = finished(&[interval(1, 1, Some((7, 4))), interval(2, 2, Some((9, 6)))]);
        assert!(
            both.may_be_newer_than(interval(3, 3, Some((9, 8))))
                && !both.may_be_newer_than(interval(5, 5, Some((9, 8))))
        );
    }
}
