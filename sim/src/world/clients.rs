//! Clients, each on a host of its own, and what of them goes into the record.

use std::cell::RefCell;
use std::fmt;
use std::net::{IpAddr, SocketAddr};
use std::rc::Rc;

use evenkeel_runtime::simulated;
use evenkeel_runtime::simulated::record::record;

use super::{World, script, world};
use crate::capsule::Asked;
use crate::clients::{self, Decision, Session, Surroundings, ask};
use crate::fault::NodeIndex;
use crate::history::{print_answer, print_step};
use crate::ledger::{Ledger, Outcome};
use crate::model::Step;
use crate::plan::Plan;

/// Makes all clients; they ask until the world says that they shall not.
pub(super) fn start_all(world: &Rc<World>) {
    for client in 0..world.plan.client_count as u32 {
        let address = IpAddr::from([10, 0, 1, client as u8 + 1]);
        let name = format!("client-{client}");
        match &world.script {
            None => simulated::create_node(&name, address, move || live(client)),
            Some(_) => simulated::create_node(&name, address, move || recite(client)),
        };
    }
}

async fn recite(number: u32) {
    let world = &*world();
    let is_own = |asked: &Asked| (asked.role(), asked.client) == (None, number);
    let connect = async |node| clients::connect(world, number, node).await;
    let ask = async |mut session: Session, asked: &Asked| {
        let Ok(request) = asked.request() else {
            world.fail("capsule", format!("`{}` is no request", asked.steps), Vec::new());
            return None;
        };
        let outcome = ask(world, &mut session, number, asked.object, request).await;
        clients::stays(world, outcome.as_ref()).then_some(session)
    };
    script::recite(world, is_own, connect, ask).await;
}

async fn live(number: u32) {
    clients::live(&*world(), number).await;
}

impl Surroundings for World {
    fn plan(&self) -> &Plan {
        &self.plan
    }

    fn ledger(&self) -> &RefCell<Ledger> {
        &self.ledger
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
        0 < self.only_reads.get()
    }

    fn decided(&self, decision: Decision) {
        self.asked.borrow_mut().push(decision);
    }

    fn asked(&self, object: usize, steps: &[Step]) {
        record("ask", simulated::this_node(), || Asking { object, steps });
    }

    fn answered(&self, object: usize, outcome: &Outcome) {
        record("answer", simulated::this_node(), || Answering { object, outcome });
    }

    fn protest(&self, claim: String) {
        self.fail("protocol", claim, Vec::new());
    }
}

/// Of a value, so much goes into the record: the rest is padding.
const VALUE_CHARACTER_COUNT_MAX: usize = 24;

struct Asking<'a> {
    object: usize,
    steps: &'a [Step],
}

impl fmt::Display for Asking<'_> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "object {}:", self.object)?;
        self.steps.iter().try_for_each(|step| begin(&print_step(step), formatter))
    }
}

struct Answering<'a> {
    object: usize,
    outcome: &'a Outcome,
}

impl fmt::Display for Answering<'_> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "object {}:", self.object)?;
        match self.outcome {
            Outcome::Answered(answers) => {
                answers.iter().try_for_each(|answer| begin(&print_answer(answer), formatter))
            }
            Outcome::Refused(reason) => write!(formatter, " refused, {reason}"),
            Outcome::Unknown(reason) => write!(formatter, " nobody knows, {reason}"),
        }
    }
}

/// How a text begins.
fn begin(text: &str, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
    let end = text.floor_char_boundary(VALUE_CHARACTER_COUNT_MAX);
    let parts = [" ", &text[..end], if end < text.len() { "...;" } else { ";" }];
    parts.into_iter().try_for_each(|part| formatter.write_str(part))
}
