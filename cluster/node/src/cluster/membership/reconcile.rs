//! What a node does now and then: expiry, watermarks, and bringing the voters in line with the map.

use evenkeel_core::consensus::{Configuration, ReplicaId};

use crate::cluster::membership::Membership;
use crate::context::PLACEMENT_GROUP;
use crate::placement::placement_voters;

/// Whether a replica can be counted on.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Presence {
    There,
    /// It may come back.
    Away,
    /// The map has it no more: it will not.
    Lost,
}

impl Membership {
    /// Moves a led group's voters one step towards what the map says.
    pub(crate) fn reconcile(&self, number: u32) {
        let mut group = self.groups.get_mut(number);
        if !group.is_leader() || group.is_installing() {
            return;
        }
        let next = {
            let (map, current) = (self.placement.map(), group.core().configuration());
            let wanted = match number {
                PLACEMENT_GROUP => &placement_voters(&map),
                shard => &map.shards()[shard as usize - 1].voters,
            };
            if current == wanted {
                return;
            }
            let state = |voter| match map.node(voter) {
                None => Presence::Lost,
                Some(_) if voter == self.context.replica() => Presence::There,
                Some(node) if self.peers.is_connected(&node.name) => Presence::There,
                Some(_) => Presence::Away,
            };
            next_voters(current, wanted, self.context.replica(), state)
        };
        if let Some(next) = next {
            self.groups.reconfigure(&mut group, next); // If it is refused, the next round tries again.
        }
    }
}

/// One voter out or in, on the way from `current` to `wanted`. Who is lost for good leaves before
/// anybody arrives: it cannot help with anything. Else a newcomer arrives before the voter leaves whose
/// place it takes, so that there are never fewer than there should be; one that is there, since it has
/// to learn everything first. The leader leaves last.
fn next_voters(
    current: &Configuration,
    wanted: &Configuration,
    leader: ReplicaId,
    presence: impl Fn(ReplicaId) -> Presence,
) -> Option<Configuration> {
    let is_lost = |voter: ReplicaId| presence(voter) == Presence::Lost;
    let unwanted = |voter: &ReplicaId| !wanted.contains(*voter);
    let mut leaving: Vec<ReplicaId> = current.voters.iter().copied().filter(unwanted).collect();
    leaving.sort_by_key(|voter| (*voter == leader, !is_lost(*voter)));
    let mut arriving = wanted.voters.iter().copied().filter(|voter| !current.contains(*voter));
    let new = arriving.find(|voter| presence(*voter) == Presence::There);
    let to_spare = wanted.voters.len() < current.voters.len();
    let mut voters = current.voters.clone();
    match (leaving.first(), new) {
        (Some(gone), _) if to_spare || is_lost(*gone) => voters.retain(|voter| voter != gone),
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

    /// The steps from one to the other, while this replica leads.
    fn steps(from: &[u64], to: &[u64], leader: u64, lost: &[u64]) -> Vec<Vec<u64>> {
        let (mut current, wanted) = (voters(from), voters(to));
        let mut steps = Vec::new();
        let presence = |voter: ReplicaId| match lost.contains(&voter.0) {
            true => Presence::Lost,
            false => Presence::There,
        };
        while let Some(next) = next_voters(&current, &wanted, ReplicaId(leader), presence) {
            let (before, after) = (current.voters.len(), next.voters.len());
            assert_eq!(before.abs_diff(after), 1, "one voter at a time");
            steps.push(next.voters.iter().map(|voter| voter.0).collect());
            current = next;
            assert!(steps.len() < 20, "it never ends: {steps:?}");
        }
        assert_eq!(current, wanted);
        steps
    }

    #[test]
    fn a_voter_that_is_lost_leaves_before_its_next_life_arrives() {
        let expected = vec![vec![1, 3], vec![1, 3, 9]];
        assert_eq!(steps(&[1, 2, 3], &[1, 3, 9], 1, &[2]), expected);
    }

    #[test]
    fn of_two_that_leave_the_lost_one_goes_first() {
        let expected = vec![vec![2, 4], vec![1, 2, 4], vec![1, 4]];
        assert_eq!(steps(&[2, 3, 4], &[1, 4], 4, &[3]), expected);
    }

    #[test]
    fn somebody_always_votes() {
        let lost = |_| Presence::Lost;
        assert_eq!(next_voters(&voters(&[1]), &voters(&[2]), ReplicaId(1), lost), None);
    }

    #[test]
    fn a_newcomer_arrives_before_the_voter_leaves_whose_place_it_takes() {
        let expected = vec![vec![1, 2, 3, 4], vec![1, 3, 4]];
        assert_eq!(steps(&[1, 2, 3], &[1, 3, 4], 1, &[]), expected);
    }

    #[test]
    fn a_leader_that_must_go_goes_last_and_there_are_never_too_few() {
        let steps = steps(&[1, 2, 3], &[4, 5, 6], 2, &[]);
        assert_eq!(steps.last(), Some(&vec![4, 5, 6]));
        assert!(steps.iter().all(|step| (3..=4).contains(&step.len())), "{steps:?}");
        let with_leader = steps.iter().filter(|step| step.contains(&2)).count();
        assert_eq!(with_leader, steps.len() - 1, "{steps:?}");
    }

    #[test]
    fn nobody_waits_for_a_newcomer_that_is_away_while_another_is_there() {
        let away = |gone: u64| {
            move |voter: ReplicaId| match voter.0 == gone {
                true => Presence::Away,
                false => Presence::There,
            }
        };
        let next = |from: &[u64], to: &[u64], gone| {
            let next = next_voters(&voters(from), &voters(to), ReplicaId(1), away(gone));
            next.map(|next| next.voters.iter().map(|voter| voter.0).collect::<Vec<_>>())
        };
        assert_eq!(next(&[1, 2, 3], &[1, 2, 3, 4, 5], 4), Some(vec![1, 2, 3, 5]));
        assert_eq!(next(&[1, 2, 3], &[1, 2, 3, 4], 4), None, "it comes back, or is removed");
        assert_eq!(next(&[1, 2, 3], &[1, 2, 4], 4), None, "three copies until there are others");
        assert_eq!(next(&[1, 2, 3], &[1, 2], 3), Some(vec![1, 2]));
    }

    #[test]
    fn a_group_grows_and_shrinks() {
        assert_eq!(steps(&[1], &[1, 2, 3], 1, &[]), vec![vec![1, 2], vec![1, 2, 3]]);
        assert_eq!(steps(&[1, 2, 3], &[3], 2, &[]), vec![vec![2, 3], vec![3]]);
    }
}
