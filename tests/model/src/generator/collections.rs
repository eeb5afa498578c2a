//! Draws the sequences on hashes, lists, sets, sorted sets and streams.
//!
//! **Invariant.** Each hash tag has collection keys after its string keys, all of one type. A
//! sequence that mixes types deletes the keys that it writes, so later commands find the right type.

use std::collections::BTreeSet;

use super::{Generator, Topic};
use crate::Command;
use crate::commands::{commands_of, is_write, keys_of, type_of};
use crate::value::Type;

/// Maximum number of collection keys for each hash tag.
const KEY_COUNT_MAX: usize = 3;
/// One sequence in this many changes the type of its hash tag.
const SEQUENCES_PER_TYPE: usize = 20;
/// Maximum number of elements that one command adds to fill a collection.
const FILL_COUNT_MAX: usize = 48;
/// The order in which a hash tag takes the types. Sorted sets have twice as many commands.
const TYPES: [Type; 5] = [Type::Hash, Type::SortedSet, Type::List, Type::Set, Type::SortedSet];
const TYPES_WITH_STREAMS: [Type; 7] = [
    Type::Hash,
    Type::SortedSet,
    Type::Stream,
    Type::List,
    Type::Set,
    Type::SortedSet,
    Type::Stream,
];

/// The keys and the commands of the current sequence.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Scope {
    Strings,
    Collections(Type),
    Mixed,
    Extras(Topic),
}

impl Generator {
    /// Makes two sequences in five use hashes, lists, sets and sorted sets. Each hash tag gets as
    /// many keys for them as it has for strings, but at most three.
    pub fn enable_collections(&mut self) {
        let first = self.below(self.types().len());
        let count = self.options.keys_per_tag;
        self.type_indexes = (first..first + self.keys.len()).collect();
        for keys in &mut self.keys {
            keys.truncate(count);
            keys.extend_from_within(..count.min(KEY_COUNT_MAX));
            keys[count..].iter_mut().for_each(|key| key.push(b'c'));
        }
    }

    pub(super) fn has_collections(&self) -> bool {
        !self.type_indexes.is_empty()
    }

    pub(super) fn types(&self) -> &'static [Type] {
        if self.has_streams { &TYPES_WITH_STREAMS } else { &TYPES }
    }

    pub(super) fn collection_sequence(&mut self) -> Vec<Command> {
        let changes_type = self.one_in(SEQUENCES_PER_TYPE);
        self.type_indexes[self.tag] += usize::from(changes_type);
        let kind = self.types()[self.type_indexes[self.tag] % self.types().len()];
        (self.scope, self.is_one_tag) = (Scope::Collections(kind), true);
        if changes_type {
            let keys = self.keys[self.tag][self.options.keys_per_tag..].to_vec();
            return keys.iter().flat_map(|key| self.recreate(key, kind)).collect();
        }
        let key = self.key();
        let mut commands = match self.below(20) {
            0 | 1 => return self.mixed_sequence(&key, kind),
            // This also restores the type of a key whose deletion has failed.
            2 => self.recreate(&key, kind),
            3 => vec![self.fill(&key, kind), self.on_key("PEXPIRE", &key, "ms")],
            _ if kind == Type::Stream => self.prepare_stream(&key),
            4..=9 => vec![self.fill(&key, kind)],
            _ => Vec::new(),
        };
        commands.extend(if self.one_in(4) { self.transaction() } else { self.key_commands(3) });
        commands.extend(self.dump_and_restore());
        for key in written_keys(&commands) {
            if self.one_in(2) {
                commands.extend([self.read_all(&key, kind), self.on_key("PEXPIRETIME", &key, "")]);
            }
        }
        commands
    }

    /// Gives `key` any collection type, and draws commands without regard to the types of keys.
    fn mixed_sequence(&mut self, key: &[u8], mut kind: Type) -> Vec<Command> {
        let mut commands;
        if kind == Type::SortedSet && self.one_in(2) {
            commands = self.recreate(key, Type::Set);
            let store = self.pick(&["zdiffstore", "zinterstore", "zunionstore"]);
            let names = ["zdiff", "zinter", "zintercard", "zunion", store];
            commands.extend(names.map(|name| self.named(name)));
        } else {
            kind = self.pick(self.types());
            (commands, self.scope) = (self.recreate(key, kind), Scope::Mixed);
            commands.extend(if self.one_in(4) { self.transaction() } else { self.key_commands(4) });
            let name = self.pick(&["get", "mget", "set", "rename", "copy"]);
            commands.push(self.named(name));
        }
        for key in written_keys(&commands) {
            commands.push(self.read_all(&key, kind));
            commands.extend(["TYPE", "PEXPIRETIME", "DEL"].map(|it| self.on_key(it, &key, "")));
        }
        commands
    }

    /// Draws a command for the scope of the sequence.
    pub(super) fn scoped_command(&mut self) -> Command {
        let scope = self.scope;
        let mut candidates = self.key_commands.clone();
        match scope {
            Scope::Collections(_) if self.one_in(8) => {
                candidates.retain(|it| type_of(it).is_none())
            }
            Scope::Collections(kind) => candidates = commands_of(kind),
            Scope::Mixed if self.one_in(2) => candidates = commands_of(self.pick(self.types())),
            Scope::Mixed | Scope::Strings => (),
            Scope::Extras(topic) => return self.extra_command(topic),
        }
        let info = self.pick(&candidates);
        self.command(info)
    }

    /// Returns the command that must precede a lexicographic range, which needs equal scores.
    pub(super) fn equalize_scores(&mut self, command: &Command) -> Option<Command> {
        let mut words = command.iter().map(|word| word.to_ascii_uppercase());
        words.any(|word| word.ends_with(b"BYLEX") || word == b"ZLEXCOUNT").then(|| {
            let key = self.argument("lex-key");
            self.on_key("ZUNIONSTORE", &key, "1 lex-key WEIGHTS 0")
        })
    }

    pub(super) fn recreate(&mut self, key: &[u8], kind: Type) -> Vec<Command> {
        let writes =
            if kind == Type::Stream { self.create_stream(key) } else { vec![self.fill(key, kind)] };
        [vec![self.on_key("DEL", key, "")], writes].concat()
    }

    /// Returns a command that creates a key of this type or adds to it.
    pub(super) fn fill(&mut self, key: &[u8], kind: Type) -> Command {
        let (name, element) = match kind {
            Type::String => return self.on_key("SET", key, "value"),
            Type::Stream => return self.on_key("XADD", key, "3-* field-values"),
            Type::Hash => ("HSET", "member field-value "),
            Type::List => (self.pick(&["LPUSH", "RPUSH"]), "member "),
            Type::Set => ("SADD", "member "),
            Type::SortedSet => ("ZADD", "valid-score member "),
        };
        let count = 1 + self.below(FILL_COUNT_MAX);
        self.on_key(name, key, &element.repeat(count))
    }

    pub(super) fn read_all(&mut self, key: &[u8], kind: Type) -> Command {
        match kind {
            Type::String => self.on_key("GET", key, ""),
            Type::Hash => self.on_key("HGETALL", key, ""),
            Type::List => self.on_key("LRANGE", key, "0 -1"),
            Type::Set => self.on_key("SMEMBERS", key, ""),
            Type::SortedSet => self.on_key("ZRANGE", key, "0 -1 WITHSCORES"),
            Type::Stream => self.on_key("XINFO STREAM", key, "FULL COUNT 0"),
        }
    }

    pub(super) fn on_key(&mut self, name: &str, key: &[u8], syntax: &str) -> Command {
        name.split(' ').map(Vec::from).chain([key.to_vec()]).chain(self.words(syntax)).collect()
    }
}

fn written_keys(commands: &[Command]) -> BTreeSet<Vec<u8>> {
    let writes = commands.iter().filter(|command| is_write(command));
    writes.flat_map(|command| keys_of(command)).map(<[u8]>::to_vec).collect()
}
