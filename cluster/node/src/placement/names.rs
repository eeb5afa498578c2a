//! Finds and logs the members and keyspaces that a change of the placement map adds or removes.

use evenkeel_core::placement::PlacementMap;
use tracing::info;

/// The names in a placement map.
pub(super) struct Names {
    members: Vec<String>,
    pending_members: Vec<String>,
    keyspaces: Vec<String>,
}

impl Names {
    pub(super) fn of(map: &PlacementMap) -> Names {
        Names {
            members: map.nodes().iter().map(|node| node.name.clone()).collect(),
            pending_members: map.expected().to_vec(),
            keyspaces: map.catalog().client_keyspaces().map(|it| it.name.clone()).collect(),
        }
    }

    /// Returns whether `newer` lacks one of these members or pending members.
    pub(super) fn is_any_node_removed(&self, newer: &PlacementMap) -> bool {
        let mut nodes = self.members.iter().chain(&self.pending_members);
        nodes.any(|name| newer.node_named(name).is_none() && !newer.expects(name))
    }

    /// Logs how `newer` differs from the map with these names.
    pub(super) fn log_changes(&self, newer: &PlacementMap) {
        let newer = Names::of(newer);
        for member in difference(&newer.members, &self.members) {
            info!(member, "a node was added to the cluster");
        }
        for member in difference(&self.members, &newer.members) {
            info!(member, "a node was removed from the cluster");
        }
        for keyspace in difference(&newer.keyspaces, &self.keyspaces) {
            info!(keyspace, "a keyspace was created");
        }
        for keyspace in difference(&self.keyspaces, &newer.keyspaces) {
            info!(keyspace, "a keyspace was dropped");
        }
    }
}

fn difference<'a>(names: &'a [String], others: &[String]) -> impl Iterator<Item = &'a String> {
    names.iter().filter(|name| !others.contains(name))
}
