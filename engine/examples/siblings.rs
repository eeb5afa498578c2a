//! Two replicas write one key concurrently. Their merged versions are stored in a log, read back after
//! a restart, and resolved. Run it with `cargo run -p evenkeel-engine --example siblings`.

use std::error::Error;
use std::io::Write;

use bytes::Bytes;
use evenkeel_engine::disk::memory::{MemoryDisk, finish};
use evenkeel_engine::version::{Dot, HybridClock, Sibling, VersionSet, VersionVector};
use evenkeel_engine::{Engine, Identity, Location, Options, Record, RecordKind, Replay};

/// Collects the versions that the log contains.
struct Recovered(VersionSet);

impl Replay for Recovered {
    fn record(&mut self, record: &Record<'_>, _: Location) {
        let bytes = Bytes::copy_from_slice(record.payload);
        self.0.merge(&VersionSet::decode(bytes, &VersionVector::default()).expect("valid"));
    }
}

/// Replaces all versions that a replica has with a new one.
fn write(versions: &mut VersionSet, actor: u64, value: &'static str) {
    let seen = versions.context().clone();
    let dot = Dot { actor, counter: seen.get(actor) + 1 };
    let after = versions.latest().map(|sibling| sibling.timestamp).unwrap_or_default();
    let timestamp = HybridClock::default().tick(1_800_000_000_000, after);
    versions.write(&seen, Sibling { dot, timestamp, value: Some(value.into()), expires_at_ms: 0 });
}

fn values(versions: &VersionSet) -> Vec<Bytes> {
    versions.siblings().iter().filter_map(|sibling| sibling.value.clone()).collect()
}

fn main() -> Result<(), Box<dyn Error>> {
    let mut left = VersionSet::default();
    let mut right = VersionSet::default();
    write(&mut left, 1, "milk");
    write(&mut right, 2, "eggs");
    left.merge(&right);

    let disk = MemoryDisk::new();
    let identity = Identity { cluster: 1, node: 1, name: "example".to_owned() };
    let mut engine = finish(Engine::create(Box::new(disk.clone()), Options::default(), identity))?;
    let payload = &left.encode(&VersionVector::default());
    let kind = RecordKind::Entry;
    engine.append(&Record { kind, stream: 1, position: 1, stamp: [0, 0], commit: 0, payload })?;
    finish(engine.close())?;

    let mut recovered = Recovered(VersionSet::default());
    finish(Engine::open(Box::new(disk), Options::default(), &mut recovered))?;
    let Recovered(mut versions) = recovered;
    writeln!(std::io::stdout(), "after a restart: {:?}", values(&versions))?;
    write(&mut versions, 1, "milk, eggs");
    writeln!(std::io::stdout(), "resolved: {:?}", values(&versions))?;
    Ok(())
}
