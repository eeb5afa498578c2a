//! The policies by which a keyspace's shards are assigned to nodes.

use alloc::format;
use core::str::FromStr;

use super::{CatalogError, printable};

/// How a keyspace's shards are assigned to nodes. Except with `Range`, a key's hash slot decides its shard.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default)]
pub enum Partitioner {
    /// To the nodes with the fewest replicas.
    #[default]
    Slots,
    /// By consistent hashing with weighted virtual nodes and bounded loads.
    Ring,
    /// Like `Slots`, but each shard is a range of keys.
    Range,
}

impl Partitioner {
    /// Returns the name in commands and in the configuration.
    pub fn name(self) -> &'static str {
        match self {
            Partitioner::Slots => "slots",
            Partitioner::Ring => "ring",
            Partitioner::Range => "range",
        }
    }
}

impl FromStr for Partitioner {
    type Err = CatalogError;

    fn from_str(text: &str) -> Result<Partitioner, CatalogError> {
        let mut all = [Partitioner::Slots, Partitioner::Ring, Partitioner::Range].into_iter();
        all.find(|it| it.name().eq_ignore_ascii_case(text)).ok_or_else(|| {
            let text = printable(text);
            CatalogError::Invalid(format!("unknown partitioner `{text}`: use slots, ring or range"))
        })
    }
}
