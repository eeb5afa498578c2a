//! `evenkeel snapshot restore`: creates the keyspaces of a backup and writes its keys into a cluster.
//!
//! Each key is an ordinary write with the usual guarantees: a key counted as restored is durable on
//! a majority of its replicas. An interrupted restore can be run again.

use evenkeel_runtime::{block_on, clock};
use evenkeel_wire::backup::{Frame, Keyspace};
use serde::Serialize;

use super::contents::{self, Contents};
use super::keyspaces::{self, DEFAULT_NAME};
use super::show;
use super::source::Source;
use super::writer::{Item, Outcome, RestoreClient};
use crate::arguments::RestoreArguments;
use crate::failure::{Exit, Failure};
use crate::progress::Progress;

/// Approximate size limit of a batch, in bytes of entries.
const BATCH_BYTES: usize = 512 * 1024;
/// Approximate limit on the number of keys in a batch.
const BATCH_COUNT: usize = 8_192;

/// Schema of `--output json`. Fields may be added but never renamed or removed.
#[derive(Debug, Default, Serialize)]
struct Report {
    file: String,
    keys: u64,
    /// Keys written and acknowledged.
    restored: u64,
    /// Keys skipped because they had expired.
    expired: u64,
    /// Keys skipped because they exist in the cluster (`--merge`).
    kept: u64,
    /// Keys that the cluster rejected.
    refused: u64,
    first_refusal: Option<String>,
    seconds: f64,
    /// The names of the keyspaces that were created.
    keyspaces_created: Vec<String>,
    /// The settings in which the cluster differs from the backup, one sentence each.
    warnings: Vec<String>,
}

pub(super) fn run(arguments: &RestoreArguments) -> Result<(), Failure> {
    let mut source = Source::open_rewindable(&arguments.file)?;
    let contents = contents::read(&mut source)?;
    let wanted = source.manifest().map_or(Vec::new(), |manifest| manifest.keyspaces.clone());
    source.rewind()?;
    let report = block_on(restore(arguments, &mut source, &contents, &wanted))?;
    show(arguments.output, &report, &format_text(&report))?;
    match &report.first_refusal {
        None => Ok(()),
        Some(reason) => {
            let message = format!("{} of {} keys were refused", report.refused, report.keys);
            Err(Failure::new(Exit::Failed, format!("{message}; first error: {reason}"))
                .hint(format!("Fix the cause, then rerun with {}.", rerun_flag(arguments))))
        }
    }
}

async fn restore(
    arguments: &RestoreArguments,
    source: &mut Source,
    contents: &Contents,
    wanted: &[Keyspace],
) -> Result<Report, Failure> {
    let target = &arguments.target;
    let mut client = RestoreClient::connect(target.address, target.timeout()).await?;
    let before = keyspaces::check_target(client.cluster(), wanted).await?;
    let with_keys = || wanted.iter().filter(|keyspace| keyspace.has_keys).map(|it| &*it.name);
    let existed = |name: &&str| keyspaces::named(&before, name).is_some();
    if !arguments.merge && !arguments.replace {
        for name in [DEFAULT_NAME].into_iter().chain(with_keys().filter(existed)) {
            refuse_unless_empty(&mut client, name, target.address).await?;
        }
    }
    let after =
        keyspaces::create_missing(client.cluster(), wanted, &before, !arguments.merge).await?;
    let created = wanted.iter().map(|it| &*it.name).filter(|name| !existed(name));
    let mut progress = Progress::new();
    let mut report = Report {
        file: contents.file.clone(),
        keyspaces_created: created.map(str::to_owned).collect(),
        warnings: keyspaces::differences(wanted, &after),
        ..Report::default()
    };
    let mut remaining = with_keys();
    loop {
        let batch = read_batch(source)?;
        report.keys += batch.keys;
        report.expired += batch.keys - batch.items.len() as u64;
        let outcomes = client.write(batch.items, arguments.merge).await.map_err(|failure| {
            failure.hint(format!(
                "{} of {} keys have been restored: rerun with {} to continue",
                report.restored,
                contents.keys,
                rerun_flag(arguments)
            ))
        })?;
        outcomes.into_iter().for_each(|outcome| report.record(outcome));
        progress.at(|seconds| {
            let rate = (report.keys as f64 / seconds) as u64;
            format!("{} of {} keys, {rate} keys/s", report.keys, contents.keys)
        });
        if batch.is_last {
            let Some(name) = remaining.next() else { break };
            client.select(keyspaces::named(&after, name).ok_or_else(|| {
                Failure::new(
                    Exit::Unavailable,
                    format!("the node does not list the keyspace `{name}`"),
                )
                .hint(format!("Rerun with {} to continue.", rerun_flag(arguments)))
            })?);
        }
    }
    report.seconds = progress.seconds();
    Ok(report)
}

/// Returns the flag to suggest for a rerun. After `--merge`, `--replace` would overwrite the keys
/// that the user wanted to keep.
fn rerun_flag(arguments: &RestoreArguments) -> &'static str {
    if arguments.merge { "--merge" } else { "--replace" }
}

/// Keys that are written together.
#[derive(Default)]
struct Batch {
    items: Vec<Item>,
    /// Number of keys read, including expired keys, which are not in `items`.
    keys: u64,
    /// The keyspace has no further keys.
    is_last: bool,
}

/// Reads frames until the batch is full or the keyspace ends.
fn read_batch(source: &mut Source) -> Result<Batch, Failure> {
    let (mut batch, mut bytes, now_ms) = (Batch::default(), 0, clock::wall_ms());
    while bytes < BATCH_BYTES && batch.items.len() < BATCH_COUNT {
        let read = source.next(|frame| {
            batch.is_last = matches!(frame, Frame::End(_));
            if let Frame::Part(_, entries) = frame {
                bytes += entries.size();
                batch.keys += u64::from(entries.count());
                let items = entries.iter().map(|entry| Item::of(&entry));
                batch.items.extend(items.filter(|item| !item.is_expired(now_ms)));
            }
        })?;
        if read.is_none() || batch.is_last {
            batch.is_last = true;
            break;
        }
    }
    Ok(batch)
}

async fn refuse_unless_empty(
    client: &mut RestoreClient,
    keyspace: &str,
    address: std::net::SocketAddr,
) -> Result<(), Failure> {
    let Some(key) = client.any_key(keyspace).await? else { return Ok(()) };
    let key = key.escape_ascii();
    let place = if keyspace == DEFAULT_NAME { String::new() } else { format!(" in `{keyspace}`") };
    let message = format!(
        "the cluster at {address} is not empty (found key `{key}`{place}); nothing was written"
    );
    Err(Failure::new(Exit::Usage, message).hint(
        "Restore into an empty cluster, or use --replace (overwrite existing keys; also resumes an \
         interrupted restore) or --merge (keep existing keys).",
    ))
}

impl Report {
    fn record(&mut self, outcome: Outcome) {
        match outcome {
            Outcome::Restored => self.restored += 1,
            Outcome::Kept => self.kept += 1,
            Outcome::Expired => self.expired += 1,
            Outcome::Refused(reason) => {
                self.refused += 1;
                self.first_refusal.get_or_insert(reason);
            }
        }
    }
}

fn format_text(report: &Report) -> String {
    let Report { file, keys, restored, expired, kept, refused, seconds, .. } = report;
    let mut text = format!(
        "{file}: {restored} of {keys} keys restored, {expired} expired, {kept} kept their existing \
         value, {refused} refused, in {seconds:.1} s\n"
    );
    text.extend(report.keyspaces_created.iter().map(|name| format!("created keyspace `{name}`\n")));
    text.extend(report.warnings.iter().map(|warning| format!("warning: {warning}\n")));
    text
}
