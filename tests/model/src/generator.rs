//! Draws sequences of commands from the command table, on a small set of keys.
//!
//! **Invariant.** Every sequence is valid after any other: it leaves no transaction open and no key
//! watched. The keys of a transaction or of an atomic multi-key command share a hash tag.

use evenkeel_wire::table::{CommandInfo, FLAG_WRITE, Group};

use self::collections::Scope;
pub(crate) use self::extras::Topic;
pub use self::themes::{SHORT_LIFETIME_MS_MAX, Theme};
use crate::Command;
use crate::commands::{data_commands, is_extra, is_keyspace_command, model_of, type_of};
use crate::value::Type;

mod arguments;
mod collections;
mod extras;
mod streams;
#[cfg(test)]
mod tests;
mod themes;

/// Maximum number of data commands in a pipeline or a transaction.
const LENGTH_MAX: usize = 4;
/// Maximum number of repetitions of a variadic argument.
const REPEAT_MAX: usize = 6;
/// Number of keys in a command of `draw_bulk`.
const BULK_KEY_COUNT: usize = 40;

/// The keys that a generator uses.
#[derive(Debug, Clone)]
pub struct GeneratorOptions {
    /// The start of every key. It must have no braces and no glob characters.
    pub prefix: String,
    /// Number of hash tags.
    pub tag_count: usize,
    /// Number of keys for each hash tag.
    pub keys_per_tag: usize,
    /// Bytes added to every key.
    pub key_padding: usize,
    /// The number of the selected keyspace, for `COPY ... DB`.
    pub database: u8,
}

/// A seeded source of commands.
#[derive(Debug)]
pub struct Generator {
    options: GeneratorOptions,
    random: crate::Random,
    /// The current keys of each hash tag.
    keys: Vec<Vec<Vec<u8>>>,
    /// The hash tag of the current sequence, as an index into `keys`.
    tag: usize,
    /// Whether `any-key` is limited to that tag.
    is_one_tag: bool,
    scope: Scope,
    /// Selects the collection type of each hash tag. Empty unless collections are enabled.
    type_indexes: Vec<usize>,
    has_streams: bool,
    /// The current keys of each `Topic`. Empty unless extras are enabled.
    extra_keys: Vec<Vec<Vec<u8>>>,
    has_all_extras: bool,
    has_valkey_9: bool,
    /// Transactions may have commands that cover the keyspace.
    has_one_shard: bool,
    /// The number of keys in the last `counted-keys`.
    counted_key_count: usize,
    /// The number of unique values so far. `None` unless they are enabled.
    unique_count: Option<u64>,
    /// The largest padding of such a value, in bytes.
    padding_max: usize,
    key_commands: Vec<&'static CommandInfo>,
    keyspace_commands: Vec<&'static CommandInfo>,
}

impl Generator {
    /// Creates a generator whose keys hold only strings. See `enable_collections`.
    pub fn new(seed: u64, options: GeneratorOptions) -> Generator {
        let commands =
            data_commands().filter(|info| info.group != Group::Transactions && !is_extra(info));
        let commands = commands.filter(|info| matches!(type_of(info), None | Some(Type::String)));
        let (keyspace_commands, key_commands) = commands.partition(|it| is_keyspace_command(it));
        let mut generator = Generator {
            options: options.clone(),
            random: crate::Random(seed),
            keys: Vec::new(),
            tag: 0,
            is_one_tag: false,
            scope: Scope::Strings,
            type_indexes: Vec::new(),
            has_streams: false,
            extra_keys: Vec::new(),
            has_all_extras: false,
            has_valkey_9: false,
            has_one_shard: false,
            counted_key_count: 0,
            unique_count: None,
            padding_max: 0,
            key_commands,
            keyspace_commands,
        };
        for number in 0..options.tag_count {
            // The tags, and so their shards, vary with the seed.
            let tag = generator.below(100) * options.tag_count + number;
            let key = |index: usize| {
                let start = format!("{}{{{tag}}}{index}", options.prefix);
                let end: &[u8] = if index % 3 == 2 { b"\xff" } else { b"" };
                [start.as_bytes(), &vec![b'_'; options.key_padding], end].concat()
            };
            generator.keys.push((0..options.keys_per_tag).map(key).collect());
        }
        generator
    }

    /// Draws a sequence of commands. A command that covers the keyspace is a sequence of its own.
    pub fn draw(&mut self) -> Vec<Command> {
        (self.tag, self.is_one_tag) = (self.below(self.keys.len()), false);
        self.scope = Scope::Strings;
        if !self.extra_keys.is_empty() && self.one_in(3) {
            return self.extra_sequence();
        }
        if self.has_collections() && self.below(5) < 2 {
            return self.collection_sequence();
        }
        let mut commands = match self.below(20) {
            0 => return self.keyspace_command().into_iter().collect(),
            1..=5 => self.transaction(),
            // Deleting commands outnumber those that create a key.
            6..=8 => vec![self.named("set"), self.named("set")],
            _ => self.key_commands(1),
        };
        // Read back a key, because the replies of writes do not show most of their effects.
        if self.one_in(2) {
            let key = self.key();
            commands.extend(["GET", "PEXPIRETIME"].map(|name| vec![name.into(), key.clone()]));
        }
        commands
    }

    /// Lets transactions have `DBSIZE`, `KEYS` and `FLUSHDB` among their commands.
    pub fn assume_one_shard(&mut self) {
        self.has_one_shard = true;
    }

    /// Draws one command that writes, deletes or reads many keys of one hash tag.
    pub fn draw_bulk(&mut self) -> Command {
        let name = self.pick(&["MSET", "MSET", "MSET", "MSET", "DEL", "MGET", "MGET"]);
        let tag = self.below(self.keys.len());
        let first = self.below(self.options.keys_per_tag);
        let mut command = vec![name.into()];
        for index in first..first + BULK_KEY_COUNT {
            command.push(self.keys[tag][index % self.options.keys_per_tag].clone());
            if name == "MSET" {
                command.push(self.below(1_000_000).to_string().into_bytes());
            }
        }
        command
    }

    fn keyspace_command(&mut self) -> Option<Command> {
        let info = self.pick(&self.keyspace_commands.clone());
        // Frequent flushes would leave most keys absent.
        (!info.has(FLAG_WRITE) || self.one_in(4)).then(|| self.command(info))
    }

    fn key_commands(&mut self, count_min: usize) -> Vec<Command> {
        let mut commands = Vec::new();
        for _ in 0..count_min + self.below(LENGTH_MAX + 1 - count_min) {
            let command = self.scoped_command();
            commands.extend(self.equalize_scores(&command));
            commands.push(command);
        }
        commands
    }

    fn transaction(&mut self) -> Vec<Command> {
        self.is_one_tag = true;
        let mut commands = Vec::new();
        if !self.one_in(4) {
            let key = self.key();
            commands = self.watch_and_change(&key);
            match self.below(10) {
                0 => commands.push(self.named("unwatch")),
                1 => commands.extend([self.named("multi"), self.named("discard")]),
                2 => commands.push(self.named("watch")),
                _ => (),
            }
        }
        commands.push(self.named("multi"));
        commands.extend(self.key_commands(0));
        while self.has_one_shard && self.one_in(3) {
            let name = self.pick(&["dbsize", "dbsize", "keys", "keys", "flushdb"]);
            commands.push(self.named(name));
            commands.extend(self.key_commands(0));
        }
        if self.one_in(16) {
            let name = self.pick(&["multi", "watch", "unwatch"]);
            commands.push(self.named(name));
        }
        let name = if self.one_in(10) { "discard" } else { "exec" };
        commands.push(self.named(name));
        if self.one_in(16) {
            let name = self.pick(&["discard", "exec"]);
            commands.push(self.named(name));
        }
        commands
    }

    /// Returns a `WATCH` of `key` and the commands around it. Some change the key and restore it.
    fn watch_and_change(&mut self, key: &[u8]) -> Vec<Command> {
        let on_key = |name: &str| vec![name.into(), key.to_vec()];
        let watch = on_key("WATCH");
        let delete = on_key("DEL");
        let set = match self.scope {
            Scope::Collections(kind) => self.fill(key, kind),
            Scope::Extras(topic) => self.fill_extra(key, topic),
            Scope::Strings | Scope::Mixed => self.fill(key, Type::String),
        };
        match self.below(6) {
            0 => vec![delete.clone(), watch, set, delete],
            1 => vec![set.clone(), watch, set],
            2 => vec![set.clone(), watch, delete, set],
            _ => [vec![watch], self.key_commands(0)].concat(),
        }
    }

    fn named(&mut self, name: &str) -> Command {
        self.command(data_commands().find(|info| info.name == name).expect("a data command"))
    }

    fn command(&mut self, info: &CommandInfo) -> Command {
        let model = model_of(info).unwrap_or_else(|| panic!("`{}` has no model", info.name));
        let mut command: Command = info.name.split('|').map(|name| self.keyword(name)).collect();
        let name_count = command.len();
        let (arguments, count) = match model.arguments.strip_suffix("...") {
            Some(arguments) => (arguments, 1 + self.below(REPEAT_MAX)),
            None => (model.arguments, 1),
        };
        for _ in 0..count {
            command.extend(self.words(arguments));
        }
        // Options come in any order, and may repeat or conflict.
        let count = if model.options.is_empty() { 0 } else { self.pick(&[0, 1, 1, 1, 2, 2, 3]) };
        for _ in 0..count {
            let option = self.pick(model.options);
            command.extend(self.words(option));
        }
        if info.group != Group::Transactions {
            match self.below(60) {
                0 if name_count < command.len() => drop(command.pop()),
                // The timeout would become a key with another hash tag.
                1 if info.keys.last < -1 => (),
                // The key might share a register with another element.
                1 if info.name == "pfadd" => (),
                // The extra word is a key, because some commands take it as one.
                1 => command.push(self.key()),
                _ => (),
            }
        }
        command
    }

    fn keyword(&mut self, word: &str) -> Vec<u8> {
        if self.one_in(8) { word.to_lowercase() } else { word.to_uppercase() }.into_bytes()
    }

    /// Returns a key with the hash tag of the current sequence.
    fn key(&mut self) -> Vec<u8> {
        self.key_of(self.tag)
    }

    fn any_key(&mut self) -> Vec<u8> {
        let tag = if self.is_one_tag { self.tag } else { self.below(self.keys.len()) };
        self.key_of(tag)
    }

    fn key_of(&mut self, tag: usize) -> Vec<u8> {
        let string_count = self.options.keys_per_tag;
        let count = self.keys[tag].len();
        let index = match self.scope {
            Scope::Strings => self.below(string_count),
            Scope::Collections(_) => string_count + self.below(count - string_count),
            Scope::Mixed => self.below(count),
            Scope::Extras(topic) => {
                let index = self.below(extras::KEY_COUNT);
                return self.extra_keys[topic as usize][index].clone();
            }
        };
        self.keys[tag][index].clone()
    }

    fn pick<T: Copy>(&mut self, all: &[T]) -> T {
        all[self.below(all.len())]
    }

    fn one_in(&mut self, count: usize) -> bool {
        self.below(count) == 0
    }

    /// Returns a number below `bound`.
    fn below(&mut self, bound: usize) -> usize {
        self.random.below(bound as u64) as usize
    }
}
