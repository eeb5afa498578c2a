//! `evenkeel snapshot create`: writes a backup of a running cluster to a file or to stdout.

use std::path::PathBuf;
use std::time::Duration;

use evenkeel_client::Options;
use evenkeel_client::snapshot::SnapshotClient;
use evenkeel_gateway::backup::{self, Sink, Step, Stop};
use evenkeel_runtime::{block_on, clock, sleep};
use evenkeel_wire::backup::FileReader;

use super::arguments::CreateArguments;
use super::contents::Contents;
use super::encryption::BackupKey;
use super::remote::RemoteSource;
use super::survey::Survey;
use super::target::Target;
use super::time::stamp;
use super::{accounts, encryption_note, retention, show_on_stderr};
use crate::connection::failure;
use crate::failure::{Exit, Failure};
use crate::output::show;
use crate::progress::{Progress, mib};
use crate::{input, listing};

/// Maximum number of attempts at a backup.
const TRIES_MAX: u32 = 10;
/// Delay before the next attempt.
const RETRY_DELAY: Duration = Duration::from_millis(500);
const REPLY_TIMEOUT: Duration = Duration::from_secs(15);

/// The file that is being written.
struct Output {
    target: Target,
    /// Reads the frames back for the summary.
    reader: FileReader,
    contents: Contents,
    failed_count: u32,
    progress: Progress,
    /// Rate limit in bytes per second.
    rate: Option<u64>,
}

/// What a file that has been written to its end may lack.
struct Written {
    survey: Survey,
    /// Why the node has not given the accounts.
    accounts_refusal: Option<String>,
}

pub(super) fn run(arguments: &CreateArguments) -> Result<(), Failure> {
    let started_ms = clock::wall_ms();
    let path = arguments
        .to
        .clone()
        .unwrap_or_else(|| PathBuf::from(format!("evenkeel-{}.backup", stamp(started_ms))));
    // Create the file first, so that a bad path fails before the backup is taken.
    let key = BackupKey::read(arguments.backup_key_file.as_deref())?;
    retention::delete_partial(&path);
    let mut may_restart = !input::is_standard_stream(&path);
    let (output, written) = loop {
        let target = Target::create(&path, arguments.force, key.as_ref())?;
        let (reader, contents, failed_count) = Default::default();
        let progress = Progress::new();
        let rate = arguments.rate.map(|rate| rate.0);
        let mut output = Output { target, reader, contents, failed_count, progress, rate };
        match block_on(write(arguments, &mut output)) {
            Ok(written) => break (output, written),
            Err(Stop::Lost(reason)) if std::mem::take(&mut may_restart) => {
                output.progress.note(&format!("starting again: {reason}"));
            }
            Err(Stop::Lost(reason)) => return Err(Failure::new(Exit::Unavailable, reason)),
            Err(Stop::Invalid(reason)) => return Err(Failure::new(Exit::Failed, reason)),
            Err(Stop::Failed(failure)) => return Err(failure),
        }
    };
    let mut contents = output.contents;
    let seconds = output.progress.seconds();
    drop(output.progress); // Clears its line before the result is printed.
    contents.file = output.target.path().display().to_string();
    contents.file_bytes = output.target.finish()?;
    contents.encryption_key = key.as_ref().map(|key| key.id().to_string());
    if let Some(keep) = arguments.keep {
        retention::delete_old(".".as_ref(), &path, keep.get())?;
    }
    let rate = contents.entry_bytes as f64 / seconds.max(0.001);
    let text = format!(
        "{}: {} keys in {} shards, {}, in {seconds:.1} s ({}/s){}\n{}{}",
        contents.file,
        contents.keys,
        contents.shards.len(),
        mib(contents.file_bytes),
        mib(rate as u64),
        encryption_note(contents.encryption_key.as_deref()),
        contents.describe_accounts(),
        written.survey.describe_caches(),
    );
    match input::is_standard_stream(&path) {
        true => show_on_stderr(arguments.output, &contents, &text),
        false => show(arguments.output, &contents, &text)?,
    }
    written.check_complete(arguments)
}

impl Written {
    /// The file stays if this fails, so that a scheduled job still has all that it could save.
    fn check_complete(self, arguments: &CreateArguments) -> Result<(), Failure> {
        let missing = self.survey.missing_databases().filter(|_| !arguments.no_caches);
        let (reason, flag) = match (missing, self.accounts_refusal) {
            (Some(missing), _) => (missing, "--no-caches"),
            (None, Some(refusal)) => (refusal, "--no-accounts"),
            (None, None) => return Ok(()),
        };
        let hint = format!("The file has everything else. To accept that, pass {flag}.");
        Err(Failure::new(Exit::Failed, format!("the backup is incomplete: {reason}")).hint(hint))
    }
}

async fn write(arguments: &CreateArguments, output: &mut Output) -> Step<Written, Failure> {
    let cluster = &arguments.target;
    let reply_timeout = REPLY_TIMEOUT.min(cluster.timeout());
    let options = Options { connect_timeout: reply_timeout, reply_timeout, ..Options::default() };
    let client = SnapshotClient::new(vec![cluster.client.address()], options, cluster.timeout());
    let mut source = RemoteSource::new(client.with_security(cluster.client.security()?));
    source.client.discover_nodes().await.map_err(failure)?;
    // The firewall may allow only one connection.
    source.client.disconnect();
    let survey = Survey::take(arguments).await?;

    let header = backup::read_header(&mut source).await?;
    let client = &mut source.client;
    let mut keyspaces = client.keyspaces().await.map_err(failure)?.unwrap_or_default();
    keyspaces.extend(client.altered_built_in().await.map_err(failure)?);
    let accounts =
        if arguments.no_accounts { Ok(Vec::new()) } else { accounts::read(client).await? };
    let document = accounts.as_deref().unwrap_or_default();
    backup::write(&mut source, output, header, keyspaces, document).await?;

    let later = source.client.request(&listing::LIST).await.map_err(failure)?;
    survey.check_none_dropped(&listing::parse(&later)).map_err(Stop::Lost)?;
    Ok(Written { survey, accounts_refusal: accounts.err() })
}

impl Sink<Failure> for Output {
    async fn write(&mut self, frames: Vec<u8>) -> Result<(), Failure> {
        self.target.write(&frames)?;
        let mut rest = &frames[..];
        while let Some((frame, size)) = self.reader.next(rest).expect("the frames are valid") {
            self.contents.record(&frame, &self.reader, self.contents.started_ms);
            rest = &rest[size..];
        }
        let shards = &self.contents.shards;
        let bytes = self.reader.offset();
        self.progress.at(|seconds| {
            let keys = shards.iter().map(|it| it.keys).sum::<u64>();
            let rate = bytes as f64 / seconds;
            format!("{} shards, {keys} keys, {}, {}/s", shards.len(), mib(bytes), mib(rate as u64))
        });
        let early =
            self.rate.map_or(0.0, |rate| bytes as f64 / rate as f64 - self.progress.seconds());
        if 0.0 < early {
            sleep(Duration::from_secs_f64(early)).await;
        }
        Ok(())
    }

    async fn roll_back(&mut self, reason: String) -> Result<(), Failure> {
        self.failed_count += 1;
        let tries = self.failed_count;
        if TRIES_MAX <= tries {
            return Err(Failure::new(
                Exit::Unavailable,
                format!("after {tries} attempts, cannot fetch {reason}"),
            )
            .hint("Check `evenkeel status` and the nodes' log messages, then retry."));
        }
        self.progress.note(&format!("retrying {reason}"));
        (self.reader, self.contents) = Default::default();
        sleep(RETRY_DELAY).await;
        self.target.roll_back()
    }
}
