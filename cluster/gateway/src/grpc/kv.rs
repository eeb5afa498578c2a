//! The services `evenkeel.v1.Kv` and `evenkeel.v1.Transactions`.

use bytes::Bytes;
use evenkeel_grpc::v1::compare_and_set_request::Expected;
use evenkeel_grpc::v1::kv_server::Kv;
use evenkeel_grpc::v1::transactions_server::Transactions;
use evenkeel_grpc::v1::{self, check, operation, operation_result};
use evenkeel_node::api::Consistency;
use tonic::{Request, Response};

use super::{Answer, split};
use crate::api::kv::{
    BatchOperation, BatchResult, Condition, Item, Lookup, Put, check_batch_count, check_txn_count,
    convert_all,
};
use crate::api::scan::Scan;
use crate::api::{ApiError, Code, Result};

pub(super) struct KvService;

#[tonic::async_trait]
impl Kv for KvService {
    async fn get(&self, request: Request<v1::GetRequest>) -> Answer<v1::GetResponse> {
        let (caller, request) = split(request);
        let caller = caller.with_consistency(consistency(request.consistency)?);
        Ok(Response::new(caller.get(&request.keyspace, request.key).await?.into()))
    }

    async fn put(&self, request: Request<v1::PutRequest>) -> Answer<v1::PutResponse> {
        let (caller, mut request) = split(request);
        let caller = caller.with_consistency(consistency(request.consistency)?);
        let keyspace = std::mem::take(&mut request.keyspace);
        let version = caller.put(&keyspace, request.into()).await?;
        Ok(Response::new(v1::PutResponse { version }))
    }

    async fn delete(&self, request: Request<v1::DeleteRequest>) -> Answer<v1::DeleteResponse> {
        let (caller, request) = split(request);
        let caller = caller.with_consistency(consistency(request.consistency)?);
        let condition = delete_condition(request.expected_version, request.context)?;
        let existed = caller.delete(&request.keyspace, request.key, condition).await?;
        Ok(Response::new(v1::DeleteResponse { existed }))
    }

    async fn compare_and_set(
        &self,
        request: Request<v1::CompareAndSetRequest>,
    ) -> Answer<v1::CompareAndSetResponse> {
        let (caller, mut request) = split(request);
        let keyspace = std::mem::take(&mut request.keyspace);
        let version = caller.put(&keyspace, request.try_into()?).await?;
        Ok(Response::new(v1::CompareAndSetResponse { version }))
    }

    async fn batch(&self, request: Request<v1::BatchRequest>) -> Answer<v1::BatchResponse> {
        let (caller, v1::BatchRequest { keyspace, operations, consistency: level }) =
            split(request);
        let caller = caller.with_consistency(consistency(level)?);
        let compares = Vec::from_iter(operations.iter().map(is_compare_and_set));
        let operations =
            convert_all("operations", operations, |it| batch_operation(it, &keyspace, level))?;
        let results = caller.batch(&keyspace, operations).await?;
        let results = results.into_iter().zip(compares).map(batch_result).collect();
        Ok(Response::new(v1::BatchResponse { results }))
    }

    async fn scan(&self, request: Request<v1::ScanRequest>) -> Answer<v1::ScanResponse> {
        let (caller, request) = split(request);
        let caller = caller.with_consistency(consistency(request.consistency)?);
        let v1::ScanRequest { keyspace, prefix, limit, page_token, with_values, .. } = request;
        let scan =
            Scan { prefix, limit: limit as usize, page_token, with_values, ..Scan::default() };
        let page = caller.scan(&keyspace, scan).await?;
        let entries = page.entries.into_iter();
        Ok(Response::new(v1::ScanResponse {
            entries: entries.map(|it| v1::Entry { key: it.key, item: it.item.map(item) }).collect(),
            next_page_token: page.next_page_token.unwrap_or_default(),
        }))
    }
}

#[tonic::async_trait]
impl Transactions for KvService {
    async fn txn(&self, request: Request<v1::TxnRequest>) -> Answer<v1::TxnResponse> {
        let (caller, v1::TxnRequest { keyspace, operations, checks }) = split(request);
        let checks = convert_all("checks", checks, |it| match it.expected {
            Some(check::Expected::ExpectedVersion(version)) => {
                Ok((it.key, Condition::Version(version)))
            }
            Some(check::Expected::ExpectedExists(true)) => Ok((it.key, Condition::Present)),
            Some(check::Expected::ExpectedExists(false)) => Ok((it.key, Condition::Absent)),
            None => Err(invalid("set `expected_version` or `expected_exists`")),
        })?;
        let compares = Vec::from_iter(operations.iter().map(is_compare_and_set));
        let operations =
            convert_all("operations", operations, |it| batch_operation(it, &keyspace, 0))?;
        let results = caller.txn(&keyspace, checks, operations).await?.into_iter().map(Ok);
        Ok(Response::new(v1::TxnResponse {
            results: results.zip(compares).map(batch_result).collect(),
        }))
    }
}

/// Refuses an encoded request with too many operations, which could take 70 times its size in memory.
/// A malformed one is refused too, since the operations before the defect would be decoded.
pub(super) fn check_count(path: &str, message: Bytes) -> Result<()> {
    let checked = match path.rsplit('/').next() {
        Some("Batch") => v1::BatchRequest::count_operations(message).map(check_batch_count),
        Some("Txn") => v1::TxnRequest::count_operations(message).map(check_txn_count),
        _ => return Ok(()),
    };
    checked.map_err(|error| invalid(error.to_string()))?
}

fn is_compare_and_set(operation: &v1::Operation) -> bool {
    matches!(operation.request, Some(operation::Request::CompareAndSet(_)))
}

impl From<v1::PutRequest> for Put {
    fn from(v1::PutRequest { key, value, ttl_ms, context, .. }: v1::PutRequest) -> Put {
        let condition =
            if context.is_empty() { Condition::Always } else { Condition::Context(context) };
        Put { key, value, ttl_ms: (ttl_ms != 0).then_some(ttl_ms), condition }
    }
}

impl TryFrom<v1::CompareAndSetRequest> for Put {
    type Error = ApiError;

    fn try_from(request: v1::CompareAndSetRequest) -> Result<Put> {
        let v1::CompareAndSetRequest { key, value, ttl_ms, expected, .. } = request;
        let condition = match expected {
            Some(Expected::ExpectedVersion(version)) => Condition::Version(version),
            Some(Expected::ExpectedExists(true)) => Condition::Present,
            Some(Expected::ExpectedExists(false)) => Condition::Absent,
            None => return Err(invalid("set `expected_version` or `expected_exists`")),
        };
        Ok(Put { key, value, ttl_ms: (ttl_ms != 0).then_some(ttl_ms), condition })
    }
}

impl From<Lookup> for v1::GetResponse {
    fn from(lookup: Lookup) -> v1::GetResponse {
        let siblings = lookup.siblings.into_iter().map(|sibling| v1::Sibling {
            deleted: sibling.value.is_none(),
            value: sibling.value.unwrap_or_default(),
            timestamp_ms: sibling.timestamp_ms,
            expires_at_ms: sibling.expires_at_ms,
        });
        v1::GetResponse {
            item: lookup.item.map(item),
            context: lookup.context.unwrap_or_default(),
            siblings: siblings.collect(),
        }
    }
}

fn item(Item { value, version, expires_at_ms }: Item) -> v1::Item {
    v1::Item { value, version, expires_at_ms }
}

fn consistency(number: i32) -> Result<Option<Consistency>> {
    match v1::Consistency::try_from(number) {
        Ok(v1::Consistency::Unspecified) => Ok(None),
        Ok(v1::Consistency::One) => Ok(Some(Consistency::One)),
        Ok(v1::Consistency::Quorum) => Ok(Some(Consistency::Quorum)),
        Ok(v1::Consistency::All) => Ok(Some(Consistency::All)),
        Err(_) => Err(invalid(format!("{number} is not a consistency level"))),
    }
}

fn delete_condition(version: Option<u64>, context: String) -> Result<Condition> {
    match (version, context.is_empty()) {
        (None, true) => Ok(Condition::Always),
        (None, false) => Ok(Condition::Context(context)),
        (Some(version), true) => Ok(Condition::Version(version)),
        (Some(_), false) => Err(invalid("set `expected_version` or `context`, but not both")),
    }
}

/// Converts an operation of a batch that has this keyspace and consistency level.
fn batch_operation(operation: v1::Operation, keyspace: &str, level: i32) -> Result<BatchOperation> {
    let check = |own_keyspace: &str, own_level: i32| match ["", keyspace].contains(&own_keyspace)
        && [0, level].contains(&own_level)
    {
        true => Ok(()),
        false => Err(invalid("`keyspace` and `consistency` must be those of the batch")),
    };
    match operation.request {
        Some(operation::Request::Get(get)) => {
            check(&get.keyspace, get.consistency)?;
            Ok(BatchOperation::Get { key: get.key })
        }
        Some(operation::Request::Put(put)) => {
            check(&put.keyspace, put.consistency)?;
            Ok(BatchOperation::Put(put.into()))
        }
        Some(operation::Request::Delete(delete)) => {
            check(&delete.keyspace, delete.consistency)?;
            let condition = delete_condition(delete.expected_version, delete.context)?;
            Ok(BatchOperation::Delete { key: delete.key, condition })
        }
        Some(operation::Request::CompareAndSet(request)) => {
            check(&request.keyspace, level)?;
            Ok(BatchOperation::Put(request.try_into()?))
        }
        None => Err(invalid("set `get`, `put`, `delete` or `compare_and_set`")),
    }
}

fn batch_result((result, is_compare_and_set): (Result<BatchResult>, bool)) -> v1::OperationResult {
    use operation_result::Response;
    let response = match result {
        Ok(BatchResult::Get(lookup)) => Response::Get(lookup.into()),
        Ok(BatchResult::Put { version }) if is_compare_and_set => {
            Response::CompareAndSet(v1::CompareAndSetResponse { version })
        }
        Ok(BatchResult::Put { version }) => Response::Put(v1::PutResponse { version }),
        Ok(BatchResult::Delete { existed }) => Response::Delete(v1::DeleteResponse { existed }),
        Err(error) => Response::Error(error.into()),
    };
    v1::OperationResult { response: Some(response) }
}

fn invalid(message: impl Into<String>) -> ApiError {
    Code::InvalidArgument.error(message)
}
