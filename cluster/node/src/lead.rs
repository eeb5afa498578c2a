//! The leader's side of a request: evaluate, propose, wait for its fate, answer.
//!
//! A write is evaluated on top of what is proposed and not yet applied, and proposed with the versions
//! it relied on as conditions. If they do not hold when its slot is applied, it has no effect on any
//! replica, and is evaluated again. A read is answered from the applied state, once the lease or a
//! quorum says that nobody else can have acknowledged anything newer.

use std::rc::Rc;

use bytes::Bytes;
use evenkeel_core::consensus::{Input, Slot};
use evenkeel_core::placement::slots;
use evenkeel_engine::batch::BatchBuilder;
use evenkeel_engine::store::Value;
use evenkeel_runtime::{self as runtime, Either};
use evenkeel_wire::command::{Command, parse};
use evenkeel_wire::reply::Reply;
use tokio::sync::oneshot;

use crate::bugs::{Bug, planted};
use crate::cache::use_keys;
use crate::clock::Moment;
use crate::command::{self, Access};
use crate::driver::now;
use crate::entry::{Conditions, SessionStamp, WriteContext};
use crate::evaluate::Evaluated;
use crate::group::{Asker, Fate, Group, Proposed, ReadOutcome, Waiter};
use crate::machine::{Outcome, PendingWrite, VERSION_OF_NONE};
use crate::metrics::count;
use crate::node::Node;
use crate::observe::{Fact, observe};
use crate::order::Order;
use crate::reply;
use crate::request::{NotHere, Request, Task};
use crate::sessions::Seen;
use crate::views::{Fetched, Lacking, Write, is_over};

/// One try at a request, as far as it gets without waiting.
pub(crate) enum Attempt<P = oneshot::Receiver<Fate>> {
    Answered(Reply),
    /// Proposed: the reply comes with its fate. If `is_sure`, it takes effect where it stands in the log, unless
    /// another node leads by then; else it may have to be tried again, behind what came after it.
    Proposed {
        fate: P,
        is_sure: bool,
    },
    /// A quorum is being asked; then try again, `confirmed`.
    Confirming(oneshot::Receiver<ReadOutcome>),
    /// What others rely on has come to nothing, and so will they: try again when that is over.
    Later(oneshot::Receiver<()>),
    /// This is in the log: fetch it, then try again.
    Fetch(Lacking),
    /// Something is being read from the log: it is the reply.
    Part(oneshot::Receiver<Reply>),
    NotHere(NotHere),
}

/// What a leader puts into the log, and what it remembers of that until it is applied.
pub(crate) struct Proposal<'a> {
    pub(crate) payload: Bytes,
    pub(crate) writes: &'a [Write],
    /// The reply, if it is too long for the log.
    pub(crate) reply: Option<Bytes>,
    /// Nothing but another leader can be in its way.
    pub(crate) is_sure: bool,
}

impl Proposal<'_> {
    /// Of an entry that changes no key.
    pub(crate) fn of(payload: Bytes) -> Proposal<'static> {
        Proposal { payload, writes: &[], reply: None, is_sure: false }
    }
}

/// What its fate says of a proposal. `None`: it had no effect, and is to be tried again.
pub(crate) fn verdict(fate: Fate) -> Option<Result<Reply, NotHere>> {
    match fate {
        Fate::Settled(Outcome::Applied(bytes) | Outcome::Repeated(bytes)) => {
            Some(Ok(reply::decode(&bytes)))
        }
        Fate::Settled(Outcome::SessionOpened(id)) => Some(Ok(Reply::Integer(id as i64))),
        Fate::Settled(Outcome::NoSession) => Some(Err(NotHere::NoSession)),
        Fate::Settled(Outcome::Placement(_) | Outcome::Nothing) => Some(Ok(Reply::OK)),
        Fate::Settled(Outcome::ConditionFailed) | Fate::Displaced => None,
        Fate::Unknown => Some(Err(NotHere::Unsure)),
    }
}

/// What earlier tries of a request have come to.
pub(crate) struct Known {
    /// A quorum has just confirmed this leader.
    pub(crate) confirmed: bool,
    /// Values that had to be read from the log.
    pub(crate) fetched: Fetched,
    /// When a read was first tried, by its group's time.
    pub(crate) since_ms: u64,
}

impl Default for Known {
    /// Nothing: it is tried for the first time.
    fn default() -> Known {
        Known { confirmed: false, fetched: Fetched::default(), since_ms: u64::MAX }
    }
}

impl Node {
    /// `GET` without a `Reply` in between: hands the value of a key in `default` to `take`, if this node
    /// may answer at once and has the bytes in memory. `None`: go the long way.
    pub fn get_now<T>(
        &self,
        key: &[u8],
        order: &Order,
        take: impl FnOnce(Option<&[u8]>) -> T,
    ) -> Option<T> {
        if !order.is_free() {
            return None; // An earlier read may be asked again, and this one has to wait for that.
        }
        let slot = slots::slot(key);
        let group = self.groups[self.group_of(slot) as usize].borrow();
        let now = Moment::now();
        let leads = group.lease_holds(now.micros());
        let now_ms = match leads {
            true => group.clock.time_ms(now),
            false => self.time_as_replica(&group, order)?,
        };
        let mut store = self.store.borrow_mut();
        if store.may_be_shelved(slot, key) {
            return None;
        }
        let value = match store.get(slot, key) {
            None => None,
            Some(found) if is_over(found.expires_at_ms, group.machine.time_ms) => None,
            Some(found)
                if is_over(found.expires_at_ms, now_ms) && !planted(Bug::ExpiredKeyServed) =>
            {
                return None; // See `say_time`.
            }
            Some(found) => match found.value {
                Value::Memory(value) => Some(value),
                Value::Log(..) => return None,
            },
        };
        if leads {
            self.observe_lease(&group);
        } else {
            self.count_at_once();
        }
        Some(take(value))
    }

    /// Answers a request as its group's leader, however long it takes.
    pub(crate) async fn lead(
        self: &Rc<Node>,
        request: &Request,
        first: Attempt,
    ) -> Result<Reply, NotHere> {
        let mut attempt = first;
        let mut known = Known::default();
        if request.stamp.is_none() {
            known.since_ms = self.time_ms(&self.groups[request.group as usize].borrow());
        }
        loop {
            known.confirmed = false;
            match attempt {
                Attempt::Answered(reply) => return Ok(reply),
                Attempt::NotHere(not_here) => return Err(not_here),
                Attempt::Fetch(lacking) => {
                    // On the heap: every request that waits would be as large.
                    Box::pin(self.fetch_while_leading(request.group, lacking, &mut known.fetched))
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
                    match verdict(fate.await.unwrap_or(Fate::Unknown)) {
                        Some(verdict) => return verdict,
                        None => count(&self.metrics.retried),
                    }
                }
            }
            attempt = self.await_fate(request.group, self.try_with(request, &known));
        }
    }

    /// A leader whose disk hangs hands over: who waits for that disk must follow, and not sit its time out.
    async fn fetch_while_leading(
        self: &Rc<Node>,
        number: u32,
        lacking: Lacking,
        fetched: &mut Fetched,
    ) -> Result<(), NotHere> {
        // It may have been deposed between the first try and the task that goes on from it.
        let group = &self.groups[number as usize];
        let deposed = group.borrow().is_leader().then(|| Rc::clone(&group.borrow().deposed));
        let deposed = deposed.ok_or(NotHere::Leader(None))?;
        match runtime::either(self.fetch(lacking, fetched), deposed.notified()).await {
            Either::Left(result) => result,
            Either::Right(()) => Err(NotHere::Leader(None)),
        }
    }

    /// The first try, without waiting.
    pub(crate) fn attempt(self: &Rc<Node>, request: &Request) -> Attempt {
        self.await_fate(request.group, self.first_try(request))
    }

    /// The same; nobody waits for what was proposed until somebody says so.
    pub(crate) fn first_try(self: &Rc<Node>, request: &Request) -> Attempt<Slot> {
        self.try_with(request, &Known::default())
    }

    /// What was proposed is waited for by a task.
    fn await_fate(&self, group: u32, attempt: Attempt<Slot>) -> Attempt {
        match attempt {
            Attempt::Proposed { fate: slot, is_sure } => {
                let (sender, receiver) = oneshot::channel();
                // Without a waiter it was settled within the step: its outcome is in the session table,
                // and dropping the sender says that this task does not know it.
                if let Some(waiter) =
                    self.groups[group as usize].borrow_mut().waiting.get_mut(slot.0)
                {
                    waiter.asker = Asker::Task(sender);
                }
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

    /// Tells whoever waits what became of a proposal.
    pub(crate) fn tell(self: &Rc<Node>, asker: Asker, fate: Fate) {
        match asker {
            Asker::Nobody => (),
            Asker::Task(sender) => {
                let _gone = sender.send(fate);
            }
            Asker::Peer(asked) => self.tell_peer(asked, fate),
        }
    }

    /// One try, without waiting.
    fn try_with(self: &Rc<Node>, request: &Request, known: &Known) -> Attempt<Slot> {
        let Known { confirmed, ref fetched, since_ms } = *known;
        if self.closing.get() {
            return Attempt::NotHere(NotHere::Busy);
        }
        let by_any = self.attempt_backup(&request.task);
        if let Some(attempt) = by_any.or_else(|| self.attempt_value(&request.task)) {
            return attempt;
        }
        let mut group = self.groups[request.group as usize].borrow_mut();
        let group = &mut *group;
        let is_read = request.stamp.is_none() && matches!(request.task, Task::Command(_));
        let anywhere = is_read && planted(Bug::ReadAnywhere);
        if anywhere && let Ok(Some(reply)) = self.read(group, request, fetched, self.time_ms(group))
        {
            return Attempt::Answered(reply);
        }
        if !group.is_leader() {
            return Attempt::NotHere(NotHere::Leader(group.leader()));
        }
        if let Some(attempt) = self.attempt_order(group, &request.task) {
            return attempt;
        }
        match request.task {
            Task::BackupBegin { id } => return self.take_backup(group, id, confirmed),
            Task::Progress => return self.answer_read(group, self.told(group), confirmed),
            Task::Range { .. } => {
                return self.attempt_range(group, &request.task, known);
            }
            _ => (),
        }
        if let Some(stamp) = request.stamp
            && let Some(attempt) = self.look_up(group, stamp, confirmed)
        {
            return attempt;
        }
        let now_ms = match request.stamp {
            Some(_) => self.time_ms(group),
            None => self.time_of_read(group, since_ms),
        };
        let evaluated = match self.evaluate_task(group, request, fetched, now_ms) {
            Ok(evaluated) => evaluated,
            Err(lacking) => return Attempt::Fetch(lacking),
        };
        if evaluated.writes.is_empty() && !self.needs_log(request, &evaluated) {
            if !self.may_tell(request, &evaluated) {
                return self.say_time(group, now_ms);
            }
            let attempt = self.answer_read(group, evaluated.reply, confirmed);
            if matches!(attempt, Attempt::Answered(_)) {
                self.note_use(request, fetched);
            }
            return attempt;
        }
        let Some(stamp) = request.stamp else {
            // A command that only reads never gets here: it is evaluated on applied state.
            return Attempt::Answered(Reply::error("ERR a write came without its session"));
        };
        if let Some(refused) = self.refused(&evaluated.writes) {
            return refused;
        }
        match self.write_proposal(group, &evaluated, (stamp, request.is_copy), now_ms) {
            Ok(proposal) => {
                let attempt = self.propose_at(group, now_ms, proposal);
                if planted(Bug::ReplyBeforeCommit) && matches!(attempt, Attempt::Proposed { .. }) {
                    return Attempt::Answered(evaluated.reply);
                }
                attempt
            }
            // Once those before it have ended, it may need no entry.
            Err(_) if request.is_behind => Attempt::NotHere(NotHere::Busy),
            Err(refusal) => Attempt::Answered(refusal),
        }
    }

    /// Whether the answer must be in the log though there is nothing to write.
    fn needs_log(&self, request: &Request, evaluated: &Evaluated) -> bool {
        // What a key's end has made of a write keeps its place: others are behind it on its connection.
        let tells_an_end = request.stamp.is_some()
            && !self.may_tell(request, evaluated)
            && !planted(Bug::UnsurePlaceCounts);
        let is_behind = request.is_behind && !planted(Bug::NoOpOvertakes);
        let needs_log = evaluated.speculative || request.is_copy || is_behind || tells_an_end;
        needs_log && !planted(Bug::SpeculativeReply)
    }

    /// What there is to say to these writes if the log has no room for them.
    fn refused(&self, writes: &[Write]) -> Option<Attempt<Slot>> {
        if writes.is_empty() && self.is_out_of_room() {
            // Only a reply would be written, as large as what was read. Once that is applied it need not be.
            count(&self.crowding.put_off);
            return Some(Attempt::NotHere(NotHere::Busy));
        }
        self.obstacle(writes)
    }

    /// What there is to say to a write before it is evaluated. `None`: it is new.
    fn look_up(
        self: &Rc<Node>,
        group: &mut Group,
        stamp: SessionStamp,
        confirmed: bool,
    ) -> Option<Attempt<Slot>> {
        // What earlier leaders have left is not applied yet: a write that relied on what is there now would have to be
        // evaluated again, and be overtaken by those behind it.
        let is_early = !confirmed && group.machine.applied.0 < group.leading.opening;
        if is_early && !planted(Bug::EvaluatedTooEarly) {
            return Some(self.confirm(group));
        }
        match group.machine.sessions.look(stamp) {
            Seen::New => group.wait_for_sense().map(Attempt::Later),
            Seen::Applied(reply) => Some(Attempt::Answered(reply::decode(&reply))),
            Seen::NoSession => Some(Attempt::NotHere(NotHere::NoSession)),
        }
    }

    /// Whether a reply holds whoever leads next. Where nothing can be written, this leader's clock must do.
    fn may_tell(&self, request: &Request, evaluated: &Evaluated) -> bool {
        if evaluated.sees_an_end && self.is_out_of_room() {
            observe(self.replica, request.group, || Fact::EndUnwritten);
            return true;
        }
        !evaluated.sees_an_end || planted(Bug::EndNotKept)
    }

    /// Puts into the log how late it is; then the request is tried again.
    ///
    /// A key is over by this leader's clock, and the next one may have another. Once a client has heard that
    /// it is gone it must not come back; so an entry says first that it is so late. That happens seldom:
    /// soon after its time, the key is deleted.
    pub(crate) fn say_time(self: &Rc<Node>, group: &mut Group, now_ms: u64) -> Attempt<Slot> {
        let context = WriteContext {
            evaluated_in: group.leading,
            time_ms: now_ms,
            session: SessionStamp::default(),
            reply: b"+OK\r\n",
            // It never holds, which is what has the request tried again.
            conditions: Conditions::Given(&[(Bytes::new(), VERSION_OF_NONE)]),
        };
        let payload = BatchBuilder::new(&context.encode()).finish();
        self.propose_at(group, now_ms, Proposal::of(payload))
    }

    /// A reply that rests on applied state alone: may it go out?
    fn answer_read(
        self: &Rc<Node>,
        group: &mut Group,
        reply: Reply,
        confirmed: bool,
    ) -> Attempt<Slot> {
        if confirmed {
            return Attempt::Answered(reply);
        }
        if group.lease_holds(now()) || planted(Bug::LeaseNotChecked) {
            self.observe_lease(group);
            return Attempt::Answered(reply);
        }
        self.confirm(group)
    }

    /// Asks a quorum whether this node still leads.
    pub(crate) fn confirm(self: &Rc<Node>, group: &mut Group) -> Attempt<Slot> {
        let id = group.next_read();
        let (sender, receiver) = oneshot::channel();
        group.reads.insert(id, sender);
        self.step_group(group, Input::Read(id));
        Attempt::Confirming(receiver)
    }

    pub(crate) fn observe_lease(&self, group: &Group) {
        observe(self.replica, group.number, || Fact::LeaseServed { ballot: group.core.promised() });
    }

    /// The time by which this group judges expiry: never earlier than any entry's.
    pub(crate) fn time_ms(&self, group: &Group) -> u64 {
        group.clock.time_ms(Moment::now())
    }

    /// The time as of which a read is answered that was first tried at `since_ms`.
    ///
    /// What is over by then is in the log when the read is tried again, see `say_time`. By the time that it is then, more
    /// keys may be over: where entries take long, and keys end all the time, it would never be answered.
    pub(crate) fn time_of_read(&self, group: &Group, since_ms: u64) -> u64 {
        self.time_ms(group).min(since_ms.max(group.machine.time_ms))
    }

    /// What the applied state says to a request that only reads, at this time. `None`: that a key is over by
    /// then, its leader has to say. `Err`: this has to be fetched first.
    pub(crate) fn read(
        &self,
        group: &Group,
        request: &Request,
        fetched: &Fetched,
        now_ms: u64,
    ) -> Result<Option<Reply>, Lacking> {
        assert!(request.stamp.is_none(), "what is numbered may write");
        let evaluated = self.evaluate_task(group, request, fetched, now_ms)?;
        Ok(self.may_tell(request, &evaluated).then_some(evaluated.reply))
    }

    /// A read has been answered: what it asked for had better stay in memory.
    pub(crate) fn note_use(&self, request: &Request, fetched: &Fetched) {
        let Task::Command(owned) = &request.task else { return };
        // What was fetched has just come into memory, and was counted then.
        if fetched.values.is_empty()
            && let Ok(command) = parse(&owned.arguments())
            && command::is_use(&command)
        {
            use_keys(&mut self.store.borrow_mut(), &command);
        }
    }

    /// Proposes an entry that says how late it is: what is evaluated next must not think that it is earlier.
    pub(crate) fn propose_at(
        self: &Rc<Node>,
        group: &mut Group,
        time_ms: u64,
        proposal: Proposal<'_>,
    ) -> Attempt<Slot> {
        if !(planted(Bug::OwnTimeUnheard) && proposal.writes.is_empty()) {
            group.clock.hear(time_ms, now().0);
        }
        self.propose(group, proposal)
    }

    pub(crate) fn propose(
        self: &Rc<Node>,
        group: &mut Group,
        proposal: Proposal<'_>,
    ) -> Attempt<Slot> {
        let Proposal { payload, writes, reply, is_sure } = proposal;
        // The others may be a quorum without this node's disk, and would go on until its memory is full.
        if self.is_backlogged() || self.is_far_behind(group) {
            if self.disk_hangs() {
                // Without a write of its own the group would not notice.
                self.step_group(group, Input::Transfer(None));
            }
            return Attempt::NotHere(NotHere::Busy);
        }
        count(&self.metrics.proposals);
        let id = group.next_proposal();
        self.step_group(group, Input::Propose(vec![(id, payload.clone())]));
        match group.proposed.take().expect("the core answers a proposal within the step") {
            Proposed::Refused { busy: true, .. } => Attempt::NotHere(NotHere::Busy),
            Proposed::Refused { leader, .. } => Attempt::NotHere(NotHere::Leader(leader)),
            Proposed::At(slot) => {
                let may_fail = !is_sure && !planted(Bug::UnsurePlaceCounts);
                let is_sure = !may_fail && group.is_clear();
                if may_fail && !writes.is_empty() {
                    group.doubt = slot;
                }
                if group.machine.applied < slot && group.is_leader() {
                    for write in writes {
                        let pending = PendingWrite { slot, value: write.value() };
                        group.overlay.push(write.key().clone(), pending);
                    }
                    let (changes, asker) = (!writes.is_empty(), Asker::Nobody);
                    group.waiting.insert(slot.0, Waiter { payload, reply, changes, asker });
                }
                Attempt::Proposed { fate: slot, is_sure }
            }
        }
    }
}

/// Whether a command can change anything; if so it needs a session.
pub(crate) fn is_write(command: &Command<'_>) -> bool {
    command::access(command) == Access::Write
        || matches!(command, Command::FlushDb | Command::FlushAll)
}

#[cfg(test)]
mod tests;
