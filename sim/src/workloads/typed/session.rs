//! One gRPC or REST connection, and the operations that both protocols have.

use std::net::SocketAddr;

use evenkeel_runtime::net::TcpStream;
use evenkeel_runtime::timeout;

use super::{grpc, rest};
use crate::environment::fault::NodeIndex;
use crate::simulation::{HTTP_PORT, World};

/// The keyspace and the consistency level of a request.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Target<'a> {
    pub(super) keyspace: u8,
    /// `one`, `quorum` or `all`.
    pub(super) level: Option<&'a str>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Condition {
    Always,
    Absent,
    Present,
    Version(u64),
    Context(String),
}

#[derive(Debug)]
pub(super) enum Operation {
    Get {
        key: String,
    },
    /// `ttl_ms` is 0 for none.
    Put {
        key: String,
        value: String,
        ttl_ms: u64,
        condition: Condition,
    },
    Delete {
        key: String,
        condition: Condition,
    },
}

#[derive(Debug)]
pub(super) enum Response {
    /// `item` is a value and its version, and `siblings` has those that are not deleted.
    Get {
        item: Option<(String, Option<u64>)>,
        context: String,
        siblings: Vec<String>,
    },
    Put {
        version: Option<u64>,
    },
    Delete {
        existed: bool,
    },
}

/// How an operation failed.
#[derive(Debug, Clone)]
pub(super) enum Failure {
    ConditionFailed,
    NotApplied(String),
    Unknown(String),
    /// No response arrived, so the outcome is unknown and the session must be discarded.
    Disconnected(String),
}

/// An error as the client's library reports it.
#[derive(Debug)]
pub(super) enum Error {
    /// An error response. `status` is the gRPC or HTTP status code.
    Server {
        status: i32,
        code: String,
        outcome: String,
        message: String,
    },
    Connection(String),
    /// A response that no correct server sends.
    Protocol(String),
}

/// The result of a request: one result for each of its operations.
pub(super) type Results = Result<Vec<Result<Response, Error>>, Error>;

/// The keys and values of one page of a scan, and the token of the next page or an empty one.
pub(super) type Page = (Vec<(String, String)>, String);

/// The errors that clients must expect, each with its outcome, its gRPC and its HTTP status. The
/// list is separate from the gateway's, so that a mistake there is found.
const EXPECTED_ERRORS: [(&str, &str, i32, i32); 8] = [
    ("condition_failed", "not_applied", 10, 412),
    ("keyspace_not_found", "not_applied", 5, 404),
    ("unavailable", "not_applied", 14, 503),
    ("out_of_capacity", "not_applied", 8, 507),
    ("deadline_exceeded", "not_applied", 4, 504),
    ("deadline_exceeded", "unknown", 4, 504),
    ("outcome_unknown", "unknown", 2, 504),
    ("internal", "applied", 13, 500),
];

#[expect(clippy::large_enum_variant, reason = "a client has only one")]
pub(super) enum Session {
    Grpc(grpc::Client),
    Rest(rest::Client),
}

impl Session {
    /// Returns the protocol of the client with this number.
    pub(super) fn protocol_of(client: u32) -> &'static str {
        if client.is_multiple_of(2) { "gRPC" } else { "REST" }
    }

    pub(super) async fn connect(world: &World, client: u32, node: NodeIndex) -> Option<Session> {
        let address = SocketAddr::new(World::client_address(node).ip(), HTTP_PORT);
        let limit = world.plan.knobs.client_timeout;
        let connect = async {
            let stream = TcpStream::connect(address).await.ok()?;
            match Session::protocol_of(client) {
                // The node then reports some deadlines before the client stops waiting.
                "gRPC" => grpc::Client::start(stream, limit * 3 / 4).await.map(Session::Grpc),
                _ => rest::Client::start(stream).await.map(Session::Rest),
            }
        };
        timeout(limit, connect).await.ok()?
    }

    /// Sends one operation, or several as a batch, and returns one result for each.
    pub(super) async fn call(
        &mut self,
        world: &World,
        target: Target<'_>,
        operations: Vec<Operation>,
    ) -> Vec<Result<Response, Failure>> {
        let count = operations.len();
        let call = async {
            match self {
                Session::Grpc(client) => client.call(target, operations).await,
                Session::Rest(client) => client.call(target, operations).await,
            }
        };
        let error = match timeout(world.plan.knobs.client_timeout, Box::pin(call)).await {
            Ok(Ok(results)) if results.len() == count => {
                let classify = |error| self.classify(world, target, error);
                return results.into_iter().map(|result| result.map_err(classify)).collect();
            }
            Ok(Ok(results)) => Error::Protocol(format!("{results:?} for {count} operations")),
            Ok(Err(error)) => error,
            Err(_) => Error::Connection("timed out waiting for a response".to_owned()),
        };
        let failure = self.classify(world, target, error);
        (0..count).map(|_| Err(failure.clone())).collect()
    }

    /// Reads a key by scanning all pages of the keys that start with it.
    pub(super) async fn scan_for(
        &mut self,
        world: &World,
        target: Target<'_>,
        key: &str,
    ) -> Result<Response, Failure> {
        let scan = async {
            let mut item = None;
            let mut token = String::new();
            loop {
                let entries;
                (entries, token) = match self {
                    Session::Grpc(client) => client.scan(target, key, token).await?,
                    Session::Rest(client) => client.scan(target, key, token).await?,
                };
                if entries.iter().any(|(listed, _)| !listed.starts_with(key)) {
                    return Err(Error::Protocol(format!("{entries:?} for the prefix `{key}`")));
                }
                item = entries.into_iter().find(|it| it.0 == key).map(|it| (it.1, None)).or(item);
                if token.is_empty() {
                    return Ok(Response::Get {
                        item,
                        context: String::new(),
                        siblings: Vec::new(),
                    });
                }
            }
        };
        let result = timeout(world.plan.knobs.client_timeout, Box::pin(scan)).await;
        let result =
            result.unwrap_or_else(|_| Err(Error::Connection("the scan timed out".to_owned())));
        result.map_err(|error| self.classify(world, target, error))
    }

    /// Converts an error, and fails the run if no correct server sends it.
    fn classify(&self, world: &World, target: Target<'_>, error: Error) -> Failure {
        let claim = match error {
            Error::Connection(reason) => return Failure::Disconnected(reason),
            Error::Protocol(claim) => claim,
            Error::Server { status, code, outcome, message } => {
                let is_expected = EXPECTED_ERRORS.iter().any(|(name, effect, grpc, http)| {
                    let own = if matches!(self, Session::Grpc(_)) { grpc } else { http };
                    (*name, *effect, *own) == (&code, &outcome, status)
                });
                // A keyspace can be dropped, and a mode can refuse a command, with other errors.
                let is_refusal = target.keyspace != 0 && outcome == "not_applied";
                let reason = format!("{code}: {message}");
                match (code.as_str(), outcome.as_str()) {
                    _ if !is_expected && !is_refusal => {
                        format!("status {status} with the outcome `{outcome}` and {reason}")
                    }
                    ("condition_failed", _) => return Failure::ConditionFailed,
                    (_, "not_applied") => return Failure::NotApplied(reason),
                    _ => return Failure::Unknown(reason),
                }
            }
        };
        world.fail("protocol", format!("no typed client expects {claim}"), Vec::new());
        Failure::Disconnected(claim)
    }
}
