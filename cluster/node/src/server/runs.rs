//! Executes the runs of a pipeline: commands that would each wait for the one before, at a round trip or a
//! flush apiece. `pipeline::runs` decides which commands those are.
//!
//! A run goes as one transaction. That is stronger than the order of a pipeline, and as in `EXEC` a command that
//! fails affects no other. It is also how commands of different shards keep their order without waiting for each other.
//!
//! **Invariant.** A command runs alone only if the transaction cannot have changed anything that it reads or
//! writes, or as a read that follows all writes of its run.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;

use evenkeel_core::placement::slots;
use evenkeel_core::planted::PlantedBug;
use evenkeel_core::probes::Probe;
use evenkeel_runtime as runtime;
use evenkeel_wire::error::ErrorKind;
use evenkeel_wire::reply::Reply;
use futures_util::future::join_all;

use crate::api::{Execution, Ticket};
use crate::command::scatter::is_unapplied;
use crate::command::transaction::Transaction;
use crate::command::{Invocation, OwnedInvocation, Statement, unknown_keyspace};
use crate::diagnostics::buggify::{BuggifyPoint, buggify_at};
use crate::evaluation::REPLY_SIZE_MAX;
use crate::placement::Route;
use crate::request::pipeline::{
    Entry, Kind, Nesting, Phase, PipelineOrder, RunId, RunScope, Slots,
};
use crate::request::slice::Responder;
use crate::server::Node;

/// Limits of one run. Its evaluation blocks the node, and its writes should fit into one log entry.
const STATEMENT_COUNT_MAX: usize = 1024;
const SCRIPT_COUNT_MAX: usize = 128;
const ARGUMENT_BYTES_MAX: usize = 256 * 1024;
/// A transaction across shards takes about as long as this many phases.
const PHASE_COUNT_MIN: usize = 4;

/// The runs of all connections that have not started.
#[derive(Default, evenkeel_derive::Tables)]
pub(super) struct Runs {
    waiting: RefCell<BTreeMap<RunId, Run>>,
    last_id: Cell<RunId>,
}

struct Run {
    keyspace: u8,
    route: Route,
    scope: RunScope,
    /// An empty pipeline with the options that the commands were sent with.
    order: PipelineOrder,
    members: Vec<Member>,
    size: Size,
}

struct Member {
    request: Request,
    /// The phase in which it would run by itself.
    phase: Phase,
    responder: Responder,
}

enum Request {
    Command(OwnedInvocation),
    /// A script, or a transaction without watched keys.
    Statements(Vec<Statement>),
}

#[derive(Clone, Copy, Default)]
struct Size {
    statement_count: usize,
    script_count: usize,
    argument_bytes: usize,
    reply_bytes: usize,
}

/// The place of a request in its pipeline.
struct Place {
    keyspace: u8,
    route: Route,
    phase: Phase,
    scope: RunScope,
    open_run: Option<RunId>,
}

impl Node {
    /// Like `add_command_to_run`, for a command that has no waiting one before it.
    #[inline]
    pub(super) fn begin_run_with(
        self: &Rc<Node>,
        keyspace: u8,
        command: &Invocation<'_>,
        order: &PipelineOrder,
    ) -> Option<Ticket> {
        let may_begin =
            order.may_begin_run() && !order.has_waiters() && order.orders_all_keys(&self.context);
        may_begin.then(|| self.add_command_to_run(keyspace, command, order))?
    }

    /// Adds a command to a run. Returns `None` if it should start by itself.
    pub(super) fn add_command_to_run(
        self: &Rc<Node>,
        keyspace: u8,
        command: &Invocation<'_>,
        order: &PipelineOrder,
    ) -> Option<Ticket> {
        if command.over_all_keys().is_some() || command.is_on_leases() {
            return None;
        }
        let slots = command.keys().map(slots::slot).collect();
        let place = self.find_place(keyspace, command.is_write(), false, slots, order)?;
        let size = Size {
            statement_count: 1,
            script_count: 0,
            argument_bytes: command.arguments.iter().map(<[u8]>::len).sum(),
            reply_bytes: self.reply_size_of(keyspace, command),
        };
        size.fits()
            .then(|| self.add_to_run(place, Request::Command(command.into_owned()), size, order))
    }

    /// Like `add_command_to_run`, and takes the statements if it succeeds.
    pub(super) fn add_transaction_to_run(
        self: &Rc<Node>,
        keyspace: u8,
        transaction: &mut Transaction,
        order: &PipelineOrder,
    ) -> Option<Ticket> {
        if order.is_idle() && !order.may_begin_run()
            || !transaction.watches.is_empty()
            || transaction.has_tokens()
            || transaction.covers_all_keys()
        {
            return None;
        }
        let slots = transaction.keys().map(slots::slot).collect();
        let place = self.find_place(keyspace, true, transaction.has_scripts(), slots, order)?;
        let statements = &transaction.statements;
        // A request has the text of a script only once.
        let size_of = |it: &Statement| it.sizes().skip(it.is_script().into()).sum::<usize>();
        let size = Size {
            statement_count: statements.len(),
            script_count: statements.iter().filter(|statement| statement.is_script()).count(),
            argument_bytes: statements.iter().map(size_of).sum(),
            reply_bytes: transaction.commands().map(|it| self.reply_size_of(keyspace, &it)).sum(),
        };
        let has_keys = transaction.has_scripts() || transaction.keys().next().is_some();
        (has_keys && size.fits()).then(|| {
            let request = Request::Statements(std::mem::take(&mut transaction.statements));
            self.add_to_run(place, request, size, order)
        })
    }

    fn find_place(
        &self,
        keyspace: u8,
        is_write: bool,
        has_scripts: bool,
        slots: Slots,
        order: &PipelineOrder,
    ) -> Option<Place> {
        if buggify_at(BuggifyPoint::KeyByKey, "run-is-separated") {
            return None;
        }
        let route = self.placement.route(keyspace)?;
        let may_be_stale = matches!(route, Route::Consensus(_))
            && !is_write
            && order.reads_replicas()
            && self.context.allows_stale_reads();
        let (kind, slots) = match route {
            Route::Cache | Route::Local(_) => return None,
            _ if has_scripts => (Kind::Exclusive, Slots::None),
            _ if self.keeps_order_in(route, order) && !may_be_stale => {
                return self.find_ordered_place(keyspace, route, is_write, &slots, order);
            }
            _ if is_write || self.context.orders_reads_by_key() => (Kind::Write, slots),
            Route::PrimaryReplica(_) => (Kind::Write, slots),
            Route::MultiMaster(_) => (Kind::SerialRead, slots),
            Route::Consensus(_) => (Kind::Read, Slots::None),
        };
        let (scope, open_run) = order.find_run(kind, &slots)?;
        Some(Place { keyspace, route, phase: Phase::of(kind, &slots), scope, open_run })
    }

    /// Like `find_place`, where the connection has one order for all keys.
    fn find_ordered_place(
        &self,
        keyspace: u8,
        route: Route,
        is_write: bool,
        slots: &Slots,
        order: &PipelineOrder,
    ) -> Option<Place> {
        let mut shards = slots.as_slice().iter().map(|slot| self.locate_slot(route, *slot));
        let first = shards.next()?;
        let shard = first.filter(|_| shards.all(|other| other == first));

        let (phase, is_round_trip) = match (route, shard) {
            (Route::Consensus(_), Some((group, _))) if !is_write => {
                (Phase::ShardReads(group), false)
            }
            (Route::Consensus(shards), Some((group, is_local))) => {
                (Phase::ShardWrites(group), !is_local || 1 < shards.count)
            }
            (_, Some((_, is_local))) => (Phase::Exclusive, !is_local),
            (_, None) => (Phase::Exclusive, true),
        };
        let (scope, open_run) = order.find_ordered_run(phase, is_round_trip)?;

        // A write through another node has no position in this node's log, so the next one waits for its reply.
        let is_forwarded = is_write && shard.is_some_and(|(_, is_local)| !is_local);
        let phase = if is_forwarded { Phase::Exclusive } else { phase };
        Some(Place { keyspace, route, phase, scope, open_run })
    }

    fn keeps_order_in(&self, route: Route, order: &PipelineOrder) -> bool {
        route.has_leaders() && order.orders_all_keys(&self.context)
    }

    /// Returns the group number of a hash slot's shard, and whether this node leads it. Key ranges have none.
    fn locate_slot(&self, route: Route, slot: u16) -> Option<(u32, bool)> {
        match route {
            Route::Consensus(shards) if !shards.are_ranges() => {
                let group = shards.group_of(slot);
                Some((group, self.groups.get(group).is_leader()))
            }
            Route::PrimaryReplica(id) => self.primary_replica.dispatcher.locate(id, slot),
            _ => None,
        }
    }

    fn add_to_run(
        self: &Rc<Node>,
        place: Place,
        request: Request,
        size: Size,
        order: &PipelineOrder,
    ) -> Ticket {
        let Place { keyspace, route, phase, scope, open_run } = place;
        let (ticket, responder) = order.add_to_slice(None);
        let member = Member { request, phase, responder };
        let mut waiting = self.runs.waiting.borrow_mut();
        let open = open_run.map(|id| waiting.get_mut(&id).expect("an open run has not started"));
        if let Some(run) = open.filter(|run| run.route == route && run.size.plus(size).fits()) {
            run.size = run.size.plus(size);
            run.members.push(member);
        } else {
            self.runs.last_id.update(|id| id + 1);
            let id = self.runs.last_id.get();
            let nested = order.nested(Nesting::Innermost).queued();
            let run = Run { keyspace, route, scope, order: nested, members: vec![member], size };
            waiting.insert(id, run);
            let entry = order.open_run(scope, id);
            drop(runtime::spawn(Rc::clone(self).execute_run(id, entry, order.clone())));
        }
        ticket
    }

    async fn execute_run(self: Rc<Node>, id: RunId, entry: Entry, order: PipelineOrder) {
        let _permit = entry.permit().await;
        let mut run = self.runs.waiting.borrow_mut().remove(&id).expect("a run starts once");
        order.close_run(run.scope, id);
        run.members.retain(|member| !member.responder.is_abandoned());
        let keeps_order = self.keeps_order_in(run.route, &order);
        order.expect_run(keeps_order && 1 < run.members.len());

        let shard_of = |slot| {
            self.locate_slot(run.route, slot).filter(|_| keeps_order).map(|(group, _)| group)
        };
        let is_scattered = run.is_scattered(|slot| shard_of(slot).unwrap_or(slot.into()));
        // Without the transaction, ordered commands would take a round trip each. A script may lock any key.
        let is_joined = keeps_order && run.size.script_count == 0;
        let may_conflict = is_scattered && !is_joined;

        if self.has_keyspace_of(run.keyspace, run.route)
            && run.gains_from_transaction(is_scattered)
            && (!may_conflict || order.may_try_across_slots())
        {
            let nesting = if is_joined { Nesting::Joined } else { Nesting::Tentative };
            let reply = self.start_together(&run, nesting).reply().await;
            if may_conflict {
                order.record_try_across_slots(!reply.is_error());
            }
            run.members = distribute(run.members, reply);
        }
        self.execute_each(run).await;
    }

    /// The reply is that of `EXEC`.
    fn start_together(self: &Rc<Node>, run: &Run, nesting: Nesting) -> Execution {
        let mut statements = Vec::with_capacity(run.size.statement_count);
        for member in &run.members {
            match &member.request {
                Request::Command(command) => statements.push(Statement::Command(command.clone())),
                Request::Statements(own) => statements.extend_from_slice(own),
            }
        }
        let order = run.order.nested(nesting);
        match run.route {
            Route::MultiMaster(id) => self.multi_master.execute_run(id, statements, &order),
            _ => self.start_transaction(run.keyspace, statements, &[], &order),
        }
    }

    /// Runs the commands as a pipeline of their own, one phase after the other.
    async fn execute_each(self: &Rc<Node>, run: Run) {
        if run.members.is_empty() {
            return;
        }
        let Run { keyspace, route, scope, order, members, .. } = run;
        let order = match scope {
            RunScope::Connection => order.nested(Nesting::OfConnectionRun),
            RunScope::Slot(..) => order,
        };
        let start = |Member { request, responder, .. }| {
            let execution = match request {
                _ if !self.has_keyspace_of(keyspace, route) => {
                    Execution::Done(unknown_keyspace(keyspace.into()))
                }
                Request::Command(command) => self.invoke(keyspace, &command.borrowed(), &order),
                Request::Statements(all) => self.start_transaction(keyspace, all, &[], &order),
            };
            responder.answer_with(execution.reply())
        };
        let mut members = members.into_iter().peekable();
        while let Some(first) = members.next().filter(|it| !it.responder.is_abandoned()) {
            let phase = first.phase;
            let mut started = vec![start(first)];
            while let Some(next) = members.next_if(|next| phase.is_shared_with(next.phase)) {
                started.push(start(next));
            }
            join_all(started).await;
        }
    }

    /// Returns whether a number still means the same keyspace. Its route changes when a key range is split.
    fn has_keyspace_of(&self, number: u8, earlier: Route) -> bool {
        match (self.placement.route(number), earlier) {
            (Some(Route::Consensus(now)), Route::Consensus(then)) => now.keyspace == then.keyspace,
            (now, then) => now == Some(then),
        }
    }
}

impl Run {
    /// Returns whether its hash slots belong to more than one part.
    fn is_scattered(&self, part_of: impl Fn(u16) -> u32) -> bool {
        let mut first = None;
        let mut is_other = |key: &[u8]| {
            let part = part_of(slots::slot(key));
            *first.get_or_insert(part) != part
        };
        self.scope == RunScope::Connection
            && self.members.iter().any(|member| match &member.request {
                Request::Command(command) => command.borrowed().keys().any(&mut is_other),
                Request::Statements(own) => own.iter().flat_map(Statement::keys).any(&mut is_other),
            })
    }

    fn gains_from_transaction(&self, is_scattered: bool) -> bool {
        let phase_count =
            self.members.chunk_by(|one, next| one.phase.is_shared_with(next.phase)).count();
        match self.scope {
            RunScope::Slot(..) => 1 < self.members.len(),
            RunScope::Connection if !is_scattered => 1 < phase_count,
            RunScope::Connection => {
                PHASE_COUNT_MIN <= phase_count && !matches!(self.route, Route::MultiMaster(_))
            }
        }
    }
}

impl Request {
    fn may_write(&self) -> bool {
        match self {
            Request::Command(command) => command.borrowed().is_write(),
            Request::Statements(all) => all.iter().any(Statement::may_write),
        }
    }

    fn statement_count(&self) -> usize {
        if let Request::Statements(all) = self { all.len() } else { 1 }
    }
}

impl Size {
    fn plus(self, other: Size) -> Size {
        Size {
            statement_count: self.statement_count + other.statement_count,
            script_count: self.script_count + other.script_count,
            argument_bytes: self.argument_bytes + other.argument_bytes,
            reply_bytes: self.reply_bytes + other.reply_bytes,
        }
    }

    fn fits(self) -> bool {
        self.statement_count <= STATEMENT_COUNT_MAX
            && self.script_count <= SCRIPT_COUNT_MAX
            && self.argument_bytes <= ARGUMENT_BYTES_MAX
            && self.reply_bytes <= REPLY_SIZE_MAX
    }
}

/// Gives the members their parts of the reply to their transaction. Returns those that must run alone.
fn distribute(mut members: Vec<Member>, reply: Reply) -> Vec<Member> {
    let count: usize = members.iter().map(|member| member.request.statement_count()).sum();
    let error = match reply {
        Reply::Array(replies) if replies.len() == count => {
            Probe::RunJoined.reach();
            let mut replies = replies.into_iter();
            for Member { request, responder, .. } in members {
                responder.answer(match request {
                    Request::Command(_) => replies.next().expect("each statement has a reply"),
                    Request::Statements(all) => {
                        Reply::Array(replies.by_ref().take(all.len()).collect())
                    }
                });
            }
            assert!(replies.next().is_none(), "each reply has a statement");
            return Vec::new();
        }
        Reply::Error(_) => reply,
        _ => ErrorKind::InvalidPeerReply.reply("an invalid reply to a transaction"),
    };

    if is_unapplied(&error) || PlantedBug::RunRepeated.is_planted() {
        Probe::RunSeparated.reach();
        return members;
    }

    // A read that is repeated now could see the writes that follow it.
    let last_write = members.iter().rposition(|member| member.request.may_write());
    let trailing_reads = members.split_off(last_write.map_or(0, |index| index + 1));
    assert!(
        trailing_reads.iter().all(|member| !member.request.may_write()),
        "only reads are repeated after an unknown outcome"
    );

    let unread = "the writes next to it in the pipeline were not confirmed; nothing was changed";
    for Member { request, responder, .. } in members {
        let reply =
            if request.may_write() { error.clone() } else { ErrorKind::NoLeader.reply(unread) };
        responder.answer(reply);
    }
    trailing_reads
}

#[cfg(test)]
mod tests {
    use evenkeel_wire::error::Outcome;
    use futures_util::FutureExt;

    use super::*;

    /// Returns the outcome that each command is told of, or `None` if it runs alone.
    fn outcomes_after(error: ErrorKind, names: &[&str]) -> Vec<Option<Outcome>> {
        let (members, tickets): (Vec<_>, Vec<_>) = Iterator::unzip(names.iter().map(|name| {
            let (ticket, responder) = PipelineOrder::new().add_to_slice(None);
            let request = Request::Command(OwnedInvocation::of(&[name.as_bytes(), b"key"]));
            (Member { request, phase: Phase::BySlot, responder }, ticket)
        }));
        let _alone = distribute(members, error.reply("failed"));
        let outcome = |reply: Reply| reply.error_kind().unwrap().outcome();
        tickets.into_iter().map(|ticket| ticket.now_or_never().map(outcome)).collect()
    }

    #[test]
    fn after_an_unknown_outcome_only_the_reads_behind_all_writes_are_repeated() {
        let names = ["GET", "INCR", "GET", "INCR", "GET"];
        let read = Some(Outcome::NotApplied);
        let write = Some(Outcome::Unknown);
        assert_eq!(outcomes_after(ErrorKind::Timeout, &names), [read, write, read, write, None]);
        assert_eq!(outcomes_after(ErrorKind::Timeout, &["GET", "GET"]), [None; 2]);
        assert_eq!(outcomes_after(ErrorKind::OutOfMemory, &names), [None; 5]);
    }
}
