//! Keeps the accounts in the system keyspace, and this node's copy of them current.
//!
//! **Invariant.** A change is one compare-and-set of the whole document, and the copy is never
//! replaced by an older read.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use evenkeel_node::api::{ItemCommand, ItemCondition, ItemReply};
use evenkeel_node::node::Node;
use evenkeel_runtime::{clock, random_u64, sleep, timeout};
use tokio::sync::{Mutex, MutexGuard, Notify};

use super::accounts::Accounts;
use crate::error::{ApiError, Code, Result};

/// The key of the document.
const DOCUMENT_KEY: Bytes = Bytes::from_static(ACCOUNTS_KEY);
/// How often a node asks for the document's version.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// How long a change waits for the connected nodes to report that they have it.
const SPREAD_TIMEOUT: Duration = Duration::from_secs(3);
/// How often it reads their reports meanwhile.
const SPREAD_POLL_INTERVAL: Duration = Duration::from_millis(20);
/// The TTL of a report, in milliseconds, so that a removed node leaves no key behind.
const REPORT_TTL_MS: u64 = 60_000;
/// The pause before a node tries again to save its copy or to report.
const SAVE_RETRY_INTERVAL: Duration = Duration::from_secs(5);
/// How long a request waits for the earlier ones on its node, and then for those on other nodes.
const CONTENTION_TIMEOUT: Duration = Duration::from_secs(10);
/// The longest pause after a failed compare-and-set, in milliseconds.
const BACKOFF_MS_MAX: u64 = 30;

/// This node's access to the accounts.
#[derive(Default)]
pub(crate) struct Store {
    /// `None` until this node has read the accounts from the cluster or from its disk.
    latest: RefCell<Option<Snapshot>>,
    /// The number of times that `latest` was replaced.
    generation: Cell<u64>,
    changed: Notify,
    /// Makes this node's requests run in the order of their arrival.
    requests: Mutex<()>,
}

#[derive(Clone)]
struct Snapshot {
    accounts: Rc<Accounts>,
    origin: Origin,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Origin {
    Disk,
    /// The cluster, with the document's version. It has none before the first change.
    Cluster(Option<u64>),
}

impl Store {
    /// Returns the last known accounts.
    pub(crate) fn last_known(&self) -> Option<Rc<Accounts>> {
        self.latest.borrow().as_ref().map(|latest| Rc::clone(&latest.accounts))
    }

    pub(super) fn generation(&self) -> u64 {
        self.generation.get()
    }

    /// Uses the copy from this node's disk until the cluster answers.
    pub(crate) fn restore(&self, accounts: Accounts) {
        if self.latest.borrow().is_none() {
            self.install(Snapshot { accounts: Rc::new(accounts), origin: Origin::Disk });
        }
    }

    /// Returns the current accounts. It needs a quorum.
    pub(crate) async fn read(&self, node: &Rc<Node>) -> Result<Rc<Accounts>> {
        let _guard = self.lock().await?;
        Ok(self.refresh(node).await?.accounts)
    }

    /// Applies a change atomically. Returns once the connected nodes have it, or after
    /// `SPREAD_TIMEOUT`. `change` runs again if another node has made a change meanwhile.
    pub(crate) async fn update(
        &self,
        node: &Rc<Node>,
        change: impl Fn(&mut Accounts) -> Result<()>,
    ) -> Result<Rc<Accounts>> {
        let guard = self.lock().await?;
        let deadline_us = clock::monotonic_us() + CONTENTION_TIMEOUT.as_micros() as u64;
        let accounts = loop {
            if let Some(accounts) = self.try_update(node, &change).await? {
                break accounts;
            }
            if deadline_us < clock::monotonic_us() {
                return Err(busy());
            }
            sleep(Duration::from_millis(random_u64() % BACKOFF_MS_MAX)).await;
        };
        drop(guard);
        let spread = wait_for_reports(node, accounts.revision);
        let _others_follow_later = timeout(SPREAD_TIMEOUT, spread).await;
        Ok(accounts)
    }

    /// Follows the changes that other nodes make.
    pub(crate) async fn poll(&self, node: &Rc<Node>) -> ! {
        let mut has_warned = false;
        loop {
            match self.refresh(node).await {
                Ok(_) if std::mem::take(&mut has_warned) => {
                    tracing::info!("the users, roles and API keys are up to date again");
                }
                Err(error) if !has_warned && node.has_system_keyspace() => {
                    has_warned = true;
                    tracing::warn!(
                        reason = error.message,
                        "cannot refresh the users, roles and API keys; using the last known ones"
                    );
                }
                _ => (),
            }
            let is_starting = self.latest.borrow().is_none();
            sleep(if is_starting { POLL_INTERVAL / 10 } else { POLL_INTERVAL }).await;
        }
    }

    /// Passes each new document to `save`, which returns whether it succeeded, and then reports the
    /// revision to the other nodes. A slow disk thus does not delay `poll`.
    pub(crate) async fn save_changes(
        &self,
        node: &Rc<Node>,
        mut save: impl AsyncFnMut(Vec<u8>) -> bool,
    ) -> ! {
        let mut saved = 0;
        let mut reported = 0;
        loop {
            let generation = self.generation();
            let latest = self.latest.borrow().clone();
            if let Some(Snapshot { accounts, origin: Origin::Cluster(_) }) = latest
                && node.has_system_keyspace()
            {
                if saved != generation && save(accounts.encode().into()).await {
                    saved = generation;
                }
                if reported != generation && report(node, accounts.revision).await {
                    reported = generation;
                }
            }
            let _or_retry = timeout(SAVE_RETRY_INTERVAL, self.changed.notified()).await;
        }
    }

    async fn lock(&self) -> Result<MutexGuard<'_, ()>> {
        timeout(CONTENTION_TIMEOUT, self.requests.lock()).await.map_err(|_| busy())
    }

    /// Returns `None` if the document has changed between the read and the write.
    async fn try_update(
        &self,
        node: &Rc<Node>,
        change: impl Fn(&mut Accounts) -> Result<()>,
    ) -> Result<Option<Rc<Accounts>>> {
        let current = self.refresh(node).await?;
        let mut accounts = Accounts::clone(&current.accounts);
        change(&mut accounts)?;
        accounts.revision += 1;
        let condition = match current.origin {
            Origin::Cluster(Some(version)) => ItemCondition::Version(version),
            _ => ItemCondition::Absent,
        };
        let value = accounts.encode_checked()?;
        let generation = self.generation();
        let put = ItemCommand::Put { key: DOCUMENT_KEY, value, ttl_ms: None, condition };
        let ItemReply::Written { version } = node.execute_system_item(put).await? else {
            return Ok(None);
        };
        Ok(Some(self.accept(accounts, version, generation).accounts))
    }

    /// Returns the cluster's current accounts. Transfers the document only if it has changed.
    async fn refresh(&self, node: &Rc<Node>) -> Result<Snapshot> {
        let unavailable = |error| ApiError::from(error).for_read();
        let version = node.system_item_version(DOCUMENT_KEY).await.map_err(unavailable)?;
        let latest = self.latest.borrow().clone();
        if let Some(latest) = latest.filter(|it| it.origin == Origin::Cluster(version)) {
            return Ok(latest);
        }
        let get = ItemCommand::Get { key: DOCUMENT_KEY };
        let generation = self.generation();
        let (accounts, version) = match node.execute_system_item(get).await.map_err(unavailable)? {
            ItemReply::Found { value, version, .. } => (Accounts::decode(&value), version),
            _ => (Ok(Accounts::default()), None),
        };
        let accounts = accounts.map_err(|problem| {
            Code::Internal.error(format!("cannot read the stored users, roles and keys: {problem}"))
        })?;
        Ok(self.accept(accounts, version, generation))
    }

    /// Handles the result of a request that began at `generation`. Requests are linearizable, so it
    /// can be older only than that of a request that has finished since.
    fn accept(&self, accounts: Accounts, version: Option<u64>, generation: u64) -> Snapshot {
        let is_newer = generation == self.generation()
            || self.last_known().is_none_or(|known| known.revision < accounts.revision);
        let snapshot = Snapshot { accounts: Rc::new(accounts), origin: Origin::Cluster(version) };
        if is_newer {
            self.install(snapshot.clone());
        }
        snapshot
    }

    fn install(&self, snapshot: Snapshot) {
        self.latest.replace(Some(snapshot));
        self.generation.update(|generation| generation + 1);
        self.changed.notify_one();
    }
}

/// Tells the other nodes that this node has a revision. Returns whether that succeeded.
async fn report(node: &Rc<Node>, revision: u64) -> bool {
    let put = ItemCommand::Put {
        key: report_key(&node.status().name),
        value: revision.to_string().into(),
        ttl_ms: Some(REPORT_TTL_MS),
        condition: ItemCondition::Always,
    };
    node.execute_system_item(put).await.is_ok()
}

/// Waits until every connected node, including this one, has reported at least `revision`.
async fn wait_for_reports(node: &Rc<Node>, revision: u64) {
    for member in node.node_states().into_iter().filter(|member| member.is_connected) {
        let get = ItemCommand::Get { key: report_key(&member.name) };
        loop {
            if let Ok(ItemReply::Found { value, .. }) = node.execute_system_item(get.clone()).await
                && String::from_utf8_lossy(&value).parse().is_ok_and(|it: u64| revision <= it)
            {
                break;
            }
            sleep(SPREAD_POLL_INTERVAL).await;
        }
    }
}

fn report_key(node_name: &str) -> Bytes {
    format!("auth/revision/{node_name}").into()
}

fn busy() -> ApiError {
    Code::Unavailable.error("too many concurrent requests for users, roles and keys: try again")
}

/// The key of the system keyspace that has the accounts.
pub const ACCOUNTS_KEY: &[u8] = b"auth";

#[cfg(test)]
mod tests {
    use super::*;

    fn at(revision: u64) -> Accounts {
        let mut accounts = Accounts::default();
        accounts.revision = revision;
        accounts
    }

    #[test]
    fn neither_a_copy_from_the_disk_nor_a_slow_read_replaces_newer_accounts() {
        let store = Store::default();
        let revision = || store.last_known().unwrap().revision;
        store.restore(at(100));
        let began = store.generation();
        store.accept(at(6), Some(6), began);
        assert_eq!(revision(), 6);
        store.accept(at(5), Some(5), began);
        store.restore(at(100));
        assert_eq!(revision(), 6);
        store.accept(at(7), Some(7), began);
        assert_eq!(revision(), 7);
    }
}
