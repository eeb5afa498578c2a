//! `EVAL`, `EVALSHA`, their read-only forms, and `SCRIPT`. A script runs as a transaction.

use std::rc::Rc;

use evenkeel_node::command::script::{self, Source};
use evenkeel_wire::arguments::Arguments;
use evenkeel_wire::command::{CommandError, OwnedCommand};
use evenkeel_wire::limits::KEY_SIZE_MAX;
use evenkeel_wire::number::parse_integer;
use evenkeel_wire::reply::Reply;
use evenkeel_wire::table::{FLAG_READONLY, Spec};

pub(crate) use self::cache::ScriptCache;
use super::exec::Exec;
use super::{CommandContext, Outcome, container, extras};
use crate::registry::{Order, Row, Run};
use crate::security::Access;
use crate::security::resp::script_rights;
use crate::security::rules::admin;
use crate::service::Service;

mod cache;

pub(super) fn rows<S: Service>() -> Vec<Row<S>> {
    let spec =
        |name, arity, summary| Spec::new(name, arity, 0, summary).in_group("scripting", "2.6.0");
    let eval = |name, flags, summary, run: Run<S>| {
        let since = if flags == FLAG_READONLY { "7.0.0" } else { "2.6.0" };
        let spec = Spec::new(name, -3, flags, summary).in_group("scripting", since);
        Row::new(spec.with_key_count(2), some_data, run).ordered(Order::Alone)
    };
    let mut rows = vec![
        eval("eval", 0, "Runs a Lua script.", |ctx| start(ctx, by_text(ctx), false)),
        eval("evalsha", 0, "Runs a cached script.", |ctx| start(ctx, by_digest(ctx), false)),
        eval("eval_ro", FLAG_READONLY, "Runs a Lua script that may not write.", |ctx| {
            start(ctx, by_text(ctx), true)
        }),
        eval("evalsha_ro", FLAG_READONLY, "Runs a cached script that may not write.", |ctx| {
            start(ctx, by_digest(ctx), true)
        }),
        Row::new(spec("script|load", 3, "Caches a script on this node."), some_data, load)
            .ordered(Order::Alone),
        Row::new(spec("script|exists", -3, "Tells which scripts are cached."), some_data, exists),
        Row::new(spec("script|flush", -2, "Empties this node's script cache."), admin, flush),
        // No other command runs during a script.
        extras::stub("script|kill", 2, admin, |_| {
            Outcome::error("NOTBUSY No scripts in execution right now.")
        }),
    ];
    rows.extend(container(spec("script", -2, "Manages the script cache."), "script|help"));
    rows
}

/// The commands of a script are checked when it calls them.
fn some_data<'a, S>(_: &S, keyspace: u8, _: &'a Arguments<'_>) -> Access<'a> {
    Access::SomeData(keyspace)
}

fn by_text<S>(ctx: &CommandContext<'_, S>) -> Result<Source, String> {
    let source = Source::new(ctx.arguments.get(1).unwrap_or_default())?;
    ctx.shared.scripts.borrow_mut().insert(&source, false);
    Ok(source)
}

fn by_digest<S>(ctx: &CommandContext<'_, S>) -> Result<Source, String> {
    let found = ctx.shared.scripts.borrow_mut().get(ctx.arguments.get(1).unwrap_or_default());
    found.ok_or_else(|| "NOSCRIPT No matching script. Please use EVAL.".to_owned())
}

fn start<S: Service>(
    ctx: &mut CommandContext<'_, S>,
    source: Result<Source, String>,
    is_read_only: bool,
) -> Outcome {
    let command = match source.and_then(|source| to_command(ctx, source, is_read_only)) {
        Ok(command) => command,
        Err(text) => return Outcome::error(text),
    };
    if let Some(exec) = &mut ctx.exec {
        exec.add_script(command);
        return Outcome::Nothing;
    }
    let mut exec = Exec::default();
    exec.add_script(command);
    match exec.start(ctx, Vec::new(), 0) {
        Outcome::Pending { reply, .. } => Outcome::pending(async {
            match reply.await {
                Reply::Array(mut replies) => replies.pop().unwrap_or(Reply::Null),
                error => error,
            }
        }),
        refusal => refusal,
    }
}

fn to_command<S: Service>(
    ctx: &CommandContext<'_, S>,
    mut source: Source,
    is_read_only: bool,
) -> Result<OwnedCommand, String> {
    let words = ctx.arguments.to_bytes();
    let count = parse_integer(&words[2]).ok_or_else(|| CommandError::NotInteger.to_string())?;
    let count = usize::try_from(count).map_err(|_| "ERR Number of keys can't be negative")?;
    let inputs = words[3..].split_at_checked(count);
    let (keys, values) = inputs.ok_or("ERR Number of keys can't be greater than number of args")?;
    if let Some(key) = keys.iter().find(|key| KEY_SIZE_MAX < key.len()) {
        return Err(CommandError::KeySize { size: key.len() }.to_string());
    }
    source.is_read_only |= is_read_only;
    let rights = script_rights(ctx.shared, ctx.client, ctx.session.keyspace);
    Ok(script::command(&source, keys, values, rights))
}

fn load<S: Service>(ctx: &mut CommandContext<'_, S>) -> Outcome {
    let source = match Source::new(ctx.arguments.get(2).unwrap_or_default()) {
        Ok(source) => source,
        Err(text) => return Outcome::error(text),
    };
    let shared = Rc::clone(ctx.shared);
    let store = move |source: Source| {
        shared.scripts.borrow_mut().insert(&source, true);
        Reply::Bulk(source.digest)
    };
    // `EXEC` cannot wait between its commands, so a syntax error shows when the script runs.
    if ctx.exec.is_some() {
        return Outcome::Reply(store(source));
    }
    Outcome::pending(async move {
        script::wait_for_turn().await;
        script::check_syntax(&source).err().unwrap_or_else(|| store(source))
    })
}

fn exists<S>(ctx: &mut CommandContext<'_, S>) -> Outcome {
    let mut cache = ctx.shared.scripts.borrow_mut();
    let found =
        ctx.arguments.list(2).iter().map(|it| Reply::Integer(cache.get(it).is_some().into()));
    Outcome::Reply(Reply::Array(found.collect()))
}

fn flush<S>(ctx: &mut CommandContext<'_, S>) -> Outcome {
    let outcome = extras::accept(ctx, &["sync", "async"]);
    if !matches!(outcome, Outcome::Reply(Reply::Error(_))) {
        ctx.shared.scripts.take();
    }
    outcome
}
