//! `import --follow`: copies all keys, and then each changed key again, until the writes stop.
//!
//! **Invariant.** A key leaves the backlog before it is read, so its last copy is newer than its last change. If a
//! change may have been missed, the import starts over.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use evenkeel_rdb::{Event, Kind, Visitor};
use evenkeel_runtime::clock::monotonic_us;

use super::batcher::Batcher;
use super::changes::{Changes, pause};
use super::databases::Targets;
use super::link::Dialer;
use super::live::{Database, Info, Servers};
use super::url::Address;
use super::writer::Work;
use crate::failure::{Exit, Failure};
use crate::progress::mib;

const ROUND_PAUSE: Duration = Duration::from_millis(100);
const RESTART_PAUSE: Duration = Duration::from_secs(2);
/// With the pauses, these attempts outlast the failover of a cluster with default settings.
const RESTART_COUNT_MAX: usize = 30;
const PAGE_LEN: usize = 1000;
/// `DUMP` blocks the source, so a key of this size is copied only once it has not changed for `SETTLED_US`.
const LARGE_SIZE: i64 = 1 << 20;
const SETTLED_US: u64 = 30_000_000;
/// The last pass starts when the source has had no write for this long.
const LAST_PASS_US: u64 = 1_000_000;
/// Changes with every write, but not when a key expires.
const WRITE_COUNTER: &str = "rdb_changes_since_last_save";
/// Some servers do not report what these commands change.
const UNREPORTED: &str = "xack xackdel xautoclaim xclaim xgroup xgroup|create xgroup|createconsumer xgroup|delconsumer \
                          xgroup|destroy xgroup|setid xnack xreadgroup xsetid";

pub(super) struct Follower {
    servers: Servers,
    targets: Targets,
    quiet_us: u64,
    /// The first `INFO` of each server.
    first: BTreeMap<Address, Info>,
    /// Since all keys were last copied.
    restart_count: usize,
}

/// One primary of the source.
struct Primary<'a> {
    dialer: &'a Dialer,
    address: &'a Address,
    first: &'a Info,
    latest: Info,
    changes: Changes,
    /// Database 0, and the imported ones that have had keys. A report names no database.
    databases: BTreeMap<u64, Database<'a>>,
    /// The large keys that have changed, with their size and the time.
    postponed: BTreeMap<Bytes, (i64, u64)>,
    streams: BTreeSet<Bytes>,
    /// An `UNREPORTED` command may have run since they were copied.
    has_stale_streams: bool,
}

impl Follower {
    pub(super) fn new(servers: Servers, targets: &Targets, quiet_seconds: u32) -> Follower {
        Follower {
            servers,
            targets: targets.clone(),
            quiet_us: u64::from(quiet_seconds) * 1_000_000,
            first: BTreeMap::new(),
            restart_count: 0,
        }
    }

    /// Returns warnings.
    pub(super) fn run(mut self, batcher: &mut Batcher) -> Result<Vec<String>, Failure> {
        loop {
            let reason = match (self.follow(batcher), self.servers.refresh()) {
                (_, Ok(true)) => "hash slots of the source have moved".to_owned(),
                (Err(failure), _) | (Ok(_), Err(failure)) if failure.is_transient => {
                    failure.message
                }
                (result, refreshed) => {
                    return result.and_then(|warnings| refreshed.map(|_| warnings));
                }
            };
            self.restart_count += 1;
            if RESTART_COUNT_MAX <= self.restart_count
                || !batcher.tell(Work::Notice(format!("starting over: {reason}")))
            {
                return Err(Failure::new(
                    Exit::Unavailable,
                    format!("no copy was complete in {RESTART_COUNT_MAX} attempts: {reason}"),
                ));
            }
            pause(RESTART_PAUSE);
        }
    }

    fn follow(&mut self, batcher: &mut Batcher) -> Result<Vec<String>, Failure> {
        let (dialer, targets, addresses) =
            (&self.servers.dialer, &self.targets, self.servers.primaries());
        for &address in &addresses {
            let link = &mut dialer.open(address)?;
            let info = Info::read_all(link)?;
            // It may be the target, whose keys are about to be deleted.
            if info.is_of_evenkeel() && !self.servers.info.is_of_evenkeel() {
                let message = format!("{} has been replaced by a node of Evenkeel", link.name);
                return Err(Failure::new(Exit::Failed, message));
            }
            self.first.entry(address.clone()).or_insert(info);
        }
        let open =
            addresses.into_iter().map(|it| Primary::open(dialer, it, &self.first[it], targets));
        let mut all: Vec<Primary<'_>> = open.collect::<Result<_, _>>()?;
        batcher.start_over();
        all.iter_mut().try_for_each(|it| it.copy_all(targets, batcher))?;
        self.restart_count = 0;
        let (mut written_us, mut is_last) = (monotonic_us(), false);
        while batcher.tell(backlog(&all)) {
            let (start_us, was_last) = (monotonic_us(), is_last);
            is_last = written_us + LAST_PASS_US <= start_us;
            for primary in &mut all {
                if primary.copy_changes(is_last, targets, batcher)? {
                    (written_us, is_last) = (monotonic_us(), false);
                }
            }
            // The second round confirms that nothing was written during the first.
            if was_last && is_last && written_us + self.quiet_us <= start_us {
                let seconds = self.quiet_us / 1_000_000;
                batcher.tell(Work::Notice(format!(
                    "the source has had no write for {seconds} s; later ones are not copied"
                )));
                break;
            }
            pause(ROUND_PAUSE);
        }
        let has_evicted =
            all.iter().any(|it| it.first.get("evicted_keys") != it.latest.get("evicted_keys"));
        Ok(Vec::from_iter(
            has_evicted.then(|| "the source evicted keys during the import".to_owned()),
        ))
    }
}

impl<'a> Primary<'a> {
    fn open(
        dialer: &'a Dialer,
        address: &'a Address,
        first: &'a Info,
        targets: &Targets,
    ) -> Result<Self, Failure> {
        let changes = Changes::subscribe(dialer.open(address)?)?;
        let mut database = Database::open(dialer, address, first, 0)?;
        let link = database.link()?;
        let latest = Info::read_all(link)?;
        // Starting over could delete the only remaining copy.
        if latest.get("run_id") != first.get("run_id") {
            return Err(Failure::new(Exit::Failed, format!("{} has restarted", link.name))
                .hint("Check that it still has its data, and then import with --replace."));
        } else if latest.get(WRITE_COUNTER).is_empty() {
            return Err(Failure::new(
                Exit::Failed,
                format!("{} cannot be followed: INFO lacks {WRITE_COUNTER}", link.name),
            ));
        }
        let (databases, (postponed, streams)) = ([(0, database)].into(), Default::default());
        let mut this = Primary {
            dialer,
            address,
            first,
            latest,
            changes,
            databases,
            postponed,
            streams,
            has_stale_streams: false,
        };
        this.open_databases(targets).map(|()| this)
    }

    fn open_databases(&mut self, targets: &Targets) -> Result<(), Failure> {
        for number in self.latest.sizes().into_keys() {
            match (self.databases.entry(number), targets.by_database.contains_key(&number)) {
                (Entry::Vacant(entry), true) => {
                    _ = entry.insert(Database::open(self.dialer, self.address, self.first, number)?)
                }
                (_, false) if !targets.is_explicit => {
                    return Err(Failure::new(
                        Exit::Failed,
                        format!("database {number} of the source has keys, but no keyspace"),
                    )
                    .hint("Pass --all-databases, or --database for each database to import."));
                }
                _ => (),
            }
        }
        Ok(())
    }

    fn copy_all(&mut self, targets: &Targets, batcher: &mut Batcher) -> Result<(), Failure> {
        let mut imported =
            self.databases.iter_mut().filter(|it| targets.by_database.contains_key(it.0));
        imported.try_for_each(|(_, it)| it.read(&mut noting_streams(&mut self.streams, batcher)))
    }

    /// Returns whether the server has been written to since the last call.
    fn read_info(&mut self, targets: &Targets) -> Result<bool, Failure> {
        let link = self.databases.get_mut(&0).expect("database 0 is open").link()?;
        let before = std::mem::replace(&mut self.latest, Info::read_all(link)?);
        let differs = |name: &str| before.get(name) != self.latest.get(name);
        if differs("cmdstat_swapdb") {
            return Err(Failure::new(Exit::Unavailable, format!("{} has run SWAPDB", link.name)));
        }
        let was_written = differs(WRITE_COUNTER) || differs("rdb_last_save_time");
        let lacks_statistics = before.get("cmdstat_ping").is_empty();
        self.has_stale_streams |= was_written
            && (lacks_statistics
                || UNREPORTED.split(' ').any(|it| differs(&format!("cmdstat_{it}"))));
        self.open_databases(targets).map(|()| was_written)
    }

    /// Runs one round, and returns what `read_info` does.
    fn copy_changes(
        &mut self,
        is_last: bool,
        targets: &Targets,
        batcher: &mut Batcher,
    ) -> Result<bool, Failure> {
        let mut keys = self.changes.take()?;
        let (was_written, now_us) = (self.read_info(targets)?, monotonic_us());
        let is_last = is_last && !was_written;
        self.postponed.retain(|key, _| !keys.contains(key));
        let settled = BTreeMap::from_iter(
            self.postponed.extract_if(.., |_, it| is_last || it.1 + SETTLED_US <= now_us),
        );
        keys.extend(settled.keys().cloned());
        if is_last && std::mem::take(&mut self.has_stale_streams) {
            keys.append(&mut self.streams);
        }
        let keys = Vec::from_iter(keys);
        for (_, database) in
            self.databases.iter_mut().filter(|it| targets.by_database.contains_key(it.0))
        {
            for page in keys.chunks(PAGE_LEN) {
                let is_wanted = |key: &Bytes, size: i64| {
                    let must_wait = LARGE_SIZE <= size && !is_last && !settled.contains_key(key);
                    self.postponed.extend(must_wait.then(|| (key.clone(), (size, now_us))));
                    !must_wait
                };
                database.read_sized(
                    page,
                    is_wanted,
                    &mut noting_streams(&mut self.streams, batcher),
                )?;
            }
        }
        Ok(was_written)
    }
}

fn noting_streams(streams: &mut BTreeSet<Bytes>, batcher: &mut Batcher) -> impl Visitor {
    move |event: Event| {
        if let Event::Begin(key, Kind::Stream) = &event {
            streams.insert(key.name.clone().into());
        }
        batcher.visit(event)
    }
}

fn backlog(all: &[Primary<'_>]) -> Work {
    let changed: usize = all.iter().map(|it| it.changes.len()).sum();
    let streams: usize =
        all.iter().filter(|it| it.has_stale_streams).map(|it| it.streams.len()).sum();
    let large = mib(all.iter().flat_map(|it| it.postponed.values()).map(|it| it.0 as u64).sum());
    Work::Backlog(format!(
        "backlog: {changed} keys, and for the last pass {large} of large keys and {streams} streams"
    ))
}
