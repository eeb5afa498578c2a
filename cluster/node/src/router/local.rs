//! Runs a request on this node, for a local client or for a peer that forwarded it.
//!
//! An attempt never waits: it returns a reply or says what to wait for. `LocalExecutor::lead` waits
//! and makes further attempts.

use std::rc::Rc;

use evenkeel_core::consensus::LogIndex;
use evenkeel_wire::reply::Reply;
use tokio::sync::oneshot;

use crate::command::script;
use crate::context::NodeContext;
use crate::replication::{
    Attempt, AttemptState, Groups, Leader, ProposalResult, ReadOutcome, Recipient, ValueFetcher,
    to_response,
};
use crate::snapshot::Backups;
use crate::storage::Storage;
use crate::task::{Request, Task, Unserved};

pub(super) mod read_validation;

/// Runs a request on this node, including any waiting for a quorum or the disk.
#[derive(evenkeel_derive::Tables)]
pub(crate) struct LocalExecutor {
    context: Rc<NodeContext>,
    storage: Rc<Storage>,
    groups: Rc<Groups>,
    leader: Rc<Leader>,
    fetcher: Rc<ValueFetcher>,
    backups: Rc<Backups>,
}

impl LocalExecutor {
    pub(crate) fn new(
        context: &Rc<NodeContext>,
        storage: &Rc<Storage>,
        groups: &Rc<Groups>,
        leader: &Rc<Leader>,
        fetcher: &Rc<ValueFetcher>,
        backups: &Rc<Backups>,
    ) -> Rc<LocalExecutor> {
        Rc::new(LocalExecutor {
            context: Rc::clone(context),
            storage: Rc::clone(storage),
            groups: Rc::clone(groups),
            leader: Rc::clone(leader),
            fetcher: Rc::clone(fetcher),
            backups: Rc::clone(backups),
        })
    }

    /// Continues from the attempt `first` until the request has a reply or cannot be served here.
    /// The caller must apply a timeout.
    pub(crate) async fn lead(&self, request: &Request, first: Attempt) -> Result<Reply, Unserved> {
        let mut attempt = first;
        let mut known = AttemptState::default();
        if request.request_id.is_none() {
            known.since_ms = self.groups.get(request.group).time_ms();
        }

        loop {
            known.confirmed = false;
            match attempt {
                Attempt::Answered(reply) => return Ok(reply),
                Attempt::Unserved(unserved) => return Err(unserved),
                Attempt::Fetch(missing) => {
                    // Boxed to keep the future of every waiting request small.
                    Box::pin(self.fetcher.fetch_while_leading(
                        request.group,
                        missing,
                        &mut known.fetched,
                    ))
                    .await?;
                }
                Attempt::AwaitingDisk(receiver) => {
                    return receiver.await.map_err(|_| Unserved::OutcomeUnknown);
                }
                Attempt::Confirming(receiver) => match receiver.await {
                    Ok(ReadOutcome::Ready) => known.confirmed = true,
                    Ok(ReadOutcome::Refused) | Err(_) => return Err(Unserved::NotLeader(None)),
                },
                // The next attempt checks whether this node is still the leader.
                Attempt::AwaitingBarrier(receiver) => {
                    let _woken = receiver.await;
                }
                Attempt::Proposed { result, .. } => {
                    if let Some(response) =
                        to_response(result.await.unwrap_or(ProposalResult::Unknown))
                    {
                        return response;
                    }
                }
            }

            // A refusal would discard what was confirmed and fetched.
            if matches!(&request.task, Task::Transaction (transaction) if transaction.must_wait()) {
                Box::pin(script::wait_for_turn()).await;
            }
            attempt = self.subscribe_to_result(request.group, self.try_request(request, &known));
        }
    }

    /// Makes the first attempt. If it proposes an entry, the result arrives on a channel.
    pub(crate) fn attempt(&self, request: &Request) -> Attempt {
        self.subscribe_to_result(request.group, self.first_try(request))
    }

    /// Like `attempt`, but returns the log index of a proposal. The caller registers a recipient
    /// for its result.
    pub(crate) fn first_try(&self, request: &Request) -> Attempt<LogIndex> {
        self.try_request(request, &AttemptState::default())
    }

    /// If the attempt proposed an entry, registers a channel for the proposal's result.
    fn subscribe_to_result(&self, group: u32, attempt: Attempt<LogIndex>) -> Attempt {
        match attempt {
            Attempt::Proposed { result: index, is_final } => {
                let (sender, receiver) = oneshot::channel();
                // If the entry was applied within the step, it has no waiter and the sender is
                // dropped. The receiver then reports an unknown outcome, and a retry finds the
                // reply in the session table.
                self.groups.get_mut(group).set_recipient(index, Recipient::Task(sender));
                Attempt::Proposed { result: receiver, is_final }
            }
            Attempt::Answered(reply) => Attempt::Answered(reply),
            Attempt::Confirming(receiver) => Attempt::Confirming(receiver),
            Attempt::AwaitingBarrier(receiver) => Attempt::AwaitingBarrier(receiver),
            Attempt::Fetch(missing) => Attempt::Fetch(missing),
            Attempt::AwaitingDisk(receiver) => Attempt::AwaitingDisk(receiver),
            Attempt::Unserved(unserved) => Attempt::Unserved(unserved),
        }
    }

    /// Makes one attempt without waiting. Any replica serves backup parts and value repair; all
    /// other tasks need the leader.
    fn try_request(&self, request: &Request, known: &AttemptState) -> Attempt<LogIndex> {
        if self.context.is_closing() {
            return Attempt::Unserved(Unserved::Busy);
        }
        if let Task::BackupBegin { id } = request.task {
            return self.backups.begin_backup(request.group, id, known.confirmed);
        }
        let on_any_replica = self
            .backups
            .attempt_backup(&request.task)
            .or_else(|| self.fetcher.attempt_value(request.group, &request.task));
        on_any_replica.unwrap_or_else(|| self.leader.try_request(request, known))
    }
}
