//! The buggify points of all crates, by name. A buggify point forces behaviour that is legal but
//! rare. Most runs enable some of them for their whole duration.

use std::fmt::Write as _;

use evenkeel_engine::buggify::{self as engine_buggify, BuggifyPoint as EnginePoint};
use evenkeel_node::buggify::{self as node_buggify, BuggifyPoint as NodePoint};

use crate::scenarios::plan::{NamedWorkload, Trigger};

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

/// Returns the names of all points, as `crate/name`.
pub fn names() -> Vec<String> {
    all().map(|(name, _)| name).collect()
}

/// Enables the named points for the rest of this process.
///
/// # Errors
/// A name is unknown.
pub fn enable(names: &[String]) -> Result<(), String> {
    names.iter().try_for_each(|name| {
        match named(name) {
            Some(Point::Engine(point)) => engine_buggify::enable(point),
            Some(Point::Node(point)) => node_buggify::enable(point),
            None if NamedWorkload::is_entry(name) || Trigger::is_entry(name) => (),
            None => {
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
    names.iter().filter(|name| named(name).is_some()).fold(String::new(), |mut line, name| {
        let triggered = match named(name) {
            Some(Point::Engine(point)) => engine_buggify::was_triggered(point),
            Some(Point::Node(point)) => node_buggify::was_triggered(point),
            None => false,
        };
        let _ = write!(line, " {name}=1/{}", u8::from(triggered));
        line
    })
}
