//! Redis commands over HTTP, as the console sends them.

use axum::response::Response;
use bytes::Bytes;
use evenkeel_wire::reply::{self, Limits, Reply};
use serde::{Deserialize, Serialize, Serializer};
use utoipa::ToSchema;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

use super::batch::Bounded;
use super::extract::{RawBody, parse_json};
use super::json::{self, json_response};
use super::keyspaces::KeyspacePath;
use super::{Authenticated, PathOf};
use crate::api::kv::BATCH_COUNT_MAX;
use crate::api::{Code, Result};

/// Commands that run one after another, but not atomically.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct Commands {
    /// The name and the arguments of each command.
    #[schema(value_type = Vec<Vec<String>>)]
    commands: Bounded<Bounded<String>>,
    /// Whether all of those are in Base64.
    #[serde(default)]
    base64: bool,
}

/// The reply to each command.
#[derive(Serialize, ToSchema)]
struct Replies {
    /// Each is null, an array of replies, or an object with one string: `value`, `value_base64`, `integer`, `status` or `error`.
    #[schema(value_type = Vec<Value>)]
    replies: Vec<Encoded>,
}

/// A reply in RESP2.
struct Encoded(Bytes);

struct Json<'a>(&'a Reply);

pub(super) fn routes() -> OpenApiRouter {
    OpenApiRouter::default().routes(routes!(run_commands))
}

/// Run Redis commands
///
/// Each needs its usual permissions. Those that wait or depend on the state of a connection are refused.
#[utoipa::path(
    post, path = "/v1/keyspaces/{keyspace}/commands", tag = "keys",
    params(KeyspacePath), request_body = Commands,
    responses((status = 200, description = "The replies, any of which may be an error.", body = Replies)),
)]
async fn run_commands(
    Authenticated(caller): Authenticated,
    PathOf(KeyspacePath { keyspace }): PathOf<KeyspacePath>,
    RawBody(body): RawBody,
) -> Result<Response> {
    let Commands { commands, base64 } = parse_json(&body)?;
    drop(body);
    if BATCH_COUNT_MAX < commands.count
        || commands.kept.iter().any(|it| !(1..=BATCH_COUNT_MAX).contains(&it.count))
    {
        return Err(Code::InvalidArgument.error(format!(
            "a request has at most {BATCH_COUNT_MAX} commands, each of 1 to {BATCH_COUNT_MAX} words"
        )));
    }
    let decode = |word: String| match base64 {
        true => json::decode("", None, Some(word))
            .map_err(|_| Code::InvalidArgument.error("a word is not standard Base64 with padding")),
        false => Ok(word.into()),
    };
    let commands = commands.kept.into_iter().map(|it| it.kept.into_iter().map(decode).collect());
    let replies = caller.run_commands(&keyspace, commands.collect::<Result<_>>()?).await?;
    Ok(json_response(&Replies { replies: replies.into_iter().map(Encoded).collect() }))
}

impl Serialize for Encoded {
    fn serialize<S: Serializer>(&self, serializer: S) -> std::result::Result<S::Ok, S::Error> {
        let reply = match reply::decode(
            &self.0,
            &Limits { bulk_size_max: self.0.len(), ..Limits::default() },
        ) {
            Ok(decoded) => decoded.map_or(Reply::Null, |it| it.0),
            Err(error) => Reply::error(format!(
                "ERR the command has run, but its reply has no JSON form: {error}"
            )),
        };
        Json(&reply).serialize(serializer)
    }
}

impl Serialize for Json<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> std::result::Result<S::Ok, S::Error> {
        match self.0 {
            Reply::Array(parts) => serializer.collect_seq(parts.iter().map(Json)),
            Reply::Bulk(bytes) => match json::encode(Some(bytes.clone())) {
                (Some(text), _) => serializer.collect_map([("value", text)]),
                (None, base64) => serializer.collect_map([("value_base64", base64)]),
            },
            Reply::Integer(number) => serializer.collect_map([("integer", number.to_string())]),
            Reply::Simple(text) => serializer.collect_map([("status", text)]),
            Reply::Error(text) => serializer.collect_map([("error", text)]),
            _ => serializer.serialize_none(),
        }
    }
}
