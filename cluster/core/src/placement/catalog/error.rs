//! The reasons why a change to the catalog is rejected.

use alloc::string::String;
use core::fmt;

use super::{KeyspaceId, VERSION_SUPPORTED};
use crate::placement::{MapError, NAME_SIZE_MAX};

/// The reason why a keyspace or a change to the catalog was rejected.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum CatalogError {
    /// The name is too long or has a character that is not allowed.
    InvalidName(String),
    /// Another keyspace has this name.
    NameInUse(String),
    /// Another keyspace has this number.
    NumberInUse {
        /// The requested number.
        number: u8,
        /// The name of the keyspace that has it.
        owner: String,
    },
    /// No keyspace has this id, because it was dropped.
    UnknownKeyspace(KeyspaceId),
    /// A keyspace would have more copies than the cluster has nodes.
    TooFewNodes {
        /// The requested number of copies.
        replicas: u8,
        /// The number of nodes.
        nodes: usize,
    },
    /// The change needs a higher cluster version.
    VersionTooLow {
        /// The version that the change needs.
        needed: u32,
    },
    /// This release does not support the cluster version.
    UnsupportedVersion(u32),
    /// A setting is out of range or does not apply. Holds the complete message.
    Invalid(String),
}

impl fmt::Display for CatalogError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            CatalogError::InvalidName(name) => write!(
                f,
                "invalid keyspace name `{name}`: use 1 to {NAME_SIZE_MAX} letters, digits, `-` or \
                 `_`, and start with a letter"
            ),
            CatalogError::NameInUse(name) => write!(f, "the keyspace `{name}` already exists"),
            CatalogError::NumberInUse { number, owner } => {
                write!(f, "the keyspace `{owner}` already has the number {number}")
            }
            CatalogError::UnknownKeyspace(id) => write!(f, "no keyspace has the id {}", id.0),
            CatalogError::TooFewNodes { replicas, nodes } => write!(
                f,
                "{replicas} replicas need {replicas} nodes, but the cluster has {nodes}: use fewer \
                 replicas, or add nodes"
            ),
            CatalogError::VersionTooLow { needed } => {
                write!(
                    f,
                    "the change needs cluster version {needed}: run `evenkeel cluster upgrade`"
                )
            }
            CatalogError::UnsupportedVersion(version) => write!(
                f,
                "the cluster version is {version}, but this release supports only up to \
                 {VERSION_SUPPORTED}: upgrade this node"
            ),
            CatalogError::Invalid(problem) => f.write_str(problem),
        }
    }
}

impl core::error::Error for CatalogError {}

impl From<CatalogError> for MapError {
    fn from(error: CatalogError) -> MapError {
        MapError::Catalog(error)
    }
}
