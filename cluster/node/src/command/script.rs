//! Lua scripts. A script runs as a statement of a transaction.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
pub use evenkeel_lua::Source;
use evenkeel_runtime as runtime;
use evenkeel_wire::peer::pubsub::Publication;
use evenkeel_wire::reply::Reply;
use prost::Message as _;

pub(crate) use self::listing::Listing;
pub use self::rights::Rights;
pub(crate) use self::server_commands::Subscriptions;

mod host;
mod listing;
mod rights;
mod server_commands;
mod sort;

/// The version of Redis whose command set and reply shapes this server follows.
/// redis-py refuses client-side caching below 7.4.
pub const REDIS_VERSION: &str = "7.4.0";

/// One call of a script.
#[derive(Debug, Clone)]
pub struct Script {
    pub(super) source: Source,
    /// `KEYS`.
    pub(super) keys: Vec<Bytes>,
    /// `ARGV`.
    pub(super) values: Vec<Bytes>,
    pub(super) rights: Arc<Rights>,
    /// Every evaluation of a request draws the same random numbers.
    pub(super) seed: u32,
    /// A key of the shard in which a script without `KEYS` runs.
    pub(crate) routing_key: Option<Bytes>,
    /// The number by which the client has selected the keyspace.
    pub(super) database: Option<u8>,
    /// The client sees the nodes as a Redis Cluster.
    pub(crate) is_redirected: bool,
    pub(super) listings: Vec<Listing>,
    /// The client needs `ScriptReply::reads`.
    pub reports_reads: bool,
}

/// What a script returns to its client's node.
#[derive(Debug)]
pub struct ScriptReply {
    /// The reply for the client.
    pub reply: Reply,
    /// Why the first command that the caller may not run was refused.
    pub denial: Option<String>,
    /// The messages to publish, now that the writes are committed.
    pub publications: Vec<Publication>,
    /// If there are any, the time of the script.
    pub time_us: u64,
    /// The keys of its read commands.
    pub reads: BTreeSet<Bytes>,
    /// The name of each data command that it has called and the number of calls, separated by spaces.
    calls: String,
}

/// Compiles a script without running it. Call `wait_for_turn` first.
///
/// # Errors
/// The error reply for a syntax error.
pub fn check_syntax(source: &Source) -> Result<(), Reply> {
    evenkeel_lua::check_syntax(source, &evenkeel_lua::Budget::start())
}

/// Waits while the compiler has used up its share of the thread's time. Scripts take turns as `long_work`.
pub async fn wait_for_turn() {
    while let Some(pause) = evenkeel_lua::pause() {
        runtime::sleep(pause).await;
    }
}

/// Returns how often a script on this thread was stopped at a limit of the interpreter.
pub fn stop_count() -> u64 {
    host::STOP_COUNT.get()
}

/// Returns the reply to `TIME`.
pub fn time_reply(unix_us: u64) -> Reply {
    Reply::Array(
        [unix_us / 1_000_000, unix_us % 1_000_000].map(|part| Reply::bulk(part.to_string())).into(),
    )
}

impl Script {
    pub fn new(
        source: &Source,
        keys: &[Bytes],
        values: &[Bytes],
        rights: impl Into<Arc<Rights>>,
    ) -> Script {
        let source = source.clone();
        let keys = keys.to_vec();
        let values = values.to_vec();
        let seed = runtime::random_u64() as u32;
        Script {
            source,
            keys,
            values,
            rights: rights.into(),
            seed,
            routing_key: None,
            database: None,
            is_redirected: false,
            listings: Vec::new(),
            reports_reads: false,
        }
    }

    #[must_use]
    pub fn in_database(self, database: Option<u8>) -> Script {
        Script { database, ..self }
    }

    pub(crate) fn has_keys(&self) -> bool {
        !self.keys.is_empty()
    }

    pub(super) fn routing_keys(&self) -> &[Bytes] {
        if self.keys.is_empty() { self.routing_key.as_slice() } else { &self.keys }
    }
}

impl ScriptReply {
    /// Decodes a script's element of the reply to its transaction.
    pub fn decode(encoded: Reply) -> ScriptReply {
        let mut parts = match encoded {
            Reply::Array(parts) => parts.into_iter(),
            other => vec![other].into_iter(),
        };
        let reply = parts.next().unwrap_or(Reply::Null);
        let denial = parts.next().and_then(|it| it.into_result().err()).map(String::from);
        let mut result = ScriptReply { reply, denial, ..ScriptReply::empty() };
        for part in parts {
            match part {
                Reply::Bulk(bytes) => result.publications.extend(Publication::decode(bytes)),
                Reply::Simple(calls) => result.calls = calls.into_owned(),
                Reply::Integer(time_us) => result.time_us = time_us as u64,
                Reply::Array(ref read) if let [Reply::Bulk(key)] = &read[..] => {
                    _ = result.reads.insert(key.clone())
                }
                _ => (),
            }
        }
        result
    }

    pub fn calls(&self) -> impl Iterator<Item = (&str, u64)> {
        let mut words = self.calls.split_ascii_whitespace();
        std::iter::from_fn(move || Some((words.next()?, words.next()?.parse().ok()?)))
    }

    fn empty() -> ScriptReply {
        ScriptReply {
            reply: Reply::Null,
            denial: None,
            publications: Vec::new(),
            time_us: 0,
            reads: BTreeSet::new(),
            calls: String::new(),
        }
    }

    fn encode(self) -> Reply {
        let mut parts = Vec::with_capacity(4);
        parts.extend([self.reply, self.denial.map_or(Reply::Null, Reply::Error)]);
        parts.extend(self.publications.iter().map(|it| Reply::Bulk(it.encode_to_vec().into())));
        parts.extend((self.time_us != 0).then_some(Reply::Integer(self.time_us as i64)));
        parts.extend(self.reads.into_iter().map(|key| Reply::Array(vec![Reply::Bulk(key)])));
        parts.extend((!self.calls.is_empty()).then(|| Reply::Simple(self.calls.into())));
        Reply::Array(parts)
    }
}
