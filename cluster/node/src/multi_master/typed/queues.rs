//! Joins the writes that this node's clients send to one key. A replica changes a key once for each disk flush, which
//! would otherwise limit a counter that many clients share.

use std::cell::RefCell;
use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::rc::Rc;

use bytes::Bytes;
use evenkeel_core::consensus::ReplicaId;
use evenkeel_core::placement::catalog::KeyspaceId;
use evenkeel_runtime as runtime;
use evenkeel_wire::error::{ErrorKind, Outcome};
use evenkeel_wire::reply::Reply;
use tokio::sync::oneshot;

use crate::command::OwnedInvocation;
use crate::multi_master::coordinator::Call;
use crate::multi_master::{MultiMaster, Result};

/// A batch takes no further request once it has this many commands, or bytes of arguments.
const COMMAND_COUNT_MAX: usize = 1024;
const ARGUMENT_BYTES_MAX: usize = 256 * 1024;

/// A keyspace, a consistency level and a key.
type QueueId = (KeyspaceId, u8, Bytes);

#[derive(Default, evenkeel_derive::Tables)]
pub(in crate::multi_master) struct Queues {
    /// A task serves each queue, and removes it once it is empty. The limits on clients bound their lengths.
    waiting: RefCell<BTreeMap<QueueId, VecDeque<Waiting>>>,
    /// The keys that are being sent whole to a replica.
    copies: RefCell<BTreeSet<(ReplicaId, Bytes)>>,
}

struct Waiting {
    commands: Vec<OwnedInvocation>,
    sender: oneshot::Sender<Result<Vec<Reply>>>,
}

/// Marks a copy as in progress until it is dropped.
pub(super) struct Copying<'a>(&'a Queues, (ReplicaId, Bytes));

impl Queues {
    /// Returns `None` if the key is already being sent to that replica.
    pub(super) fn begin_copy(&self, node: ReplicaId, key: &Bytes) -> Option<Copying<'_>> {
        let is_new = self.copies.borrow_mut().insert((node, key.clone()));
        is_new.then(|| Copying(self, (node, key.clone())))
    }

    /// Returns `None`, and removes the queue, if it is empty.
    fn take_batch(&self, id: &QueueId) -> Option<Vec<Waiting>> {
        let mut waiting = self.waiting.borrow_mut();
        let queue = waiting.get_mut(id).expect("only its own task removes a queue");
        let mut batch = Vec::new();
        let mut count = 0;
        let mut size = 0;
        while count < COMMAND_COUNT_MAX
            && size < ARGUMENT_BYTES_MAX
            && let Some(next) = queue.pop_front()
        {
            if !next.sender.is_closed() {
                count += next.commands.len();
                let arguments = next.commands.iter().flat_map(OwnedInvocation::arguments);
                size += arguments.map(Bytes::len).sum::<usize>();
                batch.push(next);
            }
        }
        if batch.is_empty() {
            waiting.remove(id);
            return None;
        }
        Some(batch)
    }
}

impl Drop for Copying<'_> {
    fn drop(&mut self) {
        self.0.copies.borrow_mut().remove(&self.1);
    }
}

impl MultiMaster {
    /// Evaluates commands with the next batch for their key.
    pub(super) async fn enqueue(
        self: &Rc<Self>,
        call: Call,
        key: Bytes,
        commands: Vec<OwnedInvocation>,
    ) -> Result<Vec<Reply>> {
        let (sender, receiver) = oneshot::channel();
        match self.queues.waiting.borrow_mut().entry((call.keyspace, call.level as u8, key)) {
            Entry::Occupied(mut queue) => queue.get_mut().push_back(Waiting { commands, sender }),
            Entry::Vacant(queue) => {
                drop(runtime::spawn(Rc::clone(self).serve_queue(call, queue.key().clone())));
                queue.insert([Waiting { commands, sender }].into());
            }
        }
        receiver.await.unwrap_or_else(|_| Err(ErrorKind::Stopping.error("")))
    }

    async fn serve_queue(self: Rc<Self>, call: Call, id: QueueId) {
        let (_, _, key) = &id;
        while let Some(batch) = self.queues.take_batch(&id) {
            let all = batch.iter().flat_map(|waiting| waiting.commands.iter().cloned()).collect();
            let mut result =
                self.admit_and_evaluate(call, key.clone(), all).await.map(Vec::into_iter);
            // For example, a full disk refuses an add, but not the remove beside it.
            let runs_alone = 1 < batch.len()
                && result.as_ref().is_err_and(|error| {
                    error.kind().outcome() == Outcome::NotApplied && !error.kind().is_transient()
                });
            for Waiting { commands, sender } in batch {
                let own = match &mut result {
                    _ if runs_alone && sender.is_closed() => continue,
                    _ if runs_alone => self.admit_and_evaluate(call, key.clone(), commands).await,
                    Ok(replies) => Ok(replies.take(commands.len()).collect()),
                    Err(error) => Err(error.clone()),
                };
                let _disconnected = sender.send(own);
            }
        }
    }
}
