//! Which database of the source goes into which keyspace.

use std::collections::{BTreeMap, BTreeSet};

use evenkeel_core::placement::catalog::{MEMORY_AUTO, Mode};
use evenkeel_engine::limits::VALUE_SIZE_MAX;
use evenkeel_node::api::keyspace_limits::MULTI_MASTER_COLLECTION_SIZE_MAX;
use evenkeel_node::api::redis_port::{DATABASE_COUNT, database_name};
use evenkeel_node::api::{KEYSPACE_CACHE, KEYSPACE_DEFAULT, KEYSPACE_NAMES};
use evenkeel_rdb::Kind;
use evenkeel_wire::backup::Keyspace;

use super::{ImportArguments, Sizes};
use crate::connection::failure;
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
    /// Databases that cannot be selected in the source. Their keyspaces must end up empty.
    pub(super) absent: BTreeSet<u64>,
    /// The keyspaces that may evict keys, each with whether it is only in memory.
    pub(super) caches: BTreeMap<String, bool>,
    /// The keyspace of database 0 of the Redis port.
    first: String,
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
        let existing = client.cluster().keyspaces().await.map_err(failure)?.unwrap_or_default();
        let default_has_ttl = client.read_default_ttl().await?;
        client.cluster().disconnect(); // The firewall may allow only one connection.
        let mut connection = arguments.target.client.connect(arguments.target.timeout()).await?;
        let listed = listing::fetch(&mut connection).await?;

        let mut wanted = arguments.databases.clone();
        let has_only_named = arguments.all_databases.is_none() && !wanted.is_empty();
        let first = match arguments.all_databases.clone().flatten() {
            Some(first) => listing::resolve(&mut connection, &first).await?.name,
            None if has_only_named => DEFAULT_NAME.to_owned(),
            None => listing::initial(&mut connection).await?.name,
        };
        if !has_only_named {
            let all = (0..DATABASE_COUNT).map(|it| (it.into(), database_name(&first, it)));
            let is_open = |(number, name): &(u64, String)| {
                let exists = *number == 0 || listed.iter().any(|it| it.name == *name);
                let is_named =
                    arguments.databases.iter().any(|it| it.0 == *number || it.1 == *name);
                exists && !is_named && in_url.is_none_or(|only| only == *number)
            };
            wanted.extend(all.filter(is_open));
        }

        let mut by_database = BTreeMap::new();
        for (number, name) in wanted {
            let keyspace = find(&existing, &name, arguments.merge)?;
            if by_database.values().any(|it| *it == keyspace) {
                return Err(usage(format!(
                    "two databases go into `{name}`, where their keys could collide"
                ))
                .hint(
                    "Choose another keyspace, or import them one after the other with --merge.",
                ));
            } else if by_database.insert(number, keyspace).is_some() {
                return Err(usage(format!("database {number} has two keyspaces")));
            }
        }

        let caches = listed.iter().filter_map(|it| {
            let is_in_memory = !it.replication.parse().is_ok_and(Mode::is_durable);
            (is_in_memory || it.is_cache_on_disk()).then(|| (it.name.clone(), is_in_memory))
        });
        let targets = Targets {
            by_database,
            is_explicit: in_url.is_some() || has_only_named,
            absent: BTreeSet::new(),
            caches: caches.collect(),
            first,
            default_has_ttl,
        };
        match in_url.filter(|number| !targets.by_database.contains_key(number)) {
            Some(number) if has_only_named => {
                Err(usage(format!("the URL names database {number}, but no --database does")))
            }
            Some(number) => Err(targets.lacks_keyspace(number)),
            None => Ok(targets),
        }
    }

    /// Fails if a database with keys would be left out, and the operator has not asked for that.
    pub(super) fn check_coverage(&self, sizes: &Sizes) -> Result<(), Failure> {
        match sizes.keys().find(|number| !self.by_database.contains_key(number)) {
            Some(&number) if !self.is_explicit => Err(self.lacks_keyspace(number)),
            _ => Ok(()),
        }
    }

    pub(super) fn lacks_keyspace(&self, number: u64) -> Failure {
        let mut hint = format!(
            "Pass --all-databases --database {number}=KEYSPACE, or only --database for each database \
             to import."
        );
        if (1..DATABASE_COUNT.into()).contains(&number) {
            let command = format!("evenkeel keyspace create-databases {}", self.first);
            hint = format!("{hint} `{command}` creates databases 1 to 15.");
        }
        let message = format!("database {number} of the source has no keyspace");
        Failure::new(Exit::Usage, message).hint(hint)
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
            Ok(Mode::PrimaryReplica) => Some((
                keyspace.memory_bytes_max as usize,
                "the collection is larger than the keyspace's memory budget",
            )),
            // The first part is larger, so it does not replace an existing value.
            _ => Some((VALUE_SIZE_MAX, "a collection in this keyspace has at most 1 MiB")),
        }
    }

    /// Returns the databases to read.
    pub(super) fn numbers(&self) -> Vec<u64> {
        self.by_database.keys().copied().filter(|number| !self.absent.contains(number)).collect()
    }

    /// Returns the names of the keyspaces.
    pub(super) fn names(&self) -> impl Iterator<Item = &str> {
        self.by_database.values().map(|it| it.as_ref().map_or(DEFAULT_NAME, |it| &it.name))
    }
}

fn find(existing: &[Keyspace], name: &str, merges: bool) -> Result<Option<Keyspace>, Failure> {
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
        Some(Mode::MultiMaster) if merges => (
            "is multi-master, so a write cannot keep an existing key",
            "Import without --merge. Lists and streams are not imported there.",
        ),
        _ => return Ok(found.cloned()),
    };
    Err(Failure::new(Exit::Usage, format!("the keyspace `{}` {problem}", name.escape_debug()))
        .hint(hint))
}
