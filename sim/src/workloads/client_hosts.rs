//! Clients, each on a host of its own, and what of them goes into the record.

use std::cell::RefCell;
use std::net::{IpAddr, SocketAddr};
use std::rc::Rc;

use evenkeel_runtime::simulated;
use evenkeel_runtime::simulated::record::record_text;

use super::clients::{self, Decision, Session, Surroundings, ask};
use super::replay;
use super::requests::push_decimal;
use crate::checkers::history::{Ledger, Outcome};
use crate::checkers::history_text::{push_answer, push_step};
use crate::checkers::model::Step;
use crate::environment::fault::NodeIndex;
use crate::reports::repro::Asked;
use crate::scenarios::plan::Plan;
use crate::simulation::{World, world};

/// Makes all clients; they ask until the world says that they shall not.
pub(crate) fn start_all(world: &Rc<World>) {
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
        let outcome = ask(world, &mut session, number, asked.object, &request).await;
        clients::stays(world, outcome.as_ref()).then_some(session)
    };
    replay::recite(world, is_own, connect, ask).await;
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
        0 < self.only_reads.get() || self.plan.knobs.flushes
    }

    fn decided(&self, decision: Decision) {
        self.asked.borrow_mut().push(decision);
    }

    fn asked(&self, object: usize, steps: &[Step]) {
        note("ask", object, |text| {
            for step in steps {
                begin(text, |text| push_step(text, step));
            }
        });
    }

    fn answered(&self, object: usize, outcome: &Outcome) {
        note("answer", object, |text| match outcome {
            Outcome::Answered(answers) => {
                for answer in answers {
                    begin(text, |text| push_answer(text, answer));
                }
            }
            Outcome::Refused(reason) => text.extend([" refused, ", reason]),
            Outcome::Unknown(reason) => text.extend([" nobody knows, ", reason]),
        });
    }

    fn protest(&self, claim: String) {
        self.fail("protocol", claim, Vec::new());
    }
}

/// Of a value, so much goes into the record: the rest is padding.
const VALUE_CHARACTER_COUNT_MAX: usize = 24;

/// Takes down what this client has to do with an object.
fn note(kind: &'static str, object: usize, write: impl FnOnce(&mut String)) {
    record_text(kind, simulated::this_node(), |text| {
        text.push_str("object ");
        push_decimal(text, object as u64);
        text.push(':');
        write(text);
    });
}

/// Adds how a text begins.
fn begin(text: &mut String, write: impl FnOnce(&mut String)) {
    text.push(' ');
    let end = text.len() + VALUE_CHARACTER_COUNT_MAX;
    write(text);
    if end < text.len() {
        text.truncate(text.floor_char_boundary(end));
        text.push_str("...");
    }
    text.push(';');
}
