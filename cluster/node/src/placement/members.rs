//! HEADER

use std::cell::RefCell;
use std::rc::Rc;

use evenkeel_core::consensus::ReplicaId;
use evenkeel_wire::peer::messages::{Hello, MetLife};

use crate::context::{NodeContext, PLACEMENT_GROUP};
use crate::diagnostics::observe::{Fact, observe};
use crate::placement::bootstrap_token::{self, PREFIX};
use crate::placement::initial::founder_id;
use crate::state_machine::State;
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
        peers.set_birthmarks(bootstrap_token::among(&met));
        Rc::new(KnownMembers {
            context: Rc::clone(context),
            storage: Rc::clone(storage),
            peers: Rc::clone(peers),
            met: RefCell::new(met),
            meeting: RefCell::default(),
        })
    }

    /// Whether the speaker knows another birthmark of some founder than this node does.
    pub(crate) fn is_of_another_founding(&self, hello: &Hello) -> bool {
        let differ = |ours: &MetLife, theirs: &MetLife| {
            ours.name == theirs.name && ours.replica != theirs.replica
        };
        let known = bootstrap_token::among(&self.met.borrow());
        known.iter().any(|ours| hello.birthmarks.iter().any(|theirs| differ(ours, theirs)))
    }

    /// Remembers the speaker's own, if it is a founder. Its life has been met. Nobody waits for the disk: what a crash
    /// takes is said again.
    pub(crate) fn note_birthmark(&self, hello: &Hello) {
        let is_its = |mark: &&MetLife| mark.name == hello.name;
        let Some(mark) = hello.birthmarks.iter().find(is_its) else { return };
        let is_known = bootstrap_token::among(&self.met.borrow()).iter().any(|mark| is_its(&mark));
        if is_known
            || hello.node != founder_id(hello.cluster, &hello.name).0
            || self.context.is_closing()
        {
            return;
        }
        let (name, replica) = (format!("{PREFIX}{}", mark.name), ReplicaId(mark.replica));
        State::Met { name: name.clone(), replica }.append(&self.storage, PLACEMENT_GROUP);
        self.met.borrow_mut().push((name, replica));
        self.peers.set_birthmarks(bootstrap_token::among(&self.met.borrow()));
    }

    pub(crate) fn everybody_met(&self) -> Vec<(String, ReplicaId)> {
        let (met, meeting) = (self.met.borrow(), self.meeting.borrow());
        met.iter().chain(meeting.iter()).cloned().collect()
    }

    /// Remembers, durably, that this life of a member exists: from now on it may have voted.
    pub(crate) async fn meet(&self, name: &str, replica: ReplicaId) {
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
        let state = State::Met { name: name.to_string(), replica };
        let sequence = state.append(&self.storage, PLACEMENT_GROUP);
        self.meeting.borrow_mut().push((name.to_string(), replica));
        self.storage.flushed(sequence).await;
        self.meeting.borrow_mut().retain(|meeting| !known(meeting));
        if !self.met.borrow().iter().any(known) {
            self.met.borrow_mut().push((name.to_string(), replica));
            observe(self.context.replica(), PLACEMENT_GROUP, || Fact::Met(replica));
        }
    }

    pub(crate) fn met_lives(&self) -> Vec<MetLife> {
        let me = (self.context.config().name.clone(), self.context.replica());
        let met = self.met.borrow();
        let lives = met.iter().chain([&me]);
        lives.map(|(name, replica)| MetLife { name: name.clone(), replica: replica.0 }).collect()
    }

    /// Whether this node has seen any replica under this name.
    pub(crate) fn has_met(&self, name: &str) -> bool {
        self.met.borrow().iter().any(|(met, _)| met == name)
    }
}
