//! Servers: processes that run several members of the cluster, which therefore fail together.
//!
//! The *first member* has the server's name. Each *further member* has that name, `~` and its number.
//!
//! **Invariant.** From `VERSION_SERVERS` on, no shard has two replicas on one server, and only first members vote on
//! the map.

use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use super::catalog::VERSION_SERVERS;
use super::{MapError, NodeInfo, PlacementMap};
use crate::consensus::{Configuration, ReplicaId};
use crate::planted::PlantedBug;

/// Maximum number of members of one server.
pub const MEMBER_COUNT_MAX: u8 = 16;

/// Returns the name of a server's member. The first has the number 0.
pub fn member_name(server: &str, number: u8) -> String {
    assert!(number < MEMBER_COUNT_MAX, "a server has no member {number}");
    if number == 0 { server.into() } else { format!("{server}~{number}") }
}

/// The inverse of `member_name`.
pub fn split_name(member: &str) -> (&str, u8) {
    let further = member.rsplit_once('~').and_then(|(server, digits)| {
        let is_canonical = digits.starts_with(|first| matches!(first, '1'..='9'));
        let number = digits.parse().ok().filter(|number| *number < MEMBER_COUNT_MAX)?;
        (is_canonical && !server.is_empty()).then_some((server, number))
    });
    further.unwrap_or((member, 0))
}

impl PlacementMap {
    /// Returns the name of the server that runs the member or pending member with this name.
    pub fn server_of<'a>(&self, name: &'a str) -> &'a str {
        match split_name(name) {
            (server, 1..) if self.has_server(server) => server,
            _ => name,
        }
    }

    /// Iterates over the first member of each server.
    pub fn servers(&self) -> impl Iterator<Item = &NodeInfo> + Clone {
        self.nodes.iter().filter(|node| !self.is_further_member(&node.name))
    }

    /// Iterates over the member with this name and, if that is the name of a server, over its further members.
    pub fn members_of(&self, name: &str) -> impl Iterator<Item = &NodeInfo> {
        self.nodes.iter().filter(move |node| self.is_part_of(&node.name, name))
    }

    /// Returns whether `member` is the node `name`, or one of the members of that server.
    pub fn is_part_of(&self, member: &str, name: &str) -> bool {
        member == name || self.server_of(member) == name
    }

    /// Returns whether a name belongs to a server, and is not that of its first member.
    pub fn is_further_member(&self, name: &str) -> bool {
        self.server_of(name) != name
    }

    /// Returns whether two members run in one process.
    pub fn are_siblings(&self, one: ReplicaId, other: ReplicaId) -> bool {
        let server = |replica| Some(self.server_of(&self.node(replica)?.name));
        server(one).is_some_and(|name| Some(name) == server(other))
    }

    /// Returns the position of each node's first member in `nodes`.
    pub(super) fn server_positions(&self) -> Vec<usize> {
        let position = |(own, node): (usize, &NodeInfo)| {
            if !self.is_further_member(&node.name) || PlantedBug::SiblingsHoldOneShard.is_planted()
            {
                return own;
            }
            let server = self.server_of(&node.name);
            self.nodes.iter().position(|first| first.name == server).unwrap_or(own)
        };
        self.nodes.iter().enumerate().map(position).collect()
    }

    /// Names the voters before the first further member is admitted, because otherwise all members would vote.
    pub(super) fn keep_voters_without(&mut self, admitted: &str) {
        if self.is_further_member(admitted) {
            self.catalog.voters = self.voters().voters;
        }
    }

    /// Checks that no two of a shard's replicas are on one server.
    pub(super) fn check_separate(&self, replicas: &Configuration) -> Result<(), MapError> {
        for (index, replica) in replicas.voters.iter().enumerate() {
            let mut earlier = replicas.voters[..index].iter();
            if let Some(node) = self.node(*replica)
                && earlier.any(|other| self.are_siblings(*other, *replica))
                && !PlantedBug::SiblingsHoldOneShard.is_planted()
            {
                return Err(MapError::SameServer(self.server_of(&node.name).into()));
            }
        }
        Ok(())
    }

    /// Checks the invariant of this module.
    pub(super) fn validate_servers(&self) -> Result<(), MapError> {
        if self.servers().count() == self.nodes.len() {
            return Ok(());
        }

        let voters = self.voters();
        let mut voting = self.nodes.iter().filter(|node| voters.contains(node.replica));
        if let Some(node) = voting.find(|node| self.is_further_member(&node.name)) {
            return Err(MapError::SameServer(self.server_of(&node.name).into()));
        }
        self.replica_sets().try_for_each(|replicas| self.check_separate(replicas))
    }

    fn has_server(&self, name: &str) -> bool {
        VERSION_SERVERS <= self.catalog.version()
            && split_name(name).1 == 0
            && self.node_named(name).is_some()
    }
}

#[cfg(test)]
mod tests;
