//! Name servers: each node's name stands for its address, unless the world makes trouble.
//!
//! **Invariant.** No answer is invented: a name is given an address that it has, or has had.

use std::collections::BTreeMap;
use std::io;
use std::net::IpAddr;
use std::time::Duration;

use super::NodeId;
use super::timers::sleep_true;
use super::world::{World, world};

/// To the name server and back.
const ANSWERS_AFTER: Duration = Duration::from_micros(400);
/// glibc asks twice, and waits for five seconds each time.
const GIVES_UP_AFTER: Duration = Duration::from_secs(10);

/// What may be wrong with a name server.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Trouble {
    /// It says what was true when the trouble began, as a cache does.
    Stale,
    /// It knows no name, as of machines that are not ready yet.
    Unknown,
    /// It does not answer.
    Silent,
}

/// One trouble of one node's name server, or of all, until `end`.
#[derive(Debug)]
#[must_use]
pub struct Episode(u64);

/// All that last, by their numbers. Where several befall a node, the oldest counts.
#[derive(Default)]
pub(crate) struct Names {
    lasting: BTreeMap<u64, Lasting>,
    begun: u64,
}

struct Lasting {
    trouble: Trouble,
    only: Option<NodeId>,
    /// When it began.
    addresses: BTreeMap<String, IpAddr>,
    /// Questions that would have had another answer without it.
    misled: u64,
}

/// It befalls this node's name server from now on, or everybody's.
pub fn begin(trouble: Trouble, only: Option<NodeId>) -> Episode {
    let world = world();
    let mut names = world.names.borrow_mut();
    names.begun += 1;
    let number = names.begun;
    names.lasting.insert(number, Lasting { trouble, only, addresses: addresses(world), misled: 0 });
    Episode(number)
}

/// It is over. Returns how many questions would have had another answer without it.
pub fn end(episode: Episode) -> u64 {
    world().names.borrow_mut().lasting.remove(&episode.0).map_or(0, |lasting| lasting.misled)
}

/// What this node's name server says.
pub(crate) async fn look_up(host: &str) -> io::Result<IpAddr> {
    let asker = world().this_node().id;
    let answer = answer(world(), asker, host);
    let is_silence = answer == Err(io::ErrorKind::TimedOut);
    sleep_true(if is_silence { GIVES_UP_AFTER } else { ANSWERS_AFTER }).await;
    world().record("name", asker, &format_args!("{host} is {answer:?}"));
    Ok(answer?)
}

fn answer(world: &World, asker: NodeId, host: &str) -> Result<IpAddr, io::ErrorKind> {
    let among = |all: &BTreeMap<_, IpAddr>| all.get(host).copied().ok_or(io::ErrorKind::NotFound);
    let truth = among(&addresses(world));
    let mut names = world.names.borrow_mut();
    let befalls = |lasting: &&mut Lasting| lasting.only.is_none_or(|only| only == asker);
    let Some(lasting) = names.lasting.values_mut().find(befalls) else { return truth };
    let answer = match lasting.trouble {
        Trouble::Stale => among(&lasting.addresses),
        Trouble::Unknown => Err(io::ErrorKind::NotFound),
        Trouble::Silent => Err(io::ErrorKind::TimedOut),
    };
    lasting.misled += u64::from(answer != truth);
    answer
}

fn addresses(world: &World) -> BTreeMap<String, IpAddr> {
    world.nodes.borrow().iter().map(|node| (node.name.clone(), node.address.get())).collect()
}
