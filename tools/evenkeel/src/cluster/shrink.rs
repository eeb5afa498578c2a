//! `evenkeel cluster shrink`: drains and removes every node but those that are named.

use evenkeel_runtime::block_on;

use super::members::{self, list_nodes};
use super::{drain, is_part_of, open};
use crate::arguments::ClusterTarget;
use crate::failure::{Exit, Failure};
use crate::output::print_notice;

pub(super) fn run(target: &ClusterTarget, keep: &[String]) -> Result<(), Failure> {
    let nodes = block_on(async { list_nodes(&mut open(target).await?).await })?;
    // A misspelled name must not remove the node that it meant.
    for name in keep {
        if !nodes.iter().any(|node| node.name == *name && node.id.is_some()) {
            let message = format!("`{name}` is not a member, so nothing was changed");
            return Err(Failure::new(Exit::Failed, message).hint("See `evenkeel cluster nodes`."));
        }
    }
    // The further members leave with their server.
    let is_server = |node: &&members::Node| {
        nodes.iter().all(|other| other.name == node.name || !is_part_of(&node.name, &other.name))
    };
    let is_kept = |node: &&members::Node| keep.iter().any(|name| is_part_of(name, &node.name));
    for node in nodes.iter().rev().filter(is_server).filter(|node| !is_kept(node)) {
        if node.id.is_some() {
            print_notice(&format!("draining `{}`", node.name));
            let report = block_on(drain(target, &node.name))?;
            report.check_settled().and_then(|()| report.check_drained(&node.name))?;
        }
        members::remove(target, &node.name)?;
    }
    print_notice(&format!("the members are {}", keep.join(", ")));
    Ok(())
}
