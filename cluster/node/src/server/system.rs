//! The node's interface to the system keyspace, which holds the cluster's own data.
//!
//! **Invariant.** The system keyspace has no number, so no other method can read or write its keys.

use std::rc::Rc;

use bytes::Bytes;
use evenkeel_wire::error::{ErrorKind, RequestError};

use super::items::{key_and_condition, statements_of};
use crate::api::{ItemCommand, ItemCondition, ItemReply};
use crate::command::transaction::Transaction;
use crate::context::{PLACEMENT_GROUP, Shards};
use crate::request::pipeline::PipelineOrder;
use crate::server::Node;
use crate::server::items::{VersionMask, interpret};
use crate::state_machine::ABSENT;

impl Node {
    /// Returns whether this node's placement map has the system keyspace.
    pub fn has_system_keyspace(&self) -> bool {
        self.placement.system_shards().is_some()
    }

    /// Like `execute_item`, in the system keyspace. The first write creates that keyspace.
    ///
    /// # Errors
    /// The error says whether a write was not applied or its outcome is unknown.
    pub async fn execute_system_item(
        self: &Rc<Node>,
        command: ItemCommand,
    ) -> Result<ItemReply, RequestError> {
        if !matches!(command, ItemCommand::Get { .. }) {
            self.admin.create_system_keyspace().await?;
        } else if self.system_shards()?.is_none() {
            self.admin.confirm_map_patiently().await?;
        }
        let Some(shards) = self.system_shards()? else { return Ok(ItemReply::NotFound) };
        let (key, condition) = key_and_condition(&command);
        let watches = match condition {
            ItemCondition::Version(version) => vec![(key.clone(), version)],
            _ => Vec::new(),
        };
        let transaction = Transaction { statements: statements_of(&command)?, watches };
        let execution = self.router.transaction(shards, transaction, &order());
        interpret(&command, execution.reply().await, VersionMask::default())
    }

    /// Returns the version of a key of the system keyspace without transferring its value, or `None`
    /// if the key does not exist.
    ///
    /// # Errors
    /// No leader answers.
    pub async fn system_item_version(&self, key: Bytes) -> Result<Option<u64>, RequestError> {
        Ok(self.system_item_versions(&[key]).await?.pop().flatten())
    }

    /// Like `system_item_version`, for several keys.
    pub async fn system_item_versions(
        &self,
        keys: &[Bytes],
    ) -> Result<Vec<Option<u64>>, RequestError> {
        let Some(shards) = self.system_shards()? else { return Ok(vec![None; keys.len()]) };
        let version = |token: u64| (token & ABSENT == 0).then_some(token);
        match self.router.watch(shards, keys, &order()).await {
            Ok(tokens) => Ok(tokens.into_iter().map(version).collect()),
            Err(reply) => reply
                .into_result()
                .and_then(|_| Err(ErrorKind::InvalidPeerReply.error("an invalid key version"))),
        }
    }

    /// Fails if the map lacks the system keyspace and may be outdated.
    fn system_shards(&self) -> Result<Option<Shards>, RequestError> {
        let shards = self.placement.system_shards();
        let is_known = shards.is_some()
            || self.placement.map().nodes().len() == 1
            || self.leader_reports.leader_of(PLACEMENT_GROUP).is_some();
        if is_known {
            return Ok(shards);
        }
        Err(ErrorKind::NoLeader.error("the placement group has no leader"))
    }
}

fn order() -> PipelineOrder {
    let order = PipelineOrder::default();
    order.set_never_redirects();
    order
}
