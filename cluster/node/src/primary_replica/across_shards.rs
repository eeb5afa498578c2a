//! Transactions across shards, by two-phase locking and two-phase commit. A *participant* is a node with all
//! shards of which it is the primary. Nothing is stored: a key whose outcome is in doubt is deleted.
//!
//! | module | responsibility |
//! | --- | --- |
//! | `coordinator` | the client's node: retries, and the delivery of outcomes |
//! | `attempt`, `pieces` | locking, reading and preparing; the writes for each participant |
//! | `participant` | the transactions that hold locks on this node |
//! | `reads`, `commit` | a participant's steps |
//! | `step` | the messages |
//!
//! **Invariant.** No shard commits until every written key is locked on its primary and marked on its
//! replicas. From then on, no client can get the old value of such a key unless the transaction aborts.

pub(crate) use self::coordinator::CacheCoordinator;
pub(super) use self::participant::{Participant, Participations, leave_transactions};
pub(super) use self::step::ParticipantStep;

mod attempt;
mod commit;
mod coordinator;
mod participant;
mod pieces;
mod reads;
mod step;
