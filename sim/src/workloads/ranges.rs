//! Clients that page through a range of keys, one for each node, while others write these keys.
//!
//! **The claim.** Whichever node is asked and whatever the weather does, a page has the keys that it must have,
//! in order (see `shelf`), or there is none; and when the weather is over, every node answers.

use std::net::IpAddr;
use std::ops::Bound;
use std::time::Duration;

use evenkeel_runtime as runtime;
use evenkeel_runtime::simulated;
use evenkeel_wire::reply::Reply;

use super::auxiliary::{self, Companion};
use super::clients::Session;
use super::operation::{Deed, PageWish, Role};
use crate::checkers::range_scan::Page;
use crate::environment::fault::NodeIndex;
use crate::random::Random;
use crate::simulation::{World, host_name, world};

/// What the keys begin with: no object of the other clients has such a name.
pub(crate) const PREFIX: &str = "range:";
/// The first name behind all of them.
const BEHIND: &str = "range;";
const WRITER_COUNT: usize = 2;
/// Places of keys that a writer has; some are empty. All keys together take several pages of the order.
const KEY_COUNT: usize = 100;
/// A writer changes up to so many keys at once.
const CHANGED_COUNT_MAX: u64 = 30;
/// A writer waits up to so long between two writes.
const THINK_US: u64 = 30_000;
/// And others between two walks, of which each has several pages.
const REST_US: u64 = 200_000;

pub(crate) fn start_all(world: &World) {
    if world.plan.knobs.ranges {
        auxiliary::start::<Stocker>(WRITER_COUNT);
        auxiliary::start::<Pager>(world.hosts.len());
    }
}

/// Ends when every node has shown the whole range to a visitor.
pub(crate) async fn are_served(world: &World) {
    for node in (0..world.hosts.len()).filter(|_| world.plan.knobs.ranges) {
        let address = IpAddr::from([10, 3, 0, node as u8 + 1]);
        simulated::create_node(&format!("last-pager-{node}"), address, move || visit(node));
    }
    while missing(world).next().is_some() {
        simulated::sleep_true(Duration::from_millis(5)).await;
    }
}

/// The nodes that have not.
pub(crate) fn missing(world: &World) -> impl Iterator<Item = String> {
    let count = if world.plan.knobs.ranges { world.hosts.len() } else { 0 };
    (0..count).filter(move |node| !world.paged.borrow().contains(node)).map(host_name)
}

async fn visit(node: NodeIndex) {
    let world = world();
    let mut random = Random::new(world.plan.seed, &format!("last pager {node}"));
    let mut pager = Pager::new(&world, node);
    loop {
        let mut session = auxiliary::connect(&world, node).await;
        while let Some(open) = session {
            let deed = pager.draw(&world, &mut random);
            session = pager.act(&world, open, &deed).await;
            if session.is_some() && pager.next.is_none() {
                world.paged.borrow_mut().insert(node);
                return;
            }
        }
        runtime::sleep(Duration::from_micros(REST_US)).await;
    }
}

/// A writer's key: which of its names it has, and whether it is there.
type Place = (u64, bool);

struct Stocker {
    number: usize,
    places: Vec<Place>,
}

impl Companion for Stocker {
    const ROLE: Role = Role::Stocker;
    type Session = Session;

    fn new(_: &World, number: usize) -> Stocker {
        Stocker { number, places: vec![(0, false); KEY_COUNT] }
    }

    fn rest_us(&mut self, random: &mut Random) -> u64 {
        random.below(THINK_US)
    }

    fn node(&mut self) -> Option<NodeIndex> {
        None
    }

    async fn connect(world: &World, _: usize, node: NodeIndex) -> Option<Session> {
        auxiliary::connect(world, node).await
    }

    fn draw(&mut self, _: &World, random: &mut Random) -> Deed {
        let first = random.below(KEY_COUNT as u64) as usize;
        Deed::Stock { first, count: random.between(1, CHANGED_COUNT_MAX) as usize }
    }

    async fn act(&mut self, world: &World, mut session: Session, deed: &Deed) -> Option<Session> {
        let Deed::Stock { first, count } = *deed else { unreachable!("a deed is of its role") };
        // A run of places with keys, or of empty ones.
        let first = first % KEY_COUNT;
        let places = &mut self.places[first..];
        let is_there = places[0].1;
        let run = places.iter().take(count).take_while(|place| place.1 == is_there).count();
        let places = &mut places[..run];
        let key = |(index, place): (usize, &Place)| name(self.number, first + index, place.0);
        let keys: Vec<Vec<u8>> = places.iter().enumerate().map(key).collect();
        world.shelf.borrow_mut().change(&keys);
        let is_done = matches!(
            session.exchange(&[command(&keys, is_there)]).await.as_deref(),
            Ok([Reply::Integer(_) | Reply::Simple(_)])
        );
        if is_done {
            places.iter_mut().for_each(|place| place.1 = !is_there);
            world.shelf.borrow_mut().settle(&keys, !is_there, simulated::now_ns());
        } else {
            // Nobody knows what became of them: these names are never used again.
            places.iter_mut().for_each(|place| *place = (place.0 + 1, false));
        }
        is_done.then_some(session)
    }
}

/// Some are much longer than others.
fn name(writer: usize, place: usize, generation: u64) -> Vec<u8> {
    let size = place * 7 % 50;
    format!("{PREFIX}{place:03}:{:.<size$}{writer}:{generation}", "").into_bytes()
}

fn command(keys: &[Vec<u8>], is_there: bool) -> Vec<Vec<u8>> {
    if is_there {
        return [vec![b"DEL".to_vec()], keys.to_vec()].concat();
    }
    let pairs = keys.iter().flat_map(|key| [key.clone(), b"value".to_vec()]);
    [b"MSET".to_vec()].into_iter().chain(pairs).collect()
}

/// A client on its way through the range, again and again.
struct Pager {
    node: NodeIndex,
    /// `None` between two walks.
    next: Option<PageWish>,
    page_count: usize,
    key_count: usize,
}

impl Companion for Pager {
    const ROLE: Role = Role::Pager;
    type Session = Session;

    fn new(_: &World, node: usize) -> Pager {
        Pager { node, next: None, page_count: 0, key_count: 0 }
    }

    fn rest_us(&mut self, random: &mut Random) -> u64 {
        if self.next.is_some() { 0 } else { random.below(REST_US) }
    }

    fn node(&mut self) -> Option<NodeIndex> {
        Some(self.node)
    }

    async fn connect(world: &World, _: usize, node: NodeIndex) -> Option<Session> {
        auxiliary::connect(world, node).await
    }

    fn draw(&mut self, _: &World, random: &mut Random) -> Deed {
        Deed::Page(self.next.take().unwrap_or_else(|| PageWish {
            behind: None,
            is_reverse: random.coin(),
            count: *random.pick(&[10, 30, 1_000]),
        }))
    }

    async fn act(&mut self, world: &World, mut session: Session, deed: &Deed) -> Option<Session> {
        let Deed::Page(wish) = deed else { unreachable!("a deed is of its role") };
        let asked_ns = simulated::now_ns();
        let replies = session.exchange(&[question(wish)]).await.ok()?;
        let Some(Reply::Array(words)) = replies.first() else { return None };
        let key = |word: &Reply| match word {
            Reply::Bulk(key) => Some(key.to_vec()),
            _ => None,
        };
        let keys: Vec<Vec<u8>> = words.iter().map(key).collect::<Option<_>>()?;
        let (min, max) = ends(wish);
        let page = Page { min, max, is_reverse: wish.is_reverse, asked_ns, keys: &keys };
        if let Err(problem) = world.shelf.borrow().check(&page) {
            let claim = format!("a page of {} {problem}", host_name(self.node));
            world.fail("range", claim, Vec::new());
        }
        let behind = keys.last().map(|last| String::from_utf8_lossy(last).into_owned());
        self.next = behind.is_some().then_some(PageWish { behind, ..*wish });
        self.page_count += 1;
        self.key_count += keys.len();
        Some(session)
    }

    fn leave(&self, world: &World) {
        let Pager { node, page_count, key_count, .. } = *self;
        let name = host_name(node);
        world.note(&format!("{name} has shown {key_count} keys on {page_count} pages"));
    }
}

fn ends(wish: &PageWish) -> (Bound<&[u8]>, Bound<&[u8]>) {
    let (min, max) = (Bound::Included(PREFIX.as_bytes()), Bound::Excluded(BEHIND.as_bytes()));
    match &wish.behind {
        None => (min, max),
        Some(last) if wish.is_reverse => (min, Bound::Excluded(last.as_bytes())),
        Some(last) => (Bound::Excluded(last.as_bytes()), max),
    }
}

fn question(wish: &PageWish) -> Vec<Vec<u8>> {
    let end = |bound: Bound<&[u8]>| match bound {
        Bound::Included(key) => [b"[", key].concat(),
        Bound::Excluded(key) => [b"(", key].concat(),
        Bound::Unbounded => unreachable!("a walk has two ends"),
    };
    let ((min, max), count) = (ends(wish), wish.count.to_string().into_bytes());
    let mut words = vec![b"KEYRANGE".to_vec(), end(min), end(max), b"COUNT".to_vec(), count];
    words.extend(wish.is_reverse.then(|| b"REV".to_vec()));
    words
}
