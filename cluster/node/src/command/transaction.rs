//! Transactions, and their evaluation in every replication mode.
//!
//! **Invariant.** Statements write into a buffer on top of a view. The caller applies all of its
//! writes or none, and a transaction that fails has none.

use bytes::Bytes;
use evenkeel_core::planted::PlantedBug;
use evenkeel_lua::Budget;
use evenkeel_wire::error::ErrorKind;
use evenkeel_wire::reply::Reply;

pub(crate) use self::all_keys::{StoredKeys, not_in_transaction};
pub(super) use self::buffer::Buffer;
pub(crate) use self::buffer::Effects;
use super::properties::PROCESSES_STRINGS;
use super::script::{Script, Subscriptions};
use super::{AllKeys, Invocation, OwnedInvocation};
use crate::evaluation::View;
use crate::long_work;

mod all_keys;
mod buffer;
mod limits;
mod prediction;

/// Statements that run atomically. The reply is an array, or the null array if a watched key has
/// changed.
#[derive(Debug, Clone, Default)]
pub(crate) struct Transaction {
    pub(crate) statements: Vec<Statement>,
    /// The watched keys with their tokens.
    pub(crate) watches: Vec<(Bytes, u64)>,
}

#[derive(Debug, Clone)]
pub enum Statement {
    Command(OwnedInvocation),
    Script(Box<Script>),
    /// Its reply is the key's watch token after the transaction; see `fill_in_tokens`. A
    /// transaction that starts with this only reads.
    Token(Bytes),
    /// Its reply is the transaction's time; see `ScriptClock`.
    Time,
    /// Sets `Change::origin` for the statements that follow. The last one must set 0, because transactions may be
    /// joined.
    Origin(u64),
}

/// Where a transaction is evaluated.
pub(crate) struct Environment<'a> {
    pub(crate) view: &'a dyn View,
    pub(crate) destination: Destination,
    /// A script stops at any other key.
    pub(crate) is_in_shard: &'a dyn Fn(&[u8]) -> bool,
    /// The view shows such a key as absent, and the caller repeats the evaluation once it has read it.
    pub(crate) is_unread: &'a dyn Fn(&[u8]) -> bool,
    /// `None` unless the view has all keys of the keyspace.
    pub(crate) stored_keys: Option<&'a dyn StoredKeys>,
    pub(crate) subscriptions: &'a dyn Subscriptions,
    /// `Effects::changes` is needed.
    pub(crate) wants_changes: bool,
    pub(crate) now_ms: u64,
    /// Returns the time for a script; see `ScriptClock`.
    pub(crate) time_us: &'a dyn Fn() -> u64,
}

/// Where the writes go, which decides how large they may be.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Destination {
    /// A keyspace in memory, with its budget in bytes.
    Memory { budget: u64 },
    /// The log of one shard.
    Log,
    /// The leaders of several shards.
    Shards,
}

impl Transaction {
    pub(crate) fn of(statements: Vec<Statement>) -> Transaction {
        Transaction { statements, watches: Vec::new() }
    }

    /// Evaluates the statements. The caller has checked the watches. The reply is an array, or an
    /// error if nothing may be written.
    pub(crate) fn evaluate(&self, environment: &Environment<'_>) -> (Reply, Effects) {
        let mut buffer = Buffer::new(environment);
        let destination = environment.destination;

        let start = || Budget::start_with(Some(long_work::allows_long));
        let mut budget = self.has_scripts().then(start);
        buffer.usage.is_timed = budget.is_some();
        let mut rights = None;

        let replies = self.statements.iter().map(|statement| {
            budget
                .as_ref()
                .map_or(Ok(()), Budget::check)
                .map_err(|stop| ErrorKind::FailedPrecondition.reply(stop))?;
            buffer.is_limited = statement.is_script() || destination == Destination::Shards;
            let reply = match statement {
                Statement::Command(command) => execute(command, &mut buffer)?,
                Statement::Script(script) => {
                    if rights.replace(&script.rights) != Some(&script.rights) {
                        buffer.prediction.forget();
                    }
                    script.run(&mut buffer, budget.get_or_insert_with(start))?
                }
                Statement::Token(_) => Reply::Null,
                Statement::Time => Reply::Integer(buffer.next_time_us() as i64),
                Statement::Origin(origin) => {
                    buffer.origin = *origin;
                    Reply::Null
                }
            };

            if budget.is_none() {
                buffer.usage.check_work(destination)?;
            }
            buffer.usage.check_memory(destination)?;
            buffer.usage.add_reply(&reply).map(|()| reply)
        });

        let (Ok(reply) | Err(reply)) = replies.collect::<Result<_, _>>().map(Reply::Array);
        let reply = match reply {
            _ if long_work::is_stopped() => Reply::error(long_work::STOPPED),
            _ if buffer.has_predicted => lacks_values(),
            reply => reply,
        };
        if reply.is_error() && !PlantedBug::StoppedScriptWrites.is_planted() {
            buffer.effects.roll_back();
        }
        (reply, buffer.effects)
    }

    pub(crate) fn has_tokens(&self) -> bool {
        self.statements.iter().any(|statement| matches!(statement, Statement::Token(_)))
    }

    /// Completes the reply from `evaluate`. Only the caller knows the versions of new values.
    pub(crate) fn fill_in_tokens(&self, reply: &mut Reply, token_of: impl Fn(&[u8]) -> u64) {
        let Reply::Array(replies) = reply else { return };
        for (statement, reply) in self.statements.iter().zip(replies) {
            if let Statement::Token(key) = statement {
                *reply = Reply::Integer(token_of(key) as i64);
            }
        }
    }

    /// Returns the commands outside the scripts.
    pub(crate) fn commands(&self) -> impl Iterator<Item = Invocation<'_>> + Clone {
        self.statements.iter().filter_map(Statement::command)
    }

    /// Returns the declared and the watched keys, including duplicates.
    pub(crate) fn keys(&self) -> impl Iterator<Item = &[u8]> {
        let watched = self.watches.iter().map(|(key, _)| &key[..]);
        self.statements.iter().flat_map(Statement::keys).chain(watched)
    }

    /// Returns whether it has a command over all keys.
    pub(crate) fn covers_all_keys(&self) -> bool {
        self.commands().any(|command| command.over_all_keys().is_some())
    }

    pub(crate) fn has_flush(&self) -> bool {
        self.commands().any(|command| command.over_all_keys() == Some(AllKeys::FlushDb))
    }

    pub(crate) fn has_scripts(&self) -> bool {
        self.statements.iter().any(Statement::is_script)
    }

    pub(crate) fn scripts_mut(&mut self) -> impl Iterator<Item = &mut Script> {
        self.statements.iter_mut().filter_map(|statement| match statement {
            Statement::Script(script) => Some(&mut **script),
            _ => None,
        })
    }

    /// Returns whether it has a script that may not run now; see `script::wait_for_turn`.
    pub(crate) fn must_wait(&self) -> bool {
        self.has_scripts() && evenkeel_lua::pause().is_some()
    }

    /// Returns whether it runs as a read. Nodes of all releases must agree on that.
    pub(crate) fn only_reads(&self) -> bool {
        match &self.statements[..] {
            [Statement::Script(script)] => script.source.is_read_only,
            statements => matches!(statements, [Statement::Token(_), ..]),
        }
    }
}

/// No client gets this reply.
fn lacks_values() -> Reply {
    ErrorKind::TryAgain.reply("the script needs values that have not been read")
}

fn execute(owned: &OwnedInvocation, buffer: &mut Buffer<'_>) -> Result<Reply, Reply> {
    let command = owned.borrowed();
    let write_count = buffer.usage.write_count;
    if let Some(request) = command.over_all_keys() {
        return all_keys::evaluate(request, buffer);
    } else if command.has(PROCESSES_STRINGS) {
        // Of a string with chunks this is only the root. Its chunks count as they are read.
        buffer.usage.strings += command.keys().map(|key| buffer.get(key).size()).sum::<usize>();
    }
    let (reply, _) = buffer.execute(&command, &|bytes| owned.share(bytes))?;
    buffer.effects.has_popped |= command.is_pop() && write_count != buffer.usage.write_count;
    Ok(reply)
}

impl Statement {
    /// Returns `None` unless it is a data command.
    pub fn command(&self) -> Option<Invocation<'_>> {
        if let Statement::Command(command) = self { Some(command.borrowed()) } else { None }
    }

    pub fn is_script(&self) -> bool {
        matches!(self, Statement::Script(_))
    }

    pub fn may_write(&self) -> bool {
        match self {
            Statement::Script(script) => !script.source.is_read_only,
            other => other.command().is_some_and(|it| it.is_write()),
        }
    }

    pub(crate) fn keys(&self) -> impl Iterator<Item = &[u8]> {
        let listed = match self {
            Statement::Command(_) | Statement::Time | Statement::Origin(_) => &[],
            Statement::Script(script) => script.routing_keys(),
            Statement::Token(key) => std::slice::from_ref(key),
        };
        let of_command = self.command().into_iter().flat_map(|command| command.keys());
        of_command.chain(listed.iter().map(|key| &key[..]))
    }

    /// Returns the size of each argument, and of a script's text, in bytes.
    pub fn sizes(&self) -> impl Iterator<Item = usize> {
        let lists: [&[Bytes]; 3] = match self {
            Statement::Command(command) => [command.arguments(), &[], &[]],
            Statement::Script(it) => [std::slice::from_ref(&it.source.text), &it.keys, &it.values],
            Statement::Token(key) => [std::slice::from_ref(key), &[], &[]],
            Statement::Time | Statement::Origin(_) => [&[]; 3],
        };
        lists.into_iter().flatten().map(Bytes::len)
    }

    /// Returns whether the reply contains values. For a script, this is a guess.
    pub(crate) fn returns_values(&self) -> bool {
        self.is_script() || self.command().is_some_and(|command| command.returns_values())
    }
}

impl From<Script> for Statement {
    fn from(script: Script) -> Statement {
        Statement::Script(Box::new(script))
    }
}

#[cfg(test)]
mod tests;
