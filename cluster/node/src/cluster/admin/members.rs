//! Keeps the members of this node's server in line with their configured number.
//!
//! **Invariant.** A surplus member leaves the map only after it has been drained.

use std::rc::Rc;

use evenkeel_core::placement::PlacementMap;
use evenkeel_core::placement::servers::{MEMBER_COUNT_MAX, member_name};
use evenkeel_wire::error::{ErrorKind, RequestError};

use super::Admin;

/// How the map differs from the configuration.
#[derive(Default, PartialEq, Eq)]
struct Difference {
    /// Neither members nor pending members.
    missing: Vec<String>,
    /// An earlier run has begun to drain them.
    excluded: Vec<String>,
    surplus: Vec<String>,
}

impl Admin {
    /// On a first member, allows the missing further members to join, and drains and removes the surplus ones. It sends
    /// nothing if there are none. After an error, a later call goes on.
    pub(crate) async fn adjust_members(self: &Rc<Self>) -> Result<(), RequestError> {
        if self.compare_members() == Difference::default() {
            return Ok(());
        }
        self.confirm_map().await?;

        let Difference { missing, excluded, surplus } = self.compare_members();
        for name in &missing {
            self.expect_node(name).await?;
        }

        // All at once, so that no replica moves from one surplus member to the next.
        self.change_rebalancing(|settings| {
            settings.excluded.retain(|name| !excluded.contains(name));
            let map = self.placement.map();
            let members = surplus.iter().filter(|name| map.node_named(name).is_some());
            settings.excluded.extend(members.cloned());
        })
        .await?;
        for name in &surplus {
            if has_replicas(&self.placement.map(), name) {
                self.drain_node(name).await?;
            }
        }
        for name in &surplus {
            // `remove_node` does not wait for a member that seems to be down, as one does just after a restart.
            if let count @ 1.. = self.held_cache_shard_count(name) {
                return Err(ErrorKind::FailedPrecondition
                    .error(format_args!("`{name}` is still handing over {count} cache shards")));
            }
            self.remove_node(name).await?;
        }
        Ok(())
    }

    /// Refuses an operator's command that names a further member, because its server would undo it.
    pub(crate) fn check_is_server(&self, name: &str) -> Result<(), RequestError> {
        match self.placement.map().server_of(name) {
            server if server == name => Ok(()),
            server => Err(ErrorKind::Rejected.error(format_args!(
                "`{name}` is a member of the server `{server}`: name the server, or change its \
                 `node.members` and restart it"
            ))),
        }
    }

    fn compare_members(&self) -> Difference {
        let map = self.placement.map();
        let mut difference = Difference::default();
        if self.placement.is_removed() {
            return difference;
        }

        for number in 1..MEMBER_COUNT_MAX {
            let name = member_name(&self.context.config().name, number);
            let is_known = map.node_named(&name).is_some() || map.expects(&name);
            let is_wanted = number < self.context.member_count();
            match (is_known && map.is_further_member(&name), is_wanted) {
                (false, true) => difference.missing.push(name),
                (true, false) => difference.surplus.push(name),
                (true, true) if map.catalog().rebalancing().excluded.contains(&name) => {
                    difference.excluded.push(name);
                }
                (true, true) | (false, false) => (),
            }
        }
        difference
    }
}

fn has_replicas(map: &PlacementMap, name: &str) -> bool {
    map.node_named(name).is_some_and(|node| map.has_replicas(node.replica))
}
