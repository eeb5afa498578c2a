//! Reads a cluster for a backup, over one RESP connection at a time.

use bytes::Bytes;
use evenkeel_client::ClientError;
use evenkeel_client::snapshot::{self, SnapshotClient, SnapshotInfo, is_retryable};
use evenkeel_gateway::backup::{Dump, Source, Step, Stop};
use evenkeel_node::api::SnapshotBegun;
use evenkeel_wire::backup::{Keyspace, Sibling};

use super::multi_master::Scan;
use crate::connection::failure;
use crate::failure::Failure;

pub(super) struct RemoteSource {
    pub(super) client: SnapshotClient,
    scan: Option<Scan>,
    collections: Vec<Dump>,
}

impl RemoteSource {
    pub(super) fn new(client: SnapshotClient) -> RemoteSource {
        RemoteSource { client, scan: None, collections: Vec::new() }
    }

    /// Runs a step of a scan. After a transient error, the scan starts again at another node.
    async fn in_scan<T>(
        &mut self,
        keyspace: &Keyspace,
        step: impl AsyncFnOnce(&mut Scan) -> Result<T, ClientError>,
    ) -> Step<T, Failure> {
        let result = async {
            let mut scan = match self.scan.take() {
                Some(scan) => scan,
                None => Scan::begin(&mut self.client, &keyspace.name).await?,
            };
            step(&mut scan).await.inspect(|_| self.scan = Some(scan))
        };
        result.await.map_err(|error| {
            self.client.use_next_node();
            if is_retryable(&error) { Stop::Lost(error.to_string()) } else { failure(error).into() }
        })
    }
}

impl Source<Failure> for RemoteSource {
    async fn begin_first(&mut self) -> Step<SnapshotBegun, Failure> {
        Ok(to_begun(self.client.begin(0).await.map_err(failure)?))
    }

    async fn begin_all(&mut self, keyspaces: &[&Keyspace]) -> Step<Vec<SnapshotBegun>, Failure> {
        let names = Vec::from_iter(keyspaces.iter().map(|keyspace| keyspace.name.as_str()));
        let all = self.client.begin_together(&names).await.map_err(failure)?;
        Ok(all.into_iter().map(to_begun).collect())
    }

    async fn part(&mut self, snapshot: &SnapshotBegun, index: u64) -> Step<Option<Bytes>, Failure> {
        match self.client.next(&info(snapshot), index).await.map_err(failure)? {
            snapshot::Step::Part(part) => Ok(Some(part)),
            snapshot::Step::Done => Ok(None),
            snapshot::Step::Gone(reason) => Err(Stop::Lost(reason)),
        }
    }

    async fn release(&mut self, snapshot: &SnapshotBegun) {
        self.client.end(&info(snapshot)).await;
    }

    async fn scan(&mut self, keyspace: &Keyspace, cursor: u64) -> Step<(u64, Vec<Bytes>), Failure> {
        self.in_scan(keyspace, async |scan| scan.page(cursor).await).await
    }

    async fn siblings(
        &mut self,
        keyspace: &Keyspace,
        keys: &[Bytes],
    ) -> Step<Vec<Vec<Sibling>>, Failure> {
        let siblings;
        (siblings, self.collections) =
            self.in_scan(keyspace, async |scan| scan.siblings(keys).await).await?;
        Ok(siblings)
    }

    fn take_collections(&mut self) -> Vec<Dump> {
        std::mem::take(&mut self.collections)
    }

    fn finish(&mut self, _: &Keyspace) -> Result<(), Failure> {
        self.scan = None;
        Ok(())
    }
}

fn to_begun(info: SnapshotInfo) -> SnapshotBegun {
    let SnapshotInfo { token, shard, position, taken_ms, cluster, epoch, shard_count } = info;
    let token = String::from_utf8_lossy(&token).into_owned();
    SnapshotBegun { token, shard, position, taken_ms, cluster, epoch, shard_count }
}

fn info(snapshot: &SnapshotBegun) -> SnapshotInfo {
    let SnapshotBegun { token, shard, position, taken_ms, cluster, epoch, shard_count } =
        snapshot.clone();
    SnapshotInfo { token: token.into(), shard, position, taken_ms, cluster, epoch, shard_count }
}
