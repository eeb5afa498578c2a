//! The part of the node's interface that only multi-master keyspaces have.

use std::rc::Rc;

use evenkeel_core::placement::catalog::KeyspaceId;
use evenkeel_wire::error::{ErrorKind, RequestError};

use crate::api::{Execution, MultiMasterStatus, RepairReport, VersionedCommand};
use crate::command::unknown_keyspace_error;
use crate::placement::Route;
use crate::request::pipeline::PipelineOrder;
use crate::server::Node;

impl Node {
    /// Starts `VGET`, `VSET` or `VDEL`.
    pub fn execute_versioned(
        self: &Rc<Node>,
        keyspace: u8,
        command: VersionedCommand,
        order: &PipelineOrder,
    ) -> Execution {
        match self.multi_master_id(keyspace) {
            Ok(id) => self.multi_master.execute_versioned(id, command, order),
            Err(error) => Execution::Done(error.into()),
        }
    }

    /// Makes all replicas of a shard equal.
    ///
    /// # Errors
    /// The shard does not exist or has another mode, or a replica cannot be reached.
    pub async fn repair_shard(
        self: Rc<Node>,
        keyspace: u8,
        shard: u16,
    ) -> Result<RepairReport, RequestError> {
        self.multi_master.repair_shard(self.multi_master_id(keyspace)?, shard).await
    }

    /// Returns the counters of this node's multi-master keyspaces.
    pub fn multi_master_status(&self) -> MultiMasterStatus {
        self.multi_master.status()
    }

    fn multi_master_id(&self, keyspace: u8) -> Result<KeyspaceId, RequestError> {
        match self.placement.route(keyspace) {
            Some(Route::MultiMaster(id)) => Ok(id),
            Some(_) => Err(ErrorKind::Rejected.error(format_args!(
                "this command needs a multi-master keyspace, and keyspace {keyspace} has another mode"
            ))),
            None => Err(unknown_keyspace_error(keyspace.into())),
        }
    }
}
