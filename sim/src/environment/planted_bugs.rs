//! The planted bugs of all crates, by name.

use evenkeel_core::planted::PlantedBug;

/// A row has a bug, and the scenario, seed and checker that find it.
const TABLE: &str = include_str!("../../planted-bugs.txt");

/// A bug of any crate.
struct Bug {
    name: String,
    shows_in_a_cluster: bool,
    was_reached: bool,
    set_planted: Box<dyn Fn(bool)>,
}

/// Returns the scenario that is most likely to expose this bug, if one is listed.
pub fn home(name: &str) -> Option<&'static str> {
    TABLE
        .lines()
        .find_map(|row| row.strip_prefix(name)?.strip_prefix(' ')?.split_whitespace().next())
}

/// Returns the names, as `crate/name`, of all bugs that a cluster simulation can expose.
pub fn names() -> Vec<String> {
    all().filter(|bug| bug.shows_in_a_cluster).map(|bug| bug.name).collect()
}

/// Enables the named bug in this process, and no other. Returns false if the name is unknown.
pub fn plant(name: &str) -> bool {
    all().for_each(|bug| (bug.set_planted)(false));
    all().find(|bug| bug.name == name).inspect(|bug| (bug.set_planted)(true)).is_some()
}

/// Returns the bugs whose code sites this process has reached. No other bug could have changed the
/// run.
pub fn passed() -> Vec<String> {
    all().filter(|bug| bug.was_reached).map(|bug| bug.name).collect()
}

fn all() -> impl Iterator<Item = Bug> {
    macro_rules! bugs_of {
        ($prefix:literal, $module:path, $shows:expr) => {{
            use $module as module;
            module::Bug::ALL.iter().map(|&bug| Bug {
                name: format!("{}/{}", $prefix, bug.name()),
                shows_in_a_cluster: $shows(bug),
                was_reached: module::was_passed(bug),
                set_planted: Box::new(move |is_planted| module::plant(is_planted.then_some(bug))),
            })
        }};
    }
    // These two crates cannot import the core.
    bugs_of!("engine", evenkeel_engine::bugs, module::Bug::shows_in_a_cluster)
        .chain(bugs_of!("runtime", evenkeel_runtime::simulated::bugs, |_| true))
        .chain(PlantedBug::ALL.iter().map(|&(bug, name)| Bug {
            name: name.to_owned(),
            shows_in_a_cluster: bug.shows_in_a_cluster(),
            was_reached: bug.was_reached(),
            set_planted: Box::new(move |is_planted| bug.set_planted(is_planted)),
        }))
}
