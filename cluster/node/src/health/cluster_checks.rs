//! Checks the cluster as this node sees it: its members, its quorum and its leaders.

use std::collections::BTreeSet;
use std::rc::Rc;

use evenkeel_core::consensus::ReplicaId;
use evenkeel_core::placement::PlacementMap;

use crate::cluster::Membership;
use crate::context::{DEFAULT_ID, NodeContext, PLACEMENT_GROUP, keyspace_of, shard_of};
use crate::diagnostics::conditions::{ConditionKind, Finding, list_names};
use crate::health::LeaderReports;
use crate::placement::Placement;
use crate::transport::{Peers, Refusals};

/// Maximum number of shards that a message lists.
const LISTED_SHARD_COUNT_MAX: usize = 8;

/// The checks of the cluster.
#[derive(evenkeel_derive::Tables)]
pub(crate) struct ClusterChecks {
    context: Rc<NodeContext>,
    peers: Rc<Peers>,
    refusals: Rc<Refusals>,
    placement: Rc<Placement>,
    membership: Rc<Membership>,
    leaders: Rc<LeaderReports>,
}

impl ClusterChecks {
    pub(crate) fn new(
        context: &Rc<NodeContext>,
        peers: &Rc<Peers>,
        refusals: &Rc<Refusals>,
        placement: &Rc<Placement>,
        membership: &Rc<Membership>,
        leaders: &Rc<LeaderReports>,
    ) -> ClusterChecks {
        ClusterChecks {
            context: Rc::clone(context),
            peers: Rc::clone(peers),
            refusals: Rc::clone(refusals),
            placement: Rc::clone(placement),
            membership: Rc::clone(membership),
            leaders: Rc::clone(leaders),
        }
    }

    pub(super) fn check(&self, now_us: u64) -> Vec<Finding> {
        let refused = self.refusals.findings(now_us);
        let joining = self.membership.findings(now_us);
        let mut findings = self.check_members();
        findings.extend(self.check_relays());
        findings.extend(self.check_leaders());
        findings.extend(refused);
        findings.extend(joining);
        findings
    }

    /// Checks that this node reaches a majority of the members or of the placement voters. The reason
    /// names no node, because clients see it without a login.
    pub(crate) fn check_quorum(&self) -> Result<(), String> {
        let map = self.placement.map();
        let reachable = self.count_reachable_servers();
        let count = map.servers().count();
        if reachable <= count / 2 && !self.reaches_most_voters() {
            let unit = voter_unit(&map);
            return Err(format!("no quorum: the node reaches {reachable} of {count} {unit}"));
        }
        Ok(())
    }

    fn count_reachable_servers(&self) -> usize {
        let map = self.placement.map();
        map.servers().filter(|first| self.placement.is_responsive(first.replica)).count()
    }

    fn reaches_most_voters(&self) -> bool {
        let voters = self.placement.map().voters().voters;
        voters.len() / 2 < voters.iter().filter(|it| self.placement.is_responsive(**it)).count()
    }

    /// Checks that the placement group and the shards of `default` have leaders.
    pub(crate) fn check_default_leaders(&self) -> Result<(), String> {
        let groups = PLACEMENT_GROUP..self.context.default_shards().groups().end;
        let leaderless: Vec<u32> = groups.filter(|number| self.is_leaderless(*number)).collect();
        if leaderless.is_empty() {
            return Ok(());
        }
        Err(format!("no leader for {}", describe_groups(&leaderless)))
    }

    /// Finds the members that send nothing, and whether the others are a majority.
    fn check_members(&self) -> Vec<Finding> {
        let map = self.placement.map();
        let down = map.nodes().iter().filter(|node| !self.placement.is_responsive(node.replica));
        let mut down: Vec<&str> = down.map(|node| &*node.name).collect();
        down.sort_unstable();
        // A server that is down is reported once.
        let silent = down.clone();
        down.retain(|name| !map.is_further_member(name) || !silent.contains(&map.server_of(name)));
        let mut findings: Vec<Finding> = down.iter().map(|name| self.peer_down(name)).collect();

        let count = map.servers().count();
        let reachable = self.count_reachable_servers();
        if reachable <= count / 2 && !self.reaches_most_voters() {
            let message = format!(
                "no quorum: `{}` reaches {reachable} of {count} {}, including itself, and a \
                 majority is {}; restore the connection to {}, or start them on their own data \
                 directories",
                self.context.config().name,
                voter_unit(&map),
                count / 2 + 1,
                list_names(&down),
            );
            findings.push(Finding::new(ConditionKind::NoQuorum, message));
        } else {
            findings.extend(map.grantors().iter().find_map(|set| self.check_voters(&set.voters)));
        }
        findings
    }

    /// Finds the members that this node reaches only through another.
    fn check_relays(&self) -> Vec<Finding> {
        let relayed = |name: &str| {
            let via = self.peers.relay_of(name)?;
            let cause = match self.peers.dial_error(name) {
                Some((address, error)) => format!("cannot connect to {address} ({error})"),
                None => "it does not accept a connection".to_owned(),
            };
            let message = format!(
                "`{name}` is unreachable: {cause}; `{via}` relays the traffic, so check the network \
                 between the two nodes before you stop any node"
            );
            Some(Finding::new(ConditionKind::PeerDown, message).about(name))
        };
        self.placement.map().nodes().iter().filter_map(|node| relayed(&node.name)).collect()
    }

    fn check_voters(&self, voters: &[ReplicaId]) -> Option<Finding> {
        let down =
            Vec::from_iter(voters.iter().copied().filter(|it| !self.placement.is_responsive(*it)));
        (voters.len() <= 2 * down.len()).then(|| {
            let message = format!(
                "no quorum: primary-replica keyspaces and changes of the placement need a majority \
                 of {} placement voters; restore the connection to {}, or start them on their own \
                 data directories",
                voters.len(),
                list_names(&self.placement.names(&down))
            );
            Finding::new(ConditionKind::NoQuorum, message)
        })
    }

    fn peer_down(&self, name: &str) -> Finding {
        let cause = match self.peers.dial_error(name) {
            Some((address, error)) => format!("cannot connect to {address} ({error})"),
            None => "it sends nothing, so it is starting, frozen, cut off or refusing this node"
                .to_owned(),
        };
        let remedy = match self.placement.replica_named(name) {
            Ok(node) if self.placement.is_alive(node) => {
                "other members reach it, so check the network between the two nodes"
            }
            node => remedy_for_dead(&self.placement.map(), node.ok()),
        };
        let message = format!("`{name}` is unreachable: {cause}; {remedy}");
        Finding::new(ConditionKind::PeerDown, message).about(name)
    }

    fn is_leaderless(&self, number: u32) -> bool {
        if self.leaders.leader_of(number).is_some() || self.placement.is_dropped(number) {
            return false;
        }
        // A node whose report has not arrived may be the leader.
        let may_lead = |voter: &ReplicaId| {
            self.peers.is_responsive(*voter) && !self.leaders.has_report_from(*voter)
        };
        self.placement.is_voter(number)
            || !self.placement.wanted_voters(number).iter().any(may_lead)
    }

    /// Finds the groups that have no leader.
    fn check_leaders(&self) -> Option<Finding> {
        let mut leaderless = Vec::new();
        let mut down = BTreeSet::new();
        for number in self.context.groups() {
            if self.is_leaderless(number) {
                leaderless.push(number);
                let voters = self.placement.wanted_voters(number);
                let silent = voters.into_iter().filter(|it| !self.placement.is_responsive(*it));
                down.extend(silent);
            }
        }
        if leaderless.is_empty() {
            return None;
        }
        let cause = if down.is_empty() {
            "all voters are reachable, but a majority may still be loading or repairing its data; \
             check their conditions"
                .to_owned()
        } else {
            let names = self.placement.names(&Vec::from_iter(down));
            format!("the unreachable voters are {}", list_names(&names))
        };
        let by_keyspace =
            leaderless.chunk_by(|one, other| keyspace_of(*one) == keyspace_of(*other));
        let described = by_keyspace.map(|numbers| match keyspace_of(numbers[0]) {
            DEFAULT_ID => describe_groups(numbers),
            id => format!("{} of `{}`", describe_groups(numbers), self.context.keyspace_name(id)),
        });
        let described: Vec<String> = described.take(LISTED_SHARD_COUNT_MAX).collect();
        let message = format!("no leader for {}: {cause}", described.join(" and "));
        Some(Finding::new(ConditionKind::NoLeader, message))
    }
}

/// Returns the word for what a quorum counts.
fn voter_unit(map: &PlacementMap) -> &'static str {
    if map.servers().count() == map.nodes().len() { "members" } else { "servers" }
}

/// Says what to do about a member that no node reaches.
fn remedy_for_dead(map: &PlacementMap, node: Option<ReplicaId>) -> &'static str {
    let has_no_replicas = |node| {
        map.catalog().vote_count(node) == 0
            && map.shards().iter().all(|it| !it.voters.contains(node))
    };
    match node.is_some_and(has_no_replicas) {
        true => "it holds no durable replicas, so start it again or run `evenkeel cluster remove`",
        false => "check its process, its log messages and the network",
    }
}

/// Names the groups with these numbers, which are sorted and of one keyspace.
fn describe_groups(numbers: &[u32]) -> String {
    let shards: Vec<u16> = numbers.iter().filter_map(|it| Some(shard_of(*it)?.shard)).collect();
    let listed: Vec<String> =
        shards.iter().take(LISTED_SHARD_COUNT_MAX).map(u16::to_string).collect();
    let mut parts = Vec::new();
    if numbers.contains(&PLACEMENT_GROUP) {
        parts.push("the placement group".to_owned());
    }
    match shards.len() {
        0 => (),
        1 => parts.push(format!("shard {}", shards[0])),
        count if count == listed.len() => parts.push(format!("shards {}", listed.join(", "))),
        count => parts.push(format!("{count} shards ({}, ...)", listed.join(", "))),
    }
    parts.join(" and ")
}

#[cfg(test)]
mod tests;
