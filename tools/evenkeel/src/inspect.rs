//! `evenkeel inspect`: prints a summary of a data directory.
//!
//! The engine reports the on-disk structures, and this module aggregates and formats them.
//! Inspection is read-only and is safe while a node is running in the directory.

use std::collections::BTreeMap;
use std::fmt::Write;
use std::path::Path;

use evenkeel_engine::disk::has_segments;
use evenkeel_engine::inspect::{
    ChunkSummary, Finding, RecordSummary, SuperblockSummary, inspect, superblocks,
};
use evenkeel_engine::{EngineError, Identity, RecordKind};

use crate::arguments::InspectArguments;
use crate::failure::{Exit, Failure};
use crate::output::write_out;
use crate::output::write_table;

/// Buffered chunk and record lines are written out when they reach this many bytes.
const DETAILS_SIZE_MAX: usize = 64 * 1024;

/// Aggregated contents of a data directory.
#[derive(Debug, Default)]
struct Summary {
    superblocks: Vec<Result<SuperblockSummary, String>>,
    segments: BTreeMap<u32, Segment>,
    streams: BTreeMap<u32, Stream>,
    damage: Vec<String>,
    /// With `--records`, the chunk and record lines that have not been written out yet.
    details: Option<String>,
}

#[derive(Debug, Default)]
struct Segment {
    size: u64,
    chunks: u64,
    records: u64,
    unused: u64,
    /// First and last sequence number.
    sequences: Option<(u64, u64)>,
}

/// Record statistics of one consensus group.
#[derive(Debug, Default)]
struct Stream {
    entries: u64,
    states: u64,
    items: u64,
    payload_bytes: u64,
    /// Payload size before compression.
    plain_bytes: u64,
    /// Lowest and highest log index of the group's entries.
    positions: Option<(u64, u64)>,
    /// Highest known commit index.
    commit: u64,
}

/// Prints a summary of the data directory without modifying it.
pub(crate) fn run(arguments: &InspectArguments) -> Result<(), Failure> {
    let dir = &arguments.dir;
    let details = arguments.records.then(String::new);
    let mut summary = Summary { details, ..Summary::default() };
    let mut written = Ok(());
    let mut each = |finding| {
        summary.add(finding);
        if let Some(details) =
            summary.details.as_mut().filter(|lines| DETAILS_SIZE_MAX <= lines.len())
        {
            if written.is_ok() {
                written = write_out(details.as_bytes());
            }
            details.clear();
        }
    };
    match inspect(dir, &mut each) {
        Ok(()) => written.and_then(|()| write_out(summary.describe().as_bytes())),
        Err(EngineError::Empty) => {
            let message = format!("no Evenkeel data in `{}`", dir.display());
            Err(Failure::new(Exit::Usage, message)
                .hint("With `evenkeel up`, a node's data is in DIR/node-N/data."))
        }
        Err(error) => {
            let message = format!("cannot inspect `{}`", dir.display());
            Err(Failure::new(Exit::Usage, message).because(&error))
        }
    }
}

/// Returns the identity of the node that owns a data directory, or `None` if it holds no data.
///
/// # Errors
/// Fails if the directory or both copies of the superblock cannot be read.
pub(crate) fn identity(dir: &Path) -> Result<Option<Identity>, Failure> {
    let mut summary = Summary::default();
    // The log may be large, so scan it only if there is no superblock.
    let result = match superblocks(dir) {
        Ok(copies) => {
            summary.superblocks = copies;
            Ok(())
        }
        Err(EngineError::Empty) => inspect(dir, &mut |finding| summary.add(finding)),
        Err(error) => Err(error),
    };
    match result {
        Err(EngineError::Empty) => Ok(None),
        Err(EngineError::Folder { .. }) if !dir.exists() => Ok(None),
        Err(error) => {
            let message = format!("cannot use `{}`", dir.display());
            Err(Failure::new(Exit::Internal, message).because(&error))
        }
        Ok(()) => match summary.superblock() {
            Some(superblock) => Ok(Some(superblock.identity.clone())),
            // The first write of the superblock was interrupted.
            None if !has_segments(dir) => Ok(None),
            None => {
                let copies = summary.superblocks.iter().filter_map(|copy| copy.as_ref().err());
                let copies: Vec<&str> = copies.map(String::as_str).collect();
                let message = format!(
                    "cannot use `{}`: no copy of its superblock can be read ({})",
                    dir.display(),
                    copies.join("; ")
                );
                Err(Failure::new(Exit::Internal, message)
                    .hint("Undo any changes to the directory, or use the release that wrote it."))
            }
        },
    }
}

impl Summary {
    fn add(&mut self, finding: Finding) {
        match finding {
            Finding::Superblock { content, .. } => self.superblocks.push(content),
            Finding::Segment { segment, size } => self.segment(segment).size = size,
            Finding::Chunk(chunk) => self.add_chunk(&chunk),
            Finding::Record(record) => self.add_record(&record),
            Finding::Unused { segment, size, .. } => self.segment(segment).unused = size,
            Finding::Damage { segment, offset, size, torn } => {
                let cause = if torn { "consistent with a torn write" } else { "not a torn write" };
                let location = format!("{size} bytes at byte {offset} of segment {segment}");
                self.damage.push(format!("{location}, {cause}"));
            }
        }
    }

    fn add_chunk(&mut self, chunk: &ChunkSummary) {
        let ChunkSummary { segment, offset, size, number, incarnation, durable_upto, .. } = chunk;
        let first = chunk.first_sequence;
        let last = chunk.last_sequence;
        let stats = self.segment(*segment);
        stats.chunks += 1;
        if !chunk.aside {
            stats.records += last + 1 - first;
            let start = stats.sequences.map_or(first, |(start, _)| start);
            stats.sequences = Some((start, last));
        }
        let damage_note = if chunk.whole { "" } else { ", DAMAGED" };
        self.detail(format_args!(
            "chunk {number} at {segment}:{offset}, {size} bytes, incarnation {incarnation}, \
             sequences {first}-{last}, durable to {durable_upto}{damage_note}"
        ));
    }

    fn add_record(&mut self, record: &RecordSummary) {
        let RecordSummary { sequence, offset, kind, stream, position, commit, .. } = *record;
        let [round, replica] = record.stamp;
        let payload = record.payload_size;
        let stats = self.streams.entry(stream).or_default();
        stats.payload_bytes += payload;
        stats.plain_bytes += record.plain_size.unwrap_or(payload);
        stats.commit = stats.commit.max(commit);
        match kind {
            RecordKind::Entry => {
                stats.entries += 1;
                let (first, last) = stats.positions.unwrap_or((u64::MAX, 0));
                stats.positions = Some((first.min(position), last.max(position)));
            }
            RecordKind::State => stats.states += 1,
            // A value relocated by compaction counts as an item of its stream.
            RecordKind::Item | RecordKind::Moved => stats.items += 1,
            RecordKind::Page => stats.states += 1,
        }
        self.detail(format_args!(
            "  {sequence} at {offset}: {kind:?} of {}, position {position}, stamp {round}.{replica}, \
             committed to {commit}, {payload} bytes{}{}",
            stream_name(stream),
            record.plain_size.map(|size| format!(" of {size}")).unwrap_or_default(),
            if record.encrypted { ", encrypted" } else { "" }
        ));
    }

    fn segment(&mut self, number: u32) -> &mut Segment {
        self.segments.entry(number).or_default()
    }

    fn detail(&mut self, line: std::fmt::Arguments<'_>) {
        if let Some(details) = &mut self.details {
            writeln!(details, "{line}").expect("writing to a String cannot fail");
        }
    }

    /// Returns the newest readable copy of the superblock.
    fn superblock(&self) -> Option<&SuperblockSummary> {
        let readable = self.superblocks.iter().filter_map(|copy| copy.as_ref().ok());
        readable.max_by_key(|superblock| superblock.generation)
    }

    fn describe(&self) -> String {
        let mut lines = Vec::from_iter(self.details.clone());
        match self.superblock() {
            Some(superblock) => {
                let Identity { cluster, node, name } = &superblock.identity;
                let state =
                    if superblock.clean { "cleanly" } else { "not cleanly, or still running" };
                lines.push(format!("node         {name} (replica {node})"));
                lines.push(format!("cluster      {cluster}"));
                lines.push(format!("incarnation  {}", superblock.incarnation));
                lines.push(format!("stopped      {state}"));
                lines
                    .push(format!("durable      at least to sequence {}", superblock.durable_upto));
                if let Some(key) = superblock.key {
                    lines.push(format!(
                        "encrypted    with root key {key}; payloads were not decrypted"
                    ));
                }
            }
            None => lines.push("superblock   no copy can be read".to_owned()),
        }
        lines.extend(self.damage.iter().map(|damage| format!("damage       {damage}")));
        lines.push(String::new());

        let mut text = lines.join("\n") + "\n";
        write_table(&mut text, &self.segment_rows());
        text.push('\n');
        write_table(&mut text, &self.stream_rows());
        text
    }

    fn segment_rows(&self) -> Vec<[String; 6]> {
        let heading = ["segment", "size", "chunks", "records", "unused", "sequences"];
        let rows = self.segments.iter().map(|(number, segment)| {
            [
                number.to_string(),
                mib(segment.size),
                segment.chunks.to_string(),
                segment.records.to_string(),
                mib(segment.unused),
                format_range(segment.sequences),
            ]
        });
        [heading.map(String::from)].into_iter().chain(rows).collect()
    }

    fn stream_rows(&self) -> Vec<[String; 8]> {
        let heading = [
            "group",
            "entries",
            "states",
            "items",
            "payload",
            "as stored",
            "committed",
            "log indexes",
        ];
        let rows = self.streams.iter().map(|(number, stream)| {
            [
                stream_name(*number),
                stream.entries.to_string(),
                stream.states.to_string(),
                stream.items.to_string(),
                stream.plain_bytes.to_string(),
                stream.payload_bytes.to_string(),
                stream.commit.to_string(),
                format_range(stream.positions),
            ]
        });
        [heading.map(String::from)].into_iter().chain(rows).collect()
    }
}

/// Group 0 holds the placement map. Any other group has a keyspace's id in its upper 16 bits, and
/// its shard's number plus 1 in the lower 16. `default` has the id 0.
fn stream_name(number: u32) -> String {
    match (number >> 16, (number & 0xffff).checked_sub(1)) {
        (0, None) => "map".to_owned(),
        (0, Some(shard)) => format!("shard {shard}"),
        (id, Some(shard)) => format!("keyspace id {id} shard {shard}"),
        (_, None) => format!("stream {number}"),
    }
}

fn format_range(bounds: Option<(u64, u64)>) -> String {
    bounds.map(|(first, last)| format!("{first}-{last}")).unwrap_or_default()
}

fn mib(bytes: u64) -> String {
    format!("{:.1}M", bytes as f64 / f64::from(1 << 20))
}

#[cfg(test)]
mod tests;
