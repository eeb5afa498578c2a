//! Evaluates a transaction with scripts, and the commands that they call.

use bytes::Bytes;
use evenkeel_lua::{Budget, Host, Source, Stop};
use evenkeel_wire::arguments::Arguments;
use evenkeel_wire::command::{Command, CommandError, OwnedCommand};
use evenkeel_wire::error::ErrorKind;
use evenkeel_wire::reply::Reply;

use super::buffer::{Buffer, Effects};
use super::{FIRST_KEY_INDEX, Header, Script, ScriptReply, header_of};
use crate::command::{Access, Invocation, REPLY_SIZE_MAX, View, reply_too_large, value_size};
use crate::diagnostics::script_bugs::ScriptBug;

const NOT_ALLOWED: &str = "ERR This command is not allowed from script";

struct ScriptHost<'a, 'b> {
    buffer: &'a mut Buffer<'b>,
    header: &'a Header,
    result: ScriptReply,
    /// The error with which the transaction ends.
    abort: Option<Reply>,
}

/// Evaluates a transaction at `now_ms`. The reply is an array, or an error if nothing may be written.
pub(crate) fn evaluate(
    commands: &[OwnedCommand],
    view: &dyn View,
    is_in_shard: &dyn Fn(&[u8]) -> bool,
    now_ms: u64,
) -> (Reply, Effects) {
    let (mut buffer, budget) = (Buffer::new(view, is_in_shard, now_ms), Budget::start());
    let mut size = 0;
    let replies = commands.iter().map(|owned| {
        budget.check().map_err(stopped)?;
        let reply = match Invocation::parse(&owned.arguments()) {
            Ok(Invocation::Script(script)) => run(script, owned, &mut buffer, &budget)?,
            Ok(command) => buffer.execute(&command)?,
            Err(error) => Reply::error(error.to_string()),
        };
        size += value_size(&reply);
        if REPLY_SIZE_MAX < size { Err(reply_too_large()) } else { Ok(reply) }
    });
    let (Ok(reply) | Err(reply)) = replies.collect::<Result<_, _>>().map(Reply::Array);
    if reply.is_error() && !ScriptBug::StoppedScriptWrites.is_planted() {
        buffer.effects.roll_back();
    }
    (reply, buffer.effects)
}

fn run(
    script: Script<'_>,
    owned: &OwnedCommand,
    buffer: &mut Buffer<'_>,
    budget: &Budget,
) -> Result<Reply, Reply> {
    let header = &header_of(owned).ok_or_else(|| Reply::error("ERR invalid forwarded request"))?;
    let source =
        Source::from_parts(owned.arguments[2].clone(), header.digest.clone(), header.is_read_only);
    let (keys, values) = owned.arguments[FIRST_KEY_INDEX..].split_at(script.key_count);
    let inputs = [if header.has_keys { keys } else { &[] }, values];
    let result = ScriptReply { reply: Reply::Null, denial: None };
    let mut host = ScriptHost { buffer, header, result, abort: None };
    match evenkeel_lua::run(&source, inputs, header.seed, &mut host, budget) {
        Ok(reply) => Ok(ScriptReply { reply, ..host.result }.encode()),
        Err(stop) => Err(host.abort.unwrap_or_else(|| stopped(stop))),
    }
}

fn stopped(stop: Stop) -> Reply {
    ErrorKind::FailedPrecondition.reply(stop)
}

impl Host for ScriptHost<'_, '_> {
    fn call(&mut self, words: Vec<Bytes>) -> Option<Reply> {
        let arguments = Arguments::from_bytes(&words);
        let command = Invocation::parse(&arguments);
        if let Err(reason) = self.check(&words, command.as_ref().ok()) {
            let error = Reply::error(format!("NOPERM {reason}"));
            self.result.denial.get_or_insert(reason);
            return Some(error);
        }
        let result = match command {
            Ok(command) => self.execute(&command),
            Err(error) => Ok(parse_error(&error)),
        };
        result.map_err(|error| self.abort = Some(error)).ok()
    }

    fn allows(&self, words: Vec<Bytes>) -> Reply {
        match Invocation::parse(&Arguments::from_bytes(&words)) {
            Ok(command) => Reply::Boolean(self.check(&words, Some(&command)).is_ok()),
            Err(error) => parse_error(&error),
        }
    }
}

impl ScriptHost<'_, '_> {
    fn check(&self, words: &[Bytes], command: Option<&Invocation<'_>>) -> Result<(), String> {
        let rights = &self.header.rights;
        rights.check_name(words)?;
        command.map_or(Ok(()), |command| rights.check_keys(command))
    }

    fn execute(&mut self, command: &Invocation<'_>) -> Result<Reply, Reply> {
        Ok(match command.as_table() {
            Some(Command::Ping { message: None }) => Reply::simple("PONG"),
            Some(Command::Ping { message: Some(message) } | Command::Echo { message }) => {
                Reply::bulk(message)
            }
            Some(Command::Time) => {
                let parts = [self.buffer.now_ms / 1000, self.buffer.now_ms % 1000 * 1000];
                Reply::Array(parts.map(|part| Reply::bulk(part.to_string())).into())
            }
            Some(Command::Copy { keyspace: Some(_), .. }) => {
                Reply::error(format!("{NOT_ALLOWED} with the option DB"))
            }
            _ if matches!(command, Invocation::Script(_)) => Reply::error(NOT_ALLOWED),
            _ if command.over_all_keys().is_some() => {
                Reply::error(format!("{NOT_ALLOWED}: it accesses every shard"))
            }
            _ if command.access() == Access::Elsewhere => Reply::error(NOT_ALLOWED),
            _ if command.is_write() && self.header.is_read_only => {
                Reply::error("ERR Write commands are not allowed from read-only scripts.")
            }
            _ => return self.buffer.execute(command),
        })
    }
}

fn parse_error(error: &CommandError) -> Reply {
    Reply::error(match error {
        CommandError::Unknown { name, .. } => {
            format!("ERR Unknown command called from script: '{name}'")
        }
        _ => error.to_string(),
    })
}
