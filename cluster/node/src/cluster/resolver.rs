//! Finishes the transactions whose coordinators have not, in the shards that this node leads.
//!
//! **Invariant.** A decision is forgotten only after no participant has its intent. So the primary shard
//! can answer "aborted" for a transaction that it does not know.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use evenkeel_core::planted::PlantedBug;
use evenkeel_core::probes::Probe;
use evenkeel_runtime as runtime;
use evenkeel_wire::reply::Reply;
use futures_util::future::join_all;

use crate::api::TransactionStatus;
use crate::context::NodeContext;
use crate::diagnostics::counters::count;
use crate::encoding::transaction::{Decision, Ids, TransactionId, grace_ms};
use crate::protocol_events::ProtocolEvent;
use crate::replication::{Groups, lock_timeout};
use crate::router::GroupClient;
use crate::task::WriteClass;
use crate::task::step::{Action, Summary, decode_reply};

/// Decisions are forgotten together, once one of them has this age.
const DECISION_AGE_MS: u64 = 500;
/// Maximum number of decisions that one entry forgets.
const FORGOTTEN_COUNT_MAX: usize = 32 * 1024;

/// A group, and one of its intents or `None` for its decisions.
type Subject = (u32, Option<TransactionId>);

#[derive(evenkeel_derive::Tables)]
pub(crate) struct Resolver {
    context: Rc<NodeContext>,
    groups: Rc<Groups>,
    client: Rc<GroupClient>,
    running: RefCell<BTreeSet<Subject>>,
    resolved_count: Cell<u64>,
}

impl Resolver {
    pub(crate) fn new(
        context: &Rc<NodeContext>,
        groups: &Rc<Groups>,
        client: &Rc<GroupClient>,
    ) -> Rc<Resolver> {
        Rc::new(Resolver {
            context: Rc::clone(context),
            groups: Rc::clone(groups),
            client: Rc::clone(client),
            running: RefCell::default(),
            resolved_count: Cell::default(),
        })
    }

    pub(crate) fn tick(self: &Rc<Self>) {
        let timeout_ms = lock_timeout(self.context.config().request_timeout).as_millis() as u64;
        for number in self.context.groups() {
            let mut group = self.groups.get_mut(number);
            group.tick_locks(self.context.config());
            group.expire_fill_leases();
            let all = &group.machine().transactions;
            if !group.is_leader() || all.intents().is_empty() && all.decisions().is_empty() {
                continue;
            }
            let now_ms = group.time_ms();
            for (&id, intent) in all
                .intents()
                .iter()
                .filter(|(_, it)| it.time_ms + timeout_ms + grace_ms(it.total_bytes) <= now_ms)
            {
                let primary = intent.primary;
                let query = Action::Resolve(intent.read_index);
                self.start((number, Some(id)), async move |this| {
                    this.resolve(number, id, primary, query).await
                });
            }
            if all.decisions().values().any(|it| it.time_ms + DECISION_AGE_MS <= now_ms) {
                self.start((number, None), async move |this| this.forget(number).await);
            }
        }
    }

    /// Fills in this module's fields of the status.
    pub(crate) fn report(&self, status: &mut TransactionStatus) {
        status.resolved = self.resolved_count.get();
        for group in self.context.groups().map(|it| self.groups.get(it)).filter(|it| it.is_leader())
        {
            status.intents += group.machine().transactions.intents().len() as u64;
            status.decisions += group.machine().transactions.decisions().len() as u64;
        }
    }

    fn start(self: &Rc<Self>, subject: Subject, work: impl AsyncFnOnce(&Resolver) + 'static) {
        if self.running.borrow_mut().insert(subject) {
            let this = Rc::clone(self);
            drop(runtime::spawn(async move {
                work(&this).await;
                this.running.borrow_mut().remove(&subject);
            }));
        }
    }

    async fn resolve(&self, group: u32, id: TransactionId, primary: u32, query: Action) {
        let write =
            |group, action: Action| self.client.write(group, action.of(id), WriteClass::Delete);
        let Reply::Boolean(is_committed) = write(primary, query).await else { return };
        if !is_committed {
            ProtocolEvent::AbortLearned { group, id }.emit();
        }
        let mut reply = Reply::Integer(1);
        while let Reply::Integer(_extension_count) = reply {
            reply = write(group, Action::Finish(is_committed)).await;
        }
        if !reply.is_error() {
            count(&self.resolved_count);
            tracing::debug!(group, is_committed, "resolved an intent");
        }
    }

    async fn forget(&self, group: u32) {
        let decisions = self.groups.get(group).machine().transactions.decisions().clone();
        let participants: BTreeSet<u32> =
            decisions.values().flat_map(|it| &it.participants).copied().collect();
        let describe = async |group| {
            let reply = self.client.call(group, Action::Describe(()).of(0)).await;
            Some((group, decode_reply::<Summary>(reply).ok()?.intents))
        };
        let intents = BTreeMap::from_iter(
            join_all(participants.into_iter().map(describe)).await.into_iter().flatten(),
        );
        let is_finished = |(id, decision): &(TransactionId, Decision)| {
            let has_finished = |group| intents.get(group).is_some_and(|ids| !ids.contains(id));
            Probe::DecisionKept.reach_if(|| !decision.participants.iter().all(has_finished));
            decision.participants.iter().all(has_finished)
                || PlantedBug::DecisionForgottenEarly.is_planted()
        };
        let ids = Vec::from_iter(
            decisions.into_iter().filter(is_finished).map(|it| it.0).take(FORGOTTEN_COUNT_MAX),
        );
        if !ids.is_empty() {
            self.client.write(group, Action::Forget(Ids { ids }).of(0), WriteClass::Delete).await;
        }
    }
}
