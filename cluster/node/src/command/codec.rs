//! The form in which nodes send commands and statements: a list of arguments. Released nodes expect
//! the internal requests under these names, which no client or script can use.
//!
//! | Request | Arguments |
//! | --- | --- |
//! | A script | `\0script`, `Header`, the text (see `encode_all`), the number of routing keys (4 bytes), those keys, `ARGV` |
//! | A key's watch token | `WATCH`, the key |
//! | A transaction's time; the origin of its changes | `\0time`; `\0origin`, 8 bytes |
//! | A stream's last id | `\0xlastid`, the key |
//! | Whether a consumer group has an entry to deliver | `\0xprobe`, the key, the group |
//! | The number of such entries | `\0xbacklog`, the key, the group |
//! | The union of HyperLogLogs | `\0fold`, `union`, the keys |
//! | The steps of a large `DUMP` or `RESTORE` | `\0dumppage`, `\0dumpcopy` or `\0restorefrom`; see `transfer` |

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use evenkeel_wire::arguments::List;
use evenkeel_wire::command::OwnedCommand;
use evenkeel_wire::error::RequestError;
use evenkeel_wire::table::FLAG_READONLY;
use prost::Message as _;

use super::handlers::collections::row;
use super::handlers::fold::{FOLD, UNION};
use super::handlers::streams;
use super::handlers::string_pages::{SET_FROM, STRING_PAGE};
use super::handlers::transfer::{DUMP_COPY, DUMP_PAGE, RESTORE_FROM};
use super::registry::{self, DataCommand};
use super::script::{Listing, Rights, Script, Source};
use super::{Invocation, OwnedInvocation, Statement};
use crate::types::bitmap::Operator;
use crate::types::collection::Kind::Stream;

const SCRIPT: &str = "\0script";
const TIME: &str = "\0time";
const ORIGIN: &str = "\0origin";
const TOKEN: &str = "WATCH";
static LAST_ID: DataCommand =
    row(Stream, "\0xlastid", 2, FLAG_READONLY, ("", ""), streams::last_id);
static DELIVERY: DataCommand = row(Stream, "\0xprobe", 3, FLAG_READONLY, ("", ""), streams::probe);
static BACKLOG: DataCommand =
    row(Stream, "\0xbacklog", 3, FLAG_READONLY, ("", ""), streams::backlog);

/// The other fields of a `Script`.
#[derive(Clone, PartialEq, prost::Message)]
struct Header {
    #[prost(bytes = "bytes", tag = "1")]
    digest: Bytes,
    #[prost(bool, tag = "2")]
    is_read_only: bool,
    /// The routing keys are `KEYS`.
    #[prost(bool, tag = "3")]
    has_keys: bool,
    #[prost(fixed32, tag = "4")]
    seed: u32,
    #[prost(message, required, tag = "5")]
    rights: Rights,
    #[prost(uint32, optional, tag = "7")]
    database: Option<u32>,
    #[prost(bool, tag = "8")]
    is_redirected: bool,
    #[prost(message, repeated, tag = "9")]
    listings: Vec<Listing>,
    #[prost(bool, tag = "10")]
    reports_reads: bool,
}

pub(super) fn last_id_query(key: &[u8]) -> OwnedInvocation {
    query(&LAST_ID, &[key])
}

/// Its reply is null if `XREADGROUP` would block.
pub(super) fn delivery_query(key: &[u8], group: &[u8]) -> OwnedInvocation {
    query(&DELIVERY, &[key, group])
}

pub(super) fn backlog_query(key: &[u8], group: &[u8]) -> OwnedInvocation {
    query(&BACKLOG, &[key, group])
}

/// See `Invocation::folding`.
pub(crate) fn fold_query(keys: &[&[u8]]) -> OwnedInvocation {
    query(&FOLD, &[&[UNION.as_bytes()], keys].concat())
}

pub(crate) fn dump_page(key: &[u8], position: u64, count: u64) -> OwnedInvocation {
    query(&DUMP_PAGE, &[key, position.to_string().as_bytes(), count.to_string().as_bytes()])
}

pub(crate) fn dump_copy(key: &[u8], transfer_key: &[u8]) -> OwnedInvocation {
    query(&DUMP_COPY, &[key, transfer_key])
}

/// Returns a `RESTORE` with a transfer key and a stage instead of its payload.
pub(crate) fn restore_from(
    restore: &Invocation<'_>,
    transfer_key: &[u8],
    stage: &[u8],
) -> OwnedInvocation {
    let before = restore.arguments.iter().skip(1).take(2);
    let after = restore.arguments.iter().skip(4);
    let inputs = [transfer_key].into_iter().chain(before).chain([stage]).chain(after);
    query(&RESTORE_FROM, &Vec::from_iter(inputs))
}

pub(crate) fn string_page(operator: Operator, start: usize, keys: &[&[u8]]) -> OwnedInvocation {
    let start = start.to_string();
    query(&STRING_PAGE, &[&[operator.name().as_bytes(), start.as_bytes()], keys].concat())
}

pub(crate) fn set_from(key: &[u8], transfer_key: &[u8], options: &[&[u8]]) -> OwnedInvocation {
    query(&SET_FROM, &[&[key, transfer_key], options].concat())
}

fn query(row: &'static DataCommand, inputs: &[&[u8]]) -> OwnedInvocation {
    let command = OwnedCommand::of(&[&[row.spec().name.as_bytes()], inputs].concat());
    OwnedInvocation::new(Some(row), command.arguments).expect("the key is that of a valid command")
}

pub(crate) fn decode_command(arguments: Vec<Bytes>) -> Result<OwnedInvocation, RequestError> {
    let is_named =
        |row: &&DataCommand| arguments.first().is_some_and(|name| name == row.spec().name);
    let row = registry::find_for(List::of(&arguments));
    OwnedInvocation::new(
        row.or_else(|| {
            [
                &LAST_ID,
                &DELIVERY,
                &BACKLOG,
                &FOLD,
                &DUMP_PAGE,
                &DUMP_COPY,
                &RESTORE_FROM,
                &STRING_PAGE,
                &SET_FROM,
            ]
            .into_iter()
            .find(is_named)
        }),
        arguments,
    )
}

impl Statement {
    /// Encodes the statements of one request. A batch of jobs repeats a long script thousands of times.
    pub(crate) fn encode_all(all: &[Statement]) -> impl Iterator<Item = Vec<Bytes>> {
        let mut digests = BTreeSet::new();
        all.iter().map(move |statement| {
            let mut arguments = statement.encode();
            if let Statement::Script(script) = statement
                && !digests.insert(&script.source.digest)
            {
                arguments[2].clear();
            }
            arguments
        })
    }

    pub(crate) fn decode_all(
        all: impl Iterator<Item = Vec<Bytes>>,
    ) -> Result<Vec<Statement>, RequestError> {
        let mut statements = all.map(Statement::decode).collect::<Result<Vec<_>, _>>()?;
        let mut texts = BTreeMap::new();
        for statement in &mut statements {
            if let Statement::Script(script) = statement {
                let Source { digest, text, .. } = &mut script.source;
                *text = texts.entry(digest.clone()).or_insert_with(|| text.clone()).clone();
            }
        }
        Ok(statements)
    }

    /// Returns the bytes of the arguments that `encode_all` gives.
    pub fn size_of_all(all: &[Statement]) -> usize {
        let mut digests = BTreeSet::new();
        let sizes = all.iter().flat_map(|statement| {
            let is_repeated = 1 < all.len()
                && matches!(statement, Statement::Script(it) if !digests.insert(&it.source.digest));
            statement.sizes().skip(is_repeated.into())
        });
        sizes.sum()
    }

    pub fn encode(&self) -> Vec<Bytes> {
        match self {
            Statement::Command(command) => command.arguments().to_vec(),
            Statement::Script(script) => encode_script(script),
            Statement::Time => vec![TIME.into()],
            Statement::Origin(it) => vec![ORIGIN.into(), it.to_le_bytes().to_vec().into()],
            Statement::Token(key) => vec![TOKEN.into(), key.clone()],
        }
    }

    pub(crate) fn decode(arguments: Vec<Bytes>) -> Result<Statement, RequestError> {
        match &arguments[..] {
            [name] if name == TIME => Ok(Statement::Time),
            [name, origin]
                if name == ORIGIN
                    && let Ok(bytes) = origin[..].try_into() =>
            {
                Ok(Statement::Origin(u64::from_le_bytes(bytes)))
            }
            [name, key] if name == TOKEN => Ok(Statement::Token(key.clone())),
            [name, rest @ ..]
                if name == SCRIPT
                    && let Some(script) = decode_script(rest) =>
            {
                Ok(script.into())
            }
            _ => decode_command(arguments).map(Statement::Command),
        }
    }
}

fn encode_script(script: &Script) -> Vec<Bytes> {
    let source = &script.source;
    let keys = script.routing_keys();
    let header = Header {
        digest: source.digest.clone(),
        is_read_only: source.is_read_only,
        has_keys: !script.keys.is_empty(),
        seed: script.seed,
        rights: Rights::clone(&script.rights),
        database: script.database.map(u32::from),
        is_redirected: script.is_redirected,
        listings: script.listings.clone(),
        reports_reads: script.reports_reads,
    };
    let count = Bytes::copy_from_slice(&(keys.len() as u32).to_le_bytes());
    let head = [SCRIPT.into(), header.encode_to_vec().into(), source.text.clone(), count];
    [&head, keys, &script.values].concat()
}

fn decode_script(arguments: &[Bytes]) -> Option<Script> {
    let ([header, text, count], inputs) = arguments.split_first_chunk()?;
    let Header {
        digest,
        is_read_only,
        has_keys,
        seed,
        rights,
        database,
        is_redirected,
        listings,
        reports_reads,
    } = Header::decode(header.clone()).ok()?;

    let count = u32::from_le_bytes(count[..].try_into().ok()?);
    let (keys, values) = inputs.split_at_checked(count as usize)?;
    let source = Source::from_parts(text.clone(), digest, is_read_only);
    let values = values.to_vec();
    let routing_key = keys.first().cloned();
    let keys = if has_keys { keys.to_vec() } else { vec![] };

    Some(Script {
        source,
        keys,
        values,
        rights: rights.into(),
        seed,
        routing_key,
        database: database.map(|it| it as u8),
        is_redirected,
        listings,
        reports_reads,
    })
}
