//! The cases `bytes-*`: one node's memory per key for small strings and collections, all with a TTL.
//! They share a table with a row for each shape.
//!
//! The figure is the growth of `used_memory` while the number of keys doubles. It therefore includes dead space
//! and the spare capacity of hash tables, but not what an empty server takes. It does not vary, so there is one round.

use std::ops::Range;

use clap::Parser;

use super::cases::{Baseline, Case, Measure};
use super::client::Client;
use super::table::{self, Column, geometric_mean, rounded};
use super::{Load, Peer, Role, SuiteArguments, start_subjects};
use crate::error::BenchError;
use crate::talk::Reply;
use crate::target;

/// A shape has one part in this many of `--keys`, and then twice that.
const KEY_PARTS: u64 = 8;
/// Number of keys whose commands are sent together.
const BATCH_LEN: u64 = 100;
/// A flush is complete once the server uses at most this many bytes more than at its start.
const FLUSHED_BYTES_MAX: u64 = 1024 * 1024;

/// How a key is written. `#` stands for the number of an element.
struct Shape {
    title: &'static str,
    command: &'static str,
    element: &'static str,
    len: usize,
    /// Each element has a command of its own.
    is_gradual: bool,
}

const HASH: &str = "field# value-of-16-byte";
const SORTED_SET: &str = "17000000# member-name-#";

const SHAPES: [Shape; 10] = [
    Shape::new("String of 32 bytes", "SET", "a-value-of-thirty-two-bytes-....", 1),
    Shape::new("Counter", "INCRBY", "1", 1),
    Shape::new("Hash of 3", "HSET", HASH, 3),
    Shape::new("Hash of 20", "HSET", HASH, 20),
    Shape { is_gradual: true, ..Shape::new("Hash of 10, field by field", "HSET", HASH, 10) },
    Shape::new("Set of 10 names", "SADD", "member-name-#", 10),
    Shape::new("Set of 20 numbers", "SADD", "1000#", 20),
    Shape::new("List of 10", "RPUSH", "element-name-#", 10),
    Shape::new("Sorted set of 3", "ZADD", SORTED_SET, 3),
    Shape::new("Sorted set of 20", "ZADD", SORTED_SET, 20),
];

const SHARED: Case = Case {
    name: "bytes-shared",
    title: "One node, bytes per key in memory",
    target: "node",
    setting: None,
    // The mix only prevents a fill with strings, and the measure is unused.
    load: "--mix set",
    measure: Measure::Cpu,
    baseline: Baseline::Redis("redis"),
};
const DEFAULT: Case =
    Case { name: "bytes-default", title: "One node, bytes per durable key in memory", ..SHARED };

/// The cases, each with the name and the number of its keyspace.
pub(super) const ALL: &[(Case, (&str, u8))] = &[(SHARED, ("shared", 2)), (DEFAULT, ("default", 0))];

impl Shape {
    const fn new(
        title: &'static str,
        command: &'static str,
        element: &'static str,
        len: usize,
    ) -> Shape {
        Shape { title, command, element, len, is_gradual: false }
    }

    fn commands(&self, key_number: u64) -> Vec<String> {
        let key = format!("session:{key_number:012}");
        let elements: Vec<String> = (0..self.len)
            .map(|number| self.element.replace('#', &format!("{number:02}")))
            .collect();
        let writes = elements
            .chunks(if self.is_gradual { 1 } else { self.len })
            .map(|elements| format!("{} {key} {}", self.command, elements.join(" ")));
        writes.chain([format!("EXPIRE {key} 86400")]).collect()
    }
}

/// Runs a case beside Valkey, or else Redis, and returns its columns.
pub(super) fn run(
    case: &Case,
    (keyspace, database): (&str, u8),
    peers: &[Peer],
    arguments: &SuiteArguments,
) -> Result<Vec<Column>, BenchError> {
    let Load { workload, .. } = Load::parse_from(case.load.split(' '));
    let mut own = Vec::new();
    let mut columns = Vec::new();
    for mut subject in start_subjects(case, &workload, &peers[..peers.len().min(1)], arguments)? {
        if subject.role != Role::Baseline {
            subject.target.place.keyspace = database;
        }
        let sizes = measure(&mut Client::open(&subject)?, arguments.keys.div_ceil(KEY_PARTS))?;
        if subject.role == Role::Own {
            own = sizes;
            columns.push(column(format!("`{keyspace}`, bytes"), &own));
        } else {
            let ratios: Vec<f64> = own.iter().zip(sizes).map(|(own, other)| own / other).collect();
            columns.push(column(format!("`{keyspace}` ÷ {}", subject.name), &ratios));
        }
    }
    Ok(columns)
}

pub(super) fn table(columns: &[Column]) -> String {
    table::of_columns("Key with a TTL", &SHAPES.map(|shape| shape.title), columns)
}

fn column(heading: String, figures: &[f64]) -> Column {
    let mean = geometric_mean(figures.iter().copied());
    Column { heading, cells: figures.iter().copied().chain([mean]).map(rounded).collect() }
}

/// Returns the bytes per key of each shape.
fn measure(client: &mut Client, key_count: u64) -> Result<Vec<f64>, BenchError> {
    let mut sizes = Vec::new();
    let empty_bytes = used_bytes(client)?;
    for shape in &SHAPES {
        let half_bytes = fill(client, shape, 0..key_count)?;
        let full_bytes = fill(client, shape, key_count..2 * key_count)?;
        sizes.push((full_bytes as f64 - half_bytes as f64) / key_count as f64);
        client.execute(&["FLUSHDB SYNC".to_owned()])?;
        target::wait_until("the flush has freed the memory", || {
            used_bytes(client).is_ok_and(|bytes| bytes <= empty_bytes + FLUSHED_BYTES_MAX)
        })?;
    }
    Ok(sizes)
}

/// Writes the keys with these numbers, and returns the server's memory afterwards.
fn fill(client: &mut Client, shape: &Shape, numbers: Range<u64>) -> Result<u64, BenchError> {
    for first in numbers.clone().step_by(BATCH_LEN as usize) {
        let batch = first..numbers.end.min(first + BATCH_LEN);
        client.execute(&Vec::from_iter(batch.flat_map(|number| shape.commands(number))))?;
    }
    used_bytes(client)
}

fn used_bytes(client: &mut Client) -> Result<u64, BenchError> {
    let text = match client.execute(&["INFO memory".to_owned()])? {
        Reply::Bulk(bytes) => String::from_utf8_lossy(&bytes).into_owned(),
        _ => String::new(),
    };
    let bytes = text.lines().find_map(|line| line.strip_prefix("used_memory:")?.parse().ok());
    bytes.ok_or_else(|| BenchError::server("cannot read the memory", "INFO has no `used_memory`"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_gets_its_elements_and_then_its_ttl() {
        let shape = Shape::new("", "SADD", "m#", 2);
        let [key, ttl] = ["session:000000000007", "EXPIRE session:000000000007 86400"];
        assert_eq!(shape.commands(7), [&format!("SADD {key} m00 m01"), ttl]);
        assert_eq!(
            Shape { is_gradual: true, ..shape }.commands(7),
            [&format!("SADD {key} m00"), &format!("SADD {key} m01"), ttl]
        );
    }
}
