//! HEADER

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

/// The identities of other members that this node has seen, kept durably.
pub(crate) struct KnownMembers {
    context: Rc<NodeContext>,
    storage: Rc<Storage>,
    peers: Rc<Peers>,
    /// Names and replica ids that are on disk, and the bootstrap tokens.
    met: RefCell<Vec<(String, ReplicaId)>>,
    /// Those whose record is not durable yet.
    meeting: RefCell<Vec<(String, ReplicaId)>>,
}

impl KnownMembers {
    pub(crate) fn new(
        context: &Rc<NodeContext>,
        storage: &Rc<Storage>,
        peers: &Rc<Peers>,
        met: Vec<(String, ReplicaId)>,
    ) -> Rc<KnownMembers> {
        peers.set_bootstrap_tokens(bootstrap_token::among(&met));
        Rc::new(KnownMembers {
            context: Rc::clone(context),
            storage: Rc::clone(storage),
            peers: Rc::clone(peers),
            met: RefCell::new(met),
            meeting: RefCell::default(),
        })
    }

    /// Whether the speaker knows another birthmark of some founder than this node does.
    pub(crate) fn is_from_another_bootstrap(&self, hello: &Hello) -> bool {
        let differ = |ours: &KnownMember, theirs: &KnownMember| {
            ours.name == theirs.name && ours.replica != theirs.replica
        };
        let known = bootstrap_token::among(&self.met.borrow());
        known.iter().any(|ours| hello.birthmarks.iter().any(|theirs| differ(ours, theirs)))
    }

    /// Remembers the speaker's own, if it is a founder. Its life has been met. Nobody waits for the disk: what a crash
    /// takes is said again.
    pub(crate) fn record_bootstrap_token(&self, hello: &Hello) {
        let is_its = |mark: &&KnownMember| mark.name == hello.name;
        let Some(mark) = hello.birthmarks.iter().find(is_its) else { return };
        let is_known = bootstrap_token::among(&self.met.borrow()).iter().any(|mark| is_its(&mark));
        if is_known
            || hello.node != initial_replica_id(hello.cluster, &hello.name).0
            || self.context.is_closing()
        {
            return;
        }
        let (name, replica) = (format!("{PREFIX}{}", mark.name), ReplicaId(mark.replica));
        MetaRecord::Met { name: name.clone(), replica }.append(&self.storage, PLACEMENT_GROUP);
        self.met.borrow_mut().push((name, replica));
        self.peers.set_bootstrap_tokens(bootstrap_token::among(&self.met.borrow()));
    }

    pub(crate) fn all_known(&self) -> Vec<(String, ReplicaId)> {
        let (met, meeting) = (self.met.borrow(), self.meeting.borrow());
        met.iter().chain(meeting.iter()).cloned().collect()
    }

    /// Remembers, durably, that this life of a member exists: from now on it may have voted.
    pub(crate) async fn record_member(&self, name: &str, replica: ReplicaId) {
        if replica == ReplicaId(0) {
            return; // It only asks; it has no life yet.
        }
        if self.context.is_closing() {
            return; // Nothing that it says is heard any more.
        }
        let known = |(met, life): &(String, ReplicaId)| met == name && *life == replica;
        if self.met.borrow().iter().any(known) {
            return;
        }
        let state = MetaRecord::Met { name: name.to_string(), replica };
        let sequence = state.append(&self.storage, PLACEMENT_GROUP);
        self.meeting.borrow_mut().push((name.to_string(), replica));
        self.storage.flushed(sequence).await;
        self.meeting.borrow_mut().retain(|meeting| !known(meeting));
        if !self.met.borrow().iter().any(known) {
            self.met.borrow_mut().push((name.to_string(), replica));
            observe(self.context.replica(), PLACEMENT_GROUP, || Fact::Met(replica));
        }
    }

    pub(crate) fn to_join_reply(&self) -> Vec<KnownMember> {
        let me = (self.context.config().name.clone(), self.context.replica());
        let met = self.met.borrow();
        let lives = met.iter().chain([&me]);
        lives
            .map(|(name, replica)| KnownMember { name: name.clone(), replica: replica.0 })
            .collect()
    }

    /// Whether this node has seen any replica under this name.
    pub(crate) fn has_seen(&self, name: &str) -> bool {
        self.met.borrow().iter().any(|(met, _)| met == name)
    }
}
