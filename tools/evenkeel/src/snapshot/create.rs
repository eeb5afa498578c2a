//! `evenkeel snapshot create`: streams a snapshot of each shard in turn into a backup file.

use std::path::PathBuf;
use std::time::Duration;

use evenkeel_client::Options;
use evenkeel_client::snapshot::{SnapshotClient, SnapshotInfo, Step};
use evenkeel_runtime::{block_on, clock, random_u64, sleep};
use evenkeel_wire::backup::{Header, Writer};

use super::contents::Contents;
use super::target::Target;
use super::time::stamp;
use super::{show, show_on_stderr};
use crate::arguments::CreateArguments;
use crate::connection::failure;
use crate::failure::{Exit, Failure};
use crate::input;
use crate::progress::{Progress, mib};

/// Maximum number of attempts to fetch one shard's snapshot.
const TRIES_MAX: u32 = 10;
/// Delay before a shard is fetched again.
const RETRY_DELAY: Duration = Duration::from_millis(500);
const REPLY_TIMEOUT: Duration = Duration::from_secs(15);

/// A backup in progress.
struct Backup {
    client: SnapshotClient,
    target: Target,
    writer: Writer,
    contents: Contents,
    progress: Progress,
    /// Encoded frames that have not been written to the file yet.
    frames: Vec<u8>,
    shard_count: u32,
    cluster: u64,
    /// Rate limit in bytes per second.
    rate: Option<u64>,
}

pub(super) fn run(arguments: &CreateArguments) -> Result<(), Failure> {
    let started_ms = clock::wall_ms();
    let path = arguments
        .to
        .clone()
        .unwrap_or_else(|| PathBuf::from(format!("evenkeel-{}.backup", stamp(started_ms))));
    // Create the file first, so that a bad path fails before the backup is taken.
    let target = Target::create(&path, arguments.force)?;
    let (contents, seconds) = block_on(async {
        let mut backup = Backup::begin(arguments, target, started_ms).await?;
        backup.copy_shards().await?;
        backup.finish()
    })?;
    let rate = contents.entry_bytes as f64 / seconds.max(0.001);
    let text = format!(
        "{}: {} keys in {} shards, {}, in {seconds:.1} s ({}/s)\n",
        contents.file,
        contents.keys,
        contents.shards.len(),
        mib(contents.file_bytes),
        mib(rate as u64),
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
        target: Target,
        started_ms: u64,
    ) -> Result<Backup, Failure> {
        let cluster_args = &arguments.target;
        let reply_timeout = REPLY_TIMEOUT.min(cluster_args.timeout());
        let options =
            Options { connect_timeout: reply_timeout, reply_timeout, ..Options::default() };
        let nodes = vec![cluster_args.address];
        let mut client = SnapshotClient::new(nodes, options, cluster_args.timeout());
        client.discover_nodes().await.map_err(failure)?;
        let first = client.begin(0).await.map_err(failure)?;
        client.end(&first).await; // This snapshot was needed only for its cluster metadata.
        let header = Header {
            id: random_u64().max(1),
            cluster: first.cluster,
            epoch: first.epoch,
            started_ms,
            shard_count: first.shard_count,
            software: concat!("evenkeel ", env!("CARGO_PKG_VERSION")).to_owned(),
        };
        let mut frames = Vec::new();
        let writer = Writer::begin(&header, &mut frames);
        let contents = Contents::begin(target.path().display().to_string(), &header);
        let progress = Progress::new();
        let (shard_count, cluster) = (header.shard_count, header.cluster);
        let rate = arguments.rate.map(|rate| rate.0);
        Ok(Backup {
            client,
            target,
            writer,
            contents,
            progress,
            frames,
            shard_count,
            cluster,
            rate,
        })
    }

    async fn copy_shards(&mut self) -> Result<(), Failure> {
        self.write()?;
        for shard in 0..self.shard_count as u16 {
            let (before, contents) = (self.writer.progress().clone(), self.contents.clone());
            let mut tries = 1;
            while let Some(reason) = self.copy_shard(shard).await? {
                if TRIES_MAX <= tries {
                    let message =
                        format!("cannot fetch shard {shard} after {tries} attempts: {reason}");
                    return Err(Failure::new(Exit::Unavailable, message)
                        .hint("Check `evenkeel status` and the nodes' log messages, then retry."));
                }
                tries += 1;
                self.progress.note(&format!("retrying shard {shard}: {reason}"));
                self.target.truncate(before.offset)?;
                self.writer.rollback(before.clone());
                self.contents = contents.clone();
                sleep(RETRY_DELAY).await;
            }
            self.target.commit()?;
        }
        Ok(())
    }

    /// Copies one shard into the file. Returns the reason if the snapshot was lost and the shard
    /// must be fetched again.
    async fn copy_shard(&mut self, shard: u16) -> Result<Option<String>, Failure> {
        let begun = self.client.begin(shard).await.map_err(failure)?;
        if (begun.cluster, begun.shard_count) != (self.cluster, self.shard_count) {
            let message = "the responding node belongs to a different cluster";
            return Err(Failure::new(Exit::Unavailable, message));
        }
        for index in 0.. {
            match self.client.next(&begun, index).await.map_err(failure)? {
                Step::Part(part) => {
                    self.append_part(&begun, &part)?;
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
        let end = self.writer.end_shard(position, taken_ms, &mut self.frames);
        self.contents.add_shard(&end);
        self.write()?;
        self.report_progress(shard);
        Ok(None)
    }

    fn append_part(&mut self, begun: &SnapshotInfo, part: &[u8]) -> Result<(), Failure> {
        if !self.writer.part(part, &mut self.frames) {
            let message =
                format!("the node sent an invalid snapshot part for shard {}", begun.shard);
            return Err(Failure::new(Exit::Failed, message)
                .hint("Check that it runs a compatible release."));
        }
        let (_, entries) =
            evenkeel_wire::backup::part(part).expect("the writer validated this part");
        for entry in entries.iter() {
            self.contents.count_expiry(entry.expires_at_ms, begun.taken_ms);
        }
        Ok(())
    }

    /// Sleeps until the bytes written so far are within the rate limit.
    async fn throttle(&self) {
        let Some(rate) = self.rate else { return };
        let due = self.writer.progress().offset as f64 / rate as f64;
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
        let (size, shard_count) = (self.writer.progress().size, self.shard_count);
        self.progress.at(|seconds| {
            format!(
                "{shard} of {shard_count} shards, {} keys, {}, {}/s",
                size.key_count,
                mib(size.entry_bytes),
                mib((size.entry_bytes as f64 / seconds) as u64),
            )
        });
    }

    fn finish(mut self) -> Result<(Contents, f64), Failure> {
        let end = self.writer.end(clock::wall_ms(), &mut self.frames);
        self.target.write(&self.frames)?;
        let file_bytes = self.target.size()?;
        self.contents.end(&end, file_bytes);
        let seconds = self.progress.seconds();
        self.target.finish()?;
        Ok((self.contents, seconds))
    }
}
