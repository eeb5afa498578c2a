//! `evenkeel cluster upgrade`: raises the cluster version.

use evenkeel_runtime::block_on;

use super::open;
use crate::arguments::ClusterTarget;
use crate::connection::replies::{Info, integer};
use crate::failure::Failure;
use crate::output::{Output, write_out};

pub(super) fn run(target: &ClusterTarget) -> Result<(), Failure> {
    let (before, after) = block_on(async {
        let mut connection = open(target).await?;
        let info = Info::of(connection.call(&[b"INFO", b"evenkeel"]).await?)?;
        let version = connection.call(&[b"EVENKEEL", b"UPGRADE"]).await?;
        Ok((info.number("cluster_version"), integer(&version).unsigned_abs()))
    })?;
    let text = match target.output {
        Output::Json => {
            let report =
                serde_json::json!({ "previous_version": before, "cluster_version": after });
            format!("{report:#}\n")
        }
        Output::Text if before == after => format!("the cluster version is already {after}\n"),
        Output::Text => format!("raised the cluster version from {before} to {after}\n"),
    };
    write_out(text.as_bytes())
}
