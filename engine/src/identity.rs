//! The identity of the node that owns a data directory.

use crate::error::EngineError;
use crate::limits::NAME_SIZE_MAX;

/// The owner of a data directory. It is written to the superblock at creation and never changes, so
/// a wiped directory is a new node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Identity {
    /// Cluster ID.
    pub cluster: u64,
    /// Node ID within the cluster.
    pub node: u64,
    /// Human-readable node name of at most `NAME_SIZE_MAX` bytes.
    pub name: String,
}

impl Identity {
    /// # Errors
    /// `Size` if the name is too long.
    pub(crate) fn check(&self) -> Result<(), EngineError> {
        if self.name.len() <= NAME_SIZE_MAX {
            Ok(())
        } else {
            let what = "the node's name";
            let limit = NAME_SIZE_MAX;
            Err(EngineError::Size { what, size: self.name.len(), size_max: limit })
        }
    }
}
