//! The users, roles and API keys in a backup.
//!
//! **Invariant.** A restore changes the accounts of a cluster that has ever had any only on request.
//! Even adding the missing ones could bring back a revoked key.

use std::fmt;

use clap::ValueEnum;
use evenkeel_client::ClientError;
use evenkeel_client::snapshot::SnapshotClient;
use evenkeel_wire::reply::Reply;
use serde::Serialize;
use serde_json::Value;

use crate::connection::failure;
use crate::failure::Failure;

const FIELDS: [&str; 3] = ["users", "roles", "keys"];

/// What a restore does with the backup's accounts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum Policy {
    /// Restore them if the cluster has never had any, and otherwise warn.
    IfNone,
    /// Replace all of the cluster's with them.
    Replace,
    /// Leave them out.
    Skip,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
pub(crate) struct Counts {
    users: usize,
    roles: usize,
    keys: usize,
}

impl Counts {
    pub(super) fn of(document: &[u8]) -> Option<Counts> {
        let document: Value = serde_json::from_slice(document).ok()?;
        let [users, roles, keys] =
            FIELDS.map(|it| document[it].as_object().map_or(0, |all| all.len()));
        Some(Counts { users, roles, keys })
    }
}

impl fmt::Display for Counts {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{} users, {} roles and {} API keys", self.users, self.roles, self.keys)
    }
}

/// Returns the cluster's accounts for a backup, or why the node refuses them.
pub(super) async fn read(cluster: &mut SnapshotClient) -> Result<Result<Vec<u8>, String>, Failure> {
    match export(cluster).await {
        Err(ClientError::Server(text)) if text.starts_with("NOPERM") => {
            Ok(Err(format!("it has no users, roles and API keys ({text})")))
        }
        result => result.map(Ok).map_err(|error| {
            failure(error)
                .hint("To back up without the users, roles and API keys, pass --no-accounts.")
        }),
    }
}

/// Returns the counts if the cluster has the backup's accounts afterwards.
pub(super) async fn restore(
    cluster: &mut SnapshotClient,
    document: &[u8],
    policy: Policy,
    warnings: &mut Vec<String>,
) -> Result<Option<Counts>, Failure> {
    if document.is_empty() || policy == Policy::Skip {
        return Ok(None);
    }
    let reason = match import(cluster, document, policy == Policy::Replace).await {
        Ok(true) => return Ok(Counts::of(document)),
        Ok(false) => "the cluster has its own; to replace them, rerun with --merge --accounts \
                      replace, which also restores keys that were deleted meanwhile"
            .to_owned(),
        Err(error) => {
            return Err(failure(error).hint(
                "The keys are restored, but not the accounts: rerun with --merge and the same \
                 --accounts, or accept that with --accounts skip.",
            ));
        }
    };
    warnings.push(format!("the backup's users, roles and API keys were not restored: {reason}"));
    Ok(None)
}

async fn import(
    cluster: &mut SnapshotClient,
    document: &[u8],
    may_replace: bool,
) -> Result<bool, ClientError> {
    let parse = |bytes: &[u8]| serde_json::from_slice::<Value>(bytes).unwrap_or_default();
    let existing = parse(&export(cluster).await?);
    let wanted = parse(document);
    if !may_replace && existing["revision"] != 0 {
        return Ok(FIELDS.iter().all(|field| existing[field] == wanted[field]));
    }
    let words: [&[u8]; 5] = [b"EVENKEEL", b"AUTH", b"IMPORT", document, b"REPLACE"];
    cluster.request(&words[..4 + usize::from(may_replace)]).await.map(|_| true)
}

async fn export(cluster: &mut SnapshotClient) -> Result<Vec<u8>, ClientError> {
    match cluster.request(&[b"EVENKEEL", b"AUTH", b"EXPORT"]).await? {
        Reply::Bulk(document) => Ok(document.into()),
        _ => Err(ClientError::Server("ERR unexpected reply to EVENKEEL AUTH EXPORT".to_owned())),
    }
}
