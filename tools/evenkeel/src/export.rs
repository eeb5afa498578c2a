//! `evenkeel export`: writes the keys in a stopped node's data directory into a backup file.
//!
//! **Invariant.** The data directory is opened without write access.

use std::path::{Path, PathBuf};

use clap::Args;
use evenkeel_core::placement::catalog::{KeyspaceEntry, KeyspaceId, Mode, WhenFull};
use evenkeel_engine::EngineError;
use evenkeel_engine::inspect::open_read_only;
use evenkeel_gateway::backup::{ACCOUNTS_KEY, encode_manifest};
use evenkeel_node::api::KEYSPACE_NAMES;
use evenkeel_node::export::{Export, ShardReport};
use evenkeel_runtime::{block_on, clock};
use evenkeel_wire::backup::{Header, Keyspace, Writer};
use serde::Serialize;

use crate::config::members::further_dirs_with_logs;
use crate::failure::{Exit, Failure};
use crate::flag_values::path;
use crate::output::{Output, show};
use crate::progress::{Progress, mib};
use crate::snapshot::encryption::BackupKey;
use crate::snapshot::keyspaces::{self, DEFAULT_NAME};
use crate::snapshot::target::Target;
use crate::snapshot::{encryption_note, show_on_stderr};
use crate::{input, key_file};

mod warnings;

#[derive(Debug, Args)]
pub(crate) struct ExportArguments {
    /// Data directory of a stopped node (`node.dir`), with all of its members. It is not modified.
    #[arg(value_parser = path())]
    pub dir: PathBuf,
    /// Backup file to write, or `-` for standard output.
    #[arg(long, value_name = "FILE", value_parser = path())]
    pub to: PathBuf,
    /// Overwrite the backup file if it exists.
    #[arg(long)]
    pub force: bool,
    /// Root key of an encrypted directory (`storage.encryption_key_file`).
    #[arg(long, value_name = "FILE", value_parser = path())]
    pub key_file: Option<PathBuf>,
    /// Encrypt the backup with the root key in this file; see `evenkeel key new`. Defaults to
    /// --key-file.
    #[arg(long, value_name = "FILE", value_parser = path())]
    pub backup_key_file: Option<PathBuf>,
    /// Write a backup in plain text of an encrypted directory.
    #[arg(long, conflicts_with = "backup_key_file")]
    pub unencrypted: bool,
    /// Output format.
    #[arg(long, value_enum, default_value_t = Output::Text)]
    pub output: Output,
}

/// Schema of `--output json`. Fields may be added but never renamed or removed.
#[derive(Debug, Serialize)]
struct Report {
    file: String,
    file_bytes: u64,
    node: String,
    keys: u64,
    /// The shards of `default`, followed by those of the other keyspaces. A multi-master keyspace
    /// counts as one shard.
    shards: Vec<Shard>,
    /// Everything that may be missing or outdated, one sentence each.
    warnings: Vec<String>,
    /// The file has every keyspace that Redis clients see and every shard, with all that this node had applied.
    complete: bool,
    /// The ID of the root key, if the backup is encrypted.
    encryption_key: Option<String>,
}

#[derive(Debug, Serialize)]
struct Shard {
    keyspace: String,
    shard: u32,
    /// The last log index applied. Of two exports, the one with the higher index is more recent.
    position: u64,
    keys: u64,
    voters: Vec<String>,
    uncommitted_entries: usize,
    unreadable_values: u64,
    undecided_transactions: u64,
}

pub(crate) fn run(arguments: &ExportArguments) -> Result<(), Failure> {
    let dir = &arguments.dir;
    let encryption = arguments.key_file.as_deref().map(key_file::encryption).transpose()?;
    let disk = open_read_only(dir).map_err(|error| open_failure(dir, &error))?;
    let is_streamed = input::is_standard_stream(&arguments.to);
    if !is_streamed {
        check_outside(&arguments.to, dir)?;
    }
    let own_key = arguments.key_file.as_deref().filter(|_| !arguments.unencrypted);
    let key = BackupKey::read(arguments.backup_key_file.as_deref().or(own_key))?;
    let target = Target::create(&arguments.to, arguments.force, key.as_ref())?;
    let report = block_on(async {
        let export = Export::open(disk, encryption.clone()).await;
        let mut export = export.map_err(|error| open_failure(dir, &error))?;
        for dir in further_dirs_with_logs(dir) {
            let member = async { Export::open(open_read_only(&dir)?, encryption.clone()).await };
            export.add_member(member.await.map_err(|error| open_failure(&dir, &error))?);
        }
        write_backup(export, target, key.map(|key| key.id().to_string())).await
    })?;

    match is_streamed {
        true => show_on_stderr(arguments.output, &report, &format_text(&report)),
        false => show(arguments.output, &report, &format_text(&report))?,
    }
    if !report.complete {
        return Err(Failure::new(Exit::Failed, "the backup is incomplete; see the warnings")
            .hint("The file has everything else, and can be restored. Keep the directory."));
    }
    Ok(())
}

async fn write_backup(
    mut export: Export,
    mut target: Target,
    encryption_key: Option<String>,
) -> Result<Report, Failure> {
    let log = export.report().clone();
    let entries = export.keyspaces();
    // The configuration of `default` is unknown here, and a restore must not begin to evict unasked.
    let of_default = export.built_in()[0].when_full().unwrap_or_default();
    let in_effect = entries.iter().map(|entry| entry.in_effect(&entries, of_default));
    let mut definitions = Vec::from_iter(in_effect.map(|entry| definition(&entry)));
    for (number, altered) in (0..).zip(export.built_in()) {
        definitions.extend(Keyspace::built_in(
            KEYSPACE_NAMES[usize::from(number)],
            number,
            &altered.options(),
        ));
    }
    let manifest = keyspaces::manifest(definitions);
    let (accounts, system) = read_accounts(&mut export).await;
    let lacks_accounts = system.as_ref().is_some_and(|report| !warnings::is_whole(report));
    target.write(&encode_manifest(&manifest, &accounts))?;
    let mut streams = vec![(DEFAULT_NAME, KeyspaceId(0), log.shard_count)];
    for keyspace in manifest.with_keys() {
        let entry = entries.iter().find(|entry| entry.name == keyspace.name);
        let entry = entry.expect("the manifest was made from the entries");
        let shard_count =
            if entry.mode == Mode::MultiMaster { 1 } else { entry.shards.len() as u32 };
        streams.push((&keyspace.name, entry.id, shard_count));
    }
    let mut header = Header {
        id: manifest.id,
        cluster: log.identity.cluster,
        epoch: log.epoch.unwrap_or(0),
        started_ms: clock::wall_ms(),
        shard_count: log.shard_count,
        software: concat!("evenkeel ", env!("CARGO_PKG_VERSION"), " export").to_owned(),
    };
    let mut shards = Vec::new();
    let mut found = Vec::new();
    for (stream, (name, id, shard_count)) in streams.into_iter().enumerate() {
        (header.id, header.shard_count) = (manifest.stream_id(stream), shard_count);
        let reports =
            write_stream(&mut export, (name, id), &header, &mut target, &mut shards).await?;
        found.push((name, reports));
    }
    let file = target.path().display().to_string();
    let file_bytes = target.finish()?;
    let keys = shards.iter().map(|shard| shard.keys).sum();
    found.extend(system.filter(|_| !accounts.is_empty()).map(|it| ("(accounts)", vec![it])));
    let mut warnings = warnings::losses(&log, &found);
    warnings.extend(warnings::missing_databases(&entries));
    if accounts.is_empty() && lacks_accounts {
        warnings.push(
            "this node's log has no users, roles and API keys: export other nodes too".to_owned(),
        );
    }
    let complete = warnings.is_empty();
    warnings.extend(warnings::remarks(&log, &found));

    let node = log.identity.name;
    Ok(Report { file, file_bytes, node, keys, shards, warnings, complete, encryption_key })
}

/// Returns the document with the accounts, or nothing if the node has no replica of it.
async fn read_accounts(export: &mut Export) -> (Vec<u8>, Option<ShardReport>) {
    let mut document = Vec::new();
    let Some(id) = export.system_keyspace() else { return (document, None) };
    let find = |part: &[u8]| -> Result<(), !> {
        let (_, entries) = evenkeel_wire::backup::part(part).expect("an export builds valid parts");
        document.extend(entries.iter().filter(|it| it.key == ACCOUNTS_KEY).flat_map(|it| it.value));
        Ok(())
    };
    let Ok(report) = export.keyspace_shard(id, 0, find).await;
    (document, Some(report))
}

/// Writes the keys of one keyspace, and appends a summary of each shard to `shards`.
async fn write_stream(
    export: &mut Export,
    (name, id): (&str, KeyspaceId),
    header: &Header,
    target: &mut Target,
    shards: &mut Vec<Shard>,
) -> Result<Vec<ShardReport>, Failure> {
    let mut frames = Vec::new();
    let mut writer = Writer::begin(header, &mut frames);
    let mut progress = Progress::new();
    let mut found = Vec::new();
    for shard in 0..header.shard_count {
        let write_part = |part: &[u8]| {
            assert!(writer.part(part, &mut frames), "an export builds valid parts");
            let keys = writer.progress().size.key_count;
            progress.at(|_| {
                format!("{shard} of {} shards of `{name}`, {keys} keys", header.shard_count)
            });
            target.write(&frames)?;
            frames.clear();
            target.commit()
        };
        let report = export.keyspace_shard(id, shard, write_part).await?;
        let taken_ms = if report.time_ms == 0 { header.started_ms } else { report.time_ms };
        let end = writer.end_shard(report.log_index, taken_ms, &mut frames);
        shards.push(Shard {
            keyspace: name.to_owned(),
            shard,
            position: report.log_index,
            keys: end.size.key_count,
            voters: report.voters.clone(),
            uncommitted_entries: report.uncommitted_count,
            unreadable_values: report.unreadable_count,
            undecided_transactions: report.undecided_count,
        });
        found.push(report);
    }
    writer.end(clock::wall_ms(), &mut frames);
    target.write(&frames)?;
    Ok(found)
}

fn definition(entry: &KeyspaceEntry) -> Keyspace {
    let if_mode = |mode, setting: &str| if entry.mode == mode { setting } else { "" }.to_owned();
    Keyspace {
        name: entry.name.clone(),
        number: entry.number,
        has_keys: entry.mode.is_durable(),
        replication: entry.mode.name().to_owned(),
        replicas: entry.replicas,
        shards: entry.shards.len() as u16,
        memory_bytes_max: entry.memory_bytes_max,
        eviction: entry.eviction.clone(),
        default_ttl_ms: entry.default_ttl_ms,
        acks: if_mode(Mode::PrimaryReplica, entry.acks.name()),
        conflicts: if_mode(Mode::MultiMaster, entry.conflicts.name()),
        consistency: if_mode(Mode::MultiMaster, entry.consistency.name()),
    }
    .with_partitioner(entry.partitioner.name())
    .with_split_size(entry.ranges().next().map(|_| entry.split_size))
    .with_options(entry.ttl_jitter_percent, entry.is_ordered)
    .with_eviction(entry.when_full == WhenFull::Evict)
    .with_leaders(entry.leaders.name())
    .with_auto_shards(entry.resharding.is_auto)
}

fn format_text(report: &Report) -> String {
    let Report { file, file_bytes, node, keys, shards, warnings, encryption_key, .. } = report;
    let count = shards.len();
    let size = mib(*file_bytes);
    let note = encryption_note(encryption_key.as_deref());
    let mut text =
        format!("{file}: {keys} keys in {count} shards from node `{node}`, {size}{note}\n");
    text.extend(warnings.iter().map(|warning| format!("warning: {warning}\n")));
    text
}

/// Refuses a backup file inside the data directory, which must stay unchanged.
fn check_outside(file: &Path, dir: &Path) -> Result<(), Failure> {
    let parent = file.parent().filter(|parent| !parent.as_os_str().is_empty());
    if let (Ok(parent), Ok(dir)) =
        (parent.unwrap_or(Path::new(".")).canonicalize(), dir.canonicalize())
        && parent.starts_with(dir)
    {
        let message = format!("`{}` is inside the data directory", file.display());
        return Err(Failure::new(Exit::Usage, message).hint("Write the backup to another disk."));
    }
    Ok(())
}

fn open_failure(dir: &Path, error: &EngineError) -> Failure {
    let message = format!("cannot export `{}`", dir.display());
    let failure = |exit| Failure::new(exit, &message).because(error);
    match error {
        EngineError::Locked { .. } => {
            Failure::new(Exit::Unavailable, format!("{message}: it is in use by another process"))
                .hint("Stop the node, or back up a running cluster with `evenkeel snapshot create`.")
        }
        EngineError::Empty => {
            Failure::new(Exit::Usage, format!("no Evenkeel data in `{}`", dir.display()))
                .hint("With `evenkeel up`, a node's data is in DIR/node-N/data.")
        }
        EngineError::KeyMissing { .. } | EngineError::KeyWrong { .. } => failure(Exit::Usage).hint(
            "Pass that key with --key-file; `evenkeel key show FILE` prints the ID of the key in a file.",
        ),
        EngineError::KeyUnexpected => failure(Exit::Usage).hint("Omit --key-file."),
        EngineError::Folder { .. } => failure(Exit::Usage),
        _ => failure(Exit::Internal),
    }
}
