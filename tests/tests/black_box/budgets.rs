//! Checks a node's peak memory usage under a mixed client load.

use std::fs;
use std::thread;

use evenkeel_model::Random;

use crate::binary::{TempDir, signal};
use crate::cluster::free_ports;
use crate::resp::{Reply, Resp};
use crate::serve::{serve, wait_until_serving};

/// Memory budget of each of the two keyspaces.
const BUDGET: &str = "32 MiB";
const BUDGETS_BYTES: u64 = 2 * (32 << 20);
/// Allowed memory beyond the budgets under this load: the tail of each shard's replication log, network
/// and disk buffers, and allocator fragmentation. The measured overhead is about 90 MiB.
const OVERHEAD_BYTES: u64 = 105 << 20;

const CLIENT_COUNT: u64 = 8;
const PIPELINE_COUNT: u64 = 300;
const PIPELINE_SIZE: u64 = 64;
/// Keys per client. With their values they total several times the budget.
const KEY_COUNT: u64 = 60_000;

/// Returns a random command: a small, large or expiring write, a delete, or a read.
fn command(random: &mut Random, client: u64) -> Vec<Vec<u8>> {
    let key = format!("client-{client}-key-{}", random.below(KEY_COUNT)).into_bytes();
    let small = vec![b's'; 20 + random.below(500) as usize];
    match random.below(100) {
        0..60 => vec![b"SET".to_vec(), key, small],
        60..70 => vec![b"SET".to_vec(), key, small, b"PX".to_vec(), b"300".to_vec()],
        70..72 => vec![b"SET".to_vec(), key, vec![b'l'; 1 + random.below(200_000) as usize]],
        72..80 => vec![b"DEL".to_vec(), key],
        _ => vec![b"GET".to_vec(), key],
    }
}

fn work(port: u16, client: u64) {
    let mut random = Random(client);
    let mut resp = Resp::connect(port).unwrap();
    assert_eq!(resp.ask(&format!("SELECT {}", client % 2)), Reply::Simple("OK".to_owned()));
    for _ in 0..PIPELINE_COUNT {
        let commands: Vec<_> = (0..PIPELINE_SIZE).map(|_| command(&mut random, client)).collect();
        for reply in resp.pipeline(&commands).unwrap() {
            assert!(!matches!(reply, Reply::Error(_)), "{reply:?}");
        }
    }
}

/// Returns the peak resident set size of a process in bytes, without the pages of its executable, whose
/// size depends on the build.
pub(crate) fn peak(process_id: u32) -> u64 {
    let status = fs::read_to_string(format!("/proc/{process_id}/status")).unwrap();
    let bytes = |name| {
        let line = status.lines().find_map(|line| line.strip_prefix(name)).unwrap();
        line.trim().strip_suffix(" kB").unwrap().parse::<u64>().unwrap() * 1024
    };
    bytes("VmHWM:") - bytes("RssFile:")
}

/// Pipelining clients write several times the budget of both keyspaces.
#[test]
#[ignore = "ci"]
fn peak_memory_stays_within_the_budgets_plus_a_fixed_overhead() {
    let temp = TempDir::new();
    let port = free_ports(1);
    let budgets = [
        ("EVENKEEL_KEYSPACES_DEFAULT_MEMORY_MAX", BUDGET),
        ("EVENKEEL_KEYSPACES_CACHE_MEMORY_MAX", BUDGET),
    ];
    let mut node = serve(&temp, port, &budgets);
    wait_until_serving(port);
    thread::scope(|scope| {
        for client in 0..CLIENT_COUNT {
            scope.spawn(move || work(port, client));
        }
    });
    let peak = peak(node.id());
    assert!(BUDGETS_BYTES / 2 < peak, "{peak} bytes: the load was too small");
    assert!(peak <= BUDGETS_BYTES + OVERHEAD_BYTES, "{} MiB", peak >> 20);
    signal(node.id(), "TERM");
    assert_eq!(node.wait().unwrap().code(), Some(0));
}
