//! Runs a blocking pop or read on its client's node, as a series of attempts that do not block.
//!
//! The client pops when the wait queue of a key grants it elements. It also queries its queues periodically, so
//! a lost message costs only time.
//!
//! **Invariant.** A pop that has started is awaited and its result is returned, whatever the timeout. None
//! starts once the waiter is ended. A command times out only after it has found each of its keys empty.

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use evenkeel_core::planted::PlantedBug;
use evenkeel_runtime as runtime;
use evenkeel_wire::command::OwnedCommand;
use evenkeel_wire::error::{ErrorKind, Outcome};
use evenkeel_wire::peer::pubsub::waits::Status;
use evenkeel_wire::reply::Reply;
use futures_util::FutureExt;

use crate::command::unknown_keyspace;
use crate::command::{BlockingPop, OwnedInvocation, Wanted};
use crate::config::ClusterMode;
use crate::context::now;
use crate::placement::Route;
use crate::pubsub::{Place, Waiter};
use crate::request::pipeline::PipelineOrder;
use crate::server::Node;
use crate::types::collection::Kind;

const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Less than a grant lasts.
const QUERY_TIMEOUT_MAX: Duration = Duration::from_millis(600);
/// The pause after pops that fail in spite of their grants.
const FAILURE_PAUSE: Duration = Duration::from_millis(20);
/// The last of the pauses in which other clients can use their grants.
const CONTENTION_PAUSE_MAX: Duration = Duration::from_millis(32);

/// `Err` holds the reply to the command.
type Step<T = ()> = Result<T, Reply>;

struct Blocked<'a> {
    node: &'a Rc<Node>,
    keyspace: u8,
    /// Another keyspace can get the number while the client waits.
    keyspace_id: Option<u16>,
    pop: &'a BlockingPop,
    order: &'a PipelineOrder,
    waiter: &'a Rc<Waiter>,
    refusal: &'a dyn Fn() -> Option<Reply>,
    arrival_us: u64,
    deadline_us: u64,
    /// An attempt or a query has found no element in any key.
    has_found_empty: Cell<bool>,
}

impl Node {
    /// Returns the reply to a blocking pop. The connection must have no other command in flight. `refusal`
    /// returns the reply if the client may no longer pop.
    pub async fn pop_blocking(
        self: &Rc<Node>,
        keyspace: u8,
        pop: &BlockingPop,
        order: &PipelineOrder,
        waiter: &Rc<Waiter>,
        refusal: &dyn Fn() -> Option<Reply>,
    ) -> Reply {
        let arrival_us = now().0;
        let deadline_us = pop.timeout.map_or(u64::MAX, |it| arrival_us + it.as_micros() as u64);
        let keyspace_id = self.keyspace_id(keyspace);
        let blocked = Blocked {
            node: self,
            keyspace,
            keyspace_id,
            pop,
            order,
            waiter,
            refusal,
            arrival_us,
            deadline_us,
            has_found_empty: Cell::new(false),
        };
        blocked.run().await.err().unwrap_or(Reply::NullArray)
    }
}

impl Blocked<'_> {
    async fn run(&self) -> Step {
        let command = self.with_ids().await?;
        let mut is_first = true;
        if self.starts_without_grant() {
            self.try_all(&command).await?;
            is_first = false;
        }

        let queue_nodes = || {
            Vec::from_iter(self.pop.keys.iter().map(|key| self.node.queue_node(self.keyspace, key)))
        };
        loop {
            let nodes = queue_nodes();
            let place = self
                .node
                .broker
                .enqueue(self.waiter, (self.keyspace, self.pop), &nodes)
                .map_err(Reply::Error)?;

            let mut is_granted = false;
            let mut pause = Duration::ZERO;
            loop {
                let is_last = self.deadline_us <= now().0;
                if !is_granted || self.pop.wanted == Wanted::Entry {
                    self.query(&place, None).await?;
                }
                let has_failed = match self.pop.wanted {
                    Wanted::Entry => self.read(&command).await.map(|()| false)?,
                    _ => {
                        self.pop_in_turn(&place, &command, std::mem::take(&mut is_first), is_last)
                            .await?
                    }
                };

                if is_last {
                    // An element may have been there all along, granted to a client that is held up.
                    if !self.has_found_empty.get() {
                        self.try_all(&command).await?;
                    }
                    return Ok(());
                }
                self.waiter.targets.get_or_init(|| (self.keyspace, self.pop.targets.clone()));
                place.set_idle();
                if has_failed {
                    runtime::sleep(std::mem::replace(&mut pause, FAILURE_PAUSE)).await;
                } else {
                    self.wait_for_grant().await?;
                }
                is_granted = !has_failed && self.waiter.status().granted.is_some();
                if !is_granted && nodes != queue_nodes() {
                    break;
                }
            }
        }
    }

    /// Such a command does not compete, or may be refused even if its keys are empty.
    fn starts_without_grant(&self) -> bool {
        let context = &self.node.context;
        let pop = self.pop;
        pop.wanted.kind() == Kind::Stream && pop.reads_history()
            || context.config().mode == ClusterMode::Redirect && pop.spans_slots()
            || matches!(self.node.placement.route(self.keyspace), Some(Route::MultiMaster(_)))
    }

    /// Pops if the client has a grant. Returns whether it has tried that without effect.
    async fn pop_in_turn(
        &self,
        place: &Place<'_>,
        command: &OwnedInvocation,
        is_first: bool,
        is_last: bool,
    ) -> Step<bool> {
        let Status { is_complete, granted, unknown, contended, .. } =
            self.settle(place, is_last).await?;
        if is_complete && granted.or(unknown).or(contended).is_none() {
            self.has_found_empty.set(true);
        }

        // The first `XREADGROUP` creates its consumer, and reads from all streams.
        let is_stream = self.pop.wanted.kind() == Kind::Stream;
        let reads_all = is_stream && granted.is_some();
        if is_first && (reads_all || !is_complete || precedes(unknown, granted)) {
            self.try_all(command).await?;
        } else if is_first && is_stream {
            // An entry that is added meanwhile belongs to the clients that have waited longer.
            self.check()?;
            let reply = self.execute(&self.pop.without_delivery(), self.order).await;
            if reply.is_error() {
                return Err(reply);
            }
        } else if let Some(index) =
            granted.map(|it| it as usize).filter(|it| *it < self.pop.keys.len())
        {
            let is_passing = |it: ErrorKind| {
                !is_first && !is_last && it.is_transient() && it.outcome() == Outcome::NotApplied
            };
            match self.pop_granted(index, precedes(contended, granted)).await {
                Err(error) if error.error_kind().is_some_and(is_passing) => (),
                result => result?,
            }
        }
        Ok(granted.is_some())
    }

    /// An earlier key may have got an element since it was queried, and has priority unless other clients have
    /// grants for its elements.
    async fn pop_granted(&self, index: usize, is_contended: bool) -> Step {
        let is_alone = is_contended || PlantedBug::EarlierKeyPassedOver.is_planted();
        if let Some(command) = self.pop.up_to_key(index).filter(|_| !is_alone) {
            match self.try_pop(&command).await {
                // A blocked client ignores a key that gets another type.
                Err(error) if error.error_kind() == Some(ErrorKind::WrongType) => (),
                result => return result,
            }
        }
        self.try_pop(&self.pop.for_key(&self.pop.keys[index])).await
    }

    /// Queries until the keys before the granted one were empty after that grant. Before a timeout, all must be.
    async fn settle(&self, place: &Place<'_>, is_last: bool) -> Step<Status> {
        let mut confirmed = None;
        let mut pause = Duration::from_millis(1);
        loop {
            let status @ Status { granted, contended, .. } = self.waiter.status();
            if granted == Some(0) || granted.or(confirmed).is_none() && !is_last {
                return Ok(status);
            } else if granted == confirmed {
                if !precedes(contended, granted) || CONTENTION_PAUSE_MAX < pause {
                    return Ok(status);
                }
                runtime::sleep(pause).await;
                pause *= 2;
            }
            confirmed = granted;
            self.query(place, granted).await?;
        }
    }

    /// Waits for the answers or a better grant, unless a node is slow.
    async fn query(&self, place: &Place<'_>, kept: Option<u32>) -> Step {
        place.query(kept, now().0 - self.arrival_us);
        self.node.start_length_reads();
        let is_answered =
            || self.waiter.status().is_complete || precedes(self.waiter.status().granted, kept);
        let answers = async {
            while !is_answered() {
                self.check()?;
                self.waiter.woken.notified().await;
            }
            Ok(())
        };
        runtime::timeout(self.query_timeout(), answers).await.unwrap_or(Ok(()))
    }

    /// Also ends when the next query is due.
    async fn wait_for_grant(&self) -> Step {
        let _outdated = self.waiter.woken.notified().now_or_never();
        self.check()?;
        if self.waiter.status().granted.is_none() {
            let _elapsed =
                runtime::timeout(POLL_INTERVAL.min(self.time_left()), self.waiter.woken.notified())
                    .await;
        }
        self.check()
    }

    /// Fixes the meaning of `$`, so that no entry between two attempts is missed.
    async fn with_ids(&self) -> Step<OwnedInvocation> {
        let command = &self.pop.command;
        let mut arguments = self.pop.command.arguments().to_vec();
        for (at, query) in self.pop.open_ids().filter(|_| self.pop.wanted == Wanted::Entry) {
            arguments[at] = match self.execute(&query, self.order).await {
                Reply::Bulk(id) => id,
                // The first attempt finds this error, or one that precedes it.
                error if error.error_kind() == Some(ErrorKind::WrongType) => "0".into(),
                // The keys may be in several hash slots, which is the error to report.
                error if error.error_kind() == Some(ErrorKind::Moved) => {
                    return self.try_pop(command).await.and(Err(error));
                }
                error => return Err(error),
            };
        }
        Ok(command.borrowed().with_arguments(OwnedCommand { arguments }))
    }

    /// Repeats an `XREAD`. As in Redis, it waits until its key is a stream again.
    async fn read(&self, command: &OwnedInvocation) -> Step {
        let order = PipelineOrder::default();
        let limit = self.time_left() + self.query_timeout();
        let limit = limit.min(self.node.context.config().request_timeout);
        let lasts = |it: ErrorKind| !it.is_transient() && it != ErrorKind::WrongType;
        match runtime::timeout(limit, self.execute(command, &order)).await {
            Ok(reply @ Reply::Array(_)) => Err((self.refusal)().unwrap_or(reply)),
            Ok(error) if error.error_kind().is_some_and(lasts) => Err(error),
            _ => Ok(()),
        }
    }

    /// Tries all keys without a grant. A pop must not need a transaction across shards.
    async fn try_all(&self, command: &OwnedInvocation) -> Step {
        if self.pop.wanted.kind() == Kind::Stream || !self.pop.spans_slots() {
            self.try_pop(command).await?;
        } else {
            for key in &self.pop.keys {
                self.try_pop(&self.pop.for_key(key)).await?;
            }
        }
        self.has_found_empty.set(true);
        Ok(())
    }

    async fn try_pop(&self, command: &OwnedInvocation) -> Step {
        self.check()?;
        match self.execute(command, self.order).await {
            Reply::Null | Reply::NullArray => Ok(()),
            reply => Err(reply),
        }
    }

    fn time_left(&self) -> Duration {
        Duration::from_micros(self.deadline_us.saturating_sub(now().0))
    }

    fn query_timeout(&self) -> Duration {
        QUERY_TIMEOUT_MAX.min(self.node.context.config().request_timeout / 3)
    }

    fn check(&self) -> Step {
        let end =
            self.waiter.end.take().filter(|_| !PlantedBug::DisconnectedClientPops.is_planted());
        end.or_else(self.refusal).map_or(Ok(()), Err)
    }

    async fn execute(&self, command: &OwnedInvocation, order: &PipelineOrder) -> Reply {
        if self.node.keyspace_id(self.keyspace) != self.keyspace_id {
            return unknown_keyspace(self.keyspace.into());
        }
        self.node.invoke(self.keyspace, &command.borrowed(), order).reply().await
    }
}

/// Compares two priorities. `None` follows all.
fn precedes(one: Option<u32>, other: Option<u32>) -> bool {
    one.unwrap_or(u32::MAX) < other.unwrap_or(u32::MAX)
}
