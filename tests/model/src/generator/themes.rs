//! Draws a few related commands on three keys, with unique values. When several clients share the keys,
//! such commands race far more often than those of `Generator::draw`.
//!
//! **Invariant.** A generator is used with one theme, so its keys keep their types, except in `Lifetimes`.

use super::Generator;
use crate::Command;
use crate::commands::is_write;
use crate::history;
use crate::value::Type;

/// The size of a field or a member with which a few dozen of them need chunks.
const ELEMENT_SIZE: usize = 200;
const ELEMENT_COUNT: usize = 48;
/// A generated TTL is at most this long, or longer than a day.
pub const SHORT_LIFETIME_MS_MAX: usize = 4_000;

/// A set of related commands.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Theme {
    /// Strings of any size are set, changed and deleted.
    Strings,
    /// Counters are read more often than they are incremented.
    Counters,
    /// Keys expire within milliseconds, and are removed and set again.
    Renewals,
    /// TTLs of up to a few seconds are set, extended and removed.
    Expiries,
    /// Keys are created and deleted, for `Generator::draw_listing`.
    Listings,
    /// Strings and a list only grow, so they show each write that is repeated, reordered or lost.
    Appends,
    /// Sorted sets with chunks are changed, copied and renamed.
    SortedSets,
    /// The fields of hashes with chunks expire during the run.
    FieldTtls,
    /// Keys change their type, and get and lose TTLs that end during the run, soon after it or never.
    Lifetimes,
}

/// The alternatives of a theme, each with its weight. `$a`, `$b` and `$c` are the keys in a drawn order,
/// and `$0` to `$2` in a fixed one. A `;` separates commands.
type Templates = &'static [(usize, &'static str)];

const STRINGS: Templates = &[
    (4, "GET $a"),
    (4, "SET $a $padded"),
    (1, "SET $a $padded NX"),
    (1, "SET $a $unique"),
    (2, "APPEND $a $mark"),
    (1, "INCR $a"),
    (1, "DEL $a"),
    (1, "GETDEL $a"),
    (1, "MGET $a $b"),
    (1, "MSET $a $unique $b $unique"),
    (1, "RENAME $a $b"),
];
const COUNTERS: Templates = &[
    (6, "GET $a"),
    (3, "GET $a; GET $a"),
    (3, "INCR $a"),
    (1, "MGET $a $b $c"),
    (1, "GET $b; GET $c; INCR $a; GET $b; GET $c"),
    (1, "GET $a; INCR $b"),
    (2, "MULTI; GET $a; SET $b $unique; EXEC; MULTI; GET $a; EXEC"),
];
const RENEWALS: Templates = &[
    (4, "SET $a $unique PX $brief"),
    (1, "PEXPIRE $a $brief"),
    (1, "DEL $0; SET $0 $unique; GET $0"),
    (1, "GETDEL $a; SET $a $unique; GET $a"),
    (1, "EXPIRE $a -1; SET $a $unique; GET $a"),
    (1, "SET $1 $unique; DEL $1"),
    (1, "SET $a $unique NX PX $short"),
    (3, "GET $a"),
];
const EXPIRIES: Templates = &[
    (2, "SET $a $unique PX $ttl"),
    (2, "SET $a $unique PX $ttl NX"),
    (1, "GETEX $a PX $ttl"),
    (1, "PERSIST $a"),
    (6, "GET $a"),
];
const LISTINGS: Templates =
    &[(2, "SET $a $unique"), (1, "MSET $a $unique $b $unique"), (2, "DEL $a"), (1, "GET $a")];
const APPENDS: Templates = &[
    (2, "APPEND $0 $mark"),
    (1, "APPEND $1 $mark"),
    (2, "RPUSH $2 $mark"),
    (1, "EXPIRE $a 10000000"),
    (2, "GET $0"),
    (1, "GET $1"),
    (2, "LRANGE $2 0 -1"),
];
const SORTED_SETS: Templates = &[
    (2, "ZADD $a $elements"),
    (4, "ZADD $a $unique $element"),
    (1, "ZREMRANGEBYRANK $a 0 9"),
    (1, "RENAME $a $b"),
    (1, "COPY $a $b REPLACE"),
    (1, "PEXPIRE $a $short"),
    (2, "ZRANGE $a 0 -1 WITHSCORES"),
    (1, "ZSCAN $a 0 COUNT 999"),
];
const FIELD_TTLS: Templates = &[
    (1, "HSET $a $elements"),
    (5, "HSET $a $same $unique; HPEXPIRE $a $short FIELDS 1 $same"),
    (1, "HPERSIST $a FIELDS 1 $element"),
    (2, "HLEN $a; HKEYS $a"),
    (1, "HGETALL $a"),
    (1, "HGET $a $element"),
];
const LIFETIMES: Templates = &[
    (3, "SET $a $padded PX $lifetime"),
    (1, "SET $a $padded"),
    (1, "DEL $a; RPUSH $a $mark $padded; PEXPIRE $a $lifetime"),
    (1, "DEL $a; SADD $a $mark $element; PEXPIRE $a $lifetime"),
    (1, "DEL $a; HSET $a $element $padded; PEXPIRE $a $lifetime"),
    (1, "DEL $a; HSET $a $elements; PEXPIRE $a $lifetime"),
    (1, "DEL $a; ZADD $a $unique $element; PEXPIRE $a $lifetime"),
    (1, "PEXPIRE $a $lifetime"),
    (1, "PERSIST $a"),
    (1, "RENAME $a $b"),
    (1, "TYPE $a; PEXPIRETIME $a"),
];

impl Theme {
    fn templates(self) -> Templates {
        match self {
            Theme::Strings => STRINGS,
            Theme::Counters => COUNTERS,
            Theme::Renewals => RENEWALS,
            Theme::Expiries => EXPIRIES,
            Theme::Listings => LISTINGS,
            Theme::Appends => APPENDS,
            Theme::SortedSets => SORTED_SETS,
            Theme::FieldTtls => FIELD_TTLS,
            Theme::Lifetimes => LIFETIMES,
        }
    }

    fn type_of(self, index: usize) -> Type {
        match (self, index) {
            (Theme::Appends, 2) => Type::List,
            (Theme::SortedSets, _) => Type::SortedSet,
            (Theme::FieldTtls, _) => Type::Hash,
            _ => Type::String,
        }
    }
}

impl Generator {
    /// Makes half of the values unique. Those of a theme may get this many bytes of padding.
    pub fn enable_unique_values(&mut self, padding_max: usize) {
        (self.unique_count, self.padding_max) = (Some(0), padding_max);
    }

    /// Gives each key its own hash slot, so that transactions span shards.
    pub fn remove_hash_tags(&mut self) {
        let keys = self.keys.iter_mut().chain(&mut self.extra_keys).flatten();
        keys.for_each(|key| key.retain(|byte| !b"{}".contains(byte)));
    }

    /// Draws one alternative of a theme. The generator must have three keys for each hash tag.
    pub fn draw_theme(&mut self, theme: Theme) -> Vec<Command> {
        let weighted = |&(weight, template)| std::iter::repeat_n(template, weight);
        let template = self.pick(&Vec::from_iter(theme.templates().iter().flat_map(weighted)));
        let tag = self.below(self.keys.len());
        let first = self.below(3);
        let step = 1 + self.below(2);
        let same = self.element();
        let mut expand = |word: &str| match word {
            "$a" => vec![self.keys[tag][first].clone()],
            "$b" => vec![self.keys[tag][(first + step) % 3].clone()],
            "$c" => vec![self.keys[tag][(first + 2 * step) % 3].clone()],
            "$0" | "$1" | "$2" => {
                vec![self.keys[tag][usize::from(word.as_bytes()[1] - b'0')].clone()]
            }
            "$same" => vec![same.clone().into_bytes()],
            "$elements" => self.elements(theme),
            _ => vec![self.theme_argument(word).into_bytes()],
        };
        template.split("; ").map(|it| it.split(' ').flat_map(&mut expand).collect()).collect()
    }

    /// Draws one of the alternatives that only read.
    pub fn draw_reads(&mut self, theme: Theme) -> Vec<Command> {
        loop {
            let commands = self.draw_theme(theme);
            if !commands.iter().any(|command| is_write(command)) {
                return commands;
            }
        }
    }

    /// Returns a command that lists all keys with the prefix.
    pub fn draw_listing(&mut self, is_ordered: bool) -> Command {
        let (scans, ranges) = history::LISTINGS.split_at(3);
        let templates = if is_ordered && self.below(10) != 0 { ranges } else { scans };
        let template = self.pick(templates);
        template.split(' ').map(|word| word.replace('$', &self.options.prefix).into()).collect()
    }

    /// Returns a `WATCH` of one of the keys of a theme.
    pub fn draw_watch(&mut self) -> Command {
        let index = self.below(3);
        vec![b"WATCH".to_vec(), self.keys[0][index].clone()]
    }

    /// Returns commands that read the keys of a theme, or else those of `draw`, with their expiry times.
    pub fn read_back(&mut self, theme: Option<Theme>) -> Vec<Command> {
        let mut commands = Vec::new();
        for (tag, keys) in self.keys.clone().iter().enumerate() {
            for (index, key) in keys.iter().enumerate() {
                let kind = match theme {
                    Some(theme) => theme.type_of(index),
                    None if index < self.options.keys_per_tag => Type::String,
                    None => self.types()[self.type_indexes[tag] % self.types().len()],
                };
                commands.extend([self.read_all(key, kind), self.on_key("PEXPIRETIME", key, "")]);
            }
        }
        commands
    }

    /// Returns a number that no increment of another has.
    pub(super) fn unique(&mut self) -> String {
        let count = self.unique_count.get_or_insert_default();
        *count += 1;
        (*count * 1_000).to_string()
    }

    fn theme_argument(&mut self, word: &str) -> String {
        match word {
            "$unique" => self.unique(),
            "$mark" => format!("<{}>", self.unique()),
            "$padded" => {
                let size = self.padding_max >> self.pick(&[0, 2, 6, 10, 20, 20]);
                self.unique() + &"_".repeat(size)
            }
            "$element" => self.element(),
            "$brief" => (1 + self.below(8)).to_string(),
            "$short" => (20 + self.below(600)).to_string(),
            "$ttl" => self.pick(&["20", "150", "700", "2500"]).to_owned(),
            "$lifetime" => match self.below(6) {
                0 => self.theme_argument("$short"),
                1..4 => (1 + self.below(SHORT_LIFETIME_MS_MAX)).to_string(),
                _ => "864000000".to_owned(),
            },
            literal => literal.to_owned(),
        }
    }

    /// A long common prefix makes long separators, and so a deep tree.
    fn element(&mut self) -> String {
        format!("{:0>ELEMENT_SIZE$}", self.below(ELEMENT_COUNT))
    }

    /// Returns all members with a score, or all fields with a value.
    fn elements(&mut self, theme: Theme) -> Vec<Vec<u8>> {
        let unique = self.unique();
        let pair = |number: usize| {
            let pair = [format!("{number:0>ELEMENT_SIZE$}"), unique.clone()];
            let [first, second] = pair.map(String::into_bytes);
            if theme == Theme::SortedSets { [second, first] } else { [first, second] }
        };
        (0..ELEMENT_COUNT).flat_map(pair).collect()
    }
}
