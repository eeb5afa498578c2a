//! Deprecated aliases that keep renamed public items available under their released names.

use crate::error::ClientError;
use crate::snapshot::SnapshotClient;

impl SnapshotClient {
    #[doc(hidden)]
    #[deprecated(note = "renamed to `discover_nodes`")]
    pub async fn learn_nodes(&mut self) -> Result<(), ClientError> {
        self.discover_nodes().await
    }
}

pub(crate) mod snapshot {
    use crate::error::ClientError;
    use crate::snapshot::{SnapshotInfo, is_retryable};

    #[doc(hidden)]
    #[deprecated(note = "renamed to `SnapshotInfo`")]
    pub type Begun = SnapshotInfo;

    #[doc(hidden)]
    #[deprecated(note = "renamed to `is_retryable`")]
    pub fn passes(error: &ClientError) -> bool {
        is_retryable(error)
    }
}
