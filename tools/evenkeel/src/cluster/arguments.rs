//! The subcommands of `evenkeel cluster`. Doc comments here are the text of `--help`.

use clap::Subcommand;

use crate::arguments::ClusterTarget;

#[derive(Debug, Subcommand)]
pub(crate) enum ClusterCommand {
    /// Show each shard's leader and voters. Exits 69 if a shard has no leader or is being
    /// reconfigured.
    Status {
        #[command(flatten)]
        target: ClusterTarget,
    },
    /// List the members and the nodes that are expected to join. Exits 69 if a member is not
    /// connected. Only the replicas of durable keyspaces are counted.
    Nodes {
        #[command(flatten)]
        target: ClusterTarget,
    },
    /// Check that one node may stop. Exits 69 unless every member is connected and has its data, and
    /// every shard has its leader and all its replicas.
    Ready {
        #[command(flatten)]
        target: ClusterTarget,
    },
    /// Allow a new node to join and wait until it connects. Start the node while this command
    /// waits.
    Join {
        /// The new node's `node.name`.
        node: String,
        #[command(flatten)]
        target: ClusterTarget,
    },
    /// Raise the cluster version once every member runs this release. Earlier releases cannot run
    /// in the cluster afterwards.
    Upgrade {
        #[command(flatten)]
        target: ClusterTarget,
    },
    /// Remove a drained node from the cluster, or cancel a pending join.
    Remove {
        /// Name of the node.
        node: String,
        #[command(flatten)]
        target: ClusterTarget,
    },
    /// Add a new node, then drain and remove an old one. The old node may be down.
    Replace {
        /// Name of the node to remove.
        old: String,
        /// The new node's `node.name`. Start the node while this command waits.
        new: String,
        #[command(flatten)]
        target: ClusterTarget,
    },
    /// Drain and remove every node except the named ones, one at a time.
    Shrink {
        /// Names of the nodes that stay.
        #[arg(long, required = true, value_name = "NODE,...", value_delimiter = ',')]
        keep: Vec<String>,
        #[command(flatten)]
        target: ClusterTarget,
    },
    /// Transfer the leadership of a shard and wait for the transfer to complete.
    TransferLeader {
        /// Shard number.
        shard: u16,
        /// Name of the new leader. If omitted, the best candidate is selected.
        node: Option<String>,
        #[command(flatten)]
        target: ClusterTarget,
    },
    /// Set the voters of a shard and wait for the change to take effect.
    Move {
        /// Shard number.
        shard: u16,
        /// Names of all nodes in the new voter set.
        #[arg(required = true)]
        nodes: Vec<String>,
        #[command(flatten)]
        target: ClusterTarget,
    },
    /// Move all replicas off a node and wait for completion. Exits 1 if some replicas have no node
    /// to move to.
    Drain {
        /// Name of the node.
        node: String,
        #[command(flatten)]
        target: ClusterTarget,
    },
    /// Distribute replicas and leaders evenly across the nodes and wait for completion.
    Balance {
        /// Do not assign replicas or leaders to this node; may be repeated.
        #[arg(long, value_name = "NODE")]
        without: Vec<String>,
        #[command(flatten)]
        target: ClusterTarget,
    },
    /// Show, pause or configure the rebalancer, which restores lost replicas and keeps the nodes
    /// balanced.
    #[command(subcommand)]
    Rebalancer(crate::cluster::rebalancer::RebalancerCommand),
}
