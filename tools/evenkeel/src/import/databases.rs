//! Which database of the source goes into which keyspace.

use std::collections::BTreeMap;

use evenkeel_core::placement::catalog::{MEMORY_AUTO, Mode, VERSION_BULK_WORK};
use evenkeel_engine::limits::VALUE_SIZE_MAX;
use evenkeel_node::api::keyspace_limits::MULTI_MASTER_COLLECTION_SIZE_MAX;
use evenkeel_node::api::redis_port::{DATABASE_COUNT, database_name};
use evenkeel_node::api::{KEYSPACE_CACHE, KEYSPACE_DEFAULT, KEYSPACE_NAMES};
use evenkeel_rdb::Kind;
use evenkeel_wire::backup::Keyspace;

use super::ImportArguments;
use crate::connection::failure;
use crate::connection::replies::string;
use crate::failure::{Exit, Failure};
use crate::listing;
use crate::snapshot::keyspaces::DEFAULT_NAME;
use crate::snapshot::writer::RestoreClient;

#[derive(Clone)]
pub(super) struct Targets {
    /// `None` is `default`.
    pub(super) by_database: BTreeMap<u64, Option<Keyspace>>,
    /// The user has named the databases, so the others are left out on purpose.
    pub(super) is_explicit: bool,
    /// The cluster version does not allow large collections in memory.
    is_old: bool,
    /// Whether `default` has a default TTL.
    pub(super) default_has_ttl: bool,
}

pub(super) fn parse(text: &str) -> Result<(u64, String), &'static str> {
    let pair = text
        .split_once('=')
        .and_then(|(number, name)| Some((number.trim().parse().ok()?, name.trim().to_owned())));
    pair.ok_or("expected a database and a keyspace, such as 0=default")
}

impl Targets {
    pub(super) async fn choose(
        arguments: &ImportArguments,
        in_url: Option<u64>,
        client: &mut RestoreClient,
    ) -> Result<Targets, Failure> {
        let usage = |message: String| Failure::new(Exit::Usage, message);
        let mut wanted = arguments.databases.clone();
        let is_explicit =
            in_url.is_some() || arguments.all_databases.is_none() && !wanted.is_empty();
        if let Some(first) = &arguments.all_databases {
            let first = first_database(arguments, first.as_deref()).await?;
            let all =
                (0..DATABASE_COUNT).map(|number| (number.into(), database_name(&first, number)));
            let is_open = |(number, name): &(u64, String)| {
                in_url.is_none_or(|only| only == *number)
                    && arguments
                        .databases
                        .iter()
                        .all(|given| given.0 != *number && given.1 != *name)
            };
            wanted.extend(all.filter(is_open));
        }
        if wanted.is_empty() && arguments.all_databases.is_none() {
            wanted.push((in_url.unwrap_or(0), DEFAULT_NAME.to_owned()));
        } else if let Some(number) = in_url.filter(|number| wanted.iter().all(|it| it.0 != *number))
        {
            return Err(usage(format!("the URL names database {number}, but no --database does")));
        }
        let existing = client.cluster().keyspaces().await.map_err(failure)?.unwrap_or_default();
        let mut by_database = BTreeMap::new();
        for (number, name) in wanted {
            let keyspace = find(&existing, &name, arguments.replace || arguments.follow.is_some())?;
            if by_database.values().any(|it| *it == keyspace) {
                return Err(usage(format!(
                    "two databases go into `{name}`, where their keys could collide"
                ))
                .hint("Choose another keyspace, or import them one after the other."));
            } else if by_database.insert(number, keyspace).is_some() {
                return Err(usage(format!("database {number} has two keyspaces")));
            }
        }
        let mut is_old = false;
        if by_database
            .values()
            .flatten()
            .any(|it| matches!(it.mode().parse(), Ok(Mode::PrimaryReplica)))
        {
            let mut connection =
                arguments.target.client.connect(arguments.target.timeout()).await?;
            is_old = listing::cluster_version(&mut connection)
                .await?
                .is_some_and(|version| version < VERSION_BULK_WORK.into());
        }
        let default_has_ttl = client.read_default_ttl().await?;
        Ok(Targets { by_database, is_explicit, is_old, default_has_ttl })
    }

    /// Returns a size at which a keyspace is sure to refuse a collection, and the reason.
    pub(super) fn collection_limit(
        &self,
        keyspace: &Keyspace,
        kind: Kind,
    ) -> Option<(usize, &'static str)> {
        match keyspace.mode().parse() {
            Ok(Mode::MultiMaster) if matches!(kind, Kind::List | Kind::Stream) => {
                Some((0, "a multi-master keyspace holds no lists or streams"))
            }
            Ok(Mode::MultiMaster) => Some((
                MULTI_MASTER_COLLECTION_SIZE_MAX,
                "a collection in a multi-master keyspace has at most 2 MiB",
            )),
            Ok(Mode::Paxos | Mode::Raft) if !keyspace.replication.contains("+range") => None,
            Ok(Mode::PrimaryReplica) if keyspace.memory_bytes_max == MEMORY_AUTO => None,
            Ok(Mode::PrimaryReplica) if !self.is_old => Some((
                keyspace.memory_bytes_max as usize,
                "the collection is larger than the keyspace's memory budget",
            )),
            // The first part is larger, so it does not replace an existing value.
            _ => Some((VALUE_SIZE_MAX, "a collection in this keyspace has at most 1 MiB")),
        }
    }

    pub(super) fn numbers(&self) -> Vec<u64> {
        self.by_database.keys().copied().collect()
    }
}

/// Returns the keyspace of database 0, after checking that the others exist. Without `first`, it
/// is the one in which this user's connections start.
async fn first_database(
    arguments: &ImportArguments,
    first: Option<&str>,
) -> Result<String, Failure> {
    let mut connection = arguments.target.client.connect(arguments.target.timeout()).await?;
    let keyspaces = listing::fetch(&mut connection).await?;
    let client = string(&connection.call(&[b"CLIENT", b"INFO"]).await?);
    let initial = client.split(' ').find_map(|field| field.strip_prefix("db="));
    let first = &listing::find(&keyspaces, first.or(initial).unwrap_or(DEFAULT_NAME))?.name;
    if (1..DATABASE_COUNT)
        .any(|number| listing::find(&keyspaces, &database_name(first, number)).is_err())
    {
        let message = format!("some of the databases `{first}-1` to `{first}-15` do not exist");
        let hint = format!("Create them with `evenkeel keyspace create-databases {first}`.");
        return Err(Failure::new(Exit::Usage, message).hint(hint));
    }
    Ok(first.clone())
}

fn find(existing: &[Keyspace], name: &str, replaces: bool) -> Result<Option<Keyspace>, Failure> {
    let is_built_in =
        |number: u8| name == KEYSPACE_NAMES[usize::from(number)] || name.parse() == Ok(number);
    let found = existing.iter().find(|it| it.name == name || name.parse() == Ok(it.number));
    let mode = found
        .and_then(|it| it.mode().parse().ok())
        .or(is_built_in(KEYSPACE_CACHE).then_some(Mode::Local));
    let (problem, hint) = match mode {
        None if !is_built_in(KEYSPACE_DEFAULT) => {
            ("does not exist", "Create it with `evenkeel keyspace create`.")
        }
        Some(Mode::Local) => (
            "is separate on each node",
            "For a cache, use `shared` or another primary-replica keyspace.",
        ),
        Some(Mode::MultiMaster) if !replaces => (
            "is multi-master, so a write cannot keep an existing key",
            "Pass --replace. Lists and streams are not imported there.",
        ),
        _ => return Ok(found.cloned()),
    };
    Err(Failure::new(Exit::Usage, format!("the keyspace `{}` {problem}", name.escape_debug()))
        .hint(hint))
}
