//! HEADER

use std::rc::Rc;

use evenkeel_core::consensus::LogIndex;
use evenkeel_wire::reply::Reply;
use tokio::sync::oneshot;

use crate::command::{Request, Task, Unserved};
use crate::context::NodeContext;
use crate::replication::{
    Attempt, Groups, Known, Leader, ProposalResult, ReadOutcome, Recipient, ValueFetcher,
    to_response,
};
use crate::snapshot::Backups;
use crate::storage::Storage;

pub(super) mod read_validation;

/// Runs a request on this node, including any waiting for a quorum or the disk.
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

    /// Answers a request as its group's leader, however long it takes.
    pub(crate) async fn lead(&self, request: &Request, first: Attempt) -> Result<Reply, Unserved> {
        let mut attempt = first;
        let mut known = Known::default();
        if request.stamp.is_none() {
            known.since_ms = self.groups.get(request.group).time_ms();
        }
        loop {
            known.confirmed = false;
            match attempt {
                Attempt::Answered(reply) => return Ok(reply),
                Attempt::Unserved(unserved) => return Err(unserved),
                Attempt::Fetch(missing) => {
                    // On the heap: every request that waits would be as large.
                    Box::pin(self.fetcher.fetch_while_leading(
                        request.group,
                        missing,
                        &mut known.fetched,
                    ))
                    .await?;
                }
                Attempt::Part(receiver) => {
                    return receiver.await.map_err(|_| Unserved::Unsure);
                }
                Attempt::Confirming(receiver) => match receiver.await {
                    Ok(ReadOutcome::Ready) => known.confirmed = true,
                    Ok(ReadOutcome::Refused) | Err(_) => return Err(Unserved::Leader(None)),
                },
                // Whoever led may lead no more: the next try tells.
                Attempt::Later(receiver) => drop(receiver.await),
                Attempt::Proposed { result, .. } => {
                    if let Some(to_response) =
                        to_response(result.await.unwrap_or(ProposalResult::Unknown))
                    {
                        return to_response;
                    }
                }
            }
            attempt = self.await_fate(request.group, self.try_with(request, &known));
        }
    }

    /// The first try, without waiting.
    pub(crate) fn attempt(&self, request: &Request) -> Attempt {
        self.await_fate(request.group, self.first_try(request))
    }

    /// The same; nobody waits for what was proposed until somebody says so.
    pub(crate) fn first_try(&self, request: &Request) -> Attempt<LogIndex> {
        self.try_with(request, &Known::default())
    }

    /// What was proposed is waited for by a task.
    fn await_fate(&self, group: u32, attempt: Attempt<LogIndex>) -> Attempt {
        match attempt {
            Attempt::Proposed { result: slot, is_final } => {
                let (sender, receiver) = oneshot::channel();
                // Without a waiter it was settled within the step: its outcome is in the session table,
                // and dropping the sender says that this task does not know it.
                self.groups.get_mut(group).set_recipient(slot, Recipient::Task(sender));
                Attempt::Proposed { result: receiver, is_final }
            }
            Attempt::Answered(reply) => Attempt::Answered(reply),
            Attempt::Confirming(receiver) => Attempt::Confirming(receiver),
            Attempt::Later(receiver) => Attempt::Later(receiver),
            Attempt::Fetch(missing) => Attempt::Fetch(missing),
            Attempt::Part(receiver) => Attempt::Part(receiver),
            Attempt::Unserved(unserved) => Attempt::Unserved(unserved),
        }
    }

    /// One try, without waiting. Backups and value repair are served by any replica.
    fn try_with(&self, request: &Request, known: &Known) -> Attempt<LogIndex> {
        if self.context.is_closing() {
            return Attempt::Unserved(Unserved::Busy);
        }
        if let Task::BackupBegin { id } = request.task {
            return self.backups.begin_backup(request.group, id, known.confirmed);
        }
        let by_any = self
            .backups
            .attempt_backup(&request.task)
            .or_else(|| self.fetcher.attempt_value(&request.task));
        by_any.unwrap_or_else(|| self.leader.try_with(request, known))
    }
}
