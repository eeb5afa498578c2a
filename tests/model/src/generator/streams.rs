//! Draws the sequences and the arguments that are specific to streams.
//!
//! **Invariant.** Most ids are between `1-0` and `3-4`, so commands find entries without knowing the
//! state. No minimum idle time is near the idle time of an entry.

use super::{Generator, REPEAT_MAX};
use crate::Command;
use crate::value::Type;

const ID_MAX: &str = "18446744073709551615-18446744073709551615";
const RARE_IDS: &[&str] =
    &["0", "2", "02-01", "9-9", "1-", "1-1-1", "1-*", "", "-", "$", "18446744073709551616"];

impl Generator {
    /// Makes streams one of the types of `enable_collections`. Only Paxos and Raft keyspaces have
    /// them.
    pub fn enable_streams(&mut self) {
        self.has_streams = true;
        self.enable_collections();
    }

    /// Returns commands that give an absent key entries, and the group `g` with pending entries.
    pub(super) fn create_stream(&mut self, key: &[u8]) -> Vec<Command> {
        let mut commands = Vec::new();
        for ms in 1..=3 {
            for _ in 0..1 + self.below(5) {
                commands.push(self.on_key("XADD", key, &format!("{ms}-* member field-value")));
            }
        }
        commands.extend(self.deliver(key));
        commands
    }

    /// Returns the commands that precede the drawn ones. They restore what those often remove.
    pub(super) fn prepare_stream(&mut self, key: &[u8]) -> Vec<Command> {
        let mut commands = match self.below(40) {
            0 | 1 => self.trim_approximately(key),
            2..=15 => self.recreate(key, Type::Stream),
            _ => [vec![self.fill(key, Type::Stream)], self.deliver(key)].concat(),
        };
        commands.extend(self.key_commands(4));
        commands.extend([self.named("xreadgroup"), self.named("xinfo|groups")]);
        commands
    }

    fn deliver(&mut self, key: &[u8]) -> Vec<Command> {
        let mut read = self.words("XREADGROUP GROUP main-group consumer COUNT count STREAMS");
        read.extend([key.to_vec(), b">".to_vec()]);
        vec![self.on_key("XGROUP CREATE", key, "main-group 0"), read]
    }

    /// `XADD` does not report how many entries it trims, so it gets `~` only on a new stream of small
    /// entries, which Redis trims as Evenkeel does.
    fn trim_approximately(&mut self, key: &[u8]) -> Vec<Command> {
        let mut commands = vec![self.on_key("DEL", key, "")];
        for number in 0..self.pick(&[3, 99, 104, 204]) {
            commands.push(self.on_key("XADD", key, &format!("{}-* F V", 1 + number / 101)));
        }
        for _ in 0..3 {
            let (name, rest) = self.pick(&[("XADD", "3-* F V"), ("XTRIM", "")]);
            commands.push(self.on_key(name, key, &format!("approximate-trim {rest}")));
            commands.push(self.on_key("XLEN", key, ""));
        }
        commands
    }

    /// Like `expansion`, for the placeholders of streams.
    pub(super) fn stream_expansion(&mut self, placeholder: &str) -> Option<String> {
        let syntax = match placeholder {
            "id" if self.one_in(24) => "rare-id",
            "id" => return Some(format!("{}-{}", 1 + self.below(3), self.below(5))),
            "ids" => return Some("id ".repeat(1 + self.below(REPEAT_MAX))),
            "xread-streams" => return Some(self.keys_and_ids("xread-id ")),
            "xreadgroup-streams" => return Some(self.keys_and_ids("xreadgroup-id ")),
            "xadd-options" => "| | NOMKSTREAM | exact-trim | exact-trim NOMKSTREAM",
            "exact-trim" if self.one_in(12) => "MAXLEN 1 MINID 1 | MAXLEN 1 LIMIT 0 | LIMIT 5",
            "exact-trim" => "MAXLEN length | MAXLEN = length | MINID id | MINID = id",
            "approximate-trim" => {
                "MAXLEN ~ length | MINID ~ id | MAXLEN ~ length LIMIT trim-limit \
                | LIMIT trim-limit MINID ~ last-id"
            }
            "pending-range" => {
                "| start-id end-id count | start-id end-id count consumer \
                | IDLE min-idle start-id end-id count | IDLE min-idle - + count consumer"
            }
            "xread-option" if self.one_in(40) => "NOACK | GROUP group consumer",
            "xread-option" => "| | COUNT count | COUNT count | BLOCK timeout-ms",
            "xreadgroup-options" if self.one_in(8) => "GROUP group consumer NOACK xread-option",
            "xreadgroup-options" if self.one_in(40) => "COUNT count NOACK",
            "xreadgroup-options" => "xread-option GROUP group consumer xread-option",
            _ => return None,
        };
        Some(syntax.to_owned())
    }

    fn keys_and_ids(&mut self, id: &str) -> String {
        let count = self.pick(&[1, 1, 1, 2, 2, 3]);
        "key ".repeat(count) + &id.repeat(count)
    }
}

/// Returns the usual and the rare values of a placeholder.
pub(super) fn constants(placeholder: &str) -> (&'static [&'static str], &'static [&'static str]) {
    match placeholder {
        "main-group" => (&["g"], &["g"]),
        "group" => (&["g"], &["G", "g\0"]),
        "any-group" => (&["g", "G", "G", "g\0", "g\0"], &[""]),
        "consumer" => (&["a", "a", "ab", "b"], &["", "A", "a\0"]),
        "rare-id" => (RARE_IDS, &[ID_MAX, "+", "(1"]),
        "new-id" => (
            &["3-*", "3-*", "3-*", "3-*", "3-*", "3-4", "3-9", "2-*", "*"],
            &["0-0", "0-*", "4", "3-18446744073709551615", ID_MAX, "*-1", "+"],
        ),
        "last-id" => (&["3-2", "3-4", "3-9", "3-30"], &["0", "2", "4", ID_MAX, "$"]),
        "group-id" => (&["0", "0", "$", "1-0", "1-2", "2", "3-1"], &["9", "-", "+", ">", "(1"]),
        "start-id" => (&["-", "-", "0", "1-1", "(1-1", "2", "(2"], &["+", "3-2", "(-", "(", "$"]),
        "end-id" => (&["+", "+", "2", "(2", "3-1", "(3-0"], &["-", ID_MAX, "(0-0", "(+", "1-*"]),
        "xread-id" => (&["0", "1-1", "2", "3-2", "$", "+"], &[ID_MAX, "9", ">", "-", "(1"]),
        "xreadgroup-id" => (&[">", ">", ">", "0", "1-1"], &["2", "9", "$", "+", "-"]),
        "length" => (&["0", "2", "5", "8", "12"], &["1", "100", "-1", "many"]),
        "trim-limit" => (&["0", "3", "99", "100", "150"], &["1000", "-1", "many"]),
        "entry-count" => (&["0", "1", "3", "12", "40"], &["-1", "-1", "-2", "many"]),
        "min-idle" => (&["0", "0", "500000000"], &["0", "-1", "long"]),
        "idle" => (&["1000000000"], &["0", "-5", "9000000000000", "long"]),
        "delivery-time" => (&["1000"], &["-5", "9000000000000", "now"]),
        // A timeout of 0 would block forever.
        "timeout-ms" => (&["10"], &["2", "-1", "0.5"]),
        _ => panic!("unknown placeholder `{placeholder}`"),
    }
}
