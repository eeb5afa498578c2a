//! The types of values.

use std::collections::{BTreeMap, BTreeSet};

use self::stream::Stream;
use crate::state::Entry;

pub(crate) mod stream;

pub(crate) type Hash = BTreeMap<Vec<u8>, Entry<Vec<u8>>>;
pub(crate) type List = Vec<Vec<u8>>;
pub(crate) type Set = BTreeSet<Vec<u8>>;
pub(crate) type SortedSet = BTreeMap<Vec<u8>, Score>;

/// The value of a key. A stored collection is never empty, unless it is a stream.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Value {
    String(Vec<u8>),
    Hash(Hash),
    List(List),
    Set(Set),
    SortedSet(SortedSet),
    Stream(Stream),
    HyperLogLog(HyperLogLog),
}

/// The elements that were added to a HyperLogLog. The bytes of its string are not modelled.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct HyperLogLog(pub(crate) Set);

/// The type of a value.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Type {
    String,
    Hash,
    List,
    Set,
    SortedSet,
    Stream,
}

/// The bits of a score. Their order serves to keep states in a set, and is not the numeric one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Score(u64);

/// The contents of one variant of `Value`.
pub(crate) trait Contents: Into<Value> + Default + PartialEq {
    fn of(value: Value) -> Option<Self>;
}

macro_rules! contents {
    ($($variant:ident($contents:ty)),*) => {$(
        impl From<$contents> for Value {
            fn from(contents: $contents) -> Value {
                Value::$variant(contents)
            }
        }

        impl Contents for $contents {
            fn of(value: Value) -> Option<Self> {
                if let Value::$variant(contents) = value { Some(contents) } else { None }
            }
        }
    )*};
}

contents!(String(Vec<u8>), Hash(Hash), List(List), Set(Set), SortedSet(SortedSet), Stream(Stream));
contents!(HyperLogLog(HyperLogLog));

impl Value {
    pub(crate) fn kind(&self) -> Type {
        match self {
            Value::String(_) | Value::HyperLogLog(_) => Type::String,
            Value::Hash(_) => Type::Hash,
            Value::List(_) => Type::List,
            Value::Set(_) => Type::Set,
            Value::SortedSet(_) => Type::SortedSet,
            Value::Stream(_) => Type::Stream,
        }
    }
}

impl Type {
    /// Returns the reply of `TYPE`.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Type::String => "string",
            Type::Hash => "hash",
            Type::List => "list",
            Type::Set => "set",
            Type::SortedSet => "zset",
            Type::Stream => "stream",
        }
    }
}

impl Score {
    pub(crate) fn new(number: f64) -> Score {
        Score((number + 0.0).to_bits()) // Adding zero turns -0 into 0.
    }

    pub(crate) fn get(self) -> f64 {
        f64::from_bits(self.0)
    }
}
