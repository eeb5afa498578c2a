//! The summary of a backup's contents, as text or JSON.

use std::fmt::Write;

use evenkeel_runtime::clock;
use evenkeel_wire::backup::{End, FileReader, Frame, Header, Keyspace, ShardEnd};
use serde::Serialize;

use super::accounts::Counts;
use super::encryption_note;
use super::keyspaces::DEFAULT_NAME;
use super::source::Source;
use super::time::utc;
use crate::failure::{Exit, Failure};
use crate::output::write_table;
use crate::progress::{Progress, mib};

/// Schema of `--output json`. Fields may be added but never renamed or removed.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub(super) struct Contents {
    pub file: String,
    pub id: String,
    pub cluster: String,
    pub epoch: u64,
    pub software: String,
    pub started_ms: u64,
    pub finished_ms: u64,
    pub file_bytes: u64,
    pub keys: u64,
    /// Number of keys with a TTL.
    pub keys_volatile: u64,
    /// Number of keys that have already expired. A restore skips them.
    pub keys_expired: u64,
    pub entry_bytes: u64,
    /// The shards of `default`, followed by those of the other keyspaces. A multi-master keyspace
    /// has one entry for all of its shards, with the log index 0.
    pub shards: Vec<Shard>,
    /// The keyspaces that the backup defines. Empty in format 1.
    pub keyspaces: Vec<Definition>,
    /// The ID of the root key, if the backup is encrypted.
    pub encryption_key: Option<String>,
    /// `None` if the backup has no users and roles.
    pub accounts: Option<Counts>,
    /// The number of keyspaces whose keys have been read.
    #[serde(skip)]
    stream: usize,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub(super) struct Definition {
    pub name: String,
    pub number: u8,
    pub replication: String,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub(super) struct Shard {
    pub keyspace: String,
    pub shard: u32,
    /// Log index of the shard's snapshot: it includes all entries up to this index and no others.
    pub position: u64,
    pub taken_ms: u64,
    pub keys: u64,
    pub entry_bytes: u64,
}

impl Contents {
    /// Adds the frame that `reader` has just returned.
    pub(super) fn record(&mut self, frame: &Frame<'_>, reader: &FileReader, now_ms: u64) {
        match frame {
            Frame::Header(header) if self.stream == 0 => {
                *self =
                    Contents { accounts: Counts::of(reader.accounts()), ..Contents::begin(header) };
                self.define(reader.manifest().map_or(&[], |it| &it.keyspaces));
            }
            Frame::Header(_) => (),
            Frame::Part(_, entries) => {
                entries.iter().for_each(|entry| self.count_expiry(entry.expires_at_ms, now_ms));
            }
            Frame::ShardEnd(end) => {
                let keyspace = reader
                    .manifest()
                    .and_then(|it| it.with_keys().nth(self.stream.checked_sub(1)?));
                self.add_shard(keyspace.map_or(DEFAULT_NAME, |it| &it.name), end);
            }
            Frame::End(end) => self.end(end),
        }
    }

    /// Returns a line about the accounts, if there are any.
    pub(super) fn describe_accounts(&self) -> String {
        self.accounts.map_or_else(String::new, |counts| format!("the backup has {counts}\n"))
    }

    fn begin(header: &Header) -> Contents {
        Contents {
            id: format!("{:016x}", header.id),
            cluster: format!("{:016x}", header.cluster),
            epoch: header.epoch,
            software: header.software.clone(),
            started_ms: header.started_ms,
            ..Contents::default()
        }
    }

    fn count_expiry(&mut self, expires_at_ms: u64, now_ms: u64) {
        self.keys_volatile += u64::from(expires_at_ms != 0);
        self.keys_expired += u64::from(expires_at_ms != 0 && expires_at_ms <= now_ms);
    }

    fn define(&mut self, keyspaces: &[Keyspace]) {
        let created = keyspaces.iter().filter(|keyspace| !keyspace.is_built_in());
        self.keyspaces.extend(created.map(|keyspace| Definition {
            name: keyspace.name.clone(),
            number: keyspace.number,
            replication: keyspace.mode().to_owned(),
        }));
    }

    fn add_shard(&mut self, keyspace: &str, end: &ShardEnd) {
        self.shards.push(Shard {
            keyspace: keyspace.to_owned(),
            shard: end.shard,
            position: end.position,
            taken_ms: end.taken_ms,
            keys: end.size.key_count,
            entry_bytes: end.size.entry_bytes,
        });
    }

    /// Adds the totals of one keyspace.
    fn end(&mut self, end: &End) {
        self.stream += 1;
        self.finished_ms = end.finished_ms;
        self.keys += end.size.key_count;
        self.entry_bytes += end.size.entry_bytes;
    }

    pub(super) fn format_text(&self) -> String {
        let mut text = format!(
            "{}: backup {} of cluster {}, map epoch {}, written by {}\n\
             taken from {} to {} UTC, {} shards, {} keys ({} with a TTL, {} of them expired), \
             {}{}\n\n",
            self.file,
            self.id,
            self.cluster,
            self.epoch,
            self.software,
            utc(self.started_ms),
            utc(self.finished_ms),
            self.shards.len(),
            self.keys,
            self.keys_volatile,
            self.keys_expired,
            mib(self.file_bytes),
            encryption_note(self.encryption_key.as_deref()),
        );
        if !self.keyspaces.is_empty() {
            let mut table = vec![["keyspace", "number", "replication", "keys"].map(str::to_owned)];
            let count = |name: &str| {
                let counts = self.shards.iter().filter(|it| it.keyspace == name).map(|it| it.keys);
                counts
                    .reduce(|sum, keys| sum + keys)
                    .map_or("only the settings".to_owned(), |it| it.to_string())
            };
            if self.shards.iter().any(|it| it.keyspace == DEFAULT_NAME) {
                table.push([DEFAULT_NAME, "0", "paxos", &count(DEFAULT_NAME)].map(str::to_owned));
            }
            let keyspaces = self.keyspaces.iter().cloned();
            table.extend(keyspaces.map(|it| {
                [it.name.clone(), it.number.to_string(), it.replication, count(&it.name)]
            }));
            write_table(&mut text, &table);
            text.push('\n');
        }
        let mut table =
            vec![["shard", "as of (UTC)", "log index", "keys", "bytes"].map(str::to_owned)];
        table.extend(self.shards.iter().map(|shard| {
            let Shard { ref keyspace, shard, position, taken_ms, keys, entry_bytes } = *shard;
            [
                if keyspace == DEFAULT_NAME {
                    shard.to_string()
                } else {
                    format!("{keyspace}/{shard}")
                },
                utc(taken_ms),
                position.to_string(),
                keys.to_string(),
                entry_bytes.to_string(),
            ]
        }));
        write_table(&mut text, &table);
        writeln!(text, "\n{}ok: all checksums and counts match", self.describe_accounts()).ok();
        text
    }
}

/// Reads and verifies a whole backup, and returns its summary.
pub(super) fn read(source: &mut Source) -> Result<Contents, Failure> {
    let file = source.path().display().to_string();
    let mut contents = Contents::default();
    let mut progress = Progress::new();
    let now_ms = clock::wall_ms();
    loop {
        let offset = source.offset();
        progress.at(|seconds| {
            let rate = mib((offset as f64 / seconds) as u64);
            format!("verifying: {} read, {rate}/s", mib(offset))
        });
        let read = source.next(|frame, reader| contents.record(&frame, reader, now_ms))?;
        if read.is_none() {
            contents.file_bytes = source.offset();
            contents.encryption_key = source.key_id().map(|id| id.to_string());
            if contents.shards.is_empty() {
                return Err(Failure::new(Exit::Failed, format!("{file} contains no shards")));
            }
            return Ok(Contents { file, ..contents });
        }
    }
}
