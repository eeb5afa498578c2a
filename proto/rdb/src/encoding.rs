//! The table of RDB value types.

use crate::Kind;
use crate::packed::Format::{self, Intset, Listpack, Ziplist, Zipmap};

pub(crate) const ARRAY_TYPE: u8 = 28;

/// Redis and Valkey assign the value types from 22 on independently.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Dialect {
    Redis,
    Valkey,
}

#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Encoding {
    String,
    /// A count and that many strings.
    Strings(Kind),
    /// A count and that many members, each followed by its score.
    SortedSet {
        has_text_scores: bool,
    },
    /// A count and that many pairs of name and value.
    Hash(FieldExpiry),
    /// One string that holds all elements.
    Packed(Kind, Format),
    /// A listpack of name, value and expiry time, optionally preceded by the earliest expiry time.
    ExpiringListpack {
        has_earliest: bool,
    },
    /// See `template`.
    CompactHash {
        has_names: bool,
        is_packed: bool,
    },
    /// A count and that many ziplists.
    Quicklist,
    /// A count and that many nodes, each tagged as a plain element (1) or a listpack (2).
    TaggedQuicklist,
    Stream {
        version: u8,
    },
    Module,
    /// A module value without tags, whose end only the module can find.
    OldModule,
    Array,
}

/// How a hash stores the expiry time of each field.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum FieldExpiry {
    Absent,
    /// A length before the field: the time, or 0 for none.
    Absolute,
    /// A length before the field: 1 plus the distance from a time before the count, or 0 for none.
    Relative,
    /// A time after the value.
    Trailing,
}

impl Encoding {
    pub(crate) fn of(code: u8, dialect: Dialect) -> Option<Self> {
        Some(match code {
            0 => Self::String,
            1 => Self::Strings(Kind::List),
            2 => Self::Strings(Kind::Set),
            3 => Self::SortedSet { has_text_scores: true },
            4 => Self::Hash(FieldExpiry::Absent),
            5 => Self::SortedSet { has_text_scores: false },
            6 => Self::OldModule,
            7 => Self::Module,
            9 => Self::Packed(Kind::Hash, Zipmap),
            10 => Self::Packed(Kind::List, Ziplist),
            11 => Self::Packed(Kind::Set, Intset),
            12 => Self::Packed(Kind::SortedSet, Ziplist),
            13 => Self::Packed(Kind::Hash, Ziplist),
            14 => Self::Quicklist,
            15 => Self::Stream { version: 1 },
            16 => Self::Packed(Kind::Hash, Listpack),
            17 => Self::Packed(Kind::SortedSet, Listpack),
            18 => Self::TaggedQuicklist,
            19 => Self::Stream { version: 2 },
            20 => Self::Packed(Kind::Set, Listpack),
            21 => Self::Stream { version: 3 },
            22 if dialect == Dialect::Valkey => Self::Hash(FieldExpiry::Trailing),
            _ if dialect == Dialect::Valkey => return None,
            22 => Self::Hash(FieldExpiry::Absolute),
            23 => Self::ExpiringListpack { has_earliest: false },
            24 => Self::Hash(FieldExpiry::Relative),
            25 => Self::ExpiringListpack { has_earliest: true },
            26 => Self::Stream { version: 4 },
            27 => Self::Stream { version: 5 },
            ARRAY_TYPE => Self::Array,
            29..=32 => Self::CompactHash { has_names: code % 2 == 1, is_packed: code <= 30 },
            _ => return None,
        })
    }

    pub(crate) fn kind(self) -> Kind {
        match self {
            Self::String => Kind::String,
            Self::Strings(kind) | Self::Packed(kind, _) => kind,
            Self::SortedSet { .. } => Kind::SortedSet,
            Self::Hash(_) | Self::ExpiringListpack { .. } | Self::CompactHash { .. } => Kind::Hash,
            Self::Quicklist | Self::TaggedQuicklist => Kind::List,
            Self::Stream { .. } => Kind::Stream,
            Self::Module | Self::OldModule | Self::Array => Kind::Other,
        }
    }
}
