//! The buggify points of all crates, by name. A buggify point forces behaviour that is legal but
//! rare. Most runs enable some of them for their whole duration.

use std::fmt::Write as _;

use evenkeel_engine::buggify::{self as engine_buggify, BuggifyPoint as EnginePoint};
use evenkeel_node::buggify::{self as node_buggify, BuggifyPoint as NodePoint};

use crate::scenarios::plan::is_plan_entry;

/// The points that many places ask for. A seed draws each of those places by itself.
pub(crate) const WITH_MANY_PLACES: [&str; 2] = ["node/key-by-key", "node/shelve-all"];
/// Follows the name of a point that is enabled at only some places, and precedes their seed.
pub(crate) const SOME_PLACES: &str = " at some places ";

enum Point {
    Engine(EnginePoint),
    Node(NodePoint),
}

fn all() -> impl Iterator<Item = (String, Point)> {
    let engine = EnginePoint::ALL.iter();
    let engine = engine.map(|(point, name)| (format!("engine/{name}"), Point::Engine(*point)));
    let node = NodePoint::ALL.iter();
    engine.chain(node.map(|(point, name)| (format!("node/{name}"), Point::Node(*point))))
}

fn named(name: &str) -> Option<Point> {
    all().find(|(of, _)| of == name).map(|(_, point)| point)
}

/// Separates the name of a point from the seed of its places, if it has one.
pub(crate) fn split(entry: &str) -> (&str, Option<u64>) {
    let parts = entry.split_once(SOME_PLACES);
    let parsed = parts.and_then(|(name, seed)| Some((name, Some(seed.parse().ok()?))));
    parsed.unwrap_or((entry, None))
}

/// Returns the names of all points, as `crate/name`.
pub fn names() -> Vec<String> {
    all().map(|(name, _)| name).collect()
}

/// Enables the named points for the rest of this process.
///
/// # Errors
/// A name is unknown.
pub fn enable(names: &[String]) -> Result<(), String> {
    names.iter().map(|entry| split(entry)).try_for_each(|(name, seed)| {
        match (named(name), seed) {
            (Some(Point::Engine(point)), _) => engine_buggify::enable(point),
            (Some(Point::Node(point)), None) => node_buggify::enable(point),
            (Some(Point::Node(point)), Some(seed)) => node_buggify::enable_some_places(point, seed),
            (None, _) if is_plan_entry(name) => (),
            (None, _) => {
                return Err(format!(
                    "unknown buggify point `{name}`; available: {}",
                    self::names().join(", ")
                ));
            }
        }
        Ok(())
    })
}

/// Returns which of the named points were triggered, in the format of the `coverage:` line.
pub fn coverage(names: &[String]) -> String {
    let names = names.iter().map(|entry| split(entry).0);
    names.filter(|name| named(name).is_some()).fold(String::new(), |mut line, name| {
        let triggered = match named(name) {
            Some(Point::Engine(point)) => engine_buggify::was_triggered(point),
            Some(Point::Node(point)) => node_buggify::was_triggered(point),
            None => false,
        };
        let _ = write!(line, " {name}=1/{}", u8::from(triggered));
        line
    })
}
