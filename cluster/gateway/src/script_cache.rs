//! The scripts that this node's clients have sent, by digest.
//!
//! **Invariant.** A script of a user that may only read never evicts one of a user that may write.

use std::collections::BTreeMap;
use std::rc::Rc;

use bytes::Bytes;
use evenkeel_node::command::script::Source;

/// Maximum size of the scripts of users that may write, and of the others, in bytes.
const WRITERS_SIZE_MAX: usize = 16 * 1024 * 1024;
const READERS_SIZE_MAX: usize = 4 * 1024 * 1024;
/// What each script takes beyond its text, in bytes.
const OVERHEAD: usize = 320;

/// A script's origin and its last use. Of a user's scripts, the lowest is evicted first, so a client
/// that generates the text of each `EVAL` does not evict the loaded scripts.
type Rank = (Origin, u64);

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Origin {
    Eval,
    /// `SCRIPT LOAD`, for this node only.
    Load,
    /// It is stored for all nodes.
    Cluster,
}

/// The user that sends a script. The default stands for all clients without authentication.
#[derive(Clone, Default)]
pub(crate) struct Owner {
    pub(crate) name: String,
    /// The user may write no key.
    pub(crate) is_reader: bool,
}

#[derive(Default, evenkeel_derive::Tables)]
pub(crate) struct ScriptCache {
    writers: Pool,
    readers: Pool,
    generation: u64,
}

/// The scripts of several users, within one limit. A script belongs to the first user that sent it.
#[derive(Default, evenkeel_derive::Tables)]
struct Pool {
    places: BTreeMap<Bytes, Place>,
    /// Finding a text costs less than its digest.
    by_text: BTreeMap<Bytes, Source>,
    shares: BTreeMap<Rc<str>, Share>,
    use_count: u64,
    size: usize,
}

#[derive(evenkeel_derive::Tables)]
struct Place {
    user: Rc<str>,
    rank: Rank,
}

/// The scripts of one user. It has at least one.
#[derive(Default, evenkeel_derive::Tables)]
struct Share {
    sources: BTreeMap<Rank, Source>,
    size: usize,
}

impl ScriptCache {
    pub(crate) fn size(&self) -> usize {
        self.writers.size + self.readers.size
    }

    /// Empties the cache if it holds the scripts of another generation.
    pub(crate) fn set_generation(&mut self, generation: u64) {
        if self.generation != generation {
            *self = ScriptCache { generation, ..ScriptCache::default() };
        }
    }

    /// `digest` is in lower case.
    pub(crate) fn origin(&self, digest: &[u8]) -> Option<Origin> {
        let place = self.writers.places.get(digest).or_else(|| self.readers.places.get(digest))?;
        Some(place.rank.0)
    }

    pub(crate) fn get(&mut self, digest: &[u8]) -> Option<Source> {
        let digest = digest.to_ascii_lowercase();
        let found = self.writers.touch(&digest, Origin::Eval);
        found.or_else(|| self.readers.touch(&digest, Origin::Eval)).cloned()
    }

    /// Returns the script with this text. That does not count as a use.
    pub(crate) fn with_text(&self, text: &[u8]) -> Option<Source> {
        self.writers.by_text.get(text).or_else(|| self.readers.by_text.get(text)).cloned()
    }

    pub(crate) fn insert(&mut self, source: &Source, origin: Origin, owner: &Owner) {
        let (pool, size_max) = match owner.is_reader {
            true => (&mut self.readers, READERS_SIZE_MAX),
            false => (&mut self.writers, WRITERS_SIZE_MAX),
        };
        if pool.touch(&source.digest, origin).is_none() {
            while size_max < pool.size + size_of_script(source) {
                pool.evict();
            }
            pool.add(source, origin, &owner.name);
        }
    }
}

impl Pool {
    /// Marks a script as used, and raises its origin.
    fn touch(&mut self, digest: &[u8], origin: Origin) -> Option<&Source> {
        let place = self.places.get_mut(digest)?;
        let share = self.shares.get_mut(&place.user).expect("a script's user has a share");
        if place.rank.1 == self.use_count && origin <= place.rank.0 {
            return share.sources.get(&place.rank);
        }
        let source = share.sources.remove(&place.rank).expect("a script is in its user's share");
        self.use_count += 1;
        place.rank = (origin.max(place.rank.0), self.use_count);
        Some(share.sources.entry(place.rank).or_insert(source))
    }

    fn add(&mut self, source: &Source, origin: Origin, user: &str) {
        self.use_count += 1;
        let place = Place { user: user.into(), rank: (origin, self.use_count) };
        let share = self.shares.entry(Rc::clone(&place.user)).or_default();
        share.sources.insert(place.rank, source.clone());
        share.size += size_of_script(source);
        self.size += size_of_script(source);
        self.places.insert(source.digest.clone(), place);
        self.by_text.insert(source.text.clone(), source.clone());
    }

    /// Evicts a script that was only sent with `EVAL`, or else a loaded one. It is one of the user
    /// that has the most.
    fn evict(&mut self) {
        let priority = |share: &&mut Share| {
            let first_origin = share.sources.keys().next().map(|rank| rank.0);
            (first_origin == Some(Origin::Eval), share.size)
        };
        let share = self.shares.values_mut().max_by_key(priority).expect("a script fits the pool");
        let (_, source) = share.sources.pop_first().expect("a share has a script");
        share.size -= size_of_script(&source);
        self.size -= size_of_script(&source);
        self.by_text.remove(&source.text);
        let place = self.places.remove(&source.digest).expect("a script has a place");
        if share.sources.is_empty() {
            self.shares.remove(&place.user);
        }
    }
}

fn size_of_script(source: &Source) -> usize {
    OVERHEAD + source.text.len()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn source(digest: String) -> Source {
        Source::from_parts(Bytes::from_static(&[b' '; 100_000]), digest.into(), false)
    }

    #[test]
    fn generated_scripts_evict_neither_a_loaded_one_nor_one_in_use() {
        let mut cache = ScriptCache::default();
        for number in 0..500 {
            let origin = if number == 0 { Origin::Load } else { Origin::Eval };
            cache.insert(&source(number.to_string()), origin, &Owner::default());
            cache.get(b"1");
        }
        assert_eq!([b"0", b"1", b"2"].map(|it| cache.get(it).is_some()), [true, true, false]);
        assert!(cache.size() <= WRITERS_SIZE_MAX);
    }

    #[test]
    fn a_script_is_found_by_its_text_until_it_is_evicted() {
        let mut cache = ScriptCache::default();
        let text = |number: usize| format!("return {number}{}", " ".repeat(200_000));
        for number in 0..100 {
            let source = Source::from_parts(text(number).into(), number.to_string().into(), false);
            cache.insert(&source, Origin::Eval, &Owner::default());
        }
        let found = [0, 99, 100].map(|it| cache.with_text(text(it).as_bytes()).map(|it| it.digest));
        assert_eq!(found, [None, Some("99".into()), None]);
    }

    #[test]
    fn a_user_that_loads_too_much_evicts_only_its_own_scripts() {
        let mut cache = ScriptCache::default();
        let users = [("a", false, 50), ("b", true, 10), ("c", false, 500), ("d", true, 500)];
        for (name, is_reader, count) in users {
            let owner = Owner { name: name.to_owned(), is_reader };
            for number in 0..count {
                cache.insert(&source(format!("{name}{number}")), Origin::Load, &owner);
            }
        }
        let found = ["a0", "b0", "c0", "d0", "c499", "d499"].map(|it| cache.get(it.as_bytes()));
        assert_eq!(found.map(|it| it.is_some()), [true, true, false, false, true, true]);
        assert!(cache.size() <= WRITERS_SIZE_MAX + READERS_SIZE_MAX);
    }
}
