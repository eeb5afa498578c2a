//! The failure domains and the weight of a node.

use alloc::format;
use alloc::string::{String, ToString};

use super::invalid;
use crate::consensus::ReplicaId;
use crate::placement::{MapError, NodeInfo, PlacementMap};

/// The highest weight of a node.
const WEIGHT_MAX: u32 = 1_000;
/// Maximum length of a zone or a host, in bytes. It is that of a DNS name.
const LABEL_SIZE_MAX: usize = 253;

/// What a node has published for the placement of replicas.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct NodeProfile {
    /// The availability zone or rack. A node without one shares its zone with no other node.
    pub zone: Option<String>,
    /// The machine. Without one, the IP address of the node stands for it.
    pub host: Option<String>,
    /// The node's share of the replicas is in proportion to this.
    pub weight: u32,
}

impl Default for NodeProfile {
    fn default() -> NodeProfile {
        NodeProfile { zone: None, host: None, weight: 1 }
    }
}

impl NodeProfile {
    /// Checks the values.
    ///
    /// # Errors
    /// The weight is out of range, or the zone or the host is not a valid name.
    pub fn validate(&self) -> Result<(), MapError> {
        let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"._-:/[]".contains(&byte);
        let is_valid =
            |it: &str| (1..=LABEL_SIZE_MAX).contains(&it.len()) && it.bytes().all(is_allowed);
        for (what, label) in [("zone", &self.zone), ("host", &self.host)] {
            if !label.as_deref().is_none_or(is_valid) {
                return Err(invalid(format!(
                    "a {what} must be 1 to {LABEL_SIZE_MAX} ASCII letters, digits or `._-:/[]`"
                )));
            }
        }
        match self.weight {
            1..=WEIGHT_MAX => Ok(()),
            weight => Err(invalid(format!("a weight must be 1 to {WEIGHT_MAX}, not {weight}"))),
        }
    }
}

impl PlacementMap {
    /// Returns the zone that a member has published.
    pub fn zone_of(&self, node: ReplicaId) -> Option<&str> {
        self.catalog.profile(&self.node(node)?.name)?.zone.as_deref()
    }

    /// Returns a member's profile, with the defaults for what it has not published.
    pub fn profile_of(&self, node: &NodeInfo) -> NodeProfile {
        let profile = self.catalog.profile(&node.name).cloned().unwrap_or_default();
        let address = Some(node.peer_address.ip()).filter(|ip| !ip.is_unspecified());
        NodeProfile { host: profile.host.or_else(|| Some(address?.to_string())), ..profile }
    }
}
