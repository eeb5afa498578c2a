//! How a restore creates the keyspaces of a backup.

use evenkeel_client::ClientError;
use evenkeel_client::snapshot::{SnapshotClient, is_retryable};
use evenkeel_core::placement::catalog::{MEMORY_AUTO, Mode, NUMBER_MIN, Partitioner};
pub(crate) use evenkeel_gateway::backup::{DEFAULT_NAME, manifest};
use evenkeel_node::api::is_initial_shared;
use evenkeel_node::api::redis_port::is_database;
use evenkeel_wire::backup::Keyspace;

use crate::connection::failure;
use crate::failure::{Exit, Failure};

const REFUSING: (&str, &str) = ("WHEN-FULL", "refuse");
const AUTO_LEADERS: (&str, &str) = ("LEADERS", "auto");
const NO_JITTER: (&str, &str) = ("TTL-JITTER-PERCENT", "0");
const UNORDERED: (&str, &str) = ("ORDERED", "no");

pub(super) fn named<'a>(keyspaces: &'a [Keyspace], name: &str) -> Option<&'a Keyspace> {
    keyspaces.iter().find(|keyspace| keyspace.name == name)
}

/// Returns the cluster's keyspaces without the `replaced` ones, after checking that
/// it can take the `wanted` ones.
pub(super) async fn check_target(
    cluster: &mut SnapshotClient,
    wanted: &[Keyspace],
    replaced: &[String],
) -> Result<Vec<Keyspace>, Failure> {
    if wanted.is_empty() {
        return Ok(Vec::new());
    }
    let mut existing = list(cluster).await?;
    existing.retain(|keyspace| !replaced.contains(&keyspace.name));
    let refusal = |problem| Failure::new(Exit::Usage, format!("{problem}; nothing was written"));
    for keyspace @ Keyspace { name, number, has_keys, .. } in wanted {
        let replication = keyspace.mode();
        let owner = existing.iter().find(|other| other.number == *number);
        match (named(&existing, name), owner) {
            (Some(found), _) if *has_keys && !has_same_values(found, keyspace) => {
                return Err(refusal(format!(
                    "the keyspace `{name}` is {replication} in the backup but {} in the cluster",
                    found.mode()
                ))
                .hint(format!("Drop it with `evenkeel keyspace drop {name}`.")));
            }
            (None, Some(other @ Keyspace { name: owner, .. }))
                if !may_renumber(keyspace, other) =>
            {
                return Err(refusal(format!(
                    "the backup's keyspace `{name}` has the number {number}, which belongs to \
                     `{owner}` in the cluster"
                ))
                .hint(format!("Drop `{owner}`, or create `{name}` with another number.")));
            }
            _ => (),
        }
    }
    Ok(existing)
}

/// Returns whether the nodes have created a database that differs from the backup's, or a `shared` that cannot
/// be altered to match it. A larger budget does no harm, and the replicas depend on the size of the cluster.
pub(super) fn is_unsuitable_database(found: &Keyspace, wanted: &[Keyspace]) -> bool {
    let differs = |wanted: &Keyspace| {
        let Keyspace { number, replicas, .. } = *found;
        let memory_bytes_max = match wanted.memory_bytes_max {
            MEMORY_AUTO => MEMORY_AUTO,
            bytes => bytes.max(found.memory_bytes_max),
        };
        settings(found)
            != settings(&Keyspace { number, replicas, memory_bytes_max, ..wanted.clone() })
    };
    if is_initial_shared(found) {
        return named(wanted, &found.name).is_some_and(|wanted| {
            wanted.shards != found.shards || wanted.replication != found.replication
        });
    }
    is_database(&found.name, found.number) && named(wanted, &found.name).is_some_and(differs)
}

/// Nobody has chosen the keyspace number of a database, so it must not prevent a restore.
fn may_renumber(wanted: &Keyspace, owner: &Keyspace) -> bool {
    [wanted, owner].iter().any(|keyspace| is_database(&keyspace.name, keyspace.number))
}

/// Returns whether the keys of one keyspace can be restored into the other.
fn has_same_values(one: &Keyspace, other: &Keyspace) -> bool {
    one.mode() == other.mode()
        || [one, other].iter().all(|it| it.mode().parse().is_ok_and(Mode::uses_consensus))
}

/// Creates the `wanted` keyspaces that are not among the `existing` ones. If `may_alter`, an
/// unaltered `shared` gets the wanted settings. Returns the cluster's keyspaces afterwards.
pub(super) async fn create_missing(
    cluster: &mut SnapshotClient,
    wanted: &[Keyspace],
    existing: &[Keyspace],
    may_alter: bool,
) -> Result<Vec<Keyspace>, Failure> {
    if wanted.is_empty() {
        return Ok(Vec::new());
    }
    let is_taken =
        |among: &[Keyspace], number: u8| among.iter().any(|other| other.number == number);
    let mut free = (NUMBER_MIN..=u8::MAX)
        .filter(|number| !is_taken(existing, *number) && !is_taken(wanted, *number));
    for keyspace in wanted {
        match named(existing, &keyspace.name) {
            None => {
                let other = is_taken(existing, keyspace.number).then(|| free.next_back()).flatten();
                let keyspace =
                    &Keyspace { number: other.unwrap_or(keyspace.number), ..keyspace.clone() };
                // A retried request fails if its first attempt created the keyspace.
                if let Err(error) = define(cluster, "CREATE", keyspace).await
                    && named(&list(cluster).await?, &keyspace.name).is_none()
                {
                    let name = &keyspace.name;
                    return Err(failure(error).hint(format!(
                        "The keyspace `{name}` could not be created, so no key was written."
                    )));
                }
            }
            Some(found) if may_alter && is_initial_shared(found) => {
                let Keyspace { number, shards, replication, .. } = found.clone();
                let altered = Keyspace { number, shards, replication, ..keyspace.clone() };
                if keyspace.mode() == found.mode() && altered != *found {
                    define(cluster, "ALTER", &altered).await.map_err(failure)?;
                }
            }
            Some(_) => (),
        }
    }
    list(cluster).await
}

/// If `may_alter`, gives the built-in keyspaces the altered settings that a backup lists, unless the cluster has
/// its own. Returns one sentence for each keyspace that does not have them afterwards.
pub(super) async fn alter_built_in(
    cluster: &mut SnapshotClient,
    listed: &[Keyspace],
    may_alter: bool,
) -> Result<Vec<String>, Failure> {
    let mut sentences = Vec::new();
    for wanted in listed.iter().filter(|keyspace| keyspace.is_built_in()) {
        let name = wanted.name.as_str();
        let options = Vec::from_iter(wanted.options().flat_map(<[&str; 2]>::from));
        match named(&cluster.altered_built_in().await.map_err(failure)?, name) {
            Some(found) if found == wanted => (),
            None if may_alter => {
                let words = [&["ALTER", name], &options[..]].concat();
                cluster.keyspace_command(&words).await.map_err(|error| {
                    failure(error)
                        .hint(format!("`{name}` could not be altered, so no key was written."))
                })?;
            }
            _ => sentences.push(format!(
                "keyspace `{name}`: the cluster keeps its settings, but the backup has {}",
                options.join(" ").to_lowercase()
            )),
        }
    }
    Ok(sentences)
}

/// Returns one sentence for each setting that the cluster does not have as `wanted`.
pub(super) fn differences(wanted: &[Keyspace], existing: &[Keyspace]) -> Vec<String> {
    let mut sentences = Vec::new();
    for keyspace in wanted {
        let found = named(existing, &keyspace.name).into_iter().flat_map(settings);
        for ((option, old), (_, new)) in settings(keyspace).into_iter().zip(found) {
            let is_chosen = option != "NUMBER" || !is_database(&keyspace.name, keyspace.number);
            if is_chosen && old != new && !old.is_empty() && !new.is_empty() {
                let name = &keyspace.name;
                let option = option.to_lowercase();
                sentences.push(format!(
                    "keyspace `{name}`: {option} is {new} in the cluster but {old} in the backup"
                ));
            }
        }
    }
    sentences
}

pub(super) async fn list(cluster: &mut SnapshotClient) -> Result<Vec<Keyspace>, Failure> {
    Ok(cluster.keyspaces().await.map_err(failure)?.unwrap_or_default())
}

/// Sends `CREATE` or `ALTER`. If that is rejected, sends it without the number of replicas, which
/// may not suit the size of this cluster.
async fn define(
    cluster: &mut SnapshotClient,
    verb: &str,
    keyspace: &Keyspace,
) -> Result<(), ClientError> {
    let mut settings = Vec::from(settings(keyspace));
    // Some modes refuse these options, even with their defaults.
    let defaults =
        [("PARTITIONER", Partitioner::Slots.name()), NO_JITTER, UNORDERED, REFUSING, AUTO_LEADERS];
    settings.retain(|(name, value)| !defaults.contains(&(name, value)));
    let words = |omitted: &str| {
        let given = settings.iter().filter(|(name, value)| *name != omitted && !value.is_empty());
        let pairs = given.flat_map(|(name, value)| [*name, value.as_str()]);
        [verb, keyspace.name.as_str()].into_iter().chain(pairs).collect::<Vec<_>>()
    };
    match cluster.keyspace_command(&words("")).await {
        Err(error) if !is_retryable(&error) => cluster.keyspace_command(&words("REPLICAS")).await,
        result => result,
    }
    .map(|_| ())
}

/// Returns the options of `EVENKEEL KEYSPACE CREATE`. A value is empty if the mode lacks the option.
fn settings(keyspace: &Keyspace) -> [(&'static str, String); 16] {
    let option = |(name, default): (&'static str, &str)| {
        let given = keyspace.options().find(|(other, _)| *other == name);
        (name, given.map_or(default, |(_, value)| value).to_owned())
    };
    let if_sharded = |value: String| if keyspace.shards == 0 { String::new() } else { value };
    let shard_count =
        keyspace.split_size().map_or(if_sharded(keyspace.shards.to_string()), |_| String::new());
    [
        ("REPLICATION", keyspace.mode().to_owned()),
        ("PARTITIONER", if_sharded(keyspace.partitioner().to_owned())),
        ("NUMBER", keyspace.number.to_string()),
        ("REPLICAS", if_sharded(keyspace.replicas.to_string())),
        option(("SHARDS", &shard_count)),
        ("SPLIT-SIZE", keyspace.split_size().unwrap_or_default().to_owned()),
        ("MEMORY-MAX", keyspace.memory_bytes_max.to_string()),
        ("EVICTION", keyspace.policy().to_owned()),
        option(NO_JITTER),
        option(UNORDERED),
        option(REFUSING),
        option(AUTO_LEADERS),
        ("DEFAULT-TTL-MS", keyspace.default_ttl_ms.to_string()),
        ("ACKS", keyspace.acks.clone()),
        ("CONFLICTS", keyspace.conflicts.clone()),
        ("CONSISTENCY", keyspace.consistency.clone()),
    ]
}
