//! Runs a script, and the commands that it calls.

use std::cell::Cell;

use bytes::Bytes;
use evenkeel_lua::{Budget, Host};
use evenkeel_wire::arguments::Arguments;
use evenkeel_wire::command::options::Scan;
use evenkeel_wire::command::{Command, CommandError};
use evenkeel_wire::error::ErrorKind;
use evenkeel_wire::peer::pubsub::Publication;
use evenkeel_wire::reply::Reply;
use evenkeel_wire::table::FLAG_READONLY;
use smallvec::SmallVec;

use super::server_commands::NOT_ALLOWED;
use super::{Script, ScriptReply, rights, sort};
use crate::command::registry::DataCommand;
use crate::command::transaction::Buffer;
use crate::command::{AllKeys, Invocation, OwnedInvocation, publish, scan};
use crate::evaluation::events::Event;

const READ_ONLY: &str = "ERR Write commands are not allowed from read-only scripts.";

/// The usual size of a command's name and its count in `ScriptReply::calls`, in bytes.
const CALL_TEXT_SIZE: usize = 16;

thread_local! {
    pub(super) static STOP_COUNT: Cell<u64> = const { Cell::new(0) };
}

/// A command that a script calls.
enum Call<'a> {
    Data(Invocation<'a>),
    Publish(Publication),
    PubSub,
    Server(Command<'a>),
}

/// Why a call was not parsed, with the text of the error.
enum Invalid {
    Command(String),
    /// See `EvalError::PastLimit`.
    PastLimit(String),
}

struct ScriptHost<'a, 'b> {
    buffer: &'a mut Buffer<'b>,
    script: &'a Script,
    result: ScriptReply,
    /// The error with which the transaction ends.
    abort: Option<Reply>,
    /// The reply to `TIME`, once the script has asked.
    time_us: Option<u64>,
    /// How often the script has called each data command.
    calls: SmallVec<(&'static DataCommand, u32), 4>,
}

impl Script {
    /// Returns the script's element of the reply. An error ends the transaction.
    pub(in crate::command) fn run(
        &self,
        buffer: &mut Buffer<'_>,
        budget: &Budget,
    ) -> Result<Reply, Reply> {
        let result = ScriptReply::empty();
        let mut host = ScriptHost {
            buffer,
            script: self,
            result,
            abort: None,
            time_us: None,
            calls: SmallVec::new(),
        };
        let inputs = [&self.keys[..], &self.values];
        let outcome = evenkeel_lua::run(&self.source, inputs, self.seed, &mut host, budget);
        host.buffer.read_ahead(self.routing_keys());
        host.result.calls.reserve(CALL_TEXT_SIZE * host.calls.len());
        for (row, count) in host.calls {
            host.result.calls.extend([
                row.spec().name,
                " ",
                itoa::Buffer::new().format(count),
                " ",
            ]);
        }
        match outcome {
            Ok(reply) => Ok(ScriptReply { reply, ..host.result }.encode()),
            Err(stop) => {
                STOP_COUNT.set(STOP_COUNT.get() + u64::from(stop != evenkeel_lua::Stop::Host));
                Err(host.abort.unwrap_or_else(|| ErrorKind::FailedPrecondition.reply(stop)))
            }
        }
    }
}

impl Host for ScriptHost<'_, '_> {
    fn call(&mut self, words: Vec<Bytes>, is_resp3: bool) -> Option<Reply> {
        let arguments = Arguments::from_bytes(&words);
        let call = match parse(&arguments) {
            Ok(call) => call,
            Err(Invalid::Command(text)) => return Some(Reply::Error(text)),
            Err(Invalid::PastLimit(text)) => {
                self.abort = Some(Reply::Error(text));
                return None;
            }
        };
        if let Err(reason) = self.check(&words, &call) {
            return Some(self.deny(reason));
        }
        let result = match call {
            Call::Data(command) if is_resp3 => {
                self.execute(&command, &words).map(|reply| command.row.reply_for_resp3(reply))
            }
            Call::Data(command) => self.execute(&command, &words),
            Call::Server(command) => Ok(self.script.answer(&command, || {
                *self.time_us.get_or_insert_with(|| self.buffer.next_time_us())
            })),
            Call::PubSub => {
                let reply = self.script.pubsub(&words[1..], self.buffer.environment.subscriptions);
                Ok(reply.unwrap_or_else(|reason| self.deny(reason)))
            }
            Call::Publish(publication) => self.publish(publication),
        };
        result.map_err(|error| self.abort = Some(error)).ok()
    }

    fn allows(&self, words: Vec<Bytes>) -> Reply {
        let allows = |call: Call<'_>| Reply::Boolean(self.check(&words, &call).is_ok());
        match parse(&Arguments::from_bytes(&words)) {
            Ok(call) => allows(call),
            Err(Invalid::Command(text) | Invalid::PastLimit(text)) => Reply::Error(text),
        }
    }
}

impl ScriptHost<'_, '_> {
    fn check(&self, words: &[Bytes], call: &Call<'_>) -> Result<(), String> {
        let rights = &self.script.rights;
        rights.check_name(words)?;
        match call {
            Call::Data(command) => rights.check_keys(command),
            Call::Server(_) | Call::PubSub => Ok(()),
            Call::Publish(it) => rights::check("publish", &rights.publish, &it.channel),
        }
    }

    fn deny(&mut self, reason: String) -> Reply {
        let error = Reply::error(format!("NOPERM {reason}"));
        self.result.denial.get_or_insert(reason);
        error
    }

    fn publish(&mut self, publication: Publication) -> Result<Reply, Reply> {
        if self.script.source.is_read_only {
            return Ok(Reply::error(READ_ONLY));
        }
        let size = size_of::<Publication>() + publication.channel.len() + publication.message.len();
        self.buffer.reserve(size)?;
        let count = self.buffer.environment.subscriptions.count_receivers(&publication);
        self.result.publications.push(publication);
        self.result.time_us = *self.time_us.get_or_insert_with(|| self.buffer.next_time_us());
        Ok(Reply::Integer(count as i64))
    }

    fn list(&mut self, request: &AllKeys<'_>) -> Result<Reply, Reply> {
        match request {
            AllKeys::Scan(page) => {
                self.script.scan(self.buffer, page).map(|(cursor, keys)| scan::reply(cursor, keys))
            }
            AllKeys::Keys { pattern } => {
                let all = Scan { cursor: 0, pattern: Some(pattern), count: u64::MAX, kind: None };
                let (_, keys) = self.script.scan(self.buffer, &all)?;
                Ok(Reply::Array(keys.into_iter().map(Reply::Bulk).collect()))
            }
            _ => Err(Reply::error(format!("{NOT_ALLOWED}: it accesses every shard"))),
        }
    }

    fn execute(&mut self, command: &Invocation<'_>, words: &[Bytes]) -> Result<Reply, Reply> {
        let Script { source, .. } = self.script;
        Ok(Reply::Error(if command.database().is_some() {
            return Err(Reply::error(format!("{NOT_ALLOWED} with the option DB")));
        } else if let Some(request) = command.over_all_keys() {
            return self.list(&request);
        } else if command.is_write() && source.is_read_only {
            READ_ONLY.into()
        } else if command.has_key_patterns() {
            return self.sort(command);
        } else {
            self.count_call(command.row);
            self.add_keys(command)?;
            return self.buffer.call(command, words);
        }))
    }

    fn count_call(&mut self, row: &'static DataCommand) {
        match self.calls.iter_mut().find(|(known, _)| std::ptr::eq(*known, row)) {
            Some((_, count)) => *count += 1,
            None => self.calls.push((row, 1)),
        }
    }

    fn add_keys(&mut self, command: &Invocation<'_>) -> Result<(), Reply> {
        if self.script.reports_reads && command.row.spec().has(FLAG_READONLY) {
            self.result.reads.extend(command.keys().map(Bytes::copy_from_slice));
        }
        check_shard(self.buffer, command)
    }

    /// Goes on past values that are not read yet, so that all of them are fetched together.
    fn sort(&mut self, command: &Invocation<'_>) -> Result<Reply, Reply> {
        let change_count = self.buffer.effects.changes.len();
        let mut denial = None;
        let reply = sort::run(command, &mut |words| {
            let owned = OwnedInvocation::of(words);
            let part = owned.borrowed();
            // The permission on the target was checked with the command.
            if !part.is_write()
                && let Err(reason) = self.script.rights.check_keys(&part)
            {
                return Err(denial.insert(self.deny(reason)).clone());
            }
            self.add_keys(&part)?;
            let reply = self.buffer.call_without_prediction(&part)?;
            if reply.is_error() && part.is_write() { Err(reply) } else { Ok(reply) }
        });
        let reply = denial.map_or(reply, Ok)?;

        let changes = &mut self.buffer.effects.changes;
        if let Reply::Integer(1..) = reply
            && let Some(mut last) = changes.split_off(change_count).pop()
        {
            last.event = Event::List("sortstore").of(&[]).event;
            changes.push(last);
        }
        Ok(reply)
    }
}

pub(super) fn check_shard(buffer: &mut Buffer<'_>, command: &Invocation<'_>) -> Result<(), Reply> {
    let is_in_shard = buffer.environment.is_in_shard;
    let Some(key) = command.keys().find(|key| !is_in_shard(key)) else { return Ok(()) };
    buffer.effects.foreign_key = Some(Bytes::copy_from_slice(key));
    Err(ErrorKind::CrossSlot.reply(format_args!(
        "the script accessed `{}`, which is in another shard; nothing was changed: give its \
         keys the same {{tag}}, or use a keyspace with one shard",
        rights::shown(key)
    )))
}

fn parse<'a>(arguments: &'a Arguments<'_>) -> Result<Call<'a>, Invalid> {
    if let Some(publication) = publish::parse(arguments) {
        // With the right number of arguments, only their size can be wrong.
        let invalid = if arguments.count() == 3 { Invalid::PastLimit } else { Invalid::Command };
        return publication.map(Call::Publish).map_err(invalid);
    }
    let call = match Invocation::parse(arguments.list(0)) {
        Some(command) => command.map(Call::Data),
        None if arguments.get(0).is_some_and(|name| name.eq_ignore_ascii_case(b"pubsub")) => {
            Ok(Call::PubSub)
        }
        None => evenkeel_wire::command::parse(arguments).map(Call::Server),
    };
    call.map_err(|error| match error {
        CommandError::Unknown { name, .. } => {
            Invalid::Command(format!("ERR Unknown command called from script: '{name}'"))
        }
        CommandError::KeySize { .. } | CommandError::PatternSize { .. } => {
            Invalid::PastLimit(error.to_string())
        }
        _ => Invalid::Command(error.to_string()),
    })
}
