//! Reads and writes one key together with its version, as one transaction.
//!
//! A version is the key's watch token, masked so that a keyspace never repeats the versions of an
//! earlier one with the same name, or those of another cluster. A condition on the version is a watch.

use std::pin::Pin;
use std::rc::Rc;

use bytes::Bytes;
use evenkeel_runtime::random_u64;
use evenkeel_wire::error::{ErrorKind, RequestError};
use evenkeel_wire::reply::Reply;

use crate::api::{ItemCommand, ItemCondition, ItemReply, Watched};
use crate::cache::salt_token;
use crate::command::{OwnedInvocation, Statement, unknown_keyspace_error};
use crate::placement::Route;
use crate::request::pipeline::PipelineOrder;
use crate::server::Node;
use crate::state_machine::ABSENT;

/// The bits of a Paxos keyspace's version that hold the log index. The keyspace id is above them.
const INDEX_BITS: u32 = 47;

type PendingItem = Pin<Box<dyn Future<Output = Result<ItemReply, RequestError>>>>;

/// A one-to-one mapping between the watch tokens of existing keys and their versions.
#[derive(Clone, Copy, Default)]
pub(super) struct VersionMask {
    bits: u64,
    /// It is added, so that versions from a log still increase.
    offset: u64,
}

impl VersionMask {
    fn version(self, token: u64) -> u64 {
        add_below_absent(token ^ self.bits, self.offset)
    }

    pub(super) fn token(self, version: u64) -> u64 {
        add_below_absent(version, self.offset.wrapping_neg()) ^ self.bits
    }
}

/// Adds without changing the bit `ABSENT` or the one above it.
fn add_below_absent(number: u64, addend: u64) -> u64 {
    (number & !(ABSENT - 1)) | (number.wrapping_add(addend) & (ABSENT - 1))
}

impl Node {
    /// Starts an operation on one key. Dropping the future does not cancel it.
    pub fn execute_item(
        self: &Rc<Node>,
        keyspace: u8,
        command: ItemCommand,
        order: &PipelineOrder,
    ) -> PendingItem {
        let Some(route) = self.placement.route(keyspace) else {
            return Box::pin(async move { Err(unknown_keyspace_error(keyspace.into())) });
        };

        let (key, condition) = key_and_condition(&command);
        let mask = self.version_mask(route);
        let watch = match condition {
            ItemCondition::Version(version) if version & ABSENT != 0 => {
                return Box::pin(async { Ok(ItemReply::ConditionFailed) });
            }
            ItemCondition::Version(version) => {
                let token = match route {
                    Route::Local(id) => salt_token(mask.token(version), id.0.into()),
                    _ => mask.token(version),
                };
                Some(Watched { keyspace, key: key.clone(), version: token })
            }
            _ => None,
        };

        let execution = statements_of(&command).map(|statements| {
            self.start_transaction(keyspace, statements, watch.as_slice(), order)
        });

        let this = Rc::clone(self);
        let key = key.clone();
        Box::pin(async move {
            let reply = interpret(&command, execution?.reply().await, mask)?;
            let (Route::Cache, ItemReply::Found { version: None, value, .. }) = (route, &reply)
            else {
                return Ok(reply);
            };
            // A key in the disk tier gets a version when a watch loads it into memory.
            let order = PipelineOrder::default();
            this.cache.watch_keys(&[key], &order).await;
            let again = this.start_transaction(keyspace, statements_of(&command)?, &[], &order);
            // A later command of the same pipeline may have changed the key meanwhile.
            Ok(match interpret(&command, again.reply().await, mask) {
                Ok(ItemReply::Found { value: same, version, expires_at_ms }) if same == *value => {
                    ItemReply::Found { value: same, version, expires_at_ms }
                }
                _ => reply,
            })
        })
    }

    pub(super) fn version_mask(&self, route: Route) -> VersionMask {
        // The counter of a local keyspace starts again with each process.
        let process = || *self.version_salt.get_or_init(random_u64);
        let bits = match route {
            Route::Consensus(shards) => u64::from(shards.keyspace.0) << INDEX_BITS,
            Route::Cache => salt_token(0, process()),
            Route::Local(id) => salt_token(0, process() ^ u64::from(id.0)),
            Route::PrimaryReplica(_) | Route::MultiMaster(_) => 0, // The primary adds its epoch.
        };
        let map = self.placement.map();
        let cluster = self.context.config().cluster.id;
        let offset = salt_token(map.catalog().version_salt(), cluster) % (1 << (INDEX_BITS - 1));
        VersionMask { bits, offset }
    }
}

pub(super) fn key_and_condition(command: &ItemCommand) -> (&Bytes, ItemCondition) {
    match command {
        ItemCommand::Get { key } => (key, ItemCondition::Always),
        ItemCommand::Put { key, condition, .. } | ItemCommand::Delete { key, condition } => {
            (key, *condition)
        }
    }
}

/// Fails if the key or the TTL is invalid.
pub(super) fn statements_of(command: &ItemCommand) -> Result<Vec<Statement>, RequestError> {
    let (key, condition) = key_and_condition(command);
    let parse = |arguments| OwnedInvocation::parse(arguments).map(Statement::Command);
    let on = |name: &'static str| parse(vec![name.into(), key.clone()]);
    Ok(match command {
        ItemCommand::Get { .. } => {
            vec![Statement::Token(key.clone()), on("GET")?, on("PEXPIRETIME")?]
        }
        ItemCommand::Put { value, ttl_ms, .. } => {
            let mut set = vec!["SET".into(), key.clone(), value.clone()];
            set.extend(ttl_ms.iter().flat_map(|ms| ["PX".into(), ms.to_string().into()]));
            set.extend(match condition {
                ItemCondition::Absent => Some("NX".into()),
                ItemCondition::Present => Some("XX".into()),
                ItemCondition::Always | ItemCondition::Version(_) => None,
            });
            vec![parse(set)?, Statement::Token(key.clone())]
        }
        ItemCommand::Delete { .. } if condition == ItemCondition::Absent => vec![on("EXISTS")?],
        ItemCommand::Delete { .. } => vec![on("DEL")?],
    })
}

pub(super) fn interpret(
    command: &ItemCommand,
    reply: Reply,
    mask: VersionMask,
) -> Result<ItemReply, RequestError> {
    let replies = match reply.into_result()? {
        Reply::NullArray => return Ok(ItemReply::ConditionFailed),
        Reply::Array(replies) => replies,
        _ => Vec::new(),
    };
    let version = |token: &Reply| match token {
        // A salted token uses all 64 bits. A key that is not in memory has the token of an absent one.
        Reply::Integer(token) if *token as u64 & ABSENT == 0 => Some(mask.version(*token as u64)),
        _ => None,
    };
    Ok(match (command, &replies[..]) {
        (ItemCommand::Get { .. }, [_, Reply::Error(text), ..])
        | (ItemCommand::Put { .. } | ItemCommand::Delete { .. }, [Reply::Error(text), ..]) => {
            return Err(RequestError::decode(text));
        }
        (ItemCommand::Get { .. }, [_, Reply::Null, _]) => ItemReply::NotFound,
        (ItemCommand::Get { .. }, [token, Reply::Bulk(value), Reply::Integer(expiry)]) => {
            let expires_at_ms = u64::try_from(*expiry).ok();
            ItemReply::Found { value: value.clone(), version: version(token), expires_at_ms }
        }
        (ItemCommand::Put { .. }, [Reply::Null, _]) => ItemReply::ConditionFailed,
        (ItemCommand::Put { .. }, [_, token]) => ItemReply::Written { version: version(token) },
        (ItemCommand::Delete { condition, .. }, [Reply::Integer(count)]) => {
            match (condition, count) {
                (ItemCondition::Absent, 1..) | (ItemCondition::Present, 0) => {
                    ItemReply::ConditionFailed
                }
                _ => ItemReply::Deleted { existed: *count != 0 },
            }
        }
        _ => return Err(ErrorKind::InvalidPeerReply.error("an unexpected reply to a transaction")),
    })
}
