//! The range workload: one client per node scans a key range page by page while other clients write
//! its keys.
//!
//! **Invariant.** On any node and under any faults, a request either fails or returns a sorted page
//! with all required keys (see `checkers::range_scan`). After healing, every node serves the range.

use std::net::IpAddr;
use std::ops::Bound;
use std::time::Duration;

use evenkeel_runtime as runtime;
use evenkeel_runtime::simulated;
use evenkeel_wire::reply::Reply;

use super::auxiliary::{self, AuxiliaryClient};
use super::clients::Session;
use super::operation::{PageRequest, Role, WorkloadOp};
use crate::checkers::range_scan::Page;
use crate::environment::fault::NodeIndex;
use crate::random::Random;
use crate::simulation::{World, host_name, world};

/// The prefix of all keys of this workload. No other workload uses it.
pub(crate) const PREFIX: &str = "range:";
/// The exclusive upper bound of the range.
const RANGE_END: &str = "range;";
const WRITER_COUNT: usize = 2;
/// Number of key positions per writer; some are empty. Together the keys span several pages of the
/// ordered index.
const KEY_COUNT: usize = 100;
/// Maximum number of keys in one write.
const CHANGED_COUNT_MAX: u64 = 30;
/// Maximum pause between two writes.
const THINK_US: u64 = 30_000;
/// Maximum pause between two scans of the whole range.
const REST_US: u64 = 200_000;

pub(crate) fn start_all(world: &World) {
    if world.plan.knobs.ranges {
        auxiliary::start::<RangeWriter>(WRITER_COUNT);
        auxiliary::start::<RangeReader>(world.hosts.len());
    }
}

/// Waits until a final reader has scanned the whole range on every node.
pub(crate) async fn wait_until_served(world: &World) {
    for node in (0..world.hosts.len()).filter(|_| world.plan.knobs.ranges) {
        let address = IpAddr::from([10, 3, 0, node as u8 + 1]);
        simulated::create_node(&format!("last-pager-{node}"), address, move || final_scan(node));
    }
    while missing(world).next().is_some() {
        simulated::sleep_true(Duration::from_millis(5)).await;
    }
}

/// Returns the nodes on which that scan has not completed.
pub(crate) fn missing(world: &World) -> impl Iterator<Item = String> {
    let count = if world.plan.knobs.ranges { world.hosts.len() } else { 0 };
    (0..count).filter(move |node| !world.scanned_nodes.borrow().contains(node)).map(host_name)
}

async fn final_scan(node: NodeIndex) {
    let world = world();
    let mut random = Random::new(world.plan.seed, &format!("last pager {node}"));
    let mut reader = RangeReader::new(&world, node);
    loop {
        let mut session = auxiliary::connect(&world, node).await;
        while let Some(open) = session {
            let op = reader.draw(&world, &mut random);
            session = reader.act(&world, open, &op).await;
            if session.is_some() && reader.next.is_none() {
                world.scanned_nodes.borrow_mut().insert(node);
                return;
            }
        }
        runtime::sleep(Duration::from_micros(REST_US)).await;
    }
}

/// The generation of the key at one position, and whether it exists.
type KeyState = (u64, bool);

struct RangeWriter {
    number: usize,
    positions: Vec<KeyState>,
}

impl AuxiliaryClient for RangeWriter {
    const ROLE: Role = Role::RangeWriter;
    type Session = Session;

    fn new(_: &World, number: usize) -> RangeWriter {
        RangeWriter { number, positions: vec![(0, false); KEY_COUNT] }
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

    fn draw(&mut self, _: &World, random: &mut Random) -> WorkloadOp {
        let first = random.below(KEY_COUNT as u64) as usize;
        WorkloadOp::Stock { first, count: random.between(1, CHANGED_COUNT_MAX) as usize }
    }

    async fn act(
        &mut self,
        world: &World,
        mut session: Session,
        op: &WorkloadOp,
    ) -> Option<Session> {
        let WorkloadOp::Stock { first, count } = *op else {
            unreachable!("the operation matches the role")
        };
        // Take a run of positions that are all occupied or all empty.
        let first = first % KEY_COUNT;
        let positions = &mut self.positions[first..];
        let exists = positions[0].1;
        let run = positions.iter().take(count).take_while(|position| position.1 == exists).count();
        let positions = &mut positions[..run];
        let key =
            |(index, position): (usize, &KeyState)| name(self.number, first + index, position.0);
        let keys: Vec<Vec<u8>> = positions.iter().enumerate().map(key).collect();
        world.range_checker.borrow_mut().begin_write(&keys);
        let is_done = matches!(
            session.exchange(&[command(&keys, exists)]).await.as_deref(),
            Ok([Reply::Integer(_) | Reply::Simple(_)])
        );
        if is_done {
            positions.iter_mut().for_each(|position| position.1 = !exists);
            world.range_checker.borrow_mut().end_write(&keys, !exists, simulated::now_ns());
        } else {
            // The outcome is unknown, so these keys are never used again.
            positions.iter_mut().for_each(|position| *position = (position.0 + 1, false));
        }
        is_done.then_some(session)
    }
}

/// Builds a key. Lengths vary widely.
fn name(writer: usize, position: usize, generation: u64) -> Vec<u8> {
    let size = position * 7 % 50;
    format!("{PREFIX}{position:03}:{:.<size$}{writer}:{generation}", "").into_bytes()
}

fn command(keys: &[Vec<u8>], exists: bool) -> Vec<Vec<u8>> {
    if exists {
        return [vec![b"DEL".to_vec()], keys.to_vec()].concat();
    }
    let pairs = keys.iter().flat_map(|key| [key.clone(), b"value".to_vec()]);
    [b"MSET".to_vec()].into_iter().chain(pairs).collect()
}

/// A client that scans the range repeatedly.
struct RangeReader {
    node: NodeIndex,
    /// The next page to request; `None` between scans.
    next: Option<PageRequest>,
    page_count: usize,
    key_count: usize,
}

impl AuxiliaryClient for RangeReader {
    const ROLE: Role = Role::RangeReader;
    type Session = Session;

    fn new(_: &World, node: usize) -> RangeReader {
        RangeReader { node, next: None, page_count: 0, key_count: 0 }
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

    fn draw(&mut self, _: &World, random: &mut Random) -> WorkloadOp {
        WorkloadOp::Page(self.next.take().unwrap_or_else(|| PageRequest {
            behind: None,
            is_reverse: random.coin(),
            count: *random.pick(&[10, 30, 1_000]),
        }))
    }

    async fn act(
        &mut self,
        world: &World,
        mut session: Session,
        op: &WorkloadOp,
    ) -> Option<Session> {
        let WorkloadOp::Page(request) = op else { unreachable!("the operation matches the role") };
        let asked_ns = simulated::now_ns();
        let replies = session.exchange(&[range_command(request)]).await.ok()?;
        let Some(Reply::Array(words)) = replies.first() else { return None };
        let key = |word: &Reply| match word {
            Reply::Bulk(key) => Some(key.to_vec()),
            _ => None,
        };
        let keys: Vec<Vec<u8>> = words.iter().map(key).collect::<Option<_>>()?;
        let (min, max) = bounds(request);
        let page = Page { min, max, is_reverse: request.is_reverse, asked_ns, keys: &keys };
        if let Err(problem) = world.range_checker.borrow().check(&page) {
            let claim = format!("a page from {} {problem}", host_name(self.node));
            world.fail("range", claim, Vec::new());
        }
        let behind = keys.last().map(|last| String::from_utf8_lossy(last).into_owned());
        self.next = behind.is_some().then_some(PageRequest { behind, ..*request });
        self.page_count += 1;
        self.key_count += keys.len();
        Some(session)
    }

    fn leave(&self, world: &World) {
        let RangeReader { node, page_count, key_count, .. } = *self;
        let name = host_name(node);
        world.note(&format!("{name} returned {key_count} keys in {page_count} pages"));
    }
}

fn bounds(request: &PageRequest) -> (Bound<&[u8]>, Bound<&[u8]>) {
    let (min, max) = (Bound::Included(PREFIX.as_bytes()), Bound::Excluded(RANGE_END.as_bytes()));
    match &request.behind {
        None => (min, max),
        Some(last) if request.is_reverse => (min, Bound::Excluded(last.as_bytes())),
        Some(last) => (Bound::Excluded(last.as_bytes()), max),
    }
}

fn range_command(request: &PageRequest) -> Vec<Vec<u8>> {
    let end = |bound: Bound<&[u8]>| match bound {
        Bound::Included(key) => [b"[", key].concat(),
        Bound::Excluded(key) => [b"(", key].concat(),
        Bound::Unbounded => unreachable!("the range is bounded"),
    };
    let ((min, max), count) = (bounds(request), request.count.to_string().into_bytes());
    let mut words = vec![b"KEYRANGE".to_vec(), end(min), end(max), b"COUNT".to_vec(), count];
    words.extend(request.is_reverse.then(|| b"REV".to_vec()));
    words
}
