//! `SORT` with `BY` or `GET`, as a series of commands. Only a script can read keys that it has not declared, in any
//! shard and with its caller's permissions.

use bytes::Bytes;
use evenkeel_wire::limits::KEY_SIZE_MAX;
use evenkeel_wire::reply::Reply;

use crate::command::Invocation;
use crate::command::handlers::sort::Options;
use crate::evaluation::{REPLY_SIZE_MAX, VALUE_FRAMING_SIZE, reply_too_large};
use crate::types::collection::Collection;

/// Runs a command. An error ends the sort, and is its reply.
type Call<'f> = dyn FnMut(&[&[u8]]) -> Result<Reply, Reply> + 'f;

/// Returns the reply, which may be an error. `Err` ends the transaction.
pub(super) fn run(command: &Invocation<'_>, call: &mut Call<'_>) -> Result<Reply, Reply> {
    let key = command.keys().next().unwrap_or_default();
    let arguments = command.arguments.skip(1);
    let options = match Options::parse(arguments, true) {
        Ok(options) => options,
        Err(error) => return Ok(Reply::error(error.to_string())),
    };

    let [offset, count] = [options.limit.0, options.limit.1].map(|it| it.to_string().into_bytes());
    let direction: &[u8] = if options.is_descending { b"DESC" } else { b"ASC" };
    let read: [&[u8]; 8] = [b"SORT_RO", key, b"BY", b"", direction, b"LIMIT", &offset, &count];
    let mut names = match call(if options.is_unsorted { &read } else { &read[..4] })? {
        Reply::Array(names) => Vec::from_iter(names.into_iter().filter_map(bytes_of)),
        other => return Ok(other),
    };

    if !options.is_unsorted {
        let weighted = names
            .into_iter()
            .map(|name| Ok((look_up(options.by.unwrap_or(b"#"), &name, call)?, name)));
        let sorted =
            options.order(weighted.collect::<Result<_, Reply>>()?, |it| (it.0.as_deref(), &it.1));
        names = match sorted {
            Ok(sorted) => sorted.into_iter().map(|it| it.1).collect(),
            Err(text) => return Ok(Reply::error(text)),
        };
    }

    let patterns = if options.gets.is_empty() { &[&b"#"[..]][..] } else { &options.gets };
    let mut values = Vec::new();
    if REPLY_SIZE_MAX / VALUE_FRAMING_SIZE < names.len() * patterns.len() {
        return Err(reply_too_large());
    }
    for name in &names {
        for pattern in patterns {
            values.push(look_up(pattern, name, call)?);
        }
    }
    if REPLY_SIZE_MAX < values.iter().flatten().map(Bytes::len).sum() {
        return Err(reply_too_large());
    }

    let Some(target) = options.target else {
        return Ok(Reply::Array(
            values.into_iter().map(|it| it.map_or(Reply::Null, Reply::Bulk)).collect(),
        ));
    };

    values
        .iter()
        .flatten()
        .try_for_each(|it| Collection::check_element_size(it.len()))
        .map_err(Reply::error)?;
    call(&[b"DEL", target])?;
    let elements = values.iter().map(|it| it.as_deref().unwrap_or_default());
    if values.is_empty() {
        Ok(Reply::Integer(0))
    } else {
        call(&Vec::from_iter([b"RPUSH", target].into_iter().chain(elements)))
    }
}

/// Returns the string or the field that a pattern names for an element. A key of another type counts as absent.
fn look_up(pattern: &[u8], name: &Bytes, call: &mut Call<'_>) -> Result<Option<Bytes>, Reply> {
    let Some(star) = pattern.iter().position(|it| *it == b'*') else {
        return Ok((pattern == b"#").then(|| name.clone()));
    };
    let rest = &pattern[star + 1..];
    let arrow = rest.windows(3).position(|it| it.starts_with(b"->"));
    let key = [&pattern[..star], name, &rest[..arrow.unwrap_or(rest.len())]];
    match arrow {
        _ if KEY_SIZE_MAX < key.iter().map(|it| it.len()).sum() => Ok(None),
        Some(at) => call(&[b"HGET", &key.concat(), &rest[at + 2..]]).map(bytes_of),
        None => call(&[b"GET", &key.concat()]).map(bytes_of),
    }
}

fn bytes_of(reply: Reply) -> Option<Bytes> {
    if let Reply::Bulk(bytes) = reply { Some(bytes) } else { None }
}
