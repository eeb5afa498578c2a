//! The durable record of which incarnations of other members this node has seen.
//!
//! **Invariant.** An incarnation is recorded durably before its messages are processed. So a node
//! that has voted and then lost its disk cannot pass as an initial member again.

use std::cell::RefCell;
use std::rc::Rc;

use evenkeel_core::consensus::ReplicaId;
use evenkeel_wire::peer::messages::{Hello, KnownMember};

use crate::context::{NodeContext, PLACEMENT_GROUP};
use crate::diagnostics::observe::{Fact, observe};
use crate::placement::bootstrap_token::{self, PREFIX};
use crate::placement::initial::initial_replica_id;
use crate::state_machine::MetaRecord;
use crate::storage::Storage;
use crate::transport::Peers;

const REPORTED_TOKEN_COUNT_MAX: usize = 7;

/// The identities of other members that this node has seen, kept durably.
#[derive(evenkeel_derive::Tables)]
pub(crate) struct KnownMembers {
    context: Rc<NodeContext>,
    storage: Rc<Storage>,
    peers: Rc<Peers>,
    /// Durably recorded names and replica ids, and the bootstrap tokens.
    recorded: RefCell<Vec<(String, ReplicaId)>>,
    /// Members whose record is not durable yet.
    pending: RefCell<Vec<(String, ReplicaId)>>,
}

impl KnownMembers {
    pub(crate) fn new(
        context: &Rc<NodeContext>,
        storage: &Rc<Storage>,
        peers: &Rc<Peers>,
        recorded: Vec<(String, ReplicaId)>,
    ) -> Rc<KnownMembers> {
        peers.set_bootstrap_tokens(bootstrap_token::extract(&recorded));
        Rc::new(KnownMembers {
            context: Rc::clone(context),
            storage: Rc::clone(storage),
            peers: Rc::clone(peers),
            recorded: RefCell::new(recorded),
            pending: RefCell::default(),
        })
    }

    /// Returns whether the peer knows a different bootstrap token for some initial member. The only server of a cluster
    /// has also given its tokens to every node that has joined it.
    pub(crate) fn is_from_another_bootstrap(&self, hello: &Hello, is_only_server: bool) -> bool {
        let differ = |ours: &KnownMember, theirs: &KnownMember| {
            ours.name == theirs.name && ours.replica != theirs.replica
        };
        let known = bootstrap_token::extract(&self.recorded.borrow());
        let have_tokens = !known.is_empty() && !hello.bootstrap_tokens.is_empty();
        let share_none =
            have_tokens && known.iter().all(|ours| !hello.bootstrap_tokens.contains(ours));
        is_only_server && share_none
            || known
                .iter()
                .any(|ours| hello.bootstrap_tokens.iter().any(|theirs| differ(ours, theirs)))
    }

    /// Returns the bootstrap tokens of the first initial members by name. Those are placement voters, which every node
    /// meets.
    pub(crate) fn first_tokens(&self) -> Vec<u64> {
        let mut known = bootstrap_token::extract(&self.recorded.borrow());
        known.sort_unstable_by(|one, other| one.name.cmp(&other.name));
        known.iter().take(REPORTED_TOKEN_COUNT_MAX).map(|token| token.replica).collect()
    }

    /// Records the peer's own bootstrap token if it is an initial member. The peer must already be
    /// recorded. Does not wait for a flush: if a crash loses the token, the peer's next `Hello`
    /// repeats it.
    pub(crate) fn record_bootstrap_token(&self, hello: &Hello) {
        let is_own = |token: &&KnownMember| token.name == hello.name;
        let Some(token) = hello.bootstrap_tokens.iter().find(is_own) else { return };
        let is_known =
            bootstrap_token::extract(&self.recorded.borrow()).iter().any(|token| is_own(&token));
        if is_known
            || hello.node != initial_replica_id(hello.cluster, &hello.name).0
            || self.context.is_closing()
        {
            return;
        }
        let name = format!("{PREFIX}{}", token.name);
        let replica = ReplicaId(token.replica);
        MetaRecord::KnownMember { name: name.clone(), replica }
            .append(&self.storage, PLACEMENT_GROUP);
        self.recorded.borrow_mut().push((name, replica));
        self.peers.set_bootstrap_tokens(bootstrap_token::extract(&self.recorded.borrow()));
    }

    /// Returns all known members and tokens, including those that are not durable yet.
    pub(crate) fn all_known(&self) -> Vec<(String, ReplicaId)> {
        let recorded = self.recorded.borrow();
        let pending = self.pending.borrow();
        recorded.iter().chain(pending.iter()).cloned().collect()
    }

    /// Durably records an incarnation of a member. From now on it may have voted.
    pub(crate) async fn record_member(&self, name: &str, replica: ReplicaId) {
        if replica == ReplicaId(0) {
            return; // The peer is still bootstrapping and has no replica id.
        }
        if self.context.is_closing() {
            return; // Its messages will not be processed.
        }
        let is_same = |(known_name, known_replica): &(String, ReplicaId)| {
            known_name == name && *known_replica == replica
        };
        if self.recorded.borrow().iter().any(is_same) {
            return;
        }
        let record = MetaRecord::KnownMember { name: name.to_string(), replica };
        let sequence = record.append(&self.storage, PLACEMENT_GROUP);
        self.pending.borrow_mut().push((name.to_string(), replica));
        self.storage.wait_durable(sequence).await;
        self.pending.borrow_mut().retain(|pending| !is_same(pending));
        if !self.recorded.borrow().iter().any(is_same) {
            self.recorded.borrow_mut().push((name.to_string(), replica));
            observe(self.context.replica(), PLACEMENT_GROUP, || Fact::Met(replica));
        }
    }

    /// Returns the known members for a `JoinReply`. This node is the last element.
    pub(crate) fn to_join_reply(&self) -> Vec<KnownMember> {
        let me = (self.context.config().name.clone(), self.context.replica());
        let recorded = self.recorded.borrow();
        let members = recorded.iter().chain([&me]);
        members
            .map(|(name, replica)| KnownMember { name: name.clone(), replica: replica.0 })
            .collect()
    }

    /// Returns whether this node has seen any incarnation of the named member.
    pub(crate) fn has_seen(&self, name: &str) -> bool {
        self.recorded.borrow().iter().any(|(known_name, _)| known_name == name)
    }
}
