//! HEADER

use std::rc::Rc;

use evenkeel_core::consensus::Slot;
use evenkeel_wire::reply::Reply;
use tokio::sync::oneshot;

use crate::command::{NotHere, Request, Task};
use crate::context::NodeContext;
use crate::replication::{
    Asker, Attempt, Fate, Groups, Known, Leader, ReadOutcome, ValueFetcher, verdict,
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
    pub(crate) async fn lead(&self, request: &Request, first: Attempt) -> Result<Reply, NotHere> {
        let mut attempt = first;
        let mut known = Known::default();
        if request.stamp.is_none() {
            known.since_ms = self.groups.get(request.group).time_ms();
        }
        loop {
            known.confirmed = false;
            match attempt {
                Attempt::Answered(reply) => return Ok(reply),
                Attempt::NotHere(not_here) => return Err(not_here),
                Attempt::Fetch(lacking) => {
                    // On the heap: every request that waits would be as large.
                    Box::pin(self.fetcher.fetch_while_leading(
                        request.group,
                        lacking,
                        &mut known.fetched,
                    ))
                    .await?;
                }
                Attempt::Part(receiver) => {
                    return receiver.await.map_err(|_| NotHere::Unsure);
                }
                Attempt::Confirming(receiver) => match receiver.await {
                    Ok(ReadOutcome::Ready) => known.confirmed = true,
                    Ok(ReadOutcome::Refused) | Err(_) => return Err(NotHere::Leader(None)),
                },
                // Whoever led may lead no more: the next try tells.
                Attempt::Later(receiver) => drop(receiver.await),
                Attempt::Proposed { fate, .. } => {
                    if let Some(verdict) = verdict(fate.await.unwrap_or(Fate::Unknown)) {
                        return verdict;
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
    pub(crate) fn first_try(&self, request: &Request) -> Attempt<Slot> {
        self.try_with(request, &Known::default())
    }

    /// What was proposed is waited for by a task.
    fn await_fate(&self, group: u32, attempt: Attempt<Slot>) -> Attempt {
        match attempt {
            Attempt::Proposed { fate: slot, is_sure } => {
                let (sender, receiver) = oneshot::channel();
                // Without a waiter it was settled within the step: its outcome is in the session table,
                // and dropping the sender says that this task does not know it.
                self.groups.get_mut(group).set_asker(slot, Asker::Task(sender));
                Attempt::Proposed { fate: receiver, is_sure }
            }
            Attempt::Answered(reply) => Attempt::Answered(reply),
            Attempt::Confirming(receiver) => Attempt::Confirming(receiver),
            Attempt::Later(receiver) => Attempt::Later(receiver),
            Attempt::Fetch(lacking) => Attempt::Fetch(lacking),
            Attempt::Part(receiver) => Attempt::Part(receiver),
            Attempt::NotHere(not_here) => Attempt::NotHere(not_here),
        }
    }

    /// One try, without waiting. Backups and value repair are served by any replica.
    fn try_with(&self, request: &Request, known: &Known) -> Attempt<Slot> {
        if self.context.is_closing() {
            return Attempt::NotHere(NotHere::Busy);
        }
        if let Task::BackupBegin { id } = request.task {
            return self.backups.take_backup(request.group, id, known.confirmed);
        }
        let by_any = self
            .backups
            .attempt_backup(&request.task)
            .or_else(|| self.fetcher.attempt_value(&request.task));
        by_any.unwrap_or_else(|| self.leader.try_with(request, known))
    }
}
