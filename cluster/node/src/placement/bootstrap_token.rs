//! Bootstrap tokens, which distinguish two clusters that were bootstrapped from the same
//! configuration.
//!
//! The replica ids of initial members follow from the configuration (see `initial.rs`). If all of
//! them start with empty data directories again, for example because their volumes were not
//! mounted, there are two clusters with the same replica ids, which would accept each other's
//! entries. So each initial member draws a random token at bootstrap. Its peers store the token
//! with their known members and pass it on to joining nodes. A node rejects any peer that knows a
//! different token for the same member.
//!
//! **Invariant.** A node that knows an initial member's token has also durably recorded that
//! member. So the member cannot bootstrap again within the same cluster, and has only one token
//! there.

use evenkeel_core::consensus::ReplicaId;
use evenkeel_runtime as runtime;
use evenkeel_wire::peer::messages::KnownMember;

/// A token is stored as a known member whose name has this prefix, which no node name can have.
/// This way, releases without bootstrap tokens also store them and pass them on.
pub(super) const PREFIX: char = '\0';

/// Generates a token for the member `name`, in the form of a known member.
pub(crate) fn generate(name: &str) -> (String, ReplicaId) {
    (format!("{PREFIX}{name}"), ReplicaId(runtime::random_u64()))
}

/// Returns whether the known member with this name is a token.
pub(crate) fn is_token(name: &str) -> bool {
    name.starts_with(PREFIX)
}

/// Extracts the tokens from a list of known members, in the form that `Hello` carries.
pub(crate) fn extract(known_members: &[(String, ReplicaId)]) -> Vec<KnownMember> {
    let to_token = |(name, token): &(String, ReplicaId)| {
        Some(KnownMember { name: name.strip_prefix(PREFIX)?.to_owned(), replica: token.0 })
    };
    known_members.iter().filter_map(to_token).collect()
}
