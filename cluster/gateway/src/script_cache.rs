//! The scripts that this node's clients have sent, by digest.

use std::collections::BTreeMap;

use bytes::Bytes;
use evenkeel_node::command::script::Source;

/// Maximum size of the cache, and what each script takes beyond its text, in bytes.
const SIZE_MAX: usize = 16 * 1024 * 1024;
const OVERHEAD: usize = 320;

/// A script's origin and its last use. The lowest is evicted first, so a client that generates the
/// text of each `EVAL` does not evict the loaded scripts.
type Rank = (Origin, u64);

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Origin {
    Eval,
    /// `SCRIPT LOAD`, for this node only.
    Load,
    /// It is stored for all nodes.
    Cluster,
}

#[derive(Default)]
pub(crate) struct ScriptCache {
    ranks: BTreeMap<Bytes, Rank>,
    sources: BTreeMap<Rank, Source>,
    use_count: u64,
    size: usize,
    generation: u64,
}

impl ScriptCache {
    pub(crate) fn size(&self) -> usize {
        self.size
    }

    /// Empties the cache if it holds the scripts of another generation.
    pub(crate) fn set_generation(&mut self, generation: u64) {
        if self.generation != generation {
            *self = ScriptCache { generation, ..ScriptCache::default() };
        }
    }

    /// `digest` is in lower case.
    pub(crate) fn origin(&self, digest: &[u8]) -> Option<Origin> {
        Some(self.ranks.get(digest)?.0)
    }

    pub(crate) fn get(&mut self, digest: &[u8]) -> Option<Source> {
        let source = self.sources[self.ranks.get(&digest.to_ascii_lowercase()[..])?].clone();
        self.insert(&source, Origin::Eval);
        Some(source)
    }

    pub(crate) fn insert(&mut self, source: &Source, origin: Origin) {
        let earlier = self.ranks.get(&source.digest).copied();
        if earlier.and_then(|rank| self.sources.remove(&rank)).is_none() {
            self.size += OVERHEAD + source.text.len();
        }
        while SIZE_MAX < self.size
            && let Some((_, evicted)) = self.sources.pop_first()
        {
            self.ranks.remove(&evicted.digest);
            self.size -= OVERHEAD + evicted.text.len();
        }
        self.use_count += 1;
        let rank = (earlier.map_or(origin, |rank| origin.max(rank.0)), self.use_count);
        self.ranks.insert(source.digest.clone(), rank);
        self.sources.insert(rank, source.clone());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn generated_scripts_evict_neither_a_loaded_one_nor_one_in_use() {
        let (mut cache, text) = (ScriptCache::default(), Bytes::from(vec![b' '; 100_000]));
        for number in 0..500 {
            cache.insert(
                &Source::from_parts(text.clone(), number.to_string().into(), false),
                if number == 0 { Origin::Load } else { Origin::Eval },
            );
            cache.get(b"1");
        }
        assert_eq!([b"0", b"1", b"2"].map(|it| cache.get(it).is_some()), [true, true, false]);
        assert!(cache.size() <= SIZE_MAX);
    }
}
