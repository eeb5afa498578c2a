//! Runs commands in one script, so that the model of a transaction also checks scripts.

use crate::Command;
use crate::commands::keys_of;

/// The arguments are `run` or `stop`, and then each command after the number of its words. A script that
/// is stopped exceeds the memory limit after its last command.
const SOURCE: &str = "local replies, at = {}, 2 \
    while at <= #ARGV do \
        local last = at + ARGV[at] \
        replies[#replies + 1], at = redis.pcall(unpack(ARGV, at + 1, last)), last + 1 \
    end \
    if ARGV[1] == 'stop' then pcall(string.rep, 'x', 1e9) end \
    return replies";

/// How a script runs its commands.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Form {
    /// It declares their keys.
    Declared,
    /// It declares none.
    Undeclared,
    /// It declares them, and is stopped before it returns.
    Stopped,
}

/// Returns an `EVAL` whose reply has that of each command.
pub fn wrap(commands: &[Command], form: Form) -> Command {
    let mut keys = Vec::from_iter(commands.iter().flat_map(|command| keys_of(command)));
    keys.retain(|_| form != Form::Undeclared);
    let mut script = vec![b"EVAL".to_vec(), SOURCE.into(), keys.len().to_string().into_bytes()];
    script.extend(keys.into_iter().map(Vec::from));
    script.push(if form == Form::Stopped { "stop" } else { "run" }.into());
    for command in commands {
        script.push(command.len().to_string().into_bytes());
        script.extend_from_slice(command);
    }
    script
}

/// Returns whether a command is a script that must have no effect.
pub fn is_stopped(command: &[Vec<u8>]) -> bool {
    arguments(command).is_some_and(|arguments| arguments[0] == b"stop")
}

/// Returns the commands that `wrap` was given.
pub(crate) fn unwrap(command: &[Vec<u8>]) -> Option<Vec<Command>> {
    let mut rest = &arguments(command)?[1..];
    let mut commands = Vec::new();
    while let [count, words @ ..] = rest {
        let (command, later) = words.split_at_checked(number(count)?)?;
        commands.push(command.to_vec());
        rest = later;
    }
    Some(commands)
}

fn arguments(command: &[Vec<u8>]) -> Option<&[Vec<u8>]> {
    let [_, source, key_count, rest @ ..] = command else { return None };
    let arguments = rest.get(number(key_count)?..)?;
    (source == SOURCE.as_bytes() && !arguments.is_empty()).then_some(arguments)
}

fn number(word: &[u8]) -> Option<usize> {
    str::from_utf8(word).ok()?.parse().ok()
}
