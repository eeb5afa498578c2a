//! The values of the placeholders in a command's syntax. Each has usual values, which collide
//! often, and rare ones that are extreme or invalid.

use super::{Generator, REPEAT_MAX, streams};

const MAX: &str = "9223372036854775807";
const MIN: &str = "-9223372036854775808";

/// The start of the year 2100 in Unix seconds. Absolute times do not depend on the clock, so that a
/// recorded sequence keeps its meaning.
const FUTURE_SECONDS: usize = 4_102_444_800;
/// The unit of long TTLs in seconds. It exceeds the duration of a run plus any clock skew.
const LONG_TTL_SECONDS: usize = 100_000;

/// No value has an `e` or an `x`. `APPEND` could otherwise build exponents and hexadecimal floats,
/// whose range depends on the server's C library.
const VALUES: &[&str] = &["", "a", "bc", "a b\r\n\0", "0", "1", "-7", "42", "1.5", "-0.25"];
/// Numbers that are not canonical or not in range, and the values on both sides of the limit of the
/// `embstr` encoding.
const RARE_VALUES: &[&str] = &[
    MAX,
    MIN,
    "9223372036854775808",
    "007",
    "+3",
    "-0",
    " 1",
    "0.1",
    "aaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaa",
    "aaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaa",
];
const INVALID_TIMES: &[&str] = &["0", "-1", "1.5", "", MAX];
/// Patterns for the part of a key after the prefix.
const PATTERNS: &[&str] =
    &["*", "*1", "*}?", "*}[01]*", "*}[^0]*", "{[1-4]*", "\\{*\\}2?", "*[0-4]}*", "none"];

/// The members that commands name most often.
const MEMBERS: &[&str] = &["", "a", "a\0", "ab", "b", "1", "01", "-7"];
/// Number of other members. With them, a hash or a set still fits in one page of a scan.
const NUMBERED_MEMBER_COUNT: usize = 72;
/// The sizes of large elements in bytes. A few of them exceed a tree node of the server.
const LARGE_SIZES: [usize; 6] = [300, 350, 500, 700, 1_000, 1_498];
/// Maximum number of keys in `keys` and `counted-keys`.
const KEY_COUNT_MAX: usize = 3;
const SCORES: &[&str] = &["0", "1", "1", "2", "3", "-1", "1.5", "-2.25", "10", "1e2"];
/// The arguments of `ZRANGE`.
const RANGES: &str = "key first-rank last-rank | key first-rank last-rank REV \
    | key score-min score-max BYSCORE | key score-max score-min REV BYSCORE \
    | lex-key lex-min lex-max BYLEX | lex-key lex-max lex-min BYLEX REV";

impl Generator {
    /// Draws the words of one alternative of `syntax`. Placeholders start with a lower-case letter.
    pub(super) fn words(&mut self, syntax: &str) -> Vec<Vec<u8>> {
        let alternatives: Vec<&str> = syntax.split('|').collect();
        let syntax = if alternatives.len() == 1 { syntax } else { self.pick(&alternatives) };
        let mut words = Vec::new();
        for name in syntax.split_whitespace() {
            match self.expansion(name) {
                Some(syntax) => words.extend(self.words(&syntax)),
                None if name.starts_with(char::is_lowercase) => words.push(self.argument(name)),
                None => words.push(self.keyword(name)),
            }
        }
        words
    }

    /// Returns the syntax of a placeholder that stands for several words.
    fn expansion(&mut self, placeholder: &str) -> Option<String> {
        Some(match placeholder {
            "keys" => "key ".repeat(1 + self.below(KEY_COUNT_MAX)),
            "counted-keys" => {
                let count = 1 + self.below(KEY_COUNT_MAX);
                self.counted_key_count = count;
                let stated = if self.one_in(30) { self.pick(&[0, -1, 99]) } else { count as i64 };
                format!("{stated} {}", "key ".repeat(count))
            }
            "weights" => "weight ".repeat(self.counted_key_count),
            "members" => "member ".repeat(1 + self.below(REPEAT_MAX)),
            "field-values" => "member field-value ".repeat(1 + self.below(REPEAT_MAX)),
            "scored-members" => "score member ".repeat(1 + self.below(REPEAT_MAX)),
            "zadd-flags" => "zadd-flag ".repeat(self.below(3)),
            "pop-option" => "| COUNT pop-count".to_owned(),
            "any-range" => RANGES.to_owned(),
            _ => {
                return self
                    .stream_expansion(placeholder)
                    .or_else(|| self.extra_expansion(placeholder));
            }
        })
    }

    pub(super) fn argument(&mut self, placeholder: &str) -> Vec<u8> {
        match placeholder {
            "key" => self.key(),
            "any-key" => self.any_key(),
            // One key takes all lexicographic ranges, so that the others keep distinct scores.
            "lex-key" => self.keys[self.tag][self.options.keys_per_tag].clone(),
            "value" if self.unique_count.is_some() && self.one_in(2) => self.unique().into_bytes(),
            "member" => self.member(),
            "field-value" if self.one_in(12) => vec![self.pick(b"vw"); self.pick(&LARGE_SIZES)],
            "field-value" => self.argument("value"),
            "rank" | "first-rank" | "last-rank" if self.one_in(3) => {
                (self.below(60) as i64 - 30).to_string().into_bytes()
            }
            "lex-min" | "lex-max" if self.one_in(3) => {
                [vec![self.pick(b"[(")], self.member()].concat()
            }
            "type" if self.has_streams && self.one_in(6) => b"stream".to_vec(),
            "type" if self.has_collections() => {
                self.pick(&["string", "STRING", "hash", "list", "set", "zset", "ZSET"]).into()
            }
            "min" | "max" => self.bound(),
            "pattern" => (self.options.prefix.clone() + self.pick(PATTERNS)).into_bytes(),
            "database" => self.options.database.to_string().into_bytes(),
            "seconds" | "ms" | "unix-seconds" | "unix-ms" => self.time(placeholder).into_bytes(),
            _ => self.extra_argument(placeholder).unwrap_or_else(|| {
                let (usual, rare) = constants(placeholder);
                let all = if self.one_in(8) { rare } else { usual };
                self.pick(all).into()
            }),
        }
    }

    /// Returns a field, a member or an element of a list.
    fn member(&mut self) -> Vec<u8> {
        if self.one_in(3) {
            return self.pick(MEMBERS).into();
        }
        let number = self.below(NUMBERED_MEMBER_COUNT);
        let padding = || "m".repeat(LARGE_SIZES[number / 8 % LARGE_SIZES.len()]);
        // Some large members differ at their start, and some only after a long prefix.
        match number % 16 {
            0 => format!("{number}{}", padding()).into_bytes(),
            8 => format!("{}{number}", padding()).into_bytes(),
            1 => vec![0xff, number as u8],
            2..=5 => number.to_string().into_bytes(),
            _ => format!("m{number}").into_bytes(),
        }
    }

    /// Returns a bound of `KEYRANGE`. It stays within the prefix, so that the reply is not cut short
    /// by the large values of other clients.
    fn bound(&mut self) -> Vec<u8> {
        let prefix = self.options.prefix.clone().into_bytes();
        let key = match self.below(12) {
            0 if prefix.is_empty() => return self.pick(&["-", "+"]).into(),
            1 => return self.any_key(),
            2 | 3 => prefix,
            4 | 5 => [&prefix, &b"~"[..]].concat(),
            _ => self.any_key(),
        };
        [self.pick(&[b"[", b"("]), &key[..]].concat()
    }

    fn time(&mut self, placeholder: &str) -> String {
        let step = 1 + self.below(4);
        let kind = self.below(12);
        // Milliseconds on both sides of the rounding to seconds.
        let fraction = self.pick(&[0, 0, 499, 500]);
        let number = match (placeholder, kind) {
            ("unix-ms", 0) => return self.pick(&INVALID_TIMES[..4]).to_owned(),
            (_, 0) => return self.pick(INVALID_TIMES).to_owned(),
            // These expire during the run.
            ("ms", 1..=3) => 1 + self.below(40),
            ("seconds", 1) => 1,
            // These have passed.
            ("unix-seconds" | "unix-ms", 1) => step,
            ("seconds", _) => step * LONG_TTL_SECONDS,
            ("ms", _) => step * LONG_TTL_SECONDS * 1000 + fraction,
            ("unix-seconds", _) => FUTURE_SECONDS + step * LONG_TTL_SECONDS,
            _ => (FUTURE_SECONDS + step * LONG_TTL_SECONDS) * 1000 + fraction,
        };
        number.to_string()
    }
}

/// Returns the usual and the rare values of a placeholder.
fn constants(placeholder: &str) -> (&'static [&'static str], &'static [&'static str]) {
    match placeholder {
        "value" => (VALUES, RARE_VALUES),
        "integer" => (&["0", "1", "-1", "5", "-30"], &[MAX, MIN, "1.0", "+1", "01", ""]),
        "float" => (&["0", "1", "0.25", "-1.5", "2.50", "1e2"], &["0.1", "inf", "nan", "1 ", ""]),
        "index" => (&["0", "0", "1", "2", "5", "-1", "-2", "-5"], &["50", "-50", "one"]),
        "count" => (&["1", "2", "5", "100"], &["0", "-1", "10001", "many"]),
        "samples" => (&["0", "5"], &["-1", "many"]),
        "bit" => (&["0", "1"], &["2", "-1", ""]),
        "offset" => (&["0", "1", "6", "7", "8", "13", "70", "#1"], &["300", "-1", "4294967296"]),
        "unit" => (&["BIT", "bit", "BYTE"], &["WORD"]),
        "operator" => (&["AND", "OR", "xor", "NOT"], &["NAND"]),
        "field" => (&["u1", "u4", "i5", "u8", "i16", "u63", "i64"], &["u64", "i0", "8"]),
        "amount" => (&["0", "1", "-1", "15", "-17", "300"], &["4611686018427387904", "1.0"]),
        "overflow" => (&["WRAP", "SAT", "sat", "FAIL"], &["NONE"]),
        "cursor" => (&["0"], &["0", "start"]),
        "type" => (&["string", "STRING"], &["hash", "list"]),
        "member-pattern" => (&["*", "m*", "*1", "?", "[a-b]*", "m[^1]?"], &["none", "a"]),
        // Valkey, unlike Redis, accepts the largest integer as an index of `LSET`.
        "rank" => (&["0", "1", "2", "-1", "-2"], &["200", "-200", "one"]),
        "first-rank" => (&["0", "0", "1", "3", "-5", "-200"], &["200", "-1", MIN, "one"]),
        "last-rank" => (&["-1", "-1", "-2", "-4", "9", "200"], &["0", "-200", MAX, "1.0"]),
        "pop-count" => (&["0", "1", "2", "2", "3", "9"], &["200", "25", "-1", "many"]),
        "signed-count" => (&["0", "1", "2", "5", "-1", "-2", "-5"], &["200", "-40", "many"]),
        // Redis and Valkey disagree on negative offsets.
        "limit-offset" => (&["0", "0", "1", "2", "7"], &["200", "one"]),
        "list-end" => (&["LEFT", "RIGHT"], &["left", "right", "MIN"]),
        "score-end" => (&["MIN", "MAX"], &["min", "max", "LEFT"]),
        "side" => (&["BEFORE", "AFTER"], &["before", "after", "AT"]),
        // A timeout of 0 would block forever.
        "timeout" => (&["0.01"], &["0.002", "1e-2", "-1", "soon"]),
        "valid-score" => (SCORES, &["inf", "-inf", "0.1", "-0", "1e20", "1700000000001"]),
        "score" => (SCORES, &["+inf", "-inf", "0.1", "-0", "2.50", "nan", "1 ", ""]),
        "score-min" => (&["-inf", "-1", "0", "(0", "1", "(1", "2"], &["(-inf", "inf", "-0", "[1"]),
        "score-max" => (&["+inf", "0", "1", "1.5", "(2", "(10"], &["(inf", "-inf", "0.1", "nan"]),
        "lex-min" => (&["-", "-", "[a", "(a", "[m2"], &["+", "(", "a"]),
        "lex-max" => (&["+", "+", "[b", "(b", "(m5"], &["-", "[", "", "+a"]),
        "zadd-flag" => (&["NX", "XX", "GT", "LT", "CH", "ch"], &["INCR", "xx"]),
        "weight" => (&["1", "2", "-1", "0.5", "0"], &["3", "inf", "heavy"]),
        "aggregate" => (&["SUM", "MIN", "MAX", "max"], &["sum", "AVG"]),
        _ => streams::constants(placeholder),
    }
}
