//! The settings of multi-master keyspaces, and how the catalog records the move of their shards.

use alloc::format;
use core::str::FromStr;

use super::{Catalog, CatalogError, Mode, Shard, printable};

/// What a client sees of concurrent writes to one key.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default)]
pub enum Conflicts {
    /// All of them, until a later write replaces them.
    #[default]
    Siblings,
    /// The one with the latest timestamp.
    Lww,
}

/// How many replicas must answer a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default)]
pub enum Consistency {
    /// Any one.
    One,
    /// A majority.
    #[default]
    Quorum,
    /// All.
    All,
}

impl Conflicts {
    /// Returns the setting's name in commands and in the configuration.
    pub fn name(self) -> &'static str {
        match self {
            Conflicts::Siblings => "siblings",
            Conflicts::Lww => "lww",
        }
    }
}

impl Consistency {
    /// Returns the level's name in commands and in the configuration.
    pub fn name(self) -> &'static str {
        match self {
            Consistency::One => "one",
            Consistency::Quorum => "quorum",
            Consistency::All => "all",
        }
    }

    /// Returns how many of `replica_count` replicas must answer.
    pub fn needed_of(self, replica_count: usize) -> usize {
        match self {
            Consistency::One => 1,
            Consistency::Quorum => replica_count / 2 + 1,
            Consistency::All => replica_count,
        }
    }
}

impl FromStr for Conflicts {
    type Err = CatalogError;

    fn from_str(text: &str) -> Result<Conflicts, CatalogError> {
        let mut all = [Conflicts::Siblings, Conflicts::Lww].into_iter();
        all.find(|it| it.name().eq_ignore_ascii_case(text)).ok_or_else(|| {
            let text = printable(text);
            CatalogError::Invalid(format!(
                "unknown conflicts setting `{text}`: use siblings or lww"
            ))
        })
    }
}

impl FromStr for Consistency {
    type Err = CatalogError;

    fn from_str(text: &str) -> Result<Consistency, CatalogError> {
        let mut all = [Consistency::One, Consistency::Quorum, Consistency::All].into_iter();
        all.find(|it| it.name().eq_ignore_ascii_case(text)).ok_or_else(|| {
            let text = printable(text);
            CatalogError::Invalid(format!(
                "unknown consistency level `{text}`: use one, quorum or all"
            ))
        })
    }
}

impl Shard {
    /// Returns whether this is a multi-master shard whose new replicas may still lack data.
    pub fn is_moving(&self) -> bool {
        !self.previous_replicas.voters.is_empty()
    }

    pub(super) fn finish_move(&mut self) {
        self.previous_replicas.voters.clear();
        self.generation += 1;
    }
}

impl Catalog {
    /// Begins the move of each multi-master shard whose replicas differ from those in `old`. A shard
    /// that was already moving keeps its previous replicas, because only those are sure to have
    /// its data.
    pub(in crate::placement) fn begin_moves(&mut self, old: &Catalog) {
        for keyspace in self.keyspaces.iter_mut().filter(|it| it.mode == Mode::MultiMaster) {
            let old_shards = old.get(keyspace.id).map_or(&[][..], |old| &old.shards);
            let shards = keyspace.shards.iter_mut().zip(old_shards);
            for (new, old) in shards.filter(|(new, old)| new.replicas != old.replicas) {
                let previous = if old.is_moving() { &old.previous_replicas } else { &old.replicas };
                new.previous_replicas = previous.clone();
                new.generation = old.generation + 1;
            }
        }
    }
}
