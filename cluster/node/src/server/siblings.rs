//! The node's interface for a process that runs it as one of several members.

use std::rc::Rc;

use evenkeel_core::placement::servers::split_name;
use evenkeel_engine::compaction::HEADROOM_PUT_SEGMENTS;
use evenkeel_wire::error::RequestError;

use crate::server::Node;

impl Node {
    /// On the first member of a server, takes the next steps towards `StartOptions::member_count`.
    ///
    /// # Errors
    /// The placement group does not answer, or replicas are still moving.
    pub async fn adjust_members(self: &Rc<Node>) -> Result<(), RequestError> {
        self.admin.adjust_members().await
    }

    /// Returns the numbers of the further members of this node's server that have joined.
    pub fn joined_members(&self) -> Vec<u8> {
        let map = self.placement.map();
        let members = map.members_of(map.server_of(&self.context.config().name));
        let further = members.filter(|member| map.is_further_member(&member.name));
        further.map(|member| split_name(&member.name).1).collect()
    }

    /// Returns whether a name is that of a further member, which has joined or is allowed to.
    pub fn admits_member(&self, name: &str) -> bool {
        let map = self.placement.map();
        map.is_further_member(name) && (map.expects(name) || map.node_named(name).is_some())
    }

    /// Returns whether this node has created the cluster, alone or with others.
    pub fn is_initial_member(&self) -> bool {
        self.placement.is_initial_member()
    }

    /// Returns whether this is a further member that its server has drained and removed.
    pub fn is_retired(&self) -> bool {
        self.placement.is_retired()
    }

    /// Returns the placement map, for `learn_of_removal`.
    pub fn encoded_map(&self) -> Vec<u8> {
        self.placement.map().encode()
    }

    /// On a drained further member, takes the first member's map if that has removed it. After a restart, no peer has a
    /// link on which to tell it.
    pub fn learn_of_removal(&self, encoded_map: &[u8]) {
        let me = self.context.replica();
        let is_drained =
            self.placement.map().is_excluded(me) || !self.placement.map().has_replicas(me);
        if is_drained
            && let Some(map) = self.placement.decode_peer_map(encoded_map)
            && map.node(me).is_none()
        {
            self.placement.adopt_map(map);
        }
    }

    /// Returns the bytes in the log that compaction cannot free.
    pub fn live_log_bytes(&self) -> u64 {
        self.storage.live_log_bytes()
    }

    /// Moves the size limit of the log towards `bytes`, and returns the new limit. A lower limit takes only the space
    /// that writes could have taken, because a checkpoint in progress relies on the rest.
    pub fn move_log_limit(&self, bytes: u64) -> u64 {
        let segment_size = self.storage.engine().segment_size();
        let spare_bytes =
            self.quota.headroom().to_put.saturating_sub(HEADROOM_PUT_SEGMENTS * segment_size);

        let mut engine = self.storage.engine_mut();
        let limit = bytes.max(engine.size_max().saturating_sub(spare_bytes));
        engine.set_size_max(limit);
        limit
    }
}
