//! The syntax and the semantics of the data commands. Each family has a file with a `MODELS` list.
//!
//! **Invariant.** Every data command in the command table has a model; a test checks this.

use evenkeel_wire::table::{
    self, CommandInfo, FLAG_READONLY, FLAG_WRITE, Group, KeyPositions, Name,
};

use self::Failure::{Code, Rejected, WrongType};
use crate::Difference;
use crate::generator::Topic;
use crate::reply::Expected;
use crate::state::{Choices, Entry, Evaluation, State};
use crate::value::{Contents, Type};

mod bits;
mod collections;
mod dumps;
mod expiry;
mod field_ttls;
mod geo;
mod glob;
mod hashes;
mod hyperloglogs;
mod keys;
mod keyspace;
mod lcs;
mod lists;
mod sets;
mod sort;
mod sorted_sets;
mod streams;
mod strings;
pub(crate) mod transactions;

/// The families, each with the type that its commands need.
const FAMILIES: &[(Option<Type>, &[Model])] = &[
    (Some(Type::String), strings::MODELS),
    (Some(Type::String), bits::MODELS),
    (None, keys::MODELS),
    (None, expiry::MODELS),
    (None, keyspace::MODELS),
    (None, transactions::MODELS),
    (Some(Type::Hash), hashes::MODELS),
    (Some(Type::List), lists::MODELS),
    (Some(Type::Set), sets::MODELS),
    (Some(Type::SortedSet), sorted_sets::MODELS),
    (Some(Type::Stream), streams::MODELS),
];

/// The families of `Generator::enable_all_extras`, each with the topic that draws it and its type.
const EXTRA_FAMILIES: &[(Option<Topic>, Option<Type>, &[Model])] = &[
    (Some(Topic::FieldTtls), Some(Type::Hash), field_ttls::MODELS),
    (Some(Topic::Geo), Some(Type::SortedSet), geo::MODELS),
    (Some(Topic::HyperLogLogs), Some(Type::String), hyperloglogs::MODELS),
    (Some(Topic::Lcs), Some(Type::String), lcs::MODELS),
    (Some(Topic::Sort), Some(Type::List), sort::MODELS),
    (None, None, dumps::MODELS),
    (None, Some(Type::Hash), field_ttls::VALKEY_9_MODELS),
    (None, Some(Type::String), strings::VALKEY_9_MODELS),
];

/// The model of one command.
pub(crate) struct Model {
    /// The name in the command table.
    pub(crate) name: &'static str,
    /// The required arguments, as placeholders of `generator::arguments`. A trailing `...` repeats
    /// the whole list, and `|` separates alternatives.
    pub(crate) arguments: &'static str,
    /// The options, each as a keyword in upper case followed by its placeholders, or as
    /// placeholders alone.
    pub(crate) options: &'static [&'static str],
    apply: Apply,
    /// The entry of a command that is not in the command table.
    declared: Option<CommandInfo>,
}

/// Evaluates a command. It gets the arguments after the name and the subcommand, in a number that
/// the arity allows.
type Apply = fn(&mut Evaluation<'_>, &[Vec<u8>]) -> Outcome;

type Outcome = Result<Expected, Failure>;

/// Why a command fails without any effect.
enum Failure {
    /// `ERR`. When all keys are absent, only invalid arguments may cause this; other errors are then
    /// a `Code` or an `Expected::Error`. See `has_valid_arguments`.
    Rejected,
    /// `WRONGTYPE`.
    WrongType,
    /// An error with this code, for an absent key or consumer group.
    Code(&'static str),
}

const fn model(name: &'static str, arguments: &'static str, apply: Apply) -> Model {
    Model { name, arguments, options: &[], apply, declared: None }
}

/// Declares a read that is not in the command table. Its key is the first argument.
const fn read(name: &'static str, arity: i8, arguments: &'static str, apply: Apply) -> Model {
    Model { declared: Some(declare(name, arity, FLAG_READONLY)), ..model(name, arguments, apply) }
}

/// Like `read`, for a write.
const fn write(name: &'static str, arity: i8, arguments: &'static str, apply: Apply) -> Model {
    Model { declared: Some(declare(name, arity, FLAG_WRITE)), ..model(name, arguments, apply) }
}

/// The model uses neither the id, the version nor the summary.
const fn declare(name: &'static str, arity: i8, flags: u16) -> CommandInfo {
    let id = Name::Get;
    let keys = KeyPositions { first: 1, last: 1, step: 1 };
    let group = Group::String;
    CommandInfo { name, id, arity, flags, keys, group, since: "", summary: "", subcommands: &[] }
}

fn families() -> impl Iterator<Item = (Option<Type>, &'static [Model])> {
    FAMILIES.iter().copied().chain(EXTRA_FAMILIES.iter().map(|&(_, kind, models)| (kind, models)))
}

fn models() -> impl Iterator<Item = &'static Model> {
    families().flat_map(|(_, models)| models)
}

fn declared(command: &[Vec<u8>]) -> Option<&'static CommandInfo> {
    let is_named = |model: &&Model| {
        let mut words = command.iter();
        model
            .name
            .split('|')
            .all(|name| words.next().is_some_and(|word| word.eq_ignore_ascii_case(name.as_bytes())))
    };
    // Splitting each name would take most of the time.
    let first = command.first()?;
    let may_match = |model: &&Model| {
        model
            .name
            .as_bytes()
            .get(..first.len())
            .is_some_and(|start| start.eq_ignore_ascii_case(first))
    };
    models().filter(may_match).find(is_named)?.declared.as_ref()
}

/// Returns whether a command or subcommand, such as `get`, has a model. A command with subcommands
/// has one if any of them does.
pub fn has_model(name: &str) -> bool {
    data_commands()
        .filter_map(model_of)
        .any(|model| model.name == name || model.name.split('|').next() == Some(name))
}

impl Model {
    /// Sets the key positions of a declared command. `keys_of` adds those of `counted-keys`.
    const fn keys(mut self, first: u8, last: i8) -> Model {
        self.declared.as_mut().expect("a declared command").keys =
            KeyPositions { first, last, step: 1 };
        self
    }

    const fn with(mut self, options: &'static [&'static str]) -> Model {
        self.options = options;
        self
    }
}

/// Returns the commands and subcommands that read or write keys, and those of transactions.
pub(crate) fn data_commands() -> impl Iterator<Item = &'static CommandInfo> {
    let all = table::COMMANDS.iter().flat_map(|info| [info].into_iter().chain(info.subcommands));
    all.chain(models().filter_map(|model| model.declared.as_ref())).filter(|info| {
        info.has(FLAG_READONLY) || info.has(FLAG_WRITE) || info.group == Group::Transactions
    })
}

pub(crate) fn model_of(info: &CommandInfo) -> Option<&'static Model> {
    models().find(|model| model.name == info.name)
}

/// Returns the type of a command's family, or `None` if it takes keys of any type.
pub(crate) fn type_of(info: &CommandInfo) -> Option<Type> {
    families().find(|(_, models)| models.iter().any(|model| model.name == info.name))?.0
}

/// Returns the commands of a collection type.
pub(crate) fn commands_of(kind: Type) -> Vec<&'static CommandInfo> {
    let families = FAMILIES.iter().filter(|(found, _)| *found == Some(kind));
    families.flat_map(|(_, models)| *models).filter_map(|model| model.declared.as_ref()).collect()
}

pub(crate) fn extra_commands_of(topic: Topic) -> Vec<&'static CommandInfo> {
    let families = EXTRA_FAMILIES.iter().filter(|(found, ..)| *found == Some(topic));
    families.flat_map(|(.., models)| *models).filter_map(|model| model.declared.as_ref()).collect()
}

pub(crate) fn is_extra(info: &CommandInfo) -> bool {
    EXTRA_FAMILIES.iter().flat_map(|(.., models)| *models).any(|model| model.name == info.name)
}

/// Returns the table entry of a command, or of its subcommand if it has one.
pub(crate) fn info_of(command: &[Vec<u8>]) -> Option<&'static CommandInfo> {
    let info = table::lookup(command.first()?).or_else(|| declared(command))?;
    if info.subcommands.is_empty() { Some(info) } else { info.subcommand(command.get(1)?) }
}

/// Returns whether a command reads or writes the whole keyspace instead of the keys that it names.
pub fn covers_keyspace(command: &[Vec<u8>]) -> bool {
    info_of(command).is_some_and(is_keyspace_command)
}

pub(crate) fn is_keyspace_command(info: &CommandInfo) -> bool {
    info.keys.first == 0 && info.group != Group::Transactions
}

pub(crate) fn is_write(command: &[Vec<u8>]) -> bool {
    info_of(command).is_some_and(|info| info.has(FLAG_WRITE))
}

pub(crate) fn keys_of(command: &[Vec<u8>]) -> Vec<&[u8]> {
    if let Some(keys) = streams::keys_of(command) {
        return keys.iter().map(Vec::as_slice).collect();
    }
    if info_of(command).is_some_and(|info| info.name == "msetex")
        && let Ok((pairs, _)) = strings::counted_pairs(&command[1..])
    {
        return pairs.iter().map(|[key, _]| key.as_slice()).collect();
    }
    let Some(keys) = info_of(command).map(|info| info.keys).filter(|keys| keys.first != 0) else {
        return Vec::new();
    };
    let last = if keys.last < 0 { command.len() as i64 } else { 0 } + i64::from(keys.last);
    let positions = (usize::from(keys.first)..=last.max(0) as usize).step_by(keys.step.into());
    let fixed = positions.filter_map(|position| command.get(position)).chain(target_of(command));
    fixed.chain(counted_keys_of(command).unwrap_or_default()).map(Vec::as_slice).collect()
}

/// Returns the key after the option `STORE` or `STOREDIST`.
fn target_of(command: &[Vec<u8>]) -> Option<&Vec<u8>> {
    info_of(command).filter(|it| matches!(it.name, "sort" | "georadius" | "georadiusbymember"))?;
    command.iter().skip_while(|word| !word.to_ascii_uppercase().starts_with(b"STORE")).nth(1)
}

fn counted_keys_of(command: &[Vec<u8>]) -> Option<&[Vec<u8>]> {
    let mut placeholders = model_of(info_of(command)?)?.arguments.split(' ');
    let position = 1 + placeholders.position(|name| name == "counted-keys")?;
    Some(collections::counted_keys(command.get(position..)?).ok()?.0)
}

/// Evaluates a command as the connection receives it: it is rejected, queued or executed.
pub(crate) fn receive(evaluation: &mut Evaluation<'_>, command: &[Vec<u8>]) -> Expected {
    let is_in_transaction = evaluation.state.connection.queue.is_some();
    let info = info_of(command).filter(|info| info.takes(command.len())).filter(|info| {
        !(sorted_sets::exceeds_old_arity(info.name, command.len()) && evaluation.choose_for_redis())
    });
    match info {
        Some(info) if !is_in_transaction || !transactions::is_queued(info) => {
            execute(evaluation, command)
        }
        Some(_) if can_be_queued(evaluation, command) => {
            evaluation.state.connection.queue.get_or_insert_default().push(command.to_vec());
            Expected::simple("QUEUED")
        }
        _ => {
            evaluation.state.connection.has_rejected_command |= is_in_transaction;
            Expected::Error("ERR")
        }
    }
}

fn can_be_queued(evaluation: &Evaluation<'_>, command: &[Vec<u8>]) -> bool {
    !evaluation.has(Difference::ArgumentsCheckedWhenQueued)
        || declared(command).is_some()
        || has_valid_arguments(evaluation, command)
}

fn has_valid_arguments(evaluation: &Evaluation<'_>, command: &[Vec<u8>]) -> bool {
    let state = State::default();
    let choices = &mut Choices::default();
    !matches!(apply(&mut Evaluation { state, choices, ..*evaluation }, command), Err(Rejected))
}

fn has_key_of_other_type(state: &State, command: &[Vec<u8>]) -> bool {
    let Some(kind) = info_of(command).and_then(type_of) else { return false };
    let mut entries = keys_of(command).into_iter().filter_map(|key| state.keys.get(key));
    entries.any(|entry| entry.value.kind() != kind)
}

fn execute(it: &mut Evaluation<'_>, command: &[Vec<u8>]) -> Expected {
    match apply(it, command) {
        Ok(expected) => expected,
        Err(Code(code)) => Expected::Error(code),
        // A server may check the arguments and the types in either order.
        Err(_)
            if has_key_of_other_type(&it.state, command) && !has_valid_arguments(it, command) =>
        {
            Expected::OneOf(vec![Expected::Error("ERR"), Expected::Error("WRONGTYPE")])
        }
        Err(Rejected) => Expected::Error("ERR"),
        Err(WrongType) => Expected::Error("WRONGTYPE"),
    }
}

fn apply(evaluation: &mut Evaluation<'_>, command: &[Vec<u8>]) -> Outcome {
    let model = info_of(command).and_then(model_of).ok_or(Rejected)?;
    (model.apply)(evaluation, &command[model.name.split('|').count()..])
}

/// Returns a key's entry. Fails if it has another type.
fn typed<T: Contents>(it: &mut Evaluation<'_>, key: &[u8]) -> Result<Option<Entry<T>>, Failure> {
    let Some(Entry { value, deadline }) = it.get(key) else { return Ok(None) };
    Ok(Some(Entry { value: T::of(value).ok_or(WrongType)?, deadline }))
}

/// Parses an integer, which must be in canonical form.
fn integer(word: &[u8]) -> Result<i64, Failure> {
    let number: i64 =
        str::from_utf8(word).ok().and_then(|text| text.parse().ok()).ok_or(Rejected)?;
    if number.to_string().as_bytes() == word { Ok(number) } else { Err(Rejected) }
}

/// The options of a command, in the order given, each with its value or an empty one. An option
/// with several values has an entry for each.
struct Options<'a>(Vec<(&'static str, &'a [u8])>);

impl<'a> Options<'a> {
    /// Parses `words` as any sequence of the options in `syntax`; see `Model::options`.
    fn parse(words: &'a [Vec<u8>], syntax: &[&'static str]) -> Result<Options<'a>, Failure> {
        let mut words = words.iter();
        let mut options = Vec::new();
        while let Some(word) = words.next() {
            let mut known = syntax.iter().map(|all| all.split_once(' ').unwrap_or((all, "")));
            let found = known.find(|(keyword, _)| word.eq_ignore_ascii_case(keyword.as_bytes()));
            let (keyword, placeholder) = found.ok_or(Rejected)?;
            for name in placeholder.split(' ') {
                let value = if name.is_empty() { &[][..] } else { words.next().ok_or(Rejected)? };
                options.push((keyword, value));
            }
        }
        Ok(Options(options))
    }

    fn has(&self, keyword: &str) -> bool {
        self.value(keyword).is_some()
    }

    /// Returns the value of an option. If it is repeated, the last one counts.
    fn value(&self, keyword: &str) -> Option<&'a [u8]> {
        self.0.iter().rfind(|(found, _)| *found == keyword).map(|(_, value)| *value)
    }

    fn values(&self, keyword: &str) -> Vec<&'a [u8]> {
        self.0.iter().filter(|(found, _)| *found == keyword).map(|(_, value)| *value).collect()
    }

    fn last_of(&self, keywords: &[&str]) -> Option<&'static str> {
        self.0.iter().map(|(found, _)| *found).rfind(|found| keywords.contains(found))
    }

    /// Parses every value of an option as an integer.
    fn integers(&self, keyword: &str) -> Result<Vec<i64>, Failure> {
        self.values(keyword).into_iter().map(integer).collect()
    }

    /// Returns which of these mutually exclusive options is present.
    fn one_of(&self, keywords: &[&'static str]) -> Result<Option<&'static str>, Failure> {
        let mut present = keywords.iter().copied().filter(|keyword| self.has(keyword));
        let first = present.next();
        if present.next().is_some() { Err(Rejected) } else { Ok(first) }
    }
}
