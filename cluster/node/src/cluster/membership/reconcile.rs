//! Brings each group's voters in line with the placement map.
//!
//! **Invariant.** Each step adds or removes exactly one voter, and at least one voter remains.

use evenkeel_core::consensus::{Configuration, ReplicaId};

use crate::cluster::membership::Membership;

/// The availability of a replica.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Availability {
    Connected,
    /// Not connected, but still in the map.
    Disconnected,
    /// No longer in the map, so it will not return.
    Removed,
}

impl Membership {
    /// If this node leads the group, moves its voters one step towards those in the map.
    pub(crate) fn reconcile(&self, number: u32) {
        let mut group = self.groups.get_mut(number);
        if !group.is_leader() || group.is_installing() {
            return;
        }
        let next = {
            let map = self.placement.map();
            let current = group.core().configuration();
            let wanted = &Configuration { voters: self.placement.wanted_voters(number) };
            if current == wanted || wanted.voters.is_empty() {
                return;
            }
            let availability = |voter| match map.node(voter) {
                None => Availability::Removed,
                Some(_) if voter == self.context.replica() => Availability::Connected,
                Some(node) if self.peers.is_connected(&node.name) => Availability::Connected,
                Some(_) => Availability::Disconnected,
            };
            next_voters(current, wanted, self.context.replica(), availability)
        };
        if let Some(next) = next {
            // If this is rejected, the next round retries.
            self.groups.reconfigure(&mut group, next);
        }
    }
}

/// Returns the next configuration on the way from `current` to `wanted`, or `None` if no step is
/// possible now.
///
/// A removed node leaves first, because it cannot contribute to a quorum. Otherwise a new voter is
/// added before the one that it replaces leaves, so that the replica count never drops below the
/// target. Only a connected node is added, because it must catch up first. The leader leaves last.
fn next_voters(
    current: &Configuration,
    wanted: &Configuration,
    leader: ReplicaId,
    availability: impl Fn(ReplicaId) -> Availability,
) -> Option<Configuration> {
    let is_removed = |voter: ReplicaId| availability(voter) == Availability::Removed;
    let unwanted = |voter: &ReplicaId| !wanted.contains(*voter);
    let mut leaving: Vec<ReplicaId> = current.voters.iter().copied().filter(unwanted).collect();
    leaving.sort_by_key(|voter| {
        (*voter == leader, !is_removed(*voter), availability(*voter) == Availability::Connected)
    });
    let mut joining = wanted.voters.iter().copied().filter(|voter| !current.contains(*voter));
    let new = joining.find(|voter| availability(*voter) == Availability::Connected);
    let has_surplus = wanted.voters.len() < current.voters.len();
    let mut voters = current.voters.clone();
    match (leaving.first(), new) {
        (Some(leaver), _) if has_surplus || is_removed(*leaver) => {
            voters.retain(|voter| voter != leaver)
        }
        (_, Some(new)) => voters.push(new),
        (_, None) => return None,
    }
    voters.sort_unstable();
    (!voters.is_empty()).then_some(Configuration { voters })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn voters(ids: &[u64]) -> Configuration {
        Configuration { voters: ids.iter().map(|id| ReplicaId(*id)).collect() }
    }

    /// Returns the configurations on the way from `from` to `to` under the given leader.
    fn steps(from: &[u64], to: &[u64], leader: u64, removed: &[u64]) -> Vec<Vec<u64>> {
        let mut current = voters(from);
        let wanted = voters(to);
        let mut steps = Vec::new();
        let availability = |voter: ReplicaId| match removed.contains(&voter.0) {
            true => Availability::Removed,
            false => Availability::Connected,
        };
        while let Some(next) = next_voters(&current, &wanted, ReplicaId(leader), availability) {
            let before = current.voters.len();
            let after = next.voters.len();
            assert_eq!(before.abs_diff(after), 1, "one voter at a time");
            steps.push(next.voters.iter().map(|voter| voter.0).collect());
            current = next;
            assert!(steps.len() < 20, "does not converge: {steps:?}");
        }
        assert_eq!(current, wanted);
        steps
    }

    #[test]
    fn removed_voter_leaves_before_its_replacement_is_added() {
        let expected = vec![vec![1, 3], vec![1, 3, 9]];
        assert_eq!(steps(&[1, 2, 3], &[1, 3, 9], 1, &[2]), expected);
    }

    #[test]
    fn removed_voter_leaves_before_other_voters() {
        let expected = vec![vec![2, 4], vec![1, 2, 4], vec![1, 4]];
        assert_eq!(steps(&[2, 3, 4], &[1, 4], 4, &[3]), expected);
    }

    #[test]
    fn last_voter_is_never_removed() {
        let removed = |_| Availability::Removed;
        assert_eq!(next_voters(&voters(&[1]), &voters(&[2]), ReplicaId(1), removed), None);
    }

    #[test]
    fn new_voter_is_added_before_the_old_one_leaves() {
        let expected = vec![vec![1, 2, 3, 4], vec![1, 3, 4]];
        assert_eq!(steps(&[1, 2, 3], &[1, 3, 4], 1, &[]), expected);
    }

    #[test]
    fn leader_leaves_last_and_voter_count_never_drops_below_target() {
        let steps = steps(&[1, 2, 3], &[4, 5, 6], 2, &[]);
        assert_eq!(steps.last(), Some(&vec![4, 5, 6]));
        assert!(steps.iter().all(|step| (3..=4).contains(&step.len())), "{steps:?}");
        let with_leader = steps.iter().filter(|step| step.contains(&2)).count();
        assert_eq!(with_leader, steps.len() - 1, "{steps:?}");
    }

    #[test]
    fn disconnected_new_voter_does_not_block_a_connected_one() {
        let disconnected = |down: u64| {
            move |voter: ReplicaId| match voter.0 == down {
                true => Availability::Disconnected,
                false => Availability::Connected,
            }
        };
        let next = |from: &[u64], to: &[u64], down| {
            let next = next_voters(&voters(from), &voters(to), ReplicaId(1), disconnected(down));
            next.map(|next| next.voters.iter().map(|voter| voter.0).collect::<Vec<_>>())
        };
        assert_eq!(next(&[1, 2, 3], &[1, 2, 3, 4, 5], 4), Some(vec![1, 2, 3, 5]));
        assert_eq!(
            next(&[1, 2, 3], &[1, 2, 3, 4], 4),
            None,
            "waits until the node returns or is removed"
        );
        assert_eq!(
            next(&[1, 2, 3], &[1, 2, 4], 4),
            None,
            "keeps three replicas until a replacement is connected"
        );
        assert_eq!(next(&[1, 2, 3], &[1, 2], 3), Some(vec![1, 2]));
        assert_eq!(
            next(&[1, 2, 3], &[1], 3),
            Some(vec![1, 2]),
            "the disconnected one leaves first"
        );
    }

    #[test]
    fn a_group_grows_and_shrinks() {
        assert_eq!(steps(&[1], &[1, 2, 3], 1, &[]), vec![vec![1, 2], vec![1, 2, 3]]);
        assert_eq!(steps(&[1, 2, 3], &[3], 2, &[]), vec![vec![2, 3], vec![3]]);
    }
}
