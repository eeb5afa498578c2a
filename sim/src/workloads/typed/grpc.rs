//! Sends operations with tonic's generated client.

use std::time::Duration;

use evenkeel_grpc::v1::compare_and_set_request::Expected;
use evenkeel_grpc::v1::kv_client::KvClient;
use evenkeel_grpc::v1::operation::Request as Call;
use evenkeel_grpc::v1::operation_result::Response as Reply;
use evenkeel_grpc::v1::transactions_client::TransactionsClient;
use evenkeel_grpc::{CODE_TRAILER, Channel, OUTCOME_TRAILER, v1};
use evenkeel_runtime::net::TcpStream;
use tonic::Status;

use super::session::{Condition, Error, Operation, Page, Response, Results, Target};

pub(super) struct Client {
    client: KvClient<Channel>,
    transactions: TransactionsClient<Channel>,
    /// Whether the latest read of `default` was a `Txn`.
    has_used_txn: bool,
    /// The `grpc-timeout` of every request.
    deadline: Duration,
}

impl Client {
    pub(super) async fn start(stream: TcpStream, deadline: Duration) -> Option<Client> {
        let authority = stream.peer_addr().to_string();
        let channel = Channel::handshake(stream, &authority).await.ok()?;
        let transactions = TransactionsClient::new(channel.clone());
        Some(Client { client: KvClient::new(channel), transactions, has_used_txn: false, deadline })
    }

    pub(super) async fn call(&mut self, target: Target<'_>, operations: Vec<Operation>) -> Results {
        let keyspace = target.keyspace.to_string();
        let consistency = consistency_of(target);
        let encode = |operation| encode(operation, keyspace.clone(), consistency);
        let calls: Vec<Call> = operations.into_iter().map(encode).collect();
        let reads_default = matches!(&keyspace[..], "0" | "default")
            && calls.iter().all(|it| matches!(it, Call::Get(_)));
        self.has_used_txn ^= reads_default;
        if reads_default && self.has_used_txn && consistency == 0 {
            let operations =
                calls.into_iter().map(|it| v1::Operation { request: Some(it) }).collect();
            let request = self.request(v1::TxnRequest { keyspace, operations, checks: Vec::new() });
            let response = self.transactions.txn(request).await.map_err(error_of)?.into_inner();
            return Ok(response.results.into_iter().map(|it| decode(it.response)).collect());
        }
        let replies = match <[Call; 1]>::try_from(calls) {
            Ok([call]) => vec![Some(self.send(call).await.map_err(error_of)?)],
            Err(calls) => {
                let operations = calls.into_iter().map(|it| v1::Operation { request: Some(it) });
                let operations = operations.collect();
                let request = self.request(v1::BatchRequest { keyspace, operations, consistency });
                let response = self.client.batch(request).await.map_err(error_of)?;
                response.into_inner().results.into_iter().map(|it| it.response).collect()
            }
        };
        Ok(replies.into_iter().map(decode).collect())
    }

    pub(super) async fn scan(
        &mut self,
        target: Target<'_>,
        prefix: &str,
        page_token: String,
    ) -> Result<Page, Error> {
        let request = self.request(v1::ScanRequest {
            keyspace: target.keyspace.to_string(),
            prefix: prefix.to_owned().into(),
            limit: 4,
            page_token,
            with_values: true,
            consistency: consistency_of(target),
        });
        let page = self.client.scan(request).await.map_err(error_of)?.into_inner();
        let pair = |it: v1::Entry| (text(&it.key), text(&it.item.unwrap_or_default().value));
        Ok((page.entries.into_iter().map(pair).collect(), page.next_page_token))
    }

    async fn send(&mut self, call: Call) -> Result<Reply, Status> {
        Ok(match call {
            Call::Get(it) => Reply::Get(self.client.get(self.request(it)).await?.into_inner()),
            Call::Put(it) => Reply::Put(self.client.put(self.request(it)).await?.into_inner()),
            Call::Delete(it) => {
                Reply::Delete(self.client.delete(self.request(it)).await?.into_inner())
            }
            Call::CompareAndSet(it) => Reply::CompareAndSet(
                self.client.compare_and_set(self.request(it)).await?.into_inner(),
            ),
        })
    }

    fn request<T>(&self, message: T) -> tonic::Request<T> {
        let mut request = tonic::Request::new(message);
        request.set_timeout(self.deadline);
        request
    }
}

fn consistency_of(target: Target<'_>) -> i32 {
    i32::from(match target.level {
        Some("one") => v1::Consistency::One,
        Some("quorum") => v1::Consistency::Quorum,
        Some("all") => v1::Consistency::All,
        _ => v1::Consistency::Unspecified,
    })
}

fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

fn encode(operation: Operation, keyspace: String, consistency: i32) -> Call {
    let context_of = |condition| match condition {
        Condition::Context(context) => context,
        _ => String::new(),
    };
    match operation {
        Operation::Get { key } => {
            Call::Get(v1::GetRequest { keyspace, key: key.into(), consistency })
        }
        Operation::Put { key, value, ttl_ms, condition } => {
            let key = key.into();
            let value = value.into();
            let expected = Some(match condition {
                Condition::Absent => Expected::ExpectedExists(false),
                Condition::Present => Expected::ExpectedExists(true),
                Condition::Version(version) => Expected::ExpectedVersion(version),
                Condition::Always | Condition::Context(_) => {
                    let context = context_of(condition);
                    let put = v1::PutRequest { keyspace, key, value, ttl_ms, context, consistency };
                    return Call::Put(put);
                }
            });
            Call::CompareAndSet(v1::CompareAndSetRequest { keyspace, key, value, ttl_ms, expected })
        }
        Operation::Delete { key, condition } => Call::Delete(v1::DeleteRequest {
            keyspace,
            key: key.into(),
            expected_version: if let Condition::Version(it) = condition { Some(it) } else { None },
            context: context_of(condition),
            consistency,
        }),
    }
}

fn decode(reply: Option<Reply>) -> Result<Response, Error> {
    match reply {
        Some(Reply::Get(v1::GetResponse { item, context, siblings })) => Ok(Response::Get {
            item: item.map(|item| (text(&item.value), item.version)),
            context,
            siblings: siblings.iter().filter(|it| !it.deleted).map(|it| text(&it.value)).collect(),
        }),
        Some(
            Reply::Put(v1::PutResponse { version })
            | Reply::CompareAndSet(v1::CompareAndSetResponse { version }),
        ) => Ok(Response::Put { version }),
        Some(Reply::Delete(v1::DeleteResponse { existed })) => Ok(Response::Delete { existed }),
        Some(Reply::Error(v1::OperationError { status, message, code, outcome })) => {
            Err(Error::Server { status, code, outcome, message })
        }
        None => Err(Error::Protocol("an empty result".to_owned())),
    }
}

fn error_of(status: Status) -> Error {
    let trailer = |name| Some(status.metadata().get(name)?.to_str().ok()?.to_owned());
    let message = status.message().to_owned();
    match trailer(CODE_TRAILER).zip(trailer(OUTCOME_TRAILER)) {
        Some((code, outcome)) => {
            Error::Server { status: status.code().into(), code, outcome, message }
        }
        None => Error::Connection(message),
    }
}
