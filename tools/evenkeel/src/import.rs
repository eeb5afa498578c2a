//! `evenkeel import`: copies the keys of a Redis or Valkey server, or of an RDB file, into a cluster.
//!
//! ```text
//! `file`, `live` or `follow` ── events ──▶ `batcher` ── a short queue ──▶ `writer` ──▶ cluster
//! ```
//!
//! The source is read on its own thread, because the RDB reader blocks.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::path::PathBuf;
use std::sync::mpsc;

use clap::Args;

use evenkeel_runtime::block_on;

use self::batcher::Batcher;
use self::databases::Targets;
use self::file::RdbFile;
use self::follow::Follower;
use self::live::Servers;
use self::report::Report;
use self::url::Url;
use self::writer::Writer;
use crate::arguments::SnapshotTarget;
use crate::failure::{Exit, Failure};
use crate::flag_values::path;
use crate::output::{Output, show};
use crate::snapshot::writer::RestoreClient;

mod activity;
mod batcher;
mod changes;
mod databases;
mod evictions;
mod file;
mod follow;
mod link;
mod live;
mod own_cluster;
mod primary;
mod report;
mod url;
mod witnesses;
mod writer;

/// Number of batches that wait to be written.
const QUEUE_LEN: usize = 2;

#[derive(Debug, Args)]
pub(crate) struct ImportArguments {
    /// An RDB file, - for stdin, or a URL such as `redis://USER@HOST:PORT/DATABASE`. Only the host is required.
    /// `rediss://` uses TLS. Any node stands for its whole cluster.
    source: OsString,
    /// Import this database into this keyspace. Can be repeated. Without it, database 0 goes to `default`.
    #[arg(long = "database", value_name = "NUMBER=KEYSPACE", value_parser = databases::parse)]
    databases: Vec<(u64, String)>,
    /// Import databases 0 to 15 to the same numbers of the Redis port. KEYSPACE is its database 0, by
    /// default the initial keyspace. --database takes precedence.
    #[arg(long, value_name = "KEYSPACE", require_equals = true)]
    all_databases: Option<Option<String>>,
    /// Overwrite existing keys. Without it, they keep their values.
    #[arg(long)]
    replace: bool,
    /// Keep copying what changes, until the imported data has had no write for SECONDS, by default 5, or until
    /// SIGUSR1. The keyspaces must be empty; with --replace, all their keys are deleted first.
    #[arg(long, value_name = "SECONDS", require_equals = true, num_args = 0..=1, default_missing_value = "5", value_parser = clap::value_parser!(u32).range(1..))]
    follow: Option<u32>,
    /// File with the source's password. Without a file, the variable EVENKEEL_SOURCE_PASSWORD can hold it.
    #[arg(long, value_name = "FILE", value_parser = path())]
    source_password_file: Option<PathBuf>,
    /// Use TLS with the source, and trust the CAs in this PEM file.
    #[arg(long, value_name = "FILE", value_parser = path())]
    source_ca_file: Option<PathBuf>,
    /// Accept every certificate from those CAs, as redis-cli does, even if it does not name the source's host.
    #[arg(long, requires = "source_ca_file")]
    source_any_name: bool,
    /// Use TLS with the source, and present the client certificate in this PEM file.
    #[arg(long, value_name = "FILE", value_parser = path())]
    source_cert_file: Option<PathBuf>,
    /// Private key of that certificate, unless it is in the same file.
    #[arg(long, value_name = "FILE", value_parser = path(), requires = "source_cert_file")]
    source_key_file: Option<PathBuf>,
    #[command(flatten)]
    target: SnapshotTarget,
    /// Output format.
    #[arg(long, value_enum, ignore_case = true, default_value_t = Output::Text)]
    output: Output,
}

/// The number of keys in each database that has any.
type Sizes = BTreeMap<u64, u64>;

enum Source {
    File(RdbFile),
    Live(Servers),
    Followed(Follower),
}

pub(crate) fn run(arguments: &ImportArguments) -> Result<(), Failure> {
    let (report, result) = block_on(import(arguments))?;
    show(arguments.output, &report, &report.format_text(arguments.follow.is_some()))?;
    match (result, report.skipped) {
        (Ok(()), count @ 1..) => {
            Err(Failure::new(Exit::Failed, format!("{count} of {} keys were skipped", report.keys)))
        }
        (result, _) => result,
    }
}

/// Once writing has begun, a failure comes with a report.
async fn import(arguments: &ImportArguments) -> Result<(Report, Result<(), Failure>), Failure> {
    let url = Url::parse(&arguments.source)?;
    if url.is_none() && arguments.follow.is_some() {
        return Err(Failure::new(Exit::Usage, "--follow needs the URL of a running server"));
    }
    let mut client =
        RestoreClient::connect(&arguments.target.client, arguments.target.timeout()).await?;
    let mut targets =
        Targets::choose(arguments, url.as_ref().and_then(|it| it.database), &mut client).await?;
    let (source, sizes) = match url {
        Some(url) => {
            let (servers, sizes) = Servers::discover(url, arguments)?;
            own_cluster::refuse(&servers, &sizes, &targets, arguments).await?;
            match arguments.follow {
                Some(seconds) => {
                    (Source::Followed(Follower::new(servers, &targets, seconds)), sizes)
                }
                None => (Source::Live(servers), sizes),
            }
        }
        None => RdbFile::verify(&arguments.source).map(|(it, sizes)| (Source::File(it), sizes))?,
    };
    if arguments.follow.is_some() && !arguments.replace {
        writer::check_empty(&mut client, &targets).await?;
    }
    let (sender, receiver) = mpsc::sync_channel(QUEUE_LEN);
    let if_absent = !arguments.replace && arguments.follow.is_none();
    let mut batcher = Batcher::new(targets.clone(), if_absent, sender);
    if arguments.all_databases.is_some() {
        targets.by_database.retain(|database, _| sizes.contains_key(database));
    }
    let numbers = targets.numbers();
    let reader = std::thread::spawn(move || {
        let result = source.read(&numbers, &mut batcher);
        (batcher.finish(), result)
    });
    let mut writer = Writer::new(client, if_absent, Report::new(&sizes, &targets));
    let mut result = writer.write_all(receiver, &targets).await;
    let mut report = writer.into_report();
    if result.is_ok() {
        let (warnings, read) =
            reader.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic));
        report.warnings.extend(warnings);
        result = read.map(|warnings| report.warnings.extend(warnings));
    }
    report.complete = result.is_ok();
    Ok((report, result))
}

impl Source {
    /// Returns warnings. A file also reports the keys of other databases.
    fn read(self, databases: &[u64], visitor: &mut Batcher) -> Result<Vec<String>, Failure> {
        match self {
            Source::File(file) => file.read(visitor).map(|()| Vec::new()),
            Source::Live(servers) => servers.read(databases, visitor),
            Source::Followed(follower) => follower.run(visitor),
        }
    }
}
