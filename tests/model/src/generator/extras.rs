//! Draws the sequences of the extra commands: field TTLs, `SORT`, `LCS`, HyperLogLogs, geospatial
//! indexes, `DUMP` and `RESTORE`.
//!
//! **Invariant.** Each topic has its own keys, so no other command reads the bytes of a HyperLogLog
//! or writes a score that is not a position.

use super::Generator;
use super::collections::Scope;
use crate::commands::{commands_of, extra_commands_of, type_of};
use crate::value::Type;
use crate::{Command, LAST_DUMP};

/// Number of keys of a topic for the placeholder `key`. One more is its `side-key`.
pub(super) const KEY_COUNT: usize = 2;
const TOPICS: [Topic; 5] =
    [Topic::FieldTtls, Topic::Geo, Topic::HyperLogLogs, Topic::Lcs, Topic::Sort];
/// The elements for `SORT`. Their alphabetical order is the same in all locales.
const SORTED_ELEMENTS: &[&str] = &["1", "01", "2", "3", "10", "25"];
/// Positions lie within a degree of these. Some are near the equator, the prime meridian, the
/// antimeridian and the highest latitude.
const REGIONS: &[(f64, f64)] =
    &[(0.0, 0.0), (0.0, 0.0), (179.0, -40.0), (-179.0, -40.0), (20.0, 84.0)];
const PLACE_COUNT: usize = 20;

/// A group of extra commands that share keys.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Topic {
    FieldTtls,
    Geo,
    HyperLogLogs,
    Lcs,
    Sort,
}

impl Generator {
    /// Makes one sequence in three use field TTLs, `HSCAN` with `NOVALUES`, `SORT`, `LCS`,
    /// HyperLogLogs or geospatial indexes, on 15 more keys.
    pub fn enable_extras(&mut self) {
        let keys = |topic: usize| {
            let stem = &self.keys[topic % self.keys.len()][0];
            let key = |index| [stem, format!("x{topic}{index}").as_bytes()].concat();
            (0..=KEY_COUNT).map(key).collect()
        };
        self.extra_keys = (0..TOPICS.len()).map(keys).collect();
    }

    /// Like `enable_extras`, and adds `DUMP`, `RESTORE` and the patterns of `SORT`. The client must
    /// replace `LAST_DUMP`, and no command may be refused or have an unknown outcome.
    pub fn enable_all_extras(&mut self) {
        self.has_all_extras = true;
        self.enable_extras();
    }

    /// Adds `HSETEX`, `HGETEX`, `HGETDEL`, `MSETEX`, `DELIFEQ` and `SET` with `IFEQ` to the extras.
    pub fn enable_valkey_9(&mut self) {
        self.has_valkey_9 = true;
    }

    /// Returns false for the keys of HyperLogLogs and geospatial indexes, whose whole values the model
    /// does not know.
    pub(crate) fn is_readable(key: &[u8]) -> bool {
        let is_opaque = |topic: u8| {
            [Topic::Geo, Topic::HyperLogLogs].iter().any(|it| b'0' + *it as u8 == topic)
        };
        !matches!(key, [.., b'x', topic, _] if is_opaque(*topic))
    }

    pub(super) fn extra_sequence(&mut self) -> Vec<Command> {
        let topic = if self.one_in(3) { self.pick(&TOPICS[..2]) } else { self.pick(&TOPICS) };
        (self.scope, self.is_one_tag) = (Scope::Extras(topic), true);
        let key = self.key();
        let has_wrong_type = self.one_in(12);
        let mut commands = if topic == Topic::Sort { self.prepare_sort() } else { Vec::new() };
        if has_wrong_type || topic == Topic::Sort || self.one_in(8) {
            commands.push(self.on_key("DEL", &key, ""));
        }
        commands.push(match has_wrong_type {
            true => self.fill(&key, if topic == Topic::Lcs { Type::Set } else { Type::String }),
            false => self.fill_extra(&key, topic),
        });
        if topic == Topic::FieldTtls {
            // Most drawn commands should find fields with a TTL.
            commands.push(self.words("HSET key A 1 B 2 C 3 D 4"));
            for key in self.extra_keys[topic as usize].clone().iter().take(KEY_COUNT) {
                commands.push(self.on_key("HPEXPIREAT", key, "unix-ms NX FIELDS 3 A B C"));
            }
        }
        commands.extend(if self.one_in(4) { self.transaction() } else { self.key_commands(4) });
        commands.extend(self.dump_and_restore());
        let checks: &[&str] = match topic {
            Topic::FieldTtls => &["HPEXPIRETIME key FIELDS 5 A B C D E", "HGETALL key"],
            Topic::Geo => &["ZRANGE key 0 -1 WITHSCORES", "ZCOUNT side-key 0 size"],
            Topic::HyperLogLogs => &["PFCOUNT key"],
            Topic::Lcs => &["GET key"],
            Topic::Sort => &[
                "LRANGE key 0 -1",
                "SORT sort-arguments STORE side-key",
                "LRANGE side-key 0 -1",
                "DEL side-key",
            ],
        };
        commands.extend(checks.iter().chain(&["PEXPIRETIME key"]).map(|it| self.words(it)));
        if has_wrong_type {
            commands.push([&[b"DEL".to_vec()], &self.extra_keys[topic as usize][..]].concat());
        }
        commands
    }

    /// Sometimes returns commands that copy a key of the current scope through its payload.
    pub(super) fn dump_and_restore(&mut self) -> Vec<Command> {
        if !self.has_all_extras || !self.one_in(4) {
            return Vec::new();
        }
        vec![self.words("DUMP key"), self.named("restore")]
    }

    pub(super) fn fill_extra(&mut self, key: &[u8], topic: Topic) -> Command {
        let (name, element, count_max) = match topic {
            Topic::FieldTtls => ("HSET", "ttl-field field-value member field-value ", 6),
            Topic::Geo => ("GEOADD", "located-place ", PLACE_COUNT),
            Topic::HyperLogLogs => ("PFADD", "member ", 8),
            Topic::Lcs => ("SET", "letters", 1),
            Topic::Sort if self.one_in(3) => ("ZADD", "valid-score element ", 8),
            Topic::Sort => ("RPUSH", "element ", 8),
        };
        let count = 1 + self.below(count_max);
        self.on_key(name, key, &element.repeat(count))
    }

    pub(super) fn extra_command(&mut self, topic: Topic) -> Command {
        if self.has_valkey_9 && matches!(topic, Topic::FieldTtls | Topic::Lcs) && self.one_in(2) {
            return self.valkey_9_command(topic);
        }
        let candidates = match (topic, self.below(8)) {
            (_, 0) if self.one_in(2) => return self.words("COPY key key REPLACE | RENAME key key"),
            (_, 0) => {
                self.key_commands.iter().copied().filter(|it| type_of(it).is_none()).collect()
            }
            (Topic::FieldTtls, 1) => commands_of(Type::Hash),
            (Topic::FieldTtls, 2 | 3) => {
                return self.words(
                    "HSET key ttl-field value | HDEL key ttl-field | HINCRBY key ttl-field integer \
                    | HINCRBYFLOAT key ttl-field float | HSCAN key 0 NOVALUES MATCH member-pattern",
                );
            }
            (Topic::Sort, 1..=4) => return self.words("SORT sort-command"),
            _ => extra_commands_of(topic),
        };
        let info = self.pick(&candidates);
        self.command(info)
    }

    fn valkey_9_command(&mut self, topic: Topic) -> Command {
        if topic == Topic::Lcs && self.one_in(2) {
            return self.words(
                "SET key compared | SET key compared IFEQ compared | SET key compared IFEQ compared GET \
                | SET key compared PX ms IFEQ compared | SET key compared IFEQ compared XX",
            );
        }
        let name = match topic {
            Topic::Lcs => self.pick(&["msetex", "msetex", "delifeq"]),
            _ => self.pick(&["hsetex", "hsetex", "hgetex", "hgetex", "hgetdel"]),
        };
        self.named(name)
    }

    /// Writes a set, and the keys that patterns name. The strings are distinct, because `ALPHA`
    /// leaves the order of equal weights unspecified.
    fn prepare_sort(&mut self) -> Vec<Command> {
        let mut commands = vec![self.words("SADD side-key element element element")];
        if self.has_all_extras {
            let mut strings = vec![b"MSET".to_vec()];
            for (index, element) in SORTED_ELEMENTS.iter().enumerate() {
                let weight = format!("{}{index}", self.below(20)).into_bytes();
                strings.extend([self.pattern_key(&format!("s{element}")), weight]);
            }
            let element = self.pick(SORTED_ELEMENTS);
            let hash = self.pattern_key(&format!("h{element}"));
            commands.extend([strings, self.on_key("HSET", &hash, "F element")]);
        }
        commands
    }

    fn pattern_key(&self, suffix: &str) -> Vec<u8> {
        [&self.extra_keys[Topic::Sort as usize][0], suffix.as_bytes()].concat()
    }

    /// Returns a longitude and a latitude. Their last digits depend on `place`, so that no two
    /// members are equally far from a point.
    fn point(&mut self, place: usize) -> String {
        let (longitude, latitude) = self.pick(REGIONS);
        let mut offset = || self.below(1_999) as f64 / 1e3 - 0.999 + (place + 1) as f64 * 3.1e-5;
        format!("{:.6} {:.6}", longitude + offset(), latitude + offset())
    }

    pub(super) fn extra_expansion(&mut self, placeholder: &str) -> Option<String> {
        Some(match placeholder {
            "fields" => {
                let count = 1 + self.below(4);
                let stated = if self.one_in(30) { self.pick(&[0, -1, 99]) } else { count as i64 };
                format!("FIELDS {stated} {}", "ttl-field ".repeat(count))
            }
            "field-pairs" | "counted-pairs" => {
                let count = 1 + self.below(3);
                let stated = if self.one_in(30) { self.pick(&[0, -1, 99]) } else { count as i64 };
                match placeholder {
                    "field-pairs" => {
                        format!("FIELDS {stated} {}", "ttl-field value ".repeat(count))
                    }
                    _ => format!("{stated} {}", "key compared ".repeat(count)),
                }
            }
            "place" => self.below(PLACE_COUNT).to_string(),
            "point" => self.point(PLACE_COUNT),
            "located-place" => {
                let place = self.below(PLACE_COUNT);
                format!("{} {place}", self.point(place))
            }
            "element" => self.pick(SORTED_ELEMENTS).to_owned(),
            "sort-by" | "sort-get" | "no-sort" if !self.has_all_extras => String::new(),
            _ => syntax(placeholder)?.to_owned(),
        })
    }

    pub(super) fn extra_argument(&mut self, placeholder: &str) -> Option<Vec<u8>> {
        Some(match (placeholder, self.scope) {
            ("side-key", Scope::Extras(topic)) => {
                self.extra_keys[topic as usize][KEY_COUNT].clone()
            }
            ("letters", _) => (0..self.below(24)).map(|_| self.pick(b"aabc\xff")).collect(),
            ("payload", _) if self.one_in(16) => b"not a valid payload".to_vec(),
            ("payload", _) => LAST_DUMP.to_vec(),
            ("string-pattern", _) => self.pattern_key("s*"),
            ("field-pattern", _) => {
                let suffix = self.pick(&["h*->F", "h*->F", "h*->F", "h*", "s*->F"]);
                self.pattern_key(suffix)
            }
            _ => return None,
        })
    }
}

fn syntax(placeholder: &str) -> Option<&'static str> {
    Some(match placeholder {
        "ttl-field" => "A | B | C | D | E | member",
        "condition" => "| | | NX | XX | GT | LT",
        "long-seconds" => "100000 | 200000 | 300000 | 400000 | 0 | -1",
        "long-ms" => "100000000 | 200000499 | 300000500 | 400000000 | 0 | 1.5",
        "compared" => "1 | 1 | 22",
        "field-condition" => "| | | | NX | XX | FNX | FXX | FXX XX | FNX FXX",
        "field-time" => "EX long-seconds | PX long-ms | EXAT unix-seconds | PXAT unix-ms",
        "read-field-ttl" => "| PERSIST | field-time | field-time | field-time | KEEPTTL",
        "written-field-ttl" => {
            "| KEEPTTL | KEEPTTL | field-time | field-time | field-time | PERSIST"
        }
        "direction" => "| ASC | DESC",
        // The set in `side-key` has no order of its own.
        "sort-arguments" => "sort-source sort-limit sort-get sort-get",
        "sort-command" => "sort-arguments | sort-source sort-limit STORE key",
        "sort-source" => {
            "key sort-order | key sort-order | side-key sort-order | key no-sort direction"
        }
        "sort-order" => "direction | ALPHA direction | direction sort-by | sort-by direction",
        "sort-by" => "BY string-pattern | BY string-pattern ALPHA | BY field-pattern",
        "no-sort" => "BY NOSORT",
        "sort-get" => "| | GET # | GET string-pattern | GET field-pattern",
        "sort-limit" => "| LIMIT limit-offset signed-count",
        "geoadd-flags" => "| | NX | XX | CH | XX CH | CH NX | NX XX",
        "invalid-point" => "180.1 0 | 0 -85.06 | 0 NORTH",
        "length-unit" => "M | KM | KM | MI | FT",
        "size" => "0.5 | 40 | 90 | 150 | 400 | 3000 | 100000 | 400000",
        "radius" => "size length-unit",
        "origin" => "FROMMEMBER place | FROMLONLAT point",
        "shape" => "BYRADIUS radius | BYBOX size size length-unit",
        "geo-order" => "direction | direction COUNT count",
        "geo-detail" => "| WITHDIST | WITHHASH | WITHCOORD",
        "geo-reply" => "geo-order | geo-detail geo-order geo-detail | COUNT count ANY geo-detail",
        // Stored distances are inexact, so they get a key that only `ZCOUNT` reads.
        "reply-or-store" => "geo-reply | geo-order STORE key | geo-order STOREDIST side-key",
        _ => return None,
    })
}
