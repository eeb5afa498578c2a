//! `evenkeel keyspace`: lists, creates, alters and drops keyspaces through `EVENKEEL KEYSPACE`.

use std::ffi::OsString;
use std::io::{IsTerminal, Write};
use std::time::Duration;

use clap::{Args, Subcommand};
use evenkeel_client::Denial;
use evenkeel_node::api::redis_port::database_number;
use evenkeel_node::api::{Leaders, Mode, check_name};
use evenkeel_runtime::block_on;
use serde::Serialize;

pub(crate) use self::listing::Keyspace;
use crate::config::keyspace_settings::{self, Alterable, Settings, Ttl};
use crate::connection::replies::Info;
use crate::connection::{ClientArguments, Connection};
use crate::failure::{Exit, Failure};
use crate::flag_values::{TIMEOUT_S_MAX, duration};
use crate::input::{ByteSize, SECONDS};
use crate::listing::{self, Placement};
use crate::memory;
use crate::output::{Output, print_notice, show, write_table};

mod ranges;
mod resharding;

const CREATE_HELP: &str = "\
Examples:
  A store            evenkeel keyspace create orders --replication raft
  A cache in memory  evenkeel keyspace create sessions --replication primary-replica
  A cache on disk    evenkeel keyspace create pages --replication paxos --when-full evict";

#[derive(Debug, Subcommand)]
pub(crate) enum KeyspaceCommand {
    /// List the keyspaces with their settings.
    List {
        #[command(flatten)]
        target: KeyspaceAdminTarget,
    },
    /// Show a keyspace's settings and the nodes of each of its shards.
    Show {
        /// Name or number of the keyspace.
        keyspace: String,
        #[command(flatten)]
        target: KeyspaceAdminTarget,
    },
    /// Create a keyspace.
    #[command(after_help = CREATE_HELP)]
    Create {
        /// Name of the keyspace: up to 64 letters, digits, `-` and `_`, starting with a letter.
        #[arg(value_parser = name)]
        name: String,
        #[command(flatten)]
        settings: Settings,
        #[command(flatten)]
        target: KeyspaceAdminTarget,
    },
    /// Create KEYSPACE-1 to KEYSPACE-15: databases 1 to 15 of the Redis port for users who start in
    /// KEYSPACE. The nodes do this themselves for `listen.resp_keyspace`.
    CreateDatabases {
        /// Name or number of the keyspace that is database 0.
        keyspace: String,
        #[command(flatten)]
        target: KeyspaceAdminTarget,
    },
    /// Change the settings that are given. The mode, number, partitioner, ordered index and conflict
    /// handling are fixed.
    Alter {
        /// Name or number of the keyspace.
        keyspace: String,
        #[command(flatten)]
        settings: Alterable,
        /// Number of shards of a primary-replica keyspace, 1 to 256. It splits or merges while it
        /// serves, and the command waits for that. With auto, it keeps its shards and splits when needed.
        #[arg(long, value_name = "N|auto", value_parser = keyspace_settings::shards)]
        shards: Option<u16>,
        /// For `default` and `cache`: return the other settings to each node's configuration.
        #[arg(long)]
        reset: bool,
        #[command(flatten)]
        target: KeyspaceAdminTarget,
    },
    /// Split a range of a keyspace with the range partitioner, and wait until its keys have moved.
    Split {
        /// Name or number of the keyspace.
        keyspace: String,
        /// Key at which the new range begins (arbitrary bytes).
        key: OsString,
        #[command(flatten)]
        target: KeyspaceAdminTarget,
    },
    /// Delete a keyspace with all of its keys. Asks for confirmation.
    Drop {
        /// Name or number of the keyspace.
        keyspace: String,
        /// Do not ask for confirmation. Required if stdin is not a terminal.
        #[arg(long, visible_alias = "yes")]
        force: bool,
        #[command(flatten)]
        target: KeyspaceAdminTarget,
    },
}

/// Options shared by all `keyspace` subcommands.
#[derive(Debug, Args)]
pub(crate) struct KeyspaceAdminTarget {
    #[command(flatten)]
    client: ClientArguments,
    /// How long to wait for each reply, in seconds.
    #[arg(long, default_value_t = 60, value_parser = duration(SECONDS, TIMEOUT_S_MAX), value_name = "SECONDS")]
    timeout_s: u64,
    /// Output format.
    #[arg(long, value_enum, ignore_case = true, default_value_t = Output::Text)]
    output: Output,
}

/// Schema of `show --output json`. Fields may be added but never renamed or removed.
#[derive(Debug, Serialize)]
struct Details<'a> {
    #[serde(flatten)]
    keyspace: &'a Keyspace,
    placement: Vec<Placement>,
    /// In key order. Empty without the range partitioner or the permission `admin`.
    ranges: Vec<ranges::KeyRange>,
}

pub(crate) fn run(command: &KeyspaceCommand) -> Result<(), Failure> {
    block_on(execute(command))
}

async fn execute(command: &KeyspaceCommand) -> Result<(), Failure> {
    match command {
        KeyspaceCommand::List { target } => {
            let (_, keyspaces) = open(target).await?;
            show(target.output, &keyspaces, &format_list(&keyspaces))
        }
        KeyspaceCommand::Show { keyspace, target } => {
            let (mut connection, keyspaces) = open(target).await?;
            show_details(&mut connection, listing::find(&keyspaces, keyspace)?, target).await
        }
        KeyspaceCommand::Split { keyspace, key, target } => {
            let (mut connection, keyspaces) = open(target).await?;
            let name = &listing::find(&keyspaces, keyspace)?.name;
            ranges::split(&mut connection, name, key.as_encoded_bytes(), target.timeout_s).await?;
            let keyspaces = listing::fetch(&mut connection).await?;
            show_details(&mut connection, listing::find(&keyspaces, name)?, target).await
        }
        KeyspaceCommand::Create { name, settings, target } => {
            let (mut connection, _) = open(target).await?;
            change(&mut connection, "CREATE", name, &settings.arguments()).await?;
            report_change(&mut connection, name, target).await
        }
        KeyspaceCommand::CreateDatabases { keyspace, target } => {
            let (mut connection, keyspaces) = open(target).await?;
            let name = &listing::find(&keyspaces, keyspace)?.name;
            change(&mut connection, "CREATE-DATABASES", name, &[]).await?;
            let mut databases = listing::fetch(&mut connection).await?;
            databases.retain(|keyspace| database_number(name, &keyspace.name).is_some());
            show(target.output, &databases, &format_list(&databases))
        }
        KeyspaceCommand::Alter { keyspace, settings, shards, reset, target } => {
            if *settings == Alterable::default() && shards.is_none() && !reset {
                return Err(Failure::new(Exit::Usage, "no setting to change was given").hint(
                    "Use --replicas, --shards, --memory-max, --when-full, --eviction, --default-ttl, \
                     --ttl-jitter-percent, --acks, --consistency, --leaders or --split-size.",
                ));
            }
            let (mut connection, keyspaces) = open(target).await?;
            let name = &listing::find(&keyspaces, keyspace)?.name;
            let settings =
                Settings { alterable: settings.clone(), shards: *shards, ..Settings::default() };
            let mut options = settings.arguments();
            if *reset {
                options.extend(["RESET".to_owned(), "yes".to_owned()]);
            }
            change(&mut connection, "ALTER", name, &options).await?;
            if shards.is_some() {
                resharding::wait(&mut connection, name, target.timeout_s).await?;
            }
            report_change(&mut connection, name, target).await
        }
        KeyspaceCommand::Drop { keyspace, force, target } => {
            let (mut connection, keyspaces) = open(target).await?;
            let keyspace = listing::find(&keyspaces, keyspace)?;
            // The node refuses to drop a built-in keyspace, so there is nothing to confirm.
            if !force && keyspace.id.is_some() {
                confirm_drop(&keyspace.name)?;
            }
            change(&mut connection, "DROP", &keyspace.name, &[]).await?;
            show(target.output, keyspace, &format!("dropped the keyspace `{}`\n", keyspace.name))
        }
    }
}

async fn show_details(
    connection: &mut Connection,
    keyspace: &Keyspace,
    target: &KeyspaceAdminTarget,
) -> Result<(), Failure> {
    let mut ranges = Vec::new();
    if keyspace.split_size_bytes.is_some() {
        match ranges::fetch(connection, &keyspace.name).await {
            Err(failure) if failure.denial == Some(Denial::Forbidden) => (),
            result => ranges = result?,
        }
    }
    let placement = listing::placement(connection, &keyspace.name).await?;
    let details = Details { keyspace, placement, ranges };
    show(target.output, &details, &format_details(&details))
}

fn name(text: &str) -> Result<String, String> {
    check_name(text).map(|()| text.to_owned()).map_err(|error| error.to_string())
}

/// Connects to the node and returns the keyspaces that it knows.
async fn open(target: &KeyspaceAdminTarget) -> Result<(Connection, Vec<Keyspace>), Failure> {
    let timeout = Duration::from_secs(target.timeout_s);
    let mut connection = target.client.connect(timeout).await?;
    let keyspaces = listing::fetch(&mut connection).await?;
    Ok((connection, keyspaces))
}

async fn change(
    connection: &mut Connection,
    verb: &str,
    name: &str,
    options: &[String],
) -> Result<(), Failure> {
    let words = ["EVENKEEL", "KEYSPACE", verb, name].into_iter();
    let words = words.chain(options.iter().map(String::as_str));
    connection.call(&words.map(str::as_bytes).collect::<Vec<_>>()).await.map(drop)
}

/// Prints a keyspace that was created or altered, and warns if the budgets exceed the memory.
async fn report_change(
    connection: &mut Connection,
    name: &str,
    target: &KeyspaceAdminTarget,
) -> Result<(), Failure> {
    let info = Info::of(connection.call(&[b"INFO", b"memory"]).await?)?;
    let budgets = info.number("maxmemory");
    let limit = info.number("total_system_memory");
    if let Some(warning) = memory::node_shortage(budgets, limit) {
        print_notice(&warning);
    }
    let keyspaces = listing::fetch(connection).await?;
    let keyspace = listing::find(&keyspaces, name)?;
    let counted = keyspaces.iter().filter(|other| !other.is_database() || other.name == name);
    let total = counted.map(|other| other.own_budget().0).fold(0, u64::saturating_add);
    if let Some(warning) =
        keyspace.memory_pool_bytes.and_then(|pool| memory::pool_shortage(total, pool))
    {
        print_notice(&format!("warning: {warning}"));
    }
    show(target.output, keyspace, &format_list(std::slice::from_ref(keyspace)))
}

fn confirm_drop(name: &str) -> Result<(), Failure> {
    let consequence =
        format!("this deletes the keyspace `{name}` and all of its keys on every node");
    if !std::io::stdin().is_terminal() {
        return Err(Failure::new(Exit::Usage, consequence).hint("Confirm it with --force."));
    }
    write!(std::io::stderr(), "evenkeel: {consequence}. Type its name to confirm: ").ok();
    let mut answer = String::new();
    match std::io::stdin().read_line(&mut answer) {
        Ok(_) if answer.trim() == name => Ok(()),
        _ => Err(Failure::new(Exit::Failed, "not confirmed; nothing was dropped")),
    }
}

/// Returns a cell that applies only to a keyspace with shards.
pub(crate) fn if_sharded(keyspace: &Keyspace, value: impl ToString) -> String {
    if keyspace.shards == 0 { "-".to_owned() } else { value.to_string() }
}

fn format_list(keyspaces: &[Keyspace]) -> String {
    let titles = [
        "number",
        "name",
        "replication",
        "replicas",
        "shards",
        "memory per node",
        "eviction",
        "default TTL",
        "acks",
        "conflicts",
        "consistency",
        "partitioner",
        "purpose",
    ];
    let optional = |setting: &Option<String>| setting.as_deref().unwrap_or("-").to_owned();
    let mut table = vec![titles.map(str::to_owned)];
    table.extend(keyspaces.iter().map(|keyspace| {
        [
            keyspace.number.to_string(),
            keyspace.name.clone(),
            keyspace.replication.clone(),
            if_sharded(keyspace, keyspace.replicas),
            if_sharded(keyspace, keyspace.shards),
            match keyspace.memory_auto {
                true => format!("auto (up to {})", ByteSize(keyspace.memory_bytes_max)),
                false => ByteSize(keyspace.memory_bytes_max).to_string(),
            },
            keyspace.eviction.clone(),
            Ttl(keyspace.default_ttl_ms).to_string(),
            optional(&keyspace.acks),
            optional(&keyspace.conflicts),
            optional(&keyspace.consistency),
            optional(&keyspace.partitioner),
            keyspace.purpose().to_owned(),
        ]
    }));
    let mut text = String::new();
    write_table(&mut text, &table);
    text
}

fn format_details(Details { keyspace, placement, ranges }: &Details<'_>) -> String {
    let mut text = format_list(std::slice::from_ref(keyspace));
    text.push_str(&match keyspace.id {
        Some(id) => format!("\nid {id}\n"),
        None => format!("\nbuilt in; configured under `keyspaces.{}`\n", keyspace.name),
    });
    if !keyspace.altered.is_empty() {
        text.push_str(&format!(
            "altered for all nodes, until `keyspace alter --reset`: {}\n",
            keyspace.altered.join(", ")
        ));
    }
    text.extend(keyspace.explain_shards());
    if keyspace.is_cache_on_disk() {
        text.push_str("a cache on disk: evicts its oldest keys when it is full\n");
    }
    if keyspace.ttl_jitter_percent != 0 {
        text.push_str(&format!("TTLs are shortened by up to {}%\n", keyspace.ttl_jitter_percent));
    }
    match keyspace.leaders.as_ref().and_then(|name| name.parse().ok()) {
        Some(Leaders::Home) => text.push_str("the leaders follow the clients\n"),
        Some(Leaders::Spread) => text.push_str("the leaders are spread\n"),
        Some(Leaders::Auto) | None => (),
    }
    if keyspace.ordered && keyspace.split_size_bytes.is_none() {
        text.push_str("keys have an ordered index\n");
    }
    if placement.is_empty() {
        return text;
    }
    let placed = placement.iter().map(|it| it.replicas.len()).max().unwrap_or(0);
    if placed < keyspace.replicas as usize {
        text.push_str(&format!(
            "only {placed} of {} replicas are placed: each needs a node of its own\n",
            keyspace.replicas
        ));
    }
    text.extend(keyspace.split_size_bytes.map(|size| match size {
        0 => "ranges split only on request\n".to_owned(),
        _ => format!("ranges split above {}\n", ByteSize(size)),
    }));
    text.push('\n');
    if !ranges.is_empty() {
        ranges::write(&mut text, ranges, placement);
        return text;
    } else if keyspace.is(Mode::MultiMaster) {
        write_multi_master_shards(&mut text, placement);
        return text;
    }
    let (leader, in_sync) =
        if keyspace.uses_consensus() { ("leader", "") } else { ("primary", "in sync") };
    let mut table = vec![["shard", leader, "replicas", in_sync].map(str::to_owned)];
    table.extend(placement.iter().enumerate().map(|(number, shard)| {
        let leader = shard.leader.clone().unwrap_or_else(|| "none".to_owned());
        [number.to_string(), leader, shard.replicas.join(", "), shard.in_sync.join(", ")]
    }));
    write_table(&mut text, &table);
    text
}

fn write_multi_master_shards(text: &mut String, placement: &[Placement]) {
    let mut table = vec![["shard", "replicas", "moving from"].map(str::to_owned)];
    table.extend(placement.iter().enumerate().map(|(number, shard)| {
        let previous = if shard.is_moving() { shard.in_sync.join(", ") } else { String::new() };
        [number.to_string(), shard.replicas.join(", "), previous]
    }));
    write_table(text, &table);
}
