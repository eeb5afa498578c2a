//! A client for the checks after healing. It follows redirections and retries until it gets a reply
//! that is not an error.

use std::slice;
use std::time::Duration;

use evenkeel_runtime as runtime;
use evenkeel_runtime::simulated;
use evenkeel_wire::error::ErrorKind;
use evenkeel_wire::reply::Reply;

use super::words;
use crate::checkers::history::Outcome;
use crate::environment::fault::NodeIndex;
use crate::environment::operator;
use crate::simulation::check_phase::SERVE_TIMEOUT;
use crate::simulation::{World, world};
use crate::workloads::auxiliary;
use crate::workloads::clients::{Session, moved_to};
use crate::workloads::requests::Command;

pub(crate) const RETRY_PAUSE: Duration = Duration::from_millis(50);

/// Runs `work` on a new client host, and returns whether it returned true within `SERVE_TIMEOUT`. If not, a failure
/// that is reported at once names the host's last step.
pub(crate) async fn run<F>(simulation: &World, work: impl Fn() -> F + Send + Sync + 'static) -> bool
where
    F: Future<Output = bool> + 'static,
{
    run_within(simulation, SERVE_TIMEOUT, work).await
}

pub(crate) async fn run_within<F>(
    simulation: &World,
    limit: Duration,
    work: impl Fn() -> F + Send + Sync + 'static,
) -> bool
where
    F: Future<Output = bool> + 'static,
{
    simulation.keyspaces.borrow_mut().has_passed = false;
    let number = operator::next_number(simulation);
    let start = move || {
        let work = work();
        async move {
            let has_passed = runtime::timeout(limit, work).await == Ok(true);
            world().keyspaces.borrow_mut().has_passed = has_passed;
        }
    };
    let host = simulated::create_node(&format!("probe-{number}"), operator::address(number), start);
    while simulated::is_running(host) {
        simulated::sleep_true(Duration::from_millis(5)).await;
    }

    let has_passed = simulation.keyspaces.borrow().has_passed;
    let last_step = simulation.command_log.borrow().last_step_of(host).filter(|_| !has_passed);
    simulation.failed_step.set(last_step.map(|step| (simulated::now_ns(), step)));
    has_passed
}

pub(crate) struct Probe<'a> {
    world: &'a World,
    pub(super) keyspace: u8,
    node: NodeIndex,
    /// If set, every retry goes to this node unless it is redirected.
    pinned: Option<NodeIndex>,
    /// Otherwise each connection draws its protocol.
    uses_resp2: bool,
    session: Option<Session>,
    pub(crate) last_error: String,
}

impl<'a> Probe<'a> {
    pub(crate) fn new(world: &'a World, keyspace: u8) -> Probe<'a> {
        Probe {
            world,
            keyspace,
            node: 0,
            pinned: None,
            uses_resp2: false,
            session: None,
            last_error: String::new(),
        }
    }

    pub(crate) fn pinned_to(self, node: NodeIndex) -> Probe<'a> {
        Probe { node, pinned: Some(node), ..self }
    }

    pub(crate) fn with_resp2(self) -> Probe<'a> {
        Probe { uses_resp2: true, ..self }
    }

    pub(crate) async fn ask(&mut self, command: &str) -> Reply {
        self.ask_unless(command, |_| false).await
    }

    /// Like `ask`, but also returns the errors that are expected.
    pub(super) async fn ask_unless(
        &mut self,
        command: &str,
        is_expected: fn(ErrorKind) -> bool,
    ) -> Reply {
        self.retry(&words(command), is_expected).await
    }

    /// Sends a pipeline, and repeats each command that fails for another reason than capacity. Adds the
    /// replies as they become final.
    pub(crate) async fn ask_all(&mut self, commands: &[Command], replies: &mut Vec<Reply>) {
        let mut first = self.try_once(commands).await.unwrap_or_default().into_iter();
        for command in commands {
            let adds_data = [&b"SET"[..], b"RPUSH", b"MSETNX"].contains(&&command[0][..]);
            let is_expected = if adds_data { ErrorKind::is_out_of_capacity } else { |_| false };
            replies.push(match first.next().filter(|reply| !reply.is_error()) {
                Some(reply) => reply,
                None => self.retry(command, is_expected).await,
            });
        }
    }

    pub(crate) fn first_node(&self) -> NodeIndex {
        self.pinned.unwrap_or(self.node)
    }

    async fn retry(&mut self, command: &Command, is_expected: fn(ErrorKind) -> bool) -> Reply {
        loop {
            let reply = self.try_once(slice::from_ref(command)).await.and_then(|mut it| it.pop());
            if let Some(Reply::Error(text)) = &reply {
                self.last_error.clone_from(text);
            }
            let moved = match reply {
                Some(reply) if reply.error_kind().is_some_and(is_expected) => return reply,
                Some(Reply::Error(text)) => moved_to(self.world, &Outcome::Refused(text)),
                Some(reply) => return reply,
                None => None,
            };
            self.session = None;
            self.node = moved.or(self.pinned).unwrap_or((self.node + 1) % self.world.hosts.len());
            if moved.is_none() || !self.world.is_healed.get() {
                runtime::sleep(RETRY_PAUSE).await;
            }
        }
    }

    async fn try_once(&mut self, commands: &[Command]) -> Option<Vec<Reply>> {
        let mut session = match self.session.take() {
            Some(session) => session,
            None => {
                let mut session = auxiliary::connect(self.world, self.node).await?;
                if self.uses_resp2 {
                    session.exchange(&[words("HELLO 2")]).await.ok()?;
                }
                let select = [words(&format!("SELECT {}", self.keyspace))];
                (session.exchange(&select).await.ok()? == [Reply::OK]).then_some(session)?
            }
        };
        let replies = session.exchange(commands).await.ok()?;
        self.session = Some(session);
        Some(replies)
    }
}
