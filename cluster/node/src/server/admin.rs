//! HEADER

use evenkeel_wire::error::RequestError;
use std::rc::Rc;

use evenkeel_wire::reply::Reply;

use crate::api::{Decided, NodeState, Operated, Operation, ShardState};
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
                    self.scrubber.ask_for_scrub();
                }
                Ok(Operated::Scrub(self.scrubber.status()))
            }
            Operation::SnapshotBegin { shard } => {
                self.backup_client.begin_backup(shard).await.map(Operated::Begun)
            }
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

    /// [`Node::run_admin_command`], with the error as the text of a RESP error reply.
    ///
    /// # Errors
    /// As `run_admin_command`.
    pub async fn operate(self: Rc<Node>, operation: Operation) -> Result<Operated, String> {
        Ok(self.run_admin_command(operation).await?)
    }

    /// How many groups lack this replica's vote until it has from others what it has lost.
    pub fn repair_count(&self) -> usize {
        self.log_repair.repair_count()
    }

    /// Whether the map, as far as this node knows it, has this replica no more.
    pub fn is_removed(&self) -> bool {
        self.placement.is_removed()
    }

    /// Lets a node of this name join. Returns the epoch at which it is expected or there.
    ///
    /// # Errors
    /// As `operate`.
    pub async fn expect_node(self: &Rc<Node>, name: &str) -> Result<u64, String> {
        Ok(self.admin.expect_node(name).await?)
    }

    /// Removes a node that votes on no shard, or a name that is expected. Returns the epoch at which it
    /// is gone.
    ///
    /// # Errors
    /// As `operate`.
    pub async fn remove_node(self: &Rc<Node>, name: &str) -> Result<u64, String> {
        Ok(self.admin.remove_node(name).await?)
    }

    /// Every node of the map, and every name that is expected, by name.
    pub fn node_states(&self) -> Vec<NodeState> {
        self.admin.node_states()
    }

    /// Has a pass begun at once. It is over when `ScrubStatus::answered` is what `asked` is now.
    pub fn ask_for_scrub(&self) {
        self.scrubber.ask_for_scrub();
    }

    /// Has a node lead a shard, or, without a name, whoever can best. Returns once it does.
    ///
    /// # Errors
    /// As `operate`.
    pub async fn transfer_leader(
        self: &Rc<Node>,
        shard: u16,
        to: Option<&str>,
    ) -> Result<(), String> {
        Ok(self.admin.transfer_leader(shard, to).await?)
    }

    /// Gives a shard these voters. Returns once that is decided.
    ///
    /// # Errors
    /// As `operate`.
    pub async fn move_shard(
        self: &Rc<Node>,
        shard: u16,
        voters: &[String],
    ) -> Result<Decided, String> {
        Ok(self.admin.move_shard(shard, voters).await?)
    }

    /// Takes every vote from a node, and leadership before that: afterwards it may go for good. What
    /// could not be moved is in `Decided::stuck`. Returns once it is decided.
    ///
    /// # Errors
    /// As `operate`.
    pub async fn drain_node(self: &Rc<Node>, name: &str) -> Result<Decided, String> {
        Ok(self.admin.drain_node(name).await?)
    }

    /// Spreads votes evenly over all nodes but some, and returns once that is decided. If they are, it spreads leaders,
    /// and returns once those lead.
    ///
    /// # Errors
    /// As `operate`.
    pub async fn balance(self: &Rc<Node>, without: &[String]) -> Result<Decided, String> {
        Ok(self.admin.balance(without).await?)
    }

    /// Every shard as its leader sees it.
    pub async fn shard_states(self: &Rc<Node>) -> Vec<ShardState> {
        self.admin.shard_states().await
    }
}
