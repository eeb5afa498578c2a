//! Replies, and the sets of replies that the model allows.

use std::collections::BTreeSet;
use std::fmt;
use std::ops::RangeInclusive;

use crate::text;

/// A reply, with the types of RESP2.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Reply {
    /// A simple string.
    Simple(String),
    /// An error, starting with its code.
    Error(String),
    /// An integer.
    Integer(i64),
    /// A bulk string.
    Bulk(Vec<u8>),
    /// The null bulk string or the null array.
    Null,
    /// An array.
    Array(Vec<Reply>),
}

/// The replies that a command may get.
#[derive(Debug, Clone)]
pub(crate) enum Expected {
    Exactly(Reply),
    /// An error with this code. The rest of the text is not part of the protocol.
    Error(&'static str),
    Between(RangeInclusive<i64>),
    OneOf(Vec<Expected>),
    Array(Vec<Expected>),
    /// An array of these bulk strings, in any order. They are sorted here.
    Unordered(Vec<Vec<u8>>),
    /// A flat array of some of these groups, in any order. They are distinct and of equal length.
    Sample {
        groups: Vec<Vec<Expected>>,
        counts: RangeInclusive<usize>,
        may_repeat: bool,
    },
    /// A bulk string with exactly this value, in any notation.
    Float(f64),
    /// A bulk string with a number within 10^-12 of this one.
    Near(f64),
    AnyBulk,
}

impl Expected {
    pub(crate) const NULL: Expected = Expected::Exactly(Reply::Null);

    pub(crate) fn simple(text: &str) -> Expected {
        Expected::Exactly(Reply::Simple(text.to_owned()))
    }

    pub(crate) fn ok() -> Expected {
        Expected::simple("OK")
    }

    pub(crate) fn integer(number: impl Into<i64>) -> Expected {
        Expected::Exactly(Reply::Integer(number.into()))
    }

    pub(crate) fn count(count: usize) -> Expected {
        Expected::integer(count as i64)
    }

    pub(crate) fn bulk(bytes: impl Into<Vec<u8>>) -> Expected {
        Expected::Exactly(Reply::Bulk(bytes.into()))
    }

    pub(crate) fn bulk_or_null(bytes: Option<Vec<u8>>) -> Expected {
        bytes.map_or(Expected::NULL, Expected::bulk)
    }

    pub(crate) fn bulks(all: impl IntoIterator<Item = Vec<u8>>) -> Expected {
        Expected::Array(all.into_iter().map(Expected::bulk).collect())
    }

    pub(crate) fn unordered(all: impl IntoIterator<Item = Vec<u8>>) -> Expected {
        let mut all = Vec::from_iter(all);
        all.sort_unstable();
        Expected::Unordered(all)
    }

    pub(crate) fn allows(&self, reply: &Reply) -> bool {
        match (self, reply) {
            (Expected::Exactly(expected), _) => expected == reply,
            (Expected::Error(code), Reply::Error(text)) => text.split(' ').next() == Some(code),
            (Expected::Between(range), Reply::Integer(number)) => range.contains(number),
            (Expected::OneOf(all), _) => all.iter().any(|one| one.allows(reply)),
            (Expected::Array(all), Reply::Array(replies)) => allows_each(all, replies),
            (Expected::Unordered(all), Reply::Array(replies)) => {
                let mut found: Vec<&[u8]> = replies.iter().filter_map(Reply::as_bulk).collect();
                found.sort_unstable();
                found.len() == replies.len() && found == *all
            }
            (Expected::Sample { groups, counts, may_repeat }, Reply::Array(replies)) => {
                let mut chunks = replies.chunks(groups.first().map_or(1, Vec::len));
                let mut seen = BTreeSet::new();
                counts.contains(&chunks.len())
                    && chunks.all(|chunk| {
                        let found = groups.iter().position(|group| allows_each(group, chunk));
                        found.is_some_and(|at| seen.insert(at) || *may_repeat)
                    })
            }
            (Expected::Float(number), Reply::Bulk(text)) => {
                str::from_utf8(text).is_ok_and(|text| text.parse() == Ok(*number))
            }
            (Expected::Near(number), Reply::Bulk(text)) => {
                let found = String::from_utf8_lossy(text).parse::<f64>();
                found.is_ok_and(|found| (found - number).abs() <= 1e-12)
            }
            (Expected::AnyBulk, Reply::Bulk(_)) => true,
            _ => false,
        }
    }

    /// Descends into nested arrays as far as their lengths agree. Returns the indexes of the first element that is
    /// not allowed, and what is expected and returned there.
    pub(crate) fn first_difference<'a>(
        &'a self,
        mut reply: &'a Reply,
    ) -> (Vec<usize>, &'a Expected, &'a Reply) {
        let mut path = Vec::new();
        let mut expected = self;
        while let (Expected::Array(all), Reply::Array(replies)) = (expected, reply)
            && all.len() == replies.len()
            && let Some(index) = all.iter().zip(replies).position(|(one, reply)| !one.allows(reply))
        {
            path.push(index);
            (expected, reply) = (&all[index], &replies[index]);
        }
        (path, expected, reply)
    }
}

impl Reply {
    pub(crate) fn as_bulk(&self) -> Option<&[u8]> {
        if let Reply::Bulk(bytes) = self { Some(bytes) } else { None }
    }

    /// Returns the elements of an array, and nothing for other types.
    pub(crate) fn elements(&self) -> &[Reply] {
        if let Reply::Array(replies) = self { replies } else { &[] }
    }
}

impl fmt::Display for Reply {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Reply::Simple(text) => write!(formatter, "{text}"),
            Reply::Error(text) => write!(formatter, "(error) {text}"),
            Reply::Integer(number) => write!(formatter, "{number}"),
            Reply::Bulk(bytes) => write!(formatter, "'{}'", text::print_word(bytes)),
            Reply::Null => write!(formatter, "null"),
            Reply::Array(replies) => write!(formatter, "[{}]", joined(replies, ", ")),
        }
    }
}

impl fmt::Display for Expected {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Expected::Exactly(reply) => write!(formatter, "{reply}"),
            Expected::Error(code) => write!(formatter, "(error) {code}"),
            Expected::Between(range) if range.start() == range.end() => {
                write!(formatter, "{}", range.start())
            }
            Expected::Between(range) => write!(formatter, "{} to {}", range.start(), range.end()),
            Expected::OneOf(all) => write!(formatter, "{}", joined(all, " or ")),
            Expected::Array(all) => write!(formatter, "[{}]", joined(all, ", ")),
            Expected::Sample { groups, counts, may_repeat } => {
                let groups: Vec<_> = groups.iter().map(|group| joined(group, " ")).collect();
                let count = Expected::Between(*counts.start() as i64..=*counts.end() as i64);
                let repeats = if *may_repeat { "with" } else { "without" };
                write!(formatter, "{count} of [{}] {repeats} repetition", groups.join(", "))
            }
            Expected::Float(number) | Expected::Near(number) => write!(formatter, "'{number}'"),
            Expected::AnyBulk => write!(formatter, "any bulk string"),
            Expected::Unordered(all) => {
                let all: Vec<Reply> = all.iter().cloned().map(Reply::Bulk).collect();
                write!(formatter, "[{}] in any order", joined(&all, ", "))
            }
        }
    }
}

fn allows_each(all: &[Expected], replies: &[Reply]) -> bool {
    all.len() == replies.len() && all.iter().zip(replies).all(|(one, reply)| one.allows(reply))
}

fn joined(all: &[impl ToString], separator: &str) -> String {
    all.iter().map(ToString::to_string).collect::<Vec<_>>().join(separator)
}
