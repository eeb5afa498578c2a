//! What the nodes share so that their `listen.redis` ports act as one Redis server: the keyspaces of
//! its databases, and its state.

use alloc::borrow::{Cow, ToOwned};
use alloc::format;
use alloc::string::String;

use super::plan::EVICTION_DEFAULT;
use super::{Catalog, KeyspaceEntry, WhenFull};

/// The cluster version that adds `RedisState`.
pub(super) const VERSION_REDIS_PORT: u32 = 4;
/// The number of databases, including database 0.
pub const DATABASE_COUNT: u8 = 16;
/// Databases get the highest free keyspace numbers, and other keyspaces the lowest.
pub const DATABASE_KEYSPACE_MIN: u8 = 128;

/// What a client has changed through one node's port, and expects on all.
#[derive(Clone, PartialEq, Eq, Hash, prost::Message)]
pub struct RedisState {
    /// The letters of `notify-keyspace-events`, once they have been set.
    #[prost(string, optional, tag = "1")]
    pub notifications: Option<String>,
    /// The number of `SCRIPT FLUSH` commands so far.
    #[prost(uint64, tag = "2")]
    pub script_generation: u64,
}

impl Catalog {
    pub fn redis_state(&self) -> &RedisState {
        &self.redis_state
    }
}

impl KeyspaceEntry {
    /// Returns the settings that apply now, given the keyspaces of the catalog and the setting of
    /// `default`. Only eviction ends with that of database 0: a store never begins to evict because
    /// another keyspace does.
    pub fn in_effect(&self, all: &[KeyspaceEntry], default: WhenFull) -> Cow<'_, KeyspaceEntry> {
        let Some((first, _)) = split_name(&self.name).filter(|_| self.inherits_eviction) else {
            return Cow::Borrowed(self);
        };
        let of_first = match all.iter().find(|entry| entry.name == first) {
            Some(entry) => entry.in_effect(all, default).when_full,
            None if first == "default" => default,
            None => WhenFull::Refuse,
        };
        if of_first == WhenFull::Evict {
            return Cow::Borrowed(self);
        }

        let mut store = KeyspaceEntry { when_full: WhenFull::Refuse, ..self.clone() };
        if store.when_full.check_policy(store.mode, &store.eviction).is_err() {
            store.eviction = EVICTION_DEFAULT.to_owned();
        }
        Cow::Owned(store)
    }
}

/// Returns the name of a database's keyspace. `first` is the keyspace of database 0.
pub fn database_name(first: &str, database: u8) -> String {
    if database == 0 { first.to_owned() } else { format!("{first}-{database}") }
}

/// The inverse of `database_name`.
pub fn database_number(first: &str, keyspace: &str) -> Option<u8> {
    match split_name(keyspace) {
        _ if keyspace == first => Some(0),
        Some((prefix, database)) if prefix == first => Some(database),
        _ => None,
    }
}

/// Returns whether a keyspace has the name and the number that nodes give to databases 1 to 15.
pub fn is_database(keyspace: &str, number: u8) -> bool {
    DATABASE_KEYSPACE_MIN <= number && split_name(keyspace).is_some()
}

/// Splits the name of one of databases 1 to 15 into that of database 0 and its number.
pub fn split_name(keyspace: &str) -> Option<(&str, u8)> {
    let (first, digits) =
        keyspace.rsplit_once('-').filter(|(_, digits)| !digits.starts_with('0'))?;
    Some((first, digits.parse().ok().filter(|database| *database < DATABASE_COUNT)?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_database_has_exactly_one_name() {
        for database in 0..DATABASE_COUNT {
            assert_eq!(database_number("a-1", &database_name("a-1", database)), Some(database));
        }
        for other in ["a-0", "a-01", "a-16", "a-", "ab-1", "a-1-1", "a1"] {
            assert_eq!(database_number("a", other), None, "{other}");
        }
    }
}
