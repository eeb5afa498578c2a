//! Evaluates a transaction with scripts, and the commands that they call.

use bytes::Bytes;
use evenkeel_core::planted::PlantedBug;
use evenkeel_lua::{Budget, Host, Source, Stop};
use evenkeel_wire::arguments::Arguments;
use evenkeel_wire::command::{Command, CommandError, OwnedCommand};
use evenkeel_wire::error::ErrorKind;
use evenkeel_wire::peer::pubsub::Publication;
use evenkeel_wire::reply::Reply;

use super::buffer::{Buffer, Effects};
use super::{Environment, FIRST_KEY_INDEX, Header, Script, ScriptReply, header_of, rights};
use crate::command::{Access, Invocation, check_produced, publish};
use crate::evaluation::{REPLY_SIZE_MAX, reply_too_large, value_size};

const NOT_ALLOWED: &str = "ERR This command is not allowed from script";
const READ_ONLY: &str = "ERR Write commands are not allowed from read-only scripts.";

/// A command that a script calls.
enum Call<'a> {
    Data(Invocation<'a>),
    Publish(Publication),
}

struct ScriptHost<'a, 'b> {
    buffer: &'a mut Buffer<'b>,
    header: &'a Header,
    result: ScriptReply,
    /// The error with which the transaction ends.
    abort: Option<Reply>,
}

/// Evaluates a transaction. The reply is an array, or an error if nothing may be written.
pub(crate) fn evaluate(
    commands: &[OwnedCommand],
    environment: &Environment<'_>,
) -> (Reply, Effects) {
    let (mut buffer, budget) = (Buffer::new(environment), Budget::start());
    let (mut size, has_scripts) = (0, super::is_among(commands));
    let replies = commands.iter().map(|owned| {
        match has_scripts {
            true => budget.check().map_err(stopped)?,
            false => check_produced(buffer.produced)?,
        }
        let reply = match Invocation::parse(&owned.arguments()) {
            Ok(Invocation::Script(script)) => run(script, owned, &mut buffer, &budget)?,
            Ok(command) => buffer.execute(&command)?,
            Err(error) => Reply::error(error.to_string()),
        };
        size += value_size(&reply);
        if REPLY_SIZE_MAX < size { Err(reply_too_large()) } else { Ok(reply) }
    });
    let (Ok(reply) | Err(reply)) = replies.collect::<Result<_, _>>().map(Reply::Array);
    if reply.is_error() && !PlantedBug::StoppedScriptWrites.is_planted() {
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
    let result = ScriptReply { reply: Reply::Null, denial: None, publications: Vec::new() };
    let mut host = ScriptHost { buffer, header, result, abort: None };
    let outcome = evenkeel_lua::run(&source, inputs, header.seed, &mut host, budget);
    host.buffer.read_ahead(keys);
    match outcome {
        Ok(reply) => Ok(ScriptReply { reply, ..host.result }.encode()),
        Err(stop) => Err(host.abort.unwrap_or_else(|| stopped(stop))),
    }
}

fn stopped(stop: Stop) -> Reply {
    ErrorKind::FailedPrecondition.reply(stop)
}

impl Host for ScriptHost<'_, '_> {
    fn call(&mut self, words: Vec<Bytes>, is_resp3: bool) -> Option<Reply> {
        let arguments = Arguments::from_bytes(&words);
        let call = match parse(&arguments) {
            Ok(call) => call,
            Err(text) => return Some(Reply::Error(text)),
        };
        if let Err(reason) = self.check(&words, &call) {
            let error = Reply::error(format!("NOPERM {reason}"));
            self.result.denial.get_or_insert(reason);
            return Some(error);
        }
        let result = match call {
            Call::Data(command @ Invocation::Registered(it)) if is_resp3 => {
                self.execute(&command).map(|reply| it.row.reply_for_resp3(reply))
            }
            Call::Data(command) => self.execute(&command),
            Call::Publish(publication) => self.publish(publication),
        };
        result.map_err(|error| self.abort = Some(error)).ok()
    }

    fn allows(&self, words: Vec<Bytes>) -> Reply {
        let allows = |call: Call<'_>| Reply::Boolean(self.check(&words, &call).is_ok());
        parse(&Arguments::from_bytes(&words)).map_or_else(Reply::Error, allows)
    }
}

impl ScriptHost<'_, '_> {
    fn check(&self, words: &[Bytes], call: &Call<'_>) -> Result<(), String> {
        let rights = &self.header.rights;
        rights.check_name(words)?;
        match call {
            Call::Data(command) => rights.check_keys(command),
            Call::Publish(it) => rights::check("publish", &rights.publish, &it.channel),
        }
    }

    fn publish(&mut self, publication: Publication) -> Result<Reply, Reply> {
        if self.header.is_read_only {
            return Ok(Reply::error(READ_ONLY));
        }
        let size = size_of::<Publication>() + publication.channel.len() + publication.message.len();
        self.buffer.reserve(size)?;
        let count = (self.buffer.environment.count_receivers)(&publication);
        self.result.publications.push(publication);
        Ok(Reply::Integer(count as i64))
    }

    fn execute(&mut self, command: &Invocation<'_>) -> Result<Reply, Reply> {
        Ok(match command.as_table() {
            Some(Command::Ping { message: None }) => Reply::simple("PONG"),
            Some(Command::Ping { message: Some(message) } | Command::Echo { message }) => {
                Reply::bulk(message)
            }
            Some(Command::Time) => {
                let now_ms = self.buffer.environment.now_ms;
                let parts = [now_ms / 1000, now_ms % 1000 * 1000];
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
            _ if command.is_write() && self.header.is_read_only => Reply::error(READ_ONLY),
            _ => match self
                .header
                .collections_refusal
                .as_ref()
                .filter(|_| command.is_on_collections())
            {
                Some(error) => Reply::error(error),
                None => self.buffer.execute(command)?,
            },
        })
    }
}

fn parse<'a>(arguments: &'a Arguments<'_>) -> Result<Call<'a>, String> {
    if let Some(publication) = publish::parse(arguments) {
        return publication.map(Call::Publish);
    }
    Invocation::parse(arguments).map(Call::Data).map_err(|error| match error {
        CommandError::Unknown { name, .. } => {
            format!("ERR Unknown command called from script: '{name}'")
        }
        _ => error.to_string(),
    })
}
