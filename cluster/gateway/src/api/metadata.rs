//! Reads the type, the length and the expiry time of a key without transferring its value.

use evenkeel_node::command::OwnedInvocation;
use evenkeel_wire::command::OwnedCommand;
use evenkeel_wire::reply::Reply;

use super::kv::finish;
use super::{ApiError, Call, Code, Result};
use crate::security::{Access, Permission};

/// Maximum number of attempts to read the length of a key whose type keeps changing.
const ATTEMPT_COUNT_MAX: usize = 16;

/// The type of a key's value.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    String,
    Hash,
    List,
    Set,
    SortedSet,
    Stream,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Metadata {
    pub(crate) kind: Kind,
    /// The number of bytes in a string, or of elements in a collection.
    pub(crate) length: u64,
    pub(crate) expires_at_ms: Option<u64>,
}

impl Kind {
    const ALL: [Kind; 6] =
        [Kind::String, Kind::Hash, Kind::List, Kind::Set, Kind::SortedSet, Kind::Stream];

    /// Returns the reply to `TYPE`.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Kind::String => "string",
            Kind::Hash => "hash",
            Kind::List => "list",
            Kind::Set => "set",
            Kind::SortedSet => "zset",
            Kind::Stream => "stream",
        }
    }

    fn length_command(self) -> &'static str {
        match self {
            Kind::String => "strlen",
            Kind::Hash => "hlen",
            Kind::List => "llen",
            Kind::Set => "scard",
            Kind::SortedSet => "zcard",
            Kind::Stream => "xlen",
        }
    }
}

impl Call {
    /// Returns `None` if the key does not exist. The fields come from separate reads.
    pub(super) async fn metadata(&self, keyspace: u8, key: &[u8]) -> Result<Option<Metadata>> {
        let number = async |command| match self.read(keyspace, command, key, &[]).await? {
            Reply::Integer(number) => Ok(number),
            _ => Err(ApiError::unexpected_reply()),
        };
        // Assuming a string saves the call of `TYPE` for most keys.
        let mut kind = Kind::String;
        for _ in 0..ATTEMPT_COUNT_MAX {
            match number(kind.length_command()).await {
                Ok(length) => {
                    let length = length as u64;
                    let expiry = number("pexpiretime").await?;
                    let metadata = Metadata { kind, length, expires_at_ms: expiry.try_into().ok() };
                    return Ok((expiry != -2).then_some(metadata));
                }
                Err(error) if error.is_wrong_type() => match self.kind(keyspace, key).await? {
                    Some(found) => kind = found,
                    None => return Ok(None),
                },
                Err(error) => return Err(error),
            }
        }
        Err(type_changed())
    }

    async fn kind(&self, keyspace: u8, key: &[u8]) -> Result<Option<Kind>> {
        let Reply::Simple(name) = self.read(keyspace, "type", key, &[]).await? else {
            return Err(ApiError::unexpected_reply());
        };
        match Kind::ALL.into_iter().find(|kind| kind.name() == name) {
            None if name != "none" => Err(ApiError::unexpected_reply()),
            kind => Ok(kind),
        }
    }

    /// Runs a read-only command on one key. One on a collection first reserves memory for its reply.
    pub(super) async fn read(
        &self,
        keyspace: u8,
        name: &str,
        key: &[u8],
        options: &[&str],
    ) -> Result<Reply> {
        let node = self.authorize(Access::Key(Permission::Read, keyspace, key))?;
        let mut words = vec![name.as_bytes(), key];
        words.extend(options.iter().map(|it| it.as_bytes()));
        let owned = OwnedInvocation::parse(OwnedCommand::of(&words).arguments)?;
        let command = &owned.borrowed();
        let mut reservation = self.reservation();
        if command.is_on_collections() {
            reservation.grow(node.reply_size_of(keyspace, command)).await?;
        }
        finish(node.invoke(keyspace, command, &self.order())).await
    }
}

pub(super) fn type_changed() -> ApiError {
    Code::Unavailable.error("the type of a key changed during the request: try again")
}
