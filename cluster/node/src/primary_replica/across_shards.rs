//! Transactions across shards, by two-phase locking and two-phase commit. A *participant* is a node with all
//! shards of which it is the primary.
//!
//! One written shard is the *decider*. Each other one replicates its prepared writes as an *intent*. The decider
//! then replicates its own writes together with the *decision*, which it keeps until all intents are applied. A
//! transaction without a decision is aborted.
//!
//! | module | responsibility |
//! | --- | --- |
//! | `coordinator` | the client's node: retries, and the delivery of outcomes |
//! | `resolution` | committing through the decider, and finishing what a lost coordinator has left |
//! | `attempt`, `pieces` | locking, reading and preparing; the writes for each participant |
//! | `participant` | the transactions that hold locks on this node |
//! | `reads`, `commit` | a participant's steps |
//! | `outcome` | the steps for one shard |
//! | `intents`, `decisions` | what the copies of a shard store |
//! | `step` | the messages |
//!
//! **Invariant.** No shard commits until every written key is locked on its primary and, outside the decider, is in
//! an intent on its replicas. From then on, no client can get the old value of such a key unless the transaction
//! aborts.

pub(crate) use self::coordinator::CacheCoordinator;
pub(super) use self::decisions::Decisions;
pub(super) use self::intents::{Intents, recover_intents};
pub(super) use self::participant::{Participant, Participations, leave_transactions};
pub(super) use self::step::{ParticipantStep, ShardStep};

mod attempt;
mod commit;
mod coordinator;
mod decisions;
mod intents;
mod outcome;
mod participant;
mod pieces;
mod reads;
mod resolution;
mod step;
