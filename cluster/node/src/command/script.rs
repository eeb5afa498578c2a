//! Lua scripts. A script travels and runs as a command of a transaction, with these arguments:
//!
//! | index | argument |
//! | --- | --- |
//! | 0 | `\0script`, which the gateway accepts from no client |
//! | 1 | `Header` |
//! | 2 | the text |
//! | 3 | the number of routing keys, as 4 bytes |
//! | 4.. | the routing keys, then `ARGV` |
//!
//! The routing keys are `KEYS`, or else one key that the node has chosen.

use bytes::Bytes;
pub use evenkeel_lua::Source;
use evenkeel_runtime as runtime;
use evenkeel_wire::arguments::{Arguments, List};
use evenkeel_wire::command::OwnedCommand;
use evenkeel_wire::peer::pubsub::Publication;
use evenkeel_wire::reply::Reply;
use prost::Message as _;

pub(crate) use self::buffer::Effects;
pub(crate) use self::host::evaluate;
pub use self::rights::Rights;
use crate::evaluation::View;

mod buffer;
mod host;
mod rights;

const NAME: &[u8] = b"\0script";
const FIRST_KEY_INDEX: usize = 4;

#[derive(Clone, PartialEq, prost::Message)]
struct Header {
    #[prost(bytes = "bytes", tag = "1")]
    digest: Bytes,
    #[prost(bool, tag = "2")]
    is_read_only: bool,
    /// The routing keys are `KEYS`.
    #[prost(bool, tag = "3")]
    has_keys: bool,
    /// Every evaluation of a request draws the same random numbers.
    #[prost(fixed32, tag = "4")]
    seed: u32,
    #[prost(message, required, tag = "5")]
    rights: Rights,
    /// The reply to a command on collections, if the cluster version does not allow them.
    #[prost(string, optional, tag = "6")]
    collections_refusal: Option<String>,
}

/// The arguments of a script's command.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Script<'a> {
    inputs: List<'a>,
    key_count: usize,
}

/// Where a transaction with scripts is evaluated.
pub(crate) struct Environment<'a> {
    pub(crate) view: &'a dyn View,
    pub(crate) is_in_shard: &'a dyn Fn(&[u8]) -> bool,
    pub(crate) count_receivers: &'a dyn Fn(&Publication) -> u64,
    /// `Effects::changes` is needed.
    pub(crate) wants_changes: bool,
    pub(crate) now_ms: u64,
}

/// What a script returns to its client's node.
#[derive(Debug)]
#[non_exhaustive]
pub struct ScriptReply {
    /// The reply for the client.
    pub reply: Reply,
    /// Why the first command that the caller may not run was refused.
    pub denial: Option<String>,
    /// The messages to publish, now that the writes are committed.
    pub publications: Vec<Publication>,
}

/// Builds the command that runs a script in `Node::run_scripts`.
pub fn command(source: &Source, keys: &[Bytes], values: &[Bytes], rights: Rights) -> OwnedCommand {
    let (digest, is_read_only) = (source.digest.clone(), source.is_read_only);
    let seed = runtime::random_u64() as u32;
    let header = Header {
        digest,
        is_read_only,
        has_keys: !keys.is_empty(),
        seed,
        rights,
        collections_refusal: None,
    };
    let head = [NAME.into(), header.encode_to_vec().into(), source.text.clone(), count(keys.len())];
    OwnedCommand { arguments: [&head, keys, values].concat() }
}

/// Compiles a script without running it. Call `wait_for_turn` first.
///
/// # Errors
/// The error reply for a syntax error.
pub fn check_syntax(source: &Source) -> Result<(), Reply> {
    evenkeel_lua::check_syntax(source, &evenkeel_lua::Budget::start())
}

/// Waits while scripts have used up their share of the thread's time.
pub async fn wait_for_turn() {
    while let Some(pause) = evenkeel_lua::pause() {
        runtime::sleep(pause).await;
    }
}

/// Returns whether a transaction has a script that may not run now; see `wait_for_turn`.
pub(crate) fn must_wait(commands: &[OwnedCommand]) -> bool {
    is_among(commands) && evenkeel_lua::pause().is_some()
}

pub(crate) fn is_among(commands: &[OwnedCommand]) -> bool {
    commands.iter().any(|it| Script::parse(&it.arguments()).is_some())
}

/// Returns whether a transaction consists of one read-only script.
pub(crate) fn only_reads(commands: &[OwnedCommand]) -> bool {
    let is_read_only = |it| header_of(it).is_some_and(|header| header.is_read_only);
    matches!(commands, [only] if is_among(commands) && is_read_only(only))
}

/// Gives a routing key to the scripts that have none.
pub(crate) fn route_by(commands: &mut [OwnedCommand], key: &Bytes) {
    for command in commands {
        if Script::parse(&command.arguments()).is_some_and(|script| script.key_count == 0) {
            command.arguments[FIRST_KEY_INDEX - 1] = count(1);
            command.arguments.insert(FIRST_KEY_INDEX, key.clone());
        }
    }
}

/// Makes the scripts answer commands on collections with this error.
pub(crate) fn refuse_collections(commands: &mut [OwnedCommand], error: &str) {
    for command in commands.iter_mut().filter(|it| Script::parse(&it.arguments()).is_some()) {
        let header = Header {
            collections_refusal: Some(error.to_owned()),
            ..header_of(command).unwrap_or_default()
        };
        command.arguments[1] = header.encode_to_vec().into();
    }
}

fn count(key_count: usize) -> Bytes {
    Bytes::copy_from_slice(&(key_count as u32).to_le_bytes())
}

fn header_of(command: &OwnedCommand) -> Option<Header> {
    Header::decode(command.arguments.get(1)?.clone()).ok()
}

impl<'a> Script<'a> {
    pub(super) fn parse(arguments: &'a Arguments<'_>) -> Option<Script<'a>> {
        let count =
            arguments.get(FIRST_KEY_INDEX - 1).filter(|_| arguments.get(0) == Some(NAME))?;
        let key_count = u32::from_le_bytes(count.try_into().ok()?) as usize;
        let inputs = arguments.list(FIRST_KEY_INDEX);
        (key_count <= inputs.count()).then_some(Script { inputs, key_count })
    }

    pub(super) fn routing_keys(self) -> impl Iterator<Item = &'a [u8]> {
        self.inputs.iter().take(self.key_count)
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
        let publications = parts.filter_map(|part| match part {
            Reply::Bulk(bytes) => Publication::decode(bytes).ok(),
            _ => None,
        });
        ScriptReply { reply, denial, publications: publications.collect() }
    }

    fn encode(self) -> Reply {
        let mut parts = vec![self.reply, self.denial.map_or(Reply::Null, Reply::Error)];
        parts.extend(self.publications.iter().map(|it| Reply::Bulk(it.encode_to_vec().into())));
        Reply::Array(parts)
    }
}
