//! Runs several gets, puts and deletes in one request: a batch or a transaction.

use axum::response::Response;
use bytes::Bytes;
use serde::de::{IgnoredAny, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize};
use utoipa::{IntoParams, ToSchema};
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

use super::conditions::parse_version;
use super::extract::{RawBody, parse_json};
use super::json::{self, Item, json_response};
use super::keyspaces::KeyspacePath;
use super::{Authenticated, PathOf, Problem, QueryOf};
use crate::api::keyspaces::choice;
use crate::api::kv::{self, BATCH_COUNT_MAX, Condition, Put, convert_all};
use crate::api::{ApiError, Code, Result};

#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
struct BatchQuery {
    /// `one`, `quorum` or `all`. Only multi-master keyspaces use it.
    #[param(pattern = "^(one|quorum|all)$")]
    consistency: Option<String>,
}

/// Operations on the keys of one keyspace.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct Batch {
    /// The operations, in the order in which they run.
    #[schema(value_type = Vec<BatchOperation>, max_items = 1000)]
    operations: Bounded<BatchOperation>,
}

/// A transaction on the keys of one keyspace, with at most 1,000 checks and operations together.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct Txn {
    /// Conditions in addition to those of the operations.
    #[serde(default)]
    #[schema(value_type = Vec<TxnCheck>, max_items = 1000)]
    checks: Bounded<TxnCheck>,
    /// The operations, in the order in which they run.
    #[schema(value_type = Vec<BatchOperation>, max_items = 1000)]
    operations: Bounded<BatchOperation>,
}

/// A condition on a key: one of `if_version`, `if_absent` and `if_present`.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct TxnCheck {
    /// The key as text.
    key: Option<String>,
    /// The key in Base64, instead of `key`.
    key_base64: Option<String>,
    /// The key must have this version.
    if_version: Option<String>,
    /// The key must not exist.
    if_absent: Option<bool>,
    /// The key must exist.
    if_present: Option<bool>,
}

/// The elements up to the limit, and the number of all. The others are not kept in memory.
pub(super) struct Bounded<T> {
    pub(super) kept: Vec<T>,
    pub(super) count: usize,
}

#[derive(Clone, Copy, PartialEq, Eq, Deserialize, ToSchema)]
#[serde(rename_all = "lowercase")]
enum OperationKind {
    Get,
    Put,
    Delete,
}

/// A get, put or delete. A write takes at most one of `if_version`, `if_absent`, `if_present` and
/// `context`.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct BatchOperation {
    #[schema(inline)]
    op: OperationKind,
    /// The key as text.
    key: Option<String>,
    /// The key in Base64, instead of `key`.
    key_base64: Option<String>,
    /// The value of a put, as text.
    value: Option<String>,
    /// The value of a put in Base64, instead of `value`.
    value_base64: Option<String>,
    /// The time to live of a put. Without it, the keyspace's default applies.
    ttl_ms: Option<u64>,
    /// Write only if the key has this version.
    if_version: Option<String>,
    /// Write only if the key does not exist.
    if_absent: Option<bool>,
    /// Write only if the key exists.
    if_present: Option<bool>,
    /// The causal context of an earlier get, in a multi-master keyspace.
    context: Option<String>,
}

/// The results of a batch.
#[derive(Serialize, ToSchema)]
struct BatchResults {
    /// One result for each operation, in the same order.
    results: Vec<BatchResult>,
}

/// The result of one operation. A get also has the fields of an item, and a put has `version`.
#[derive(Default, Serialize, ToSchema)]
struct BatchResult {
    /// Whether the key of a get or a delete existed.
    #[serde(skip_serializing_if = "Option::is_none")]
    found: Option<bool>,
    #[serde(flatten)]
    item: Item,
    /// Set if the operation failed.
    #[serde(skip_serializing_if = "Option::is_none")]
    error: Option<Problem>,
}

pub(super) fn routes() -> OpenApiRouter {
    OpenApiRouter::default().routes(routes!(run_batch)).routes(routes!(run_txn))
}

/// Run a batch
///
/// The batch is not atomic: each operation succeeds or fails by itself.
#[utoipa::path(
    post, path = "/v1/keyspaces/{keyspace}/batch", tag = "keys",
    params(KeyspacePath, BatchQuery), request_body = Batch,
    responses((status = 200, description = "The batch has run.", body = BatchResults)),
)]
async fn run_batch(
    Authenticated(caller): Authenticated,
    PathOf(KeyspacePath { keyspace }): PathOf<KeyspacePath>,
    QueryOf(query): QueryOf<BatchQuery>,
    RawBody(body): RawBody,
) -> Result<Response> {
    let Batch { operations: Bounded { kept, count } } = parse_json(&body)?;
    drop(body);
    kv::check_batch_count(count)?;
    let operations = convert_all("operations", kept, BatchOperation::convert)?;
    let keys: Vec<Bytes> = operations.iter().map(|operation| operation.key().clone()).collect();
    let caller = caller.with_consistency(choice(query.consistency.as_deref())?);
    let results = caller.batch(&keyspace, operations).await?;
    let results = keys.into_iter().zip(results).map(BatchResult::new).collect();
    Ok(json_response(&BatchResults { results }))
}

/// Run a transaction
///
/// All operations take effect, or none. The checks and the conditions of all operations are tested
/// first. The keyspace must use Paxos, Raft or primary-replica.
#[utoipa::path(
    post, path = "/v1/keyspaces/{keyspace}/txn", tag = "keys",
    params(KeyspacePath), request_body = Txn,
    responses((status = 200, description = "The transaction has committed.", body = BatchResults)),
)]
async fn run_txn(
    Authenticated(caller): Authenticated,
    PathOf(KeyspacePath { keyspace }): PathOf<KeyspacePath>,
    RawBody(body): RawBody,
) -> Result<Response> {
    let Txn { checks, operations } = parse_json(&body)?;
    drop(body);
    kv::check_txn_count(checks.count + operations.count)?;
    let checks = convert_all("checks", checks.kept, |it| {
        let condition = condition_of(it.if_version, it.if_absent, it.if_present, None)?;
        Ok((json::decode("key", it.key, it.key_base64)?, condition))
    })?;
    let operations = convert_all("operations", operations.kept, BatchOperation::convert)?;
    let keys: Vec<Bytes> = operations.iter().map(|operation| operation.key().clone()).collect();
    let results = caller.txn(&keyspace, checks, operations).await?.into_iter().map(Ok);
    let results = keys.into_iter().zip(results).map(BatchResult::new).collect();
    Ok(json_response(&BatchResults { results }))
}

fn condition_of(
    if_version: Option<String>,
    if_absent: Option<bool>,
    if_present: Option<bool>,
    context: Option<String>,
) -> Result<Condition> {
    let version = if_version.map(|text| {
        parse_version(text.as_bytes()).ok_or_else(|| invalid("`if_version` is not a version"))
    });
    let conditions = [
        version.transpose()?.map(Condition::Version),
        (if_absent == Some(true)).then_some(Condition::Absent),
        (if_present == Some(true)).then_some(Condition::Present),
        context.map(Condition::Context),
    ];
    let mut conditions = conditions.into_iter().flatten();
    let (condition, None) = (conditions.next().unwrap_or_default(), conditions.next()) else {
        return Err(invalid(
            "a write or a check takes only one of `if_version`, `if_absent`, `if_present` and `context`",
        ));
    };
    Ok(condition)
}

fn invalid(message: &str) -> ApiError {
    Code::InvalidArgument.error(message)
}

impl BatchOperation {
    fn convert(self) -> Result<kv::BatchOperation> {
        let condition =
            condition_of(self.if_version, self.if_absent, self.if_present, self.context)?;
        let key = json::decode("key", self.key, self.key_base64)?;
        let has_value = self.value.is_some() || self.value_base64.is_some();
        match self.op {
            OperationKind::Put => {
                let value = json::decode("value", self.value, self.value_base64)?;
                Ok(kv::BatchOperation::Put(Put { key, value, ttl_ms: self.ttl_ms, condition }))
            }
            _ if has_value || self.ttl_ms.is_some() => {
                Err(invalid("only a put takes a value and `ttl_ms`"))
            }
            OperationKind::Delete => Ok(kv::BatchOperation::Delete { key, condition }),
            OperationKind::Get if condition == Condition::Always => {
                Ok(kv::BatchOperation::Get { key })
            }
            OperationKind::Get => Err(invalid("a get takes no condition and no `context`")),
        }
    }
}

impl BatchResult {
    fn new((key, result): (Bytes, Result<kv::BatchResult>)) -> BatchResult {
        let mut described = BatchResult::default();
        match result {
            Ok(kv::BatchResult::Get(lookup)) => {
                described.found = Some(lookup.item.is_some());
                described.item = Item::of_lookup(key, lookup);
            }
            Ok(kv::BatchResult::Put { version }) => {
                described.item.version = version.map(|version| version.to_string());
            }
            Ok(kv::BatchResult::Delete { existed }) => described.found = Some(existed),
            Err(error) => described.error = Some(Problem::from(&error)),
        }
        described
    }
}

impl<T> Default for Bounded<T> {
    fn default() -> Self {
        Bounded { kept: Vec::new(), count: 0 }
    }
}

impl<'de, T: Deserialize<'de>> Deserialize<'de> for Bounded<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> std::result::Result<Self, D::Error> {
        deserializer.deserialize_seq(Bounded::default())
    }
}

impl<'de, T: Deserialize<'de>> Visitor<'de> for Bounded<T> {
    type Value = Self;

    fn expecting(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str("an array")
    }

    fn visit_seq<A: SeqAccess<'de>>(mut self, mut array: A) -> std::result::Result<Self, A::Error> {
        while self.count < BATCH_COUNT_MAX {
            let Some(operation) = array.next_element()? else { return Ok(self) };
            self.kept.push(operation);
            self.count += 1;
        }
        while let Some(IgnoredAny) = array.next_element()? {
            self.count += 1;
        }
        Ok(self)
    }
}
