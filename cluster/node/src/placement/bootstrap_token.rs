//! Which founding of a cluster a node belongs to.
//!
//! Founders have identities that follow from the configuration (see `bootstrap_map`). If all of them start on empty folders
//! once more, because volumes were not mounted, say, there are two clusters whose replicas look the same; each would
//! take the other's slots for its own. So a founder draws a number when it is born. Whoever meets it remembers that
//! beside its life, and hands it on with the lives that it has met; nobody listens to a node that knows another one.
//!
//! **Invariant.** Who knows a founder's birthmark has met its life, durably: so that founder is not born a second time
//! within the same cluster, and has no second birthmark there.

use evenkeel_core::consensus::ReplicaId;
use evenkeel_runtime as runtime;
use evenkeel_wire::peer::messages::KnownMember;

/// A birthmark is kept as a life of the founder's name behind this, which no name begins with: releases that know
/// nothing of birthmarks keep them too, and hand them on.
pub(super) const PREFIX: char = '\0';

/// A new one, as it is kept among the lives.
pub(crate) fn draw(name: &str) -> (String, ReplicaId) {
    (format!("{PREFIX}{name}"), ReplicaId(runtime::random_u64()))
}

/// Whether what is kept as a life of this name is one.
pub(crate) fn is_one(name: &str) -> bool {
    name.starts_with(PREFIX)
}

/// Those among these lives, as a greeting has them.
pub(crate) fn among(met: &[(String, ReplicaId)]) -> Vec<KnownMember> {
    let mark = |(name, mark): &(String, ReplicaId)| {
        Some(KnownMember { name: name.strip_prefix(PREFIX)?.to_owned(), replica: mark.0 })
    };
    met.iter().filter_map(mark).collect()
}
