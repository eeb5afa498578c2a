//! `EVAL`, `EVALSHA`, their read-only forms, and `SCRIPT`. A script runs as a transaction.

use std::cell::RefMut;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use bytes::Bytes;
use evenkeel_node::command::OwnedInvocation;
use evenkeel_node::command::script::{self, Script, Source};
use evenkeel_node::node::Node;
use evenkeel_wire::arguments::Arguments;
use evenkeel_wire::command::CommandError;
use evenkeel_wire::error::{ErrorKind, RequestError};
use evenkeel_wire::limits::KEY_SIZE_MAX;
use evenkeel_wire::number::parse_integer;
use evenkeel_wire::reply::Reply;
use evenkeel_wire::table::{FLAG_READONLY, Spec};

use super::access::script_rights;
use super::exec::Exec;
use super::registry::{Row, Run};
use super::{CommandContext, Outcome, container, extras};
use crate::clients::Client;
use crate::script_cache::{Origin, Owner, ScriptCache};
use crate::security::Access;
use crate::security::rules::admin;
use crate::service::Service;
use crate::session::Order;
use crate::shared::Shared;

mod store;

pub(super) fn rows<S: Service>() -> Vec<Row<S>> {
    let spec =
        |name, arity, summary| Spec::new(name, arity, 0, summary).in_group("scripting", "2.6.0");
    let eval = |name, flags, summary, run: Run<S>| {
        let since = if flags == FLAG_READONLY { "7.0.0" } else { "2.6.0" };
        let spec = Spec::new(name, -3, flags, summary).in_group("scripting", since);
        Row::new(spec.with_key_count(2), some_data, run).ordered(Order::Script)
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
        Row::new(spec("script|load", 3, "Caches a script."), some_data, load).ordered(Order::Alone),
        Row::new(spec("script|exists", -3, "Tells which scripts are cached."), some_data, exists)
            .ordered(Order::AfterEarlier),
        Row::new(spec("script|flush", -2, "Empties the script cache."), admin, flush)
            .ordered(Order::Alone),
        // No other command runs during a script.
        extras::stub("script|kill", 2, admin, |_| {
            Outcome::error("NOTBUSY No scripts in execution right now.")
        }),
    ];
    rows.extend(container(spec("script", -2, "Manages the script cache."), "script|help"));
    rows
}

/// Returns the digests in a command that this node lacks, if the cluster may have them.
pub(crate) fn missing<S: Service>(
    shared: &Shared<S>,
    client: &Client,
    spec: &Spec,
    arguments: &Arguments<'_>,
) -> Option<BTreeSet<Bytes>> {
    let positions = match spec.name {
        "evalsha" | "evalsha_ro" => 1..2,
        "script|exists" => 2..arguments.count(),
        _ => return None,
    };
    sharing_node(shared, client).filter(|_| !shared.security.must_log_in(&client.identity))?;
    let cache = cache(shared);
    let digests = positions.filter_map(|position| store::parse_digest(arguments.get(position)?));
    Some(BTreeSet::from_iter(digests.filter(|digest| cache.origin(digest).is_none())))
        .filter(|set| !set.is_empty())
}

/// Caches those of the scripts that the cluster has. If it does not answer, the client gets
/// `NOSCRIPT` and sends the text.
pub(crate) async fn fetch<S: Service>(
    shared: &Shared<S>,
    client: &Client,
    digests: &BTreeSet<Bytes>,
) {
    let Some(node) = shared.service.node() else { return };
    let owner = &owner_of(client);
    let insert = |source: &Source| cache(shared).insert(source, Origin::Cluster, owner);
    if let Err(error) = store::find(&node, digests, insert).await {
        tracing::debug!(%error, "cannot fetch a script");
    }
}

/// Returns the node if this client's scripts are shared with the other nodes.
fn sharing_node<S: Service>(shared: &Shared<S>, client: &Client) -> Option<Rc<Node>> {
    shared.service.node().filter(|_| client.is_on_redis_port())
}

fn owner_of(client: &Client) -> Owner {
    let Some(login) = client.identity.login() else { return Owner::default() };
    Owner { name: login.principal.name.clone(), is_reader: !login.principal.may_write() }
}

/// Returns the cache, after applying a `SCRIPT FLUSH` that was sent to any node's `listen.redis`.
fn cache<S: Service>(shared: &Shared<S>) -> RefMut<'_, ScriptCache> {
    let mut cache = shared.scripts.borrow_mut();
    cache.set_generation(shared.service.node().as_deref().map_or(0, store::generation));
    cache
}

/// The commands of a script are checked when it calls them.
fn some_data<'a, S>(_: &S, keyspace: u8, _: &'a Arguments<'_>) -> Access<'a> {
    Access::SomeData(keyspace)
}

fn by_text<S: Service>(ctx: &CommandContext<'_, S>) -> Result<Source, String> {
    let text = ctx.arguments.get(1).unwrap_or_default();
    let mut cache = cache(ctx.shared);
    let source = cache.with_text(text).map_or_else(|| Source::new(text), Ok)?;
    cache.insert(&source, Origin::Eval, &owner_of(ctx.client));
    Ok(source)
}

fn by_digest<S: Service>(ctx: &CommandContext<'_, S>) -> Result<Source, String> {
    let found = cache(ctx.shared).get(ctx.arguments.get(1).unwrap_or_default());
    found.ok_or_else(|| "NOSCRIPT No matching script. Please use EVAL.".to_owned())
}

fn start<S: Service>(
    ctx: &mut CommandContext<'_, S>,
    source: Result<Source, String>,
    is_read_only: bool,
) -> Outcome {
    let script = match source.and_then(|source| to_script(ctx, source, is_read_only)) {
        Ok(script) => script,
        Err(text) => return Outcome::error(text),
    };
    if let Some(exec) = &mut ctx.exec {
        exec.add_script(script);
        return Outcome::Nothing;
    }
    let mut exec = Exec::default();
    exec.add_script(script);
    exec.start_single(ctx, 0)
}

/// Returns a script that runs one command.
pub(super) fn wrap<S: Service>(ctx: &CommandContext<'_, S>, owned: &OwnedInvocation) -> Script {
    let mut source = Source::new(b"return redis.pcall(unpack(ARGV))").expect("the script is valid");
    source.is_read_only = !owned.borrowed().is_write();
    let keys = Vec::from_iter(owned.borrowed().keys().map(Bytes::copy_from_slice));
    Script::new(
        &source,
        &keys,
        owned.arguments(),
        script_rights(ctx.shared, ctx.client, ctx.session.keyspace),
    )
}

fn to_script<S: Service>(
    ctx: &CommandContext<'_, S>,
    mut source: Source,
    is_read_only: bool,
) -> Result<Script, String> {
    let words = ctx.arguments.list(2).to_bytes();
    let count = parse_integer(&words[0]).ok_or_else(|| CommandError::NotInteger.to_string())?;
    let count = usize::try_from(count).map_err(|_| "ERR Number of keys can't be negative")?;
    let inputs = words[1..].split_at_checked(count);
    let (keys, values) = inputs.ok_or("ERR Number of keys can't be greater than number of args")?;
    if let Some(key) = keys.iter().find(|key| KEY_SIZE_MAX < key.len()) {
        return Err(CommandError::KeySize { size: key.len() }.to_string());
    }
    source.is_read_only |= is_read_only;
    let rights = script_rights(ctx.shared, ctx.client, ctx.session.keyspace);
    let database = ctx.shared.database_number(ctx.client, ctx.session.keyspace);
    Ok(Script::new(&source, keys, values, rights).in_database(database))
}

fn load<S: Service>(ctx: &mut CommandContext<'_, S>) -> Outcome {
    let source = match Source::new(ctx.arguments.get(2).unwrap_or_default()) {
        Ok(source) => source,
        Err(text) => return Outcome::error(text),
    };
    let shared = Rc::clone(ctx.shared);
    let node = sharing_node(ctx.shared, ctx.client);
    let owner = owner_of(ctx.client);
    // `EXEC` cannot wait between its commands, so a syntax error shows when the script runs.
    if ctx.exec.is_some() {
        cache(&shared).insert(&source, Origin::Load, &owner);
        if node.is_none() {
            return Outcome::Reply(Reply::Bulk(source.digest));
        }
    }
    ctx.defer(async move {
        script::wait_for_turn().await;
        if let Err(error) = script::check_syntax(&source) {
            return error;
        }
        cache(&shared).insert(&source, Origin::Load, &owner);
        let Some(node) = node else { return Reply::Bulk(source.digest) };
        share(&shared, &node, &source, &owner)
            .await
            .map_or_else(Reply::from, |()| Reply::Bulk(source.digest))
    })
}

/// Stores a cached script for all nodes, if there is space for it.
async fn share<S: Service>(
    shared: &Shared<S>,
    node: &Rc<Node>,
    source: &Source,
    owner: &Owner,
) -> Result<(), RequestError> {
    match store::add(node, source, owner).await {
        Ok(true) => cache(shared).insert(source, Origin::Cluster, owner),
        Ok(false) => (),
        // With a full disk, the script must still run on this node: it may be one that deletes keys.
        Err(error) if error.kind().is_out_of_capacity() => (),
        Err(error) => return Err(error),
    }
    Ok(())
}

/// A client does not load a script that exists, so on `listen.redis` it must exist for all nodes.
fn exists<S: Service>(ctx: &mut CommandContext<'_, S>) -> Outcome {
    let mut cache = cache(ctx.shared);
    let mut unshared = BTreeMap::new();
    let found = Reply::Array(Vec::from_iter(ctx.arguments.list(2).iter().map(|digest| {
        let Some(source) = cache.get(digest) else { return Reply::Integer(0) };
        if cache.origin(&source.digest) != Some(Origin::Cluster) {
            unshared.insert(source.digest.clone(), source);
        }
        Reply::Integer(1)
    })));
    let node = sharing_node(ctx.shared, ctx.client).filter(|_| !unshared.is_empty());
    let (shared, Some(node)) = (Rc::clone(ctx.shared), node) else { return Outcome::Reply(found) };
    let owner = owner_of(ctx.client);
    ctx.defer(async move {
        for source in unshared.values() {
            if let Err(error) = share(&shared, &node, source, &owner).await {
                return error.into();
            }
        }
        found
    })
}

fn flush<S: Service>(ctx: &mut CommandContext<'_, S>) -> Outcome {
    let outcome = extras::accept(ctx, &["sync", "async"]);
    if matches!(outcome, Outcome::Reply(Reply::Error(_))) {
        return outcome;
    }
    ctx.shared.scripts.take();
    let Some(node) = sharing_node(ctx.shared, ctx.client) else { return outcome };
    ctx.defer(async move {
        if let Err(error) = node.flush_redis_scripts().await {
            return error.into();
        }
        match store::delete_flushed(&node).await {
            Ok(()) => Reply::OK,
            Err(error) => ErrorKind::Incomplete.reply(format_args!(
                "the scripts are flushed, but repeat the command to free their disk space: {error}"
            )),
        }
    })
}
