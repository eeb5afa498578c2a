//! The names by which reports refer to replicas, ballots and shards.
//!
//! **Invariant.** Two incarnations of a node never have the same name.

use std::fmt;

use evenkeel_core::consensus::ReplicaId;

use crate::environment::fault::{NodeIndex, node_name};

/// Displays a consensus group number as a shard. Group 0 holds the placement map. A shard of a
/// keyspace other than `default` is shown with the keyspace's id, as in `3/0`.
pub(crate) struct ShardName(pub(crate) u32);

impl fmt::Display for ShardName {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (self.0 >> 16, self.0 & 0xffff) {
            (_, 0) => write!(formatter, "placement"),
            (0, number) => write!(formatter, "{}", number - 1),
            (keyspace, number) => write!(formatter, "{keyspace}/{}", number - 1),
        }
    }
}

/// The node of each replica id, in the order in which the ids were first observed.
#[derive(Debug, Clone, Default)]
pub(crate) struct NodeNames(Vec<(ReplicaId, NodeIndex)>);

/// Smaller numbers in a text are not taken for replica ids, which are 64-bit hashes.
#[cfg(any(madsim, test))]
const BARE_ID_MIN: u64 = 1 << 32;

impl NodeNames {
    pub(crate) fn add(&mut self, id: ReplicaId, node: NodeIndex) {
        if self.0.iter().all(|(known, _)| *known != id) {
            self.0.push((id, node));
        }
    }

    /// Returns `node-2` for a node's first incarnation and `node-2#2` for its second. An unknown id
    /// stays a number.
    pub(crate) fn of(&self, id: ReplicaId) -> String {
        let Some(at) = self.0.iter().position(|(known, _)| *known == id) else {
            return if id.0 == 0 { "none".to_owned() } else { id.0.to_string() };
        };
        let node = self.0[at].1;
        match self.0[..at].iter().filter(|(_, other)| *other == node).count() {
            0 => node_name(node),
            earlier => format!("{}#{}", node_name(node), earlier + 1),
        }
    }

    /// Replaces the replica ids in `text` with node names, and shortens ballots to
    /// `ballot 3/node-2`. It works on text because claims also quote the product's errors and panic
    /// messages.
    #[cfg(any(madsim, test))]
    pub(crate) fn substitute(&self, text: &str) -> String {
        let mut text = text.replace("ReplicaId(0)", &self.of(ReplicaId(0)));
        for &(id, _) in &self.0 {
            let name = self.of(id);
            text = text.replace(&format!("{id:?}"), &name);
            if BARE_ID_MIN <= id.0 {
                text = text.replace(&format!("replica {}", id.0), &name);
                text = text.replace(&id.0.to_string(), &name);
            }
        }
        shorten_ballots(&text)
    }
}

/// Rewrites the `Debug` form of each ballot.
#[cfg(any(madsim, test))]
fn shorten_ballots(mut text: &str) -> String {
    let mut short = String::new();
    while let Some((before, rest)) = text.split_once("Ballot { round: ")
        && let Some((fields, after)) = rest.split_once(" }")
    {
        short.extend([before, "ballot ", &fields.replace(", replica: ", "/")]);
        text = after;
    }
    short + text
}

#[cfg(test)]
mod tests {
    use evenkeel_core::consensus::Ballot;

    use super::*;

    #[test]
    fn ids_and_ballots_are_replaced_with_node_names() {
        let [first, other, second, unknown] = [7, 8, 9, 10].map(|id| ReplicaId(id << 60));
        let mut names = NodeNames::default();
        [(first, 1), (other, 0), (first, 1), (second, 1)]
            .into_iter()
            .for_each(|(id, node)| names.add(id, node));
        let ballots = [Ballot { round: 3, replica: second }, Ballot::default()];
        let text =
            format!("replica {} and {}: {ballots:?}, replica {}", first.0, other.0, unknown.0);
        let wanted = "node-2 and node-1: [ballot 3/node-2#2, ballot 0/none], replica";
        assert_eq!(names.substitute(&text), format!("{wanted} {}", unknown.0));
    }

    #[test]
    fn a_small_id_does_not_replace_other_numbers() {
        let mut names = NodeNames::default();
        names.add(ReplicaId(5), 0);
        assert_eq!(names.substitute("ReplicaId(5) has index 5"), "node-1 has index 5");
    }
}
