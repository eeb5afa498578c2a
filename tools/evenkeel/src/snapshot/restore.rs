//! `evenkeel snapshot restore`: creates the keyspaces of a backup and writes its keys into a cluster.
//!
//! Each key is an ordinary write with the usual guarantees: a key counted as restored is durable on
//! a majority of its replicas. An interrupted restore can be run again.

use evenkeel_client::snapshot::is_retryable;
use evenkeel_engine::ValueType;
use evenkeel_runtime::{block_on, clock};
use evenkeel_wire::backup::{Entry, Frame, Keyspace};
use evenkeel_wire::reply::Reply;
use serde::Serialize;

use super::accounts::{self, Counts};
use super::arguments::RestoreArguments;
use super::collections::{CollectionItem, Deferred};
use super::contents::{self, Contents};
use super::encryption::BackupKey;
use super::keyspaces::{self, DEFAULT_NAME};
use super::multi_master::is_multi_master;
use super::siblings::SiblingsItem;
use super::source::Source;
use super::writer::{Item, Outcome, Restorable, RestoreClient};
use crate::arguments::SnapshotTarget;
use crate::connection::failure;
use crate::failure::{Exit, Failure};
use crate::output::show;
use crate::progress::Progress;

/// Approximate size limit of a batch, in bytes of entries.
const BATCH_BYTES: usize = 512 * 1024;
/// Approximate limit on the number of keys in a batch.
const BATCH_COUNT: usize = 8_192;
/// More rounds than the nodes can disturb by creating fifteen databases.
const CREATION_ROUND_COUNT_MAX: usize = 32;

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
    /// `None` unless the cluster now has the accounts of the backup.
    accounts: Option<Counts>,
}

pub(super) fn run(arguments: &RestoreArguments) -> Result<(), Failure> {
    let key = BackupKey::read(arguments.backup_key_file.as_deref())?;
    let mut source = Source::open_rewindable(&arguments.file, key)?;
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
    listed: &[Keyspace],
) -> Result<Report, Failure> {
    let wanted = &Vec::from_iter(listed.iter().filter(|it| !it.is_built_in()).cloned());
    let target = &arguments.target;
    let if_absent = arguments.merge;
    let mut client = RestoreClient::connect(&target.client, target.timeout()).await?;
    let mut report = Report { file: contents.file.clone(), ..Report::default() };
    let after = create_keyspaces(&mut client, arguments, wanted, &mut report).await?;
    report.warnings.extend(keyspaces::alter_built_in(client.cluster(), listed, !if_absent).await?);
    client.read_default_ttl().await?;
    report.warnings.extend(renew_versions(&mut client).await?);
    let mut remaining = with_keys(wanted);
    let mut current = None;
    let mut deferred = Deferred::default();
    let mut progress = Progress::new();
    loop {
        let has_default_ttl = client.has_default_ttl();
        let (is_last, mut outcomes) = if current.is_some_and(is_multi_master) {
            let batch =
                read_batch(source, &mut report, (&mut deferred, if_absent), SiblingsItem::of)?;
            (batch.is_last, batch.write(&mut client, if_absent).await)
        } else {
            let batch = read_batch(source, &mut report, (&mut deferred, if_absent), |it| {
                Some(Item::of(it, has_default_ttl))
            })?;
            (batch.is_last, batch.write(&mut client, if_absent).await)
        };
        if is_last && let Ok(first) = &mut outcomes {
            let rest = std::mem::take(&mut deferred).write(&mut client, if_absent).await;
            outcomes = rest.map(|rest| first.drain(..).chain(rest).collect());
        }
        let outcomes = outcomes.map_err(|failure| {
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
        if is_last {
            let Some(name) = remaining.next() else { break };
            let keyspace =
                keyspaces::named(&after, name).ok_or_else(|| unlisted(name, arguments))?;
            current = Some(keyspace);
            client.select(current);
        }
    }
    // Last, so that applications cannot log in before their data is there.
    report.accounts = accounts::restore(
        client.cluster(),
        source.accounts(),
        arguments.accounts,
        &mut report.warnings,
    )
    .await?;
    report.seconds = progress.seconds();
    Ok(report)
}

/// Creates the `wanted` keyspaces. Returns the cluster's keyspaces afterwards.
async fn create_keyspaces(
    client: &mut RestoreClient,
    arguments: &RestoreArguments,
    wanted: &[Keyspace],
    report: &mut Report,
) -> Result<Vec<Keyspace>, Failure> {
    let mut existing = prepare_target(client, arguments, wanted).await?;
    let missing = Vec::from_iter(
        wanted.iter().filter(|it| keyspaces::named(&existing, &it.name).is_none()).cloned(),
    );
    report.keyspaces_created = missing.iter().map(|keyspace| keyspace.name.clone()).collect();
    // The nodes of a new cluster create the missing databases meanwhile, with other settings and numbers.
    let mut rounds_left = CREATION_ROUND_COUNT_MAX;
    loop {
        let created =
            keyspaces::create_missing(client.cluster(), wanted, &existing, !arguments.merge).await;
        let replaced = databases_to_replace(client, &arguments.target, &missing).await?;
        rounds_left -= 1;
        if created.is_ok() && replaced.is_empty() || rounds_left == 0 {
            return created
                .inspect(|after| report.warnings.extend(keyspaces::differences(wanted, after)));
        }
        drop_keyspaces(client, &replaced).await?;
        let current = keyspaces::list(client.cluster()).await?;
        if created.is_err() && replaced.is_empty() && current == existing {
            return created;
        }
        existing = current;
    }
}

async fn drop_keyspaces(client: &mut RestoreClient, names: &[String]) -> Result<(), Failure> {
    for name in names {
        client.cluster().keyspace_command(&["DROP", name]).await.map_err(failure)?;
    }
    Ok(())
}

/// Checks that the cluster can take `wanted`, and drops the empty databases that those replace.
/// Returns the keyspaces that remain.
async fn prepare_target(
    client: &mut RestoreClient,
    arguments: &RestoreArguments,
    wanted: &[Keyspace],
) -> Result<Vec<Keyspace>, Failure> {
    let target = &arguments.target;
    let replaced =
        databases_to_replace(client, target, if arguments.merge { &[] } else { wanted }).await?;
    let before = keyspaces::check_target(client.cluster(), wanted, &replaced).await?;
    if !arguments.merge && !arguments.replace {
        let existing = with_keys(wanted).filter(|name| keyspaces::named(&before, name).is_some());
        for name in [DEFAULT_NAME].into_iter().chain(existing) {
            refuse_unless_empty(client, name, &before, target.client.address()).await?;
        }
    }
    drop_keyspaces(client, &replaced).await?;
    Ok(before)
}

fn with_keys(keyspaces: &[Keyspace]) -> impl Iterator<Item = &str> {
    keyspaces.iter().filter(|keyspace| keyspace.has_keys).map(|it| &*it.name)
}

/// A rebuilt cluster may have the id of the lost one, and would repeat its versions. Returns a warning
/// if the cluster refuses.
async fn renew_versions(client: &mut RestoreClient) -> Result<Option<String>, Failure> {
    match client.cluster().keyspace_command(&["RENEW-VERSIONS"]).await {
        Ok(_) => Ok(None),
        Err(error) if is_retryable(&error) => Err(failure(error)),
        Err(error) => {
            Ok(Some(format!("versions and ETags from before the restore may match again: {error}")))
        }
    }
}

fn unlisted(name: &str, arguments: &RestoreArguments) -> Failure {
    Failure::new(Exit::Unavailable, format!("the node does not list the keyspace `{name}`"))
        .hint(format!("Rerun with {} to continue.", rerun_flag(arguments)))
}

/// Returns the flag to suggest for a rerun. After `--merge`, `--replace` would overwrite the keys
/// that the user wanted to keep.
fn rerun_flag(arguments: &RestoreArguments) -> &'static str {
    if arguments.merge { "--merge" } else { "--replace" }
}

/// Keys that are written together.
struct Batch<T> {
    items: Vec<T>,
    /// Those without chunks.
    collections: Vec<CollectionItem<'static>>,
    /// The keyspace has no further keys.
    is_last: bool,
}

impl<T: Restorable> Batch<T> {
    async fn write(
        self,
        client: &mut RestoreClient,
        if_absent: bool,
    ) -> Result<Vec<Outcome>, Failure> {
        let mut outcomes = client.write(self.items, if_absent).await?;
        outcomes.extend(client.write(self.collections, if_absent).await?);
        Ok(outcomes)
    }
}

/// Reads frames until the batch is full or the keyspace ends. Counts the keys in `report`, and
/// leaves out those that have expired or that `decode` rejects.
fn read_batch<T: Restorable>(
    source: &mut Source,
    report: &mut Report,
    (deferred, if_absent): (&mut Deferred, bool),
    decode: impl Fn(&Entry<'_>) -> Option<T>,
) -> Result<Batch<T>, Failure> {
    let mut batch = Batch { items: Vec::new(), collections: Vec::new(), is_last: false };
    let mut bytes = 0;
    let now_ms = clock::wall_ms();
    while bytes < BATCH_BYTES && batch.items.len() < BATCH_COUNT {
        let read = source.next(|frame, _| {
            batch.is_last = matches!(frame, Frame::End(_));
            let Frame::Part(_, entries) = frame else { return Ok(()) };
            bytes += entries.size();
            report.keys += u64::from(entries.key_count());
            for (entry, value_type) in entries.typed() {
                let taken = match ValueType::from_byte(value_type) {
                    ValueType::STRING => decode(&entry).map(|item| match item.is_expired(now_ms) {
                        true => report.record(Outcome::Expired),
                        false => batch.items.push(item),
                    }),
                    it if it.is_hidden() || it.has_chunks() => {
                        deferred.add(&entry, it).map(Some)?
                    }
                    it => CollectionItem::of(&entry, it, None, if_absent)
                        .map(|it| batch.collections.push(it)),
                };
                taken.unwrap_or_else(|| report.record(Outcome::malformed(entry.key)));
            }
            Ok::<(), Failure>(())
        })?;
        if read.transpose()?.is_none() || batch.is_last {
            batch.is_last = true;
            break;
        }
    }
    Ok(batch)
}

/// Returns the empty databases that the nodes have created with other settings than the backup has.
async fn databases_to_replace(
    client: &mut RestoreClient,
    target: &SnapshotTarget,
    wanted: &[Keyspace],
) -> Result<Vec<String>, Failure> {
    let mut names = Vec::new();
    let existing =
        if wanted.is_empty() { Vec::new() } else { keyspaces::list(client.cluster()).await? };
    for found in existing.iter().filter(|found| keyspaces::is_unsuitable_database(found, wanted)) {
        let is_empty = match found.has_keys {
            true if is_multi_master(found) => client.any_scanned_key(&found.name).await?.is_none(),
            true => client.any_key(&found.name).await?.is_none(),
            false => {
                let mut connection = target.client.connect(target.timeout()).await?;
                connection.select(found.number).await?;
                connection.call(&[b"DBSIZE"]).await? == Reply::Integer(0)
            }
        };
        if is_empty {
            names.push(found.name.clone());
        }
    }
    Ok(names)
}

async fn refuse_unless_empty(
    client: &mut RestoreClient,
    keyspace: &str,
    existing: &[Keyspace],
    address: std::net::SocketAddr,
) -> Result<(), Failure> {
    let key = match keyspaces::named(existing, keyspace).is_some_and(is_multi_master) {
        true => client.any_scanned_key(keyspace).await?,
        false => client.any_key(keyspace).await?,
    };
    let Some(key) = key else { return Ok(()) };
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
            Outcome::Refused { key, reason } => {
                self.refused += 1;
                self.first_refusal
                    .get_or_insert_with(|| format!("`{}`: {reason}", key.escape_ascii()));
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
    text.extend(report.accounts.map(|counts| format!("restored {counts}\n")));
    text.extend(report.warnings.iter().map(|warning| format!("warning: {warning}\n")));
    text
}
