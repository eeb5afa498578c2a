//! Whims of all crates, by name: what the product may do at any time and hardly ever does. Most worlds have
//! some of them all the time; see `evenkeel_node::whims`.

use std::fmt::Write as _;

use evenkeel_engine::whims::{self as engine_whims, Whim as EngineWhim};
use evenkeel_node::whims::{self as node_whims, Whim as NodeWhim};

enum Whim {
    Engine(EngineWhim),
    Node(NodeWhim),
}

fn all() -> impl Iterator<Item = (String, Whim)> {
    let engine = EngineWhim::ALL.iter();
    let engine = engine.map(|(whim, name)| (format!("engine/{name}"), Whim::Engine(*whim)));
    let node = NodeWhim::ALL.iter();
    engine.chain(node.map(|(whim, name)| (format!("node/{name}"), Whim::Node(*whim))))
}

fn named(name: &str) -> Option<Whim> {
    all().find(|(of, _)| of == name).map(|(_, whim)| whim)
}

/// "room/name" of each.
pub fn names() -> Vec<String> {
    all().map(|(name, _)| name).collect()
}

/// From now on this process has these.
///
/// # Errors
/// The name that means nothing.
pub fn have(names: &[String]) -> Result<(), String> {
    names.iter().try_for_each(|name| {
        match named(name) {
            Some(Whim::Engine(whim)) => engine_whims::have(whim),
            Some(Whim::Node(whim)) => node_whims::have(whim),
            None => {
                return Err(format!("no whim is `{name}`; there are {}", self::names().join(", ")));
            }
        }
        Ok(())
    })
}

/// Which of these has made a difference, as `coverage` says it of troubles.
pub fn coverage(names: &[String]) -> String {
    names.iter().fold(String::new(), |mut line, name| {
        let felt = match named(name) {
            Some(Whim::Engine(whim)) => engine_whims::was_felt(whim),
            Some(Whim::Node(whim)) => node_whims::was_felt(whim),
            None => false,
        };
        let _ = write!(line, " {name}=1/{}", u8::from(felt));
        line
    })
}
