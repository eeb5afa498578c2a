//! `evenkeel snapshot create`: streams a snapshot of each Paxos shard in turn into a backup file,
//! and scans the multi-master keyspaces.

use std::path::PathBuf;
use std::time::Duration;

use evenkeel_client::snapshot::{SnapshotClient, SnapshotInfo, Step, is_retryable};
use evenkeel_client::{ClientError, Options};
use evenkeel_runtime::{block_on, clock, sleep};
use evenkeel_wire::backup::{Header, Manifest, Writer};

use super::contents::Contents;
use super::encryption::BackupKey;
use super::keyspaces::{self, DEFAULT_NAME};
use super::multi_master::{Scan, is_multi_master};
use super::target::Target;
use super::time::stamp;
use super::{encryption_note, show, show_on_stderr, warn_of_plaintext};
use crate::arguments::CreateArguments;
use crate::connection::failure;
use crate::failure::{Exit, Failure};
use crate::input;
use crate::progress::{Progress, mib};
use crate::status::Info;

/// Maximum number of attempts to fetch one shard's snapshot.
const TRIES_MAX: u32 = 10;
/// Delay before a shard is fetched again.
const RETRY_DELAY: Duration = Duration::from_millis(500);
const REPLY_TIMEOUT: Duration = Duration::from_secs(15);

/// A backup in progress.
struct Backup {
    client: SnapshotClient,
    target: Target,
    manifest: Manifest,
    /// The header, the keyspace and the file offset of the stream that is being written.
    header: Header,
    keyspace: String,
    start: u64,
    writer: Writer,
    contents: Contents,
    progress: Progress,
    /// Encoded frames that have not been written to the file yet.
    frames: Vec<u8>,
    /// Rate limit in bytes per second.
    rate: Option<u64>,
}

/// How the keys of a keyspace are read.
#[derive(Clone, Copy)]
enum Method {
    /// From a snapshot of each shard.
    Snapshot,
    /// With one scan, which becomes shard 0 of the stream.
    Scan,
}

pub(super) fn run(arguments: &CreateArguments) -> Result<(), Failure> {
    let started_ms = clock::wall_ms();
    let path = arguments
        .to
        .clone()
        .unwrap_or_else(|| PathBuf::from(format!("evenkeel-{}.backup", stamp(started_ms))));
    // Create the file first, so that a bad path fails before the backup is taken.
    let key = BackupKey::read(arguments.backup_key_file.as_deref())?;
    let target = Target::create(&path, arguments.force, key.as_ref())?;
    let (contents, seconds) = block_on(async {
        let mut backup = Backup::begin(arguments, target, started_ms).await?;
        backup.contents.encryption_key = key.as_ref().map(|key| key.id().to_string());
        if key.is_none() && backup.is_node_encrypted().await {
            warn_of_plaintext();
        }
        backup.copy_keyspaces().await?;
        backup.finish()
    })?;
    if let Some(keep) = arguments.keep {
        super::retention::delete_old(".".as_ref(), &path, keep.get())?;
    }
    let rate = contents.entry_bytes as f64 / seconds.max(0.001);
    let text = format!(
        "{}: {} keys in {} shards, {}, in {seconds:.1} s ({}/s){}\n",
        contents.file,
        contents.keys,
        contents.shards.len(),
        mib(contents.file_bytes),
        mib(rate as u64),
        encryption_note(contents.encryption_key.as_deref()),
    );
    if input::is_standard_stream(&path) {
        show_on_stderr(arguments.output, &contents, &text);
        return Ok(());
    }
    show(arguments.output, &contents, &text)
}

impl Backup {
    async fn begin(
        arguments: &CreateArguments,
        mut target: Target,
        started_ms: u64,
    ) -> Result<Backup, Failure> {
        let cluster_args = &arguments.target;
        let reply_timeout = REPLY_TIMEOUT.min(cluster_args.timeout());
        let options =
            Options { connect_timeout: reply_timeout, reply_timeout, ..Options::default() };
        let nodes = vec![cluster_args.client.address()];
        let mut client = SnapshotClient::new(nodes, options, cluster_args.timeout())
            .with_security(cluster_args.client.security()?);
        client.discover_nodes().await.map_err(failure)?;
        let first = client.begin(0).await.map_err(failure)?;
        client.end(&first).await; // This snapshot was needed only for its cluster metadata.
        let existing = client.keyspaces().await.map_err(failure)?;
        let manifest = keyspaces::manifest(existing.unwrap_or_default());
        target.write(&manifest.encode())?;
        let header = Header {
            id: manifest.stream_id(0),
            cluster: first.cluster,
            epoch: first.epoch,
            started_ms,
            shard_count: first.shard_count,
            software: concat!("evenkeel ", env!("CARGO_PKG_VERSION")).to_owned(),
        };
        let mut frames = Vec::new();
        let writer = Writer::begin(&header, &mut frames);
        let mut contents = Contents::begin(target.path().display().to_string(), &header);
        contents.define(&manifest.keyspaces);
        Ok(Backup {
            client,
            start: target.size()?,
            target,
            manifest,
            header,
            keyspace: DEFAULT_NAME.to_owned(),
            writer,
            contents,
            progress: Progress::new(),
            frames,
            rate: arguments.rate.map(|rate| rate.0),
        })
    }

    /// Returns whether the node given by `--address` reports that it encrypts its data.
    async fn is_node_encrypted(&self) -> bool {
        let Ok(mut node) = self.client.connect(self.client.nodes()[0]).await else { return false };
        let info = node.ask(&[b"INFO", b"all"]).await.ok().and_then(|reply| Info::of(reply).ok());
        info.is_some_and(|info| info.number("log_encrypted") == 1)
    }

    async fn copy_keyspaces(&mut self) -> Result<(), Failure> {
        self.copy_shards(Method::Snapshot).await?;
        let manifest = self.manifest.clone();
        for (stream, keyspace) in (1..).zip(manifest.with_keys()) {
            self.header.id = manifest.stream_id(stream);
            let (method, shard_count) = match is_multi_master(keyspace) {
                true => (Method::Scan, 1),
                false => (Method::Snapshot, keyspace.shards.into()),
            };
            self.header.shard_count = shard_count;
            self.keyspace.clone_from(&keyspace.name);
            self.start = self.target.size()?;
            self.writer = Writer::begin(&self.header, &mut self.frames);
            self.copy_shards(method).await?;
        }
        Ok(())
    }

    /// Writes the rest of the current stream.
    async fn copy_shards(&mut self, method: Method) -> Result<(), Failure> {
        self.write()?;
        self.target.commit()?;
        for shard in 0..self.header.shard_count as u16 {
            let (before, contents) = (self.writer.progress().clone(), self.contents.clone());
            let mut tries = 1;
            while let Some(reason) = match method {
                Method::Snapshot => self.copy_shard(shard).await?,
                Method::Scan => self.copy_by_scan(tries as usize - 1).await?,
            } {
                if TRIES_MAX <= tries {
                    let message = format!(
                        "cannot fetch shard {shard} of `{}` after {tries} attempts: {reason}",
                        self.keyspace
                    );
                    return Err(Failure::new(Exit::Unavailable, message)
                        .hint("Check `evenkeel status` and the nodes' log messages, then retry."));
                }
                tries += 1;
                self.progress.note(&format!("retrying shard {shard}: {reason}"));
                self.target.roll_back()?;
                self.writer.rollback(before.clone());
                self.contents = contents.clone();
                sleep(RETRY_DELAY).await;
            }
            self.target.commit()?;
        }
        let end = self.writer.clone().end(clock::wall_ms(), &mut self.frames);
        self.contents.end(&end);
        self.write()
    }

    /// Copies one shard into the file. Returns the reason if the snapshot was lost and the shard
    /// must be fetched again.
    async fn copy_shard(&mut self, shard: u16) -> Result<Option<String>, Failure> {
        let begun = match self.keyspace.as_str() {
            DEFAULT_NAME => self.client.begin(shard).await,
            keyspace => self.client.begin_in(keyspace, shard).await,
        };
        let begun = begun.map_err(failure)?;
        if (begun.cluster, begun.shard_count) != (self.header.cluster, self.header.shard_count) {
            let message =
                "the responding node belongs to a different cluster, or the keyspace was replaced";
            return Err(Failure::new(Exit::Unavailable, message));
        }
        for index in 0.. {
            match self.client.next(&begun, index).await.map_err(failure)? {
                Step::Part(part) => {
                    self.append_part(&part, shard, begun.taken_ms)?;
                    self.write()?;
                    self.throttle().await;
                }
                Step::Done => break,
                Step::Gone(reason) => {
                    // Release the snapshot in case the node still holds it.
                    self.client.end(&begun).await;
                    return Ok(Some(reason));
                }
            }
            self.report_progress(shard);
        }
        self.client.end(&begun).await;
        let SnapshotInfo { position, taken_ms, .. } = begun;
        self.end_shard(position, taken_ms)?;
        self.report_progress(shard);
        Ok(None)
    }

    /// Copies a multi-master keyspace into the file. Returns the reason if the scan failed and must
    /// be repeated.
    async fn copy_by_scan(&mut self, attempt: usize) -> Result<Option<String>, Failure> {
        let retry_or_fail = |error: ClientError| match is_retryable(&error) {
            true => Ok(Some(error.to_string())),
            false => Err(failure(error)),
        };
        let taken_ms = clock::wall_ms();
        let mut scan = match Scan::begin(&self.client, &self.keyspace, attempt).await {
            Ok(scan) => scan,
            Err(error) => return retry_or_fail(error),
        };
        loop {
            let parts = match scan.next_parts(taken_ms).await {
                Ok(Some(parts)) => parts,
                Ok(None) => return self.end_shard(0, taken_ms).map(|()| None),
                Err(error) => return retry_or_fail(error),
            };
            for part in parts {
                self.append_part(&part.finish(), 0, taken_ms)?;
            }
            self.write()?;
            self.throttle().await;
            self.report_progress(0);
        }
    }

    fn end_shard(&mut self, position: u64, taken_ms: u64) -> Result<(), Failure> {
        let end = self.writer.end_shard(position, taken_ms, &mut self.frames);
        self.contents.add_shard(&self.keyspace, &end);
        self.write()
    }

    fn append_part(&mut self, part: &[u8], shard: u16, taken_ms: u64) -> Result<(), Failure> {
        if !self.writer.part(part, &mut self.frames) {
            let message = format!("the node sent an invalid snapshot part for shard {shard}");
            return Err(Failure::new(Exit::Failed, message)
                .hint("Check that it runs a compatible release."));
        }
        let (_, entries) =
            evenkeel_wire::backup::part(part).expect("the writer validated this part");
        for entry in entries.iter() {
            self.contents.count_expiry(entry.expires_at_ms, taken_ms);
        }
        Ok(())
    }

    /// Sleeps until the bytes written so far are within the rate limit.
    async fn throttle(&self) {
        let Some(rate) = self.rate else { return };
        let due = (self.start + self.writer.progress().offset) as f64 / rate as f64;
        let early = due - self.progress.seconds();
        if 0.0 < early {
            sleep(Duration::from_secs_f64(early)).await;
        }
    }

    fn write(&mut self) -> Result<(), Failure> {
        self.target.write(&self.frames)?;
        self.frames.clear();
        Ok(())
    }

    fn report_progress(&mut self, shard: u16) {
        let (size, shard_count) = (self.writer.progress().size, self.header.shard_count);
        let keys = self.contents.keys + size.key_count;
        let bytes = self.contents.entry_bytes + size.entry_bytes;
        self.progress.at(|seconds| {
            format!(
                "{shard} of {shard_count} shards of `{}`, {keys} keys, {}, {}/s",
                self.keyspace,
                mib(bytes),
                mib((bytes as f64 / seconds) as u64),
            )
        });
    }

    fn finish(mut self) -> Result<(Contents, f64), Failure> {
        let seconds = self.progress.seconds();
        self.contents.file_bytes = self.target.finish()?;
        Ok((self.contents, seconds))
    }
}
