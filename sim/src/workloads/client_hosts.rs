//! Runs each main client on its own simulated host, and records its requests and replies as events.

use std::cell::RefCell;
use std::net::{IpAddr, SocketAddr};
use std::rc::Rc;

use evenkeel_runtime::simulated;
use evenkeel_runtime::simulated::record::record_text;

use super::clients::{self, ClientContext, Decision, Session, ask};
use super::replay;
use super::requests::push_decimal;
use crate::checkers::history::{History, Outcome};
use crate::checkers::history_text::{push_answer, push_step};
use crate::checkers::model::Step;
use crate::environment::fault::NodeIndex;
use crate::reports::repro::DecisionRecord;
use crate::scenarios::plan::{Plan, small};
use crate::simulation::{World, world};

/// The number of the first node's watcher. A small run has fewer other clients.
const FIRST_WATCHER: u32 = 80;

/// Starts all main clients, and in a small run a watcher for each node. They send requests until the simulation stops
/// them.
pub(crate) fn start_all(world: &Rc<World>) {
    let has_watcher = |client: &u32| {
        let is_own = |record: &DecisionRecord| (record.role(), record.client) == (None, *client);
        small::is_small(&world.plan) && world.script.as_ref().is_none_or(|it| it.iter().any(is_own))
    };
    let watchers = (FIRST_WATCHER..).take(world.plan.node_count).filter(has_watcher);

    for client in (0..world.plan.client_count as u32).chain(watchers) {
        let address = IpAddr::from([10, 0, 1, client as u8 + 1]);
        let name = format!("client-{client}");
        match &world.script {
            None => simulated::create_node(&name, address, move || run(client)),
            Some(_) => simulated::create_node(&name, address, move || run_recorded(client)),
        };
    }
}

async fn run_recorded(number: u32) {
    let world = &*world();
    let is_own = |record: &DecisionRecord| (record.role(), record.client) == (None, number);
    let connect = async |node| clients::connect(world, number, node).await;
    let ask = async |mut session: Session, record: &DecisionRecord| {
        let Ok(request) = record.request() else {
            world.fail("capsule", format!("`{}` is not a request", record.steps), Vec::new());
            return None;
        };
        let outcome = ask(world, &mut session, number, record.object, &request).await;
        clients::keeps_session(world, outcome.as_ref()).then_some(session)
    };
    replay::replay(world, is_own, connect, ask).await;
}

async fn run(number: u32) {
    let world = &*world();
    match (number as usize) < world.plan.client_count {
        true => clients::run(world, number).await,
        false => clients::watch(world, number, (number - FIRST_WATCHER) as NodeIndex).await,
    }
}

impl ClientContext for World {
    fn plan(&self) -> &Plan {
        &self.plan
    }

    fn ledger(&self) -> &RefCell<History> {
        &self.history
    }

    fn now_ns(&self) -> u64 {
        simulated::now_ns()
    }

    fn client_address(&self, node: NodeIndex) -> SocketAddr {
        World::client_address(node)
    }

    fn asks(&self) -> bool {
        self.asks.get()
    }

    fn only_reads(&self) -> bool {
        0 < self.only_reads.get() || self.plan.knobs.flushes
    }

    fn decided(&self, decision: Decision) {
        self.decision_log.borrow_mut().push(decision);
    }

    fn asked(&self, object: usize, steps: &[Step]) {
        note("ask", object, |text| {
            for step in steps {
                push_truncated(text, |text| push_step(text, step));
            }
        });
    }

    fn answered(&self, object: usize, outcome: &Outcome) {
        note("answer", object, |text| match outcome {
            Outcome::Answered(answers) => {
                for answer in answers {
                    push_truncated(text, |text| push_answer(text, answer));
                }
            }
            Outcome::Refused(reason) => text.extend([" refused, ", reason]),
            Outcome::Unknown(reason) => text.extend([" unknown outcome, ", reason]),
        });
    }

    fn protest(&self, claim: String) {
        self.fail("protocol", claim, Vec::new());
    }
}

/// Number of characters of a value that are recorded. The rest is padding.
const VALUE_CHARACTER_COUNT_MAX: usize = 24;

/// Records an event of the current client on an object.
fn note(kind: &'static str, object: usize, write: impl FnOnce(&mut String)) {
    record_text(kind, simulated::this_node(), |text| {
        text.push_str("object ");
        push_decimal(text, object as u64);
        text.push(':');
        write(text);
    });
}

/// Appends the output of `write`, truncated if it is long.
fn push_truncated(text: &mut String, write: impl FnOnce(&mut String)) {
    text.push(' ');
    let end = text.len() + VALUE_CHARACTER_COUNT_MAX;
    write(text);
    if end < text.len() {
        text.truncate(text.floor_char_boundary(end));
        text.push_str("...");
    }
    text.push(';');
}
