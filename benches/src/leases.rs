//! `leases`: runs cache-aside clients on a slow source, with leases and with `GET` and `SET`.

use std::net::SocketAddr;
use std::sync::Barrier;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::SeqCst;
use std::time::Duration;

use clap::Args;
use evenkeel_client::blocking::BlockingClient;
use evenkeel_client::{ClientError, FillOptions};
use evenkeel_wire::reply::Reply;

use crate::console::say;
use crate::error::BenchError;
use crate::load::Place;
use crate::report::median;
use crate::target::{self, Kind, ServerArguments, Target};
use crate::{clock, cpu};

const SOURCE_TIME: Duration = Duration::from_millis(200);
const TTL: Duration = Duration::from_secs(600);
const RUN_NS: u64 = 4_000_000_000;
const KEY_COUNT: usize = 64;
/// One client in this many changes the source.
const WRITER_INTERVAL: usize = 10;

/// Arguments of `leases`.
#[derive(Debug, Args)]
pub struct LeasesArguments {
    /// Number of clients, which are spread over three nodes.
    #[arg(long, default_value_t = 200, value_parser = clap::value_parser!(u16).range(2..=2000))]
    clients: u16,
    /// Rounds in which the cost of a hit is measured.
    #[arg(long, default_value_t = 9)]
    rounds: u16,
    #[command(flatten)]
    server: ServerArguments,
}

/// One way to use the cache, with its own keys.
struct Application {
    has_leases: bool,
    /// For each key, its version in the source, and the latest one whose invalidation was acknowledged.
    versions: Vec<[AtomicU64; 2]>,
    computed_count: AtomicU64,
    read_count: AtomicU64,
    stale_count: AtomicU64,
}

pub(crate) fn run(arguments: &LeasesArguments) -> Result<(), BenchError> {
    target::pin_self(&arguments.server)?;
    let target = Target::start(Kind::ClusterShared, 0, &arguments.server)?;
    let place = &target.place;
    let count = usize::from(arguments.clients);
    for keyspace in ["cache", "shared"].into_iter().filter(|_| arguments.rounds != 0) {
        let ratio = hit_cost(place, keyspace, arguments.rounds)?;
        say(&format!("CPU time of a hit in `{keyspace}`, GETLEASE ÷ GET: {ratio:.2}"));
    }
    let applications = [false, true].map(Application::new);
    for it in &applications {
        say(&format!(
            "{}: {} of {count} clients recomputed an expired key",
            it.name(),
            it.expire_hot_key(place, count).map_err(failed)?
        ));
    }
    let start = &Barrier::new(applications.len() * count + 1);
    std::thread::scope(|scope| {
        for (it, number) in
            applications.iter().flat_map(|it| (0..count).map(move |number| (it, number)))
        {
            scope.spawn(move || {
                drop(connect(place.addresses[0], "shared"));
                start.wait();
                it.run_client(place, number, clock::now_ns() + RUN_NS);
            });
        }
        start.wait();
        clock::pause(Duration::from_nanos(RUN_NS / 2));
        target::signal("KILL", place.processes[0]);
    });
    for it in &applications {
        let left = it.count_stale_keys(place).map_err(failed)?;
        let [stale, all] = [&it.stale_count, &it.read_count].map(|it| it.load(SeqCst));
        say(&format!(
            "{}: {stale} of {all} reads were stale while a node was killed, and {left} stale values stay cached",
            it.name()
        ));
        if it.has_leases && stale + left != 0 {
            return Err(BenchError::Broken("a fill has overwritten an invalidation".to_owned()));
        }
    }
    Ok(())
}

impl Application {
    fn new(has_leases: bool) -> Application {
        let (computed_count, read_count, stale_count) = Default::default();
        Application {
            has_leases,
            versions: (0..KEY_COUNT).map(|_| Default::default()).collect(),
            computed_count,
            read_count,
            stale_count,
        }
    }

    fn name(&self) -> &'static str {
        if self.has_leases { "Leases" } else { "GET and SET" }
    }

    fn key(&self, index: usize) -> Vec<u8> {
        format!("{}:{index}", self.name()).into()
    }

    fn read(&self, client: &mut BlockingClient, index: usize) -> Result<(), ClientError> {
        let [version, invalidated] = &self.versions[index];
        let key = &self.key(index);
        let compute = || {
            let value = version.load(SeqCst).to_le_bytes().to_vec();
            self.computed_count.fetch_add(1, SeqCst);
            clock::pause(SOURCE_TIME);
            Ok::<_, ClientError>(value)
        };
        let version_min = invalidated.load(SeqCst);
        let mut options = FillOptions::new(TTL);
        options.lease = 20 * SOURCE_TIME;
        let value = if self.has_leases {
            client.get_or_fill(key, options, compute)?
        } else if let Reply::Bulk(value) = client.ask(&[b"GET", key])? {
            value.to_vec()
        } else {
            compute().and_then(|value| client.ask(&[b"SET", key, &value]).map(|_| value))?
        };
        self.read_count.fetch_add(1, SeqCst);
        self.stale_count.fetch_add((version_in(&value) < Some(version_min)).into(), SeqCst);
        Ok(())
    }

    /// Returns how often the value was computed.
    fn expire_hot_key(&self, place: &Place, count: usize) -> Result<u64, ClientError> {
        let mut clients: Vec<_> = place
            .addresses
            .iter()
            .cycle()
            .take(count)
            .map(|it| connect(*it, "shared"))
            .collect::<Result<_, _>>()?;

        clients[0].ask(&[b"SET", &self.key(0), &[0; 8], b"PX", b"1"])?;
        clock::pause(Duration::from_millis(10));
        let start = Barrier::new(count);
        std::thread::scope(|scope| {
            let threads = Vec::from_iter(clients.iter_mut().map(|client| {
                scope.spawn(|| {
                    // A new thread's first allocations can take longer than the source.
                    let warmed_up = client.ask(&[b"PING"]);
                    start.wait();
                    warmed_up.and_then(|_| self.read(client, 0))
                })
            }));
            threads.into_iter().try_for_each(|it| it.join().expect("a client does not panic"))
        })?;
        Ok(self.computed_count.load(SeqCst))
    }

    /// After an error, the client moves to the next node.
    fn run_client(&self, place: &Place, number: usize, end_ns: u64) {
        let mut indexes = (number..)
            .step_by(2 * (number / WRITER_INTERVAL) + 1)
            .map(|it| it % KEY_COUNT)
            .take_while(|_| clock::now_ns() < end_ns);
        for address in
            place.addresses.iter().cycle().skip(number).take_while(|_| clock::now_ns() < end_ns)
        {
            let _failure = connect(*address, "shared").and_then(|mut client| {
                indexes.try_for_each(|index| {
                    clock::pause(SOURCE_TIME / 2);
                    if !number.is_multiple_of(WRITER_INTERVAL) {
                        return self.read(&mut client, index);
                    }
                    let [version, invalidated] = &self.versions[index];
                    let version = version.fetch_add(1, SeqCst) + 1;
                    client
                        .ask(&[b"DEL", &self.key(index)])
                        .map(|_| _ = invalidated.fetch_max(version, SeqCst))
                })
            });
        }
    }

    fn count_stale_keys(&self, place: &Place) -> Result<u64, ClientError> {
        let mut client = connect(place.addresses[1], "shared")?;
        self.versions.iter().enumerate().map(|(index, [_, invalidated])| {
            let reply = client.ask(&[b"GET", &self.key(index)])?;
            Ok(u64::from(matches!(reply, Reply::Bulk(value) if version_in(&value) < Some(invalidated.load(SeqCst)))))
        }).sum()
    }
}

/// Returns the median ratio of the nodes' CPU times, for pipelines of 16 on one connection.
fn hit_cost(place: &Place, keyspace: &str, rounds: u16) -> Result<f64, BenchError> {
    let mut client = connect(place.addresses[0], keyspace).map_err(failed)?;
    let keys = Vec::from_iter((0..50_000).map(|it| format!("hit:{it}")));
    let mut used_ns = |name: &[u8], rest: &[&[u8]]| {
        let before = cpu::Threads::of(&place.processes)?;
        for keys in keys.chunks(16) {
            let commands =
                Vec::from_iter(keys.iter().map(|key| [&[name, key.as_bytes()], rest].concat()));
            let replies = client
                .pipeline(&Vec::from_iter(commands.iter().map(Vec::as_slice)))
                .map_err(failed)?;
            if let Some(Reply::Error(text)) = replies.into_iter().find(Reply::is_error) {
                return Err(failed(ClientError::Server(text)));
            }
        }
        Ok(cpu::Threads::of(&place.processes)?.ns_since(&before) as f64)
    };
    used_ns(b"SET", &[&[0; 64]])?;
    let ratios = (0..rounds)
        .map(|_| Ok(used_ns(b"GETLEASE", &[b"10000", b"BLOCK", b"250"])? / used_ns(b"GET", &[])?));
    Ok(median(ratios.collect::<Result<Vec<f64>, BenchError>>()?.into_iter()))
}

fn connect(address: SocketAddr, keyspace: &str) -> Result<BlockingClient, ClientError> {
    let mut client = BlockingClient::connect(address)?;
    client.ask(&[b"SELECT", keyspace.as_bytes()]).map(|_| client)
}

fn version_in(value: &[u8]) -> Option<u64> {
    value.try_into().ok().map(u64::from_le_bytes)
}

fn failed(error: ClientError) -> BenchError {
    BenchError::server("a request failed", std::io::Error::other(error))
}
