//! Which founding of a cluster a node belongs to.
//!
//! Founders have identities that follow from the configuration (see `genesis`). If all of them start on empty folders
//! once more, because volumes were not mounted, say, there are two clusters whose replicas look the same; each would
//! take the other's slots for its own. So a founder draws a number when it is born. Whoever meets it remembers that
//! beside its life, and hands it on with the lives that it has met; nobody listens to a node that knows another one.
//!
//! **Invariant.** Who knows a founder's birthmark has met its life, durably: so that founder is not born a second time
//! within the same cluster, and has no second birthmark there.

use evenkeel_core::consensus::ReplicaId;
use evenkeel_runtime as runtime;
use evenkeel_wire::peer::messages::{Hello, MetLife};

use crate::genesis::founder_id;
use crate::group::PLACEMENT_GROUP;
use crate::node::Node;
use crate::state::State;

/// A birthmark is kept as a life of the founder's name behind this, which no name begins with: releases that know
/// nothing of birthmarks keep them too, and hand them on.
const PREFIX: char = '\0';

/// A new one, as it is kept among the lives.
pub(crate) fn draw(name: &str) -> (String, ReplicaId) {
    (format!("{PREFIX}{name}"), ReplicaId(runtime::random_u64()))
}

/// Whether what is kept as a life of this name is one.
pub(crate) fn is_one(name: &str) -> bool {
    name.starts_with(PREFIX)
}

/// Those among these lives, as a greeting has them.
pub(crate) fn among(met: &[(String, ReplicaId)]) -> Vec<MetLife> {
    let mark = |(name, mark): &(String, ReplicaId)| {
        Some(MetLife { name: name.strip_prefix(PREFIX)?.to_owned(), replica: mark.0 })
    };
    met.iter().filter_map(mark).collect()
}

impl Node {
    /// Whether the speaker knows another birthmark of some founder than this node does.
    pub(crate) fn is_of_another_founding(&self, hello: &Hello) -> bool {
        let differ = |ours: &MetLife, theirs: &MetLife| {
            ours.name == theirs.name && ours.replica != theirs.replica
        };
        let known = self.peers.birthmarks.borrow();
        known.iter().any(|ours| hello.birthmarks.iter().any(|theirs| differ(ours, theirs)))
    }

    /// Remembers the speaker's own, if it is a founder. Its life has been met. Nobody waits for the disk: what a crash
    /// takes is said again.
    pub(crate) fn note_birthmark(&self, hello: &Hello) {
        let is_its = |mark: &&MetLife| mark.name == hello.name;
        let Some(mark) = hello.birthmarks.iter().find(is_its) else { return };
        let is_known = self.peers.birthmarks.borrow().iter().any(|mark| is_its(&mark));
        if is_known || hello.node != founder_id(hello.cluster, &hello.name).0 || self.closing.get()
        {
            return;
        }
        let (name, replica) = (format!("{PREFIX}{}", mark.name), ReplicaId(mark.replica));
        self.append_state(PLACEMENT_GROUP, &State::Met { name: name.clone(), replica });
        self.met.borrow_mut().push((name, replica));
        self.peers.birthmarks.borrow_mut().push(mark.clone());
    }
}
