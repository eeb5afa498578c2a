//! The node's interface for admin commands. Each method delegates to the responsible module.

use std::rc::Rc;

use evenkeel_wire::error::RequestError;
use evenkeel_wire::reply::Reply;

use crate::api::{
    ClientLoad, Decided, NodeState, Operated, Operation, RebalancerChange, RebalancerStatus,
    ShardState,
};
use crate::server::Node;

impl Node {
    /// Runs an admin command, which may take seconds.
    ///
    /// # Errors
    /// The error says whether the command was not applied or its outcome is unknown.
    pub async fn run_admin_command(
        self: Rc<Node>,
        operation: Operation,
    ) -> Result<Operated, RequestError> {
        if let Operation::Drain { node } | Operation::Join { node } | Operation::Remove { node } =
            &operation
        {
            self.admin.check_is_server(node)?;
        }

        match operation {
            Operation::Shards => Ok(Operated::Shards(self.admin.shard_states().await)),
            Operation::Transfer { shard, to } => {
                self.admin.transfer_leader(shard, to.as_deref()).await.map(|()| Operated::Done)
            }
            Operation::Move { shard, voters } => {
                self.admin.move_shard(shard, &voters).await.map(Operated::Decided)
            }
            Operation::Drain { node } => self.admin.drain_node(&node).await.map(Operated::Decided),
            Operation::Balance { without } => {
                self.admin.balance(&without).await.map(Operated::Decided)
            }
            Operation::Join { node } => self.admin.expect_node(&node).await.map(Operated::Epoch),
            Operation::Remove { node } => self.admin.remove_node(&node).await.map(Operated::Epoch),
            Operation::Nodes => Ok(Operated::Nodes(self.admin.node_states())),
            Operation::Scrub { begin } => {
                if begin {
                    self.scrubber.request_pass();
                }
                Ok(Operated::Scrub(self.scrubber.status()))
            }
            Operation::SnapshotBegin { shard } => self
                .backup_client
                .begin_backup(self.context.default_shards(), shard)
                .await
                .map(Operated::Begun),
            Operation::SnapshotNext { token, index } => {
                self.backup_client.next_backup_part(&token, index).await.map(|reply| match reply {
                    Reply::Bulk(part) => Operated::Part(Some(part)),
                    _ => Operated::Part(None),
                })
            }
            Operation::SnapshotEnd { token } => {
                self.backup_client.end_backup(&token).await.map(|_| Operated::Done)
            }
        }
    }

    /// Like [`Node::run_admin_command`], but returns the error as the text of a RESP error reply.
    ///
    /// # Errors
    /// The text says whether the command was not applied or its outcome is unknown.
    pub async fn operate(self: Rc<Node>, operation: Operation) -> Result<Operated, String> {
        Ok(self.run_admin_command(operation).await?)
    }

    /// Raises the cluster version to the newest that this release supports, and returns it.
    ///
    /// # Errors
    /// A member is not connected or runs an older release, or the placement group does not answer.
    pub async fn upgrade_cluster(&self) -> Result<u32, RequestError> {
        self.admin.upgrade().await
    }

    /// Tells the rebalancer what this node's clients do. Call it once a second.
    pub fn set_client_load(&self, load: ClientLoad) {
        self.rebalancer_reports.loads.set_own(load);
    }

    /// Returns the rebalancer's settings and its latest report.
    pub fn rebalancer_status(&self) -> RebalancerStatus {
        self.rebalancer_reports.status()
    }

    /// Changes the rebalancer's settings for the whole cluster, and returns its status afterwards.
    ///
    /// # Errors
    /// A value is out of range, or the placement group does not answer.
    pub async fn configure_rebalancer(
        &self,
        change: RebalancerChange,
    ) -> Result<RebalancerStatus, RequestError> {
        self.admin.configure_rebalancer(change).await.map(|()| self.rebalancer_status())
    }

    /// Returns the number of groups in which this node cannot vote until its log is repaired.
    pub fn repair_count(&self) -> usize {
        self.log_repair.repair_count()
    }

    /// Returns whether this node is missing from its own copy of the placement map.
    pub fn is_removed(&self) -> bool {
        self.placement.is_removed()
    }

    /// Allows a node with this name to join. Returns the epoch of a map in which it is a member or
    /// pending member.
    ///
    /// # Errors
    /// See [`Node::operate`].
    pub async fn expect_node(self: &Rc<Node>, name: &str) -> Result<u64, String> {
        Ok(self.admin.expect_node(name).await?)
    }

    /// Returns the names of the nodes that have recently asked this node to join, and that
    /// [`Node::expect_node`] has not allowed yet.
    pub fn join_requests(&self) -> Vec<String> {
        self.membership.join_requests()
    }

    /// Removes a pending member, or a node that has no replicas. Returns the epoch of a map without
    /// it.
    ///
    /// # Errors
    /// See [`Node::operate`].
    pub async fn remove_node(self: &Rc<Node>, name: &str) -> Result<u64, String> {
        Ok(self.admin.remove_node(name).await?)
    }

    /// Returns all members and pending members, sorted by name.
    pub fn node_states(&self) -> Vec<NodeState> {
        self.admin.node_states()
    }

    /// Requests an immediate scrub pass. It has completed when `ScrubStatus::answered` reaches the
    /// current value of `ScrubStatus::asked`.
    pub fn ask_for_scrub(&self) {
        self.scrubber.request_pass();
    }

    /// Transfers a shard's leadership to the named node, or to the best voter. Returns once the new
    /// leader is in place.
    ///
    /// # Errors
    /// See [`Node::operate`].
    pub async fn transfer_leader(
        self: &Rc<Node>,
        shard: u16,
        to: Option<&str>,
    ) -> Result<(), String> {
        Ok(self.admin.transfer_leader(shard, to).await?)
    }

    /// Sets the voters of a shard. Returns once the new map is committed.
    ///
    /// # Errors
    /// See [`Node::operate`].
    pub async fn move_shard(
        self: &Rc<Node>,
        shard: u16,
        voters: &[String],
    ) -> Result<Decided, String> {
        Ok(self.admin.move_shard(shard, voters).await?)
    }

    /// Moves all replicas and leaderships off a node, so that it can be removed. Returns once the
    /// new map is committed. `Decided::stuck` lists the shards that cannot be moved.
    ///
    /// # Errors
    /// See [`Node::operate`].
    pub async fn drain_node(self: &Rc<Node>, name: &str) -> Result<Decided, String> {
        Ok(self.admin.drain_node(name).await?)
    }

    /// Spreads replicas evenly over all nodes except `without`, and returns once the new map is
    /// committed. If they are already balanced, spreads leaders instead and waits for the
    /// transfers.
    ///
    /// # Errors
    /// See [`Node::operate`].
    pub async fn balance(self: &Rc<Node>, without: &[String]) -> Result<Decided, String> {
        Ok(self.admin.balance(without).await?)
    }

    /// Returns the state of every shard, as reported by its leader.
    pub async fn shard_states(self: &Rc<Node>) -> Vec<ShardState> {
        self.admin.shard_states().await
    }
}
