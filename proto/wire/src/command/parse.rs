//! Parses arguments into a `Command`: looks the name up in the command table, then calls the parser
//! for the command's group.

use alloc::format;
use alloc::string::String;

use super::{Command, CommandError};
use crate::arguments::{Arguments, List, Pairs};
use crate::limits::KEY_SIZE_MAX;
use crate::number::parse_integer;
use crate::table::{self, CommandInfo, Group, Name};

mod connection;
mod server;

/// Maximum number of bytes of client input that an error message repeats.
pub(super) const ECHO_SIZE_MAX: usize = 128;

/// Parses a command. Allocates only on error.
///
/// # Errors
///
/// See `CommandError`. The error's text is the reply.
#[inline]
pub fn parse<'a>(arguments: &'a Arguments<'_>) -> Result<Command<'a>, CommandError> {
    let info = recognise(arguments)?;
    let args = Args { info, arguments };
    if !info.takes(arguments.count()) {
        return Err(args.wrong_count());
    }
    match info.group {
        Group::Generic if matches!(info.id, Name::Wait | Name::ObjectHelp) => server::parse(args),
        Group::String | Group::Generic => Ok(Command::Data),
        Group::Transactions => transaction(args),
        Group::Connection => connection::parse(args),
        Group::Server | Group::Cluster => server::parse(args),
    }
}

/// Looks up the command or subcommand by name.
#[inline]
fn recognise(arguments: &Arguments<'_>) -> Result<&'static CommandInfo, CommandError> {
    let name = arguments.get(0).unwrap_or_default();
    let info = table::lookup(name).ok_or_else(|| unknown(name, arguments))?;
    if info.subcommands.is_empty() { Ok(info) } else { subcommand(info, arguments) }
}

fn transaction<'a>(args: Args<'a>) -> Result<Command<'a>, CommandError> {
    Ok(match args.info.id {
        Name::Multi => Command::Multi,
        Name::Exec => Command::Exec,
        Name::Discard => Command::Discard,
        Name::Unwatch => Command::Unwatch,
        Name::Watch => Command::Watch { keys: args.keys(1)? },
        other => unreachable!("{other:?} belongs to another command group"),
    })
}

fn subcommand(
    info: &'static CommandInfo,
    arguments: &Arguments<'_>,
) -> Result<&'static CommandInfo, CommandError> {
    let Some(name) = arguments.get(1) else {
        // Only `COMMAND` is valid without a subcommand. The others fail the arity check.
        return Ok(info);
    };
    info.subcommand(name).ok_or_else(|| CommandError::UnknownSubcommand {
        name: table::printable(name, ECHO_SIZE_MAX),
        command: info.name.to_ascii_uppercase(),
    })
}

#[cold]
fn unknown(name: &[u8], arguments: &Arguments<'_>) -> CommandError {
    let mut beginning = String::new();
    for argument in arguments.list(1) {
        if ECHO_SIZE_MAX <= beginning.len() {
            break;
        }
        let arg = table::printable(argument, ECHO_SIZE_MAX - beginning.len());
        beginning += &format!("'{arg}' ");
    }
    let name = table::printable(name, ECHO_SIZE_MAX);
    beginning += match name.to_ascii_lowercase().as_str() {
        "fcall" | "fcall_ro" | "function" => "(functions are not supported: use EVAL)",
        name if name.contains('.') => "(modules are not supported)",
        _ => "",
    };
    CommandError::Unknown { name, arguments: beginning }
}

/// A command's arguments and its entry in the command table.
#[derive(Clone, Copy)]
struct Args<'a> {
    info: &'static CommandInfo,
    arguments: &'a Arguments<'a>,
}

impl<'a> Args<'a> {
    fn count(&self) -> usize {
        self.arguments.count()
    }

    #[inline]
    fn arg(&self, index: usize) -> Result<&'a [u8], CommandError> {
        self.arguments.get(index).ok_or_else(|| self.wrong_count())
    }

    /// Returns an option's value. A missing value is a syntax error, not an arity error.
    fn value(&self, index: usize) -> Result<&'a [u8], CommandError> {
        self.arguments.get(index).ok_or(CommandError::Syntax)
    }

    fn keys(&self, first: usize) -> Result<List<'a>, CommandError> {
        let keys = self.arguments.list(first);
        match keys.iter().map(<[u8]>::len).find(|&size| KEY_SIZE_MAX < size) {
            Some(size) => Err(CommandError::KeySize { size }),
            None => Ok(keys),
        }
    }

    fn list(&self, first: usize) -> List<'a> {
        self.arguments.list(first)
    }

    fn pairs(&self, first: usize) -> Result<Pairs<'a>, CommandError> {
        let list = self.arguments.list(first);
        if list.count().is_multiple_of(2) { Ok(Pairs::new(list)) } else { Err(self.wrong_count()) }
    }

    fn integer(&self, index: usize) -> Result<i64, CommandError> {
        parse_integer(self.arg(index)?).ok_or(CommandError::NotInteger)
    }

    #[cold]
    fn wrong_count(&self) -> CommandError {
        CommandError::ArgumentCount { name: self.info.name.into() }
    }
}

/// Compares an argument with a keyword, ignoring ASCII case.
pub(super) fn is_keyword(arg: &[u8], expected: &str) -> bool {
    arg.eq_ignore_ascii_case(expected.as_bytes())
}

/// Parses `ON` or `OFF`.
fn on_off(arg: &[u8]) -> Result<bool, CommandError> {
    match arg {
        arg if is_keyword(arg, "on") => Ok(true),
        arg if is_keyword(arg, "off") => Ok(false),
        _ => Err(CommandError::Syntax),
    }
}

/// Builds the `HELP` command for the parent of `info`, which is the part of its name before `|`.
fn help(info: &'static CommandInfo) -> Command<'static> {
    let command = info.name.split_once('|').map_or(info.name, |(command, _)| command);
    Command::Help { command }
}

/// Accepts only printable ASCII without spaces, because names appear in space-separated lists.
fn check_name(name: &[u8], error: &'static str) -> Result<(), CommandError> {
    if name.iter().all(u8::is_ascii_graphic) { Ok(()) } else { Err(CommandError::Other(error)) }
}
