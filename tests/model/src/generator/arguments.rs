//! The values of the placeholders in a command's syntax. Each has usual values, which collide
//! often, and rare ones that are extreme or invalid.

use super::Generator;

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

impl Generator {
    pub(super) fn argument(&mut self, placeholder: &str) -> Vec<u8> {
        match placeholder {
            "key" => self.key(),
            "any-key" => self.any_key(),
            "min" | "max" => self.bound(),
            "pattern" => (self.options.prefix.clone() + self.pick(PATTERNS)).into_bytes(),
            "database" => self.options.database.to_string().into_bytes(),
            "seconds" | "ms" | "unix-seconds" | "unix-ms" => self.time(placeholder).into_bytes(),
            _ => {
                let (usual, rare) = constants(placeholder);
                let all = if self.one_in(8) { rare } else { usual };
                self.pick(all).into()
            }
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
        let (step, kind) = (1 + self.below(4), self.below(12));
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
        _ => panic!("unknown placeholder `{placeholder}`"),
    }
}
