//! Assigns lanes from top to bottom: the supervisor, the cluster's nodes, the clients that a failure
//! involves, then the others.

use std::collections::BTreeMap;

/// Maps the simulated hosts to lanes.
pub(super) struct Lanes {
    names: Vec<String>,
    by_number: BTreeMap<String, usize>,
}

impl Lanes {
    pub(super) fn new(names: &[(String, String)], ledger: &[String]) -> Lanes {
        let is_involved =
            |name: &str| ledger.iter().any(|it| it.contains(&(name.replace('-', " ") + " ")));
        let rank = |name: &str| match name {
            "world" => 0,
            name if name.starts_with("node-") => 1,
            name if is_involved(name) => 2,
            _ => 3,
        };
        let mut sorted: Vec<&(String, String)> = names.iter().collect();
        sorted.sort_by_key(|(_, name)| (rank(name), name.len(), name.clone()));
        let by_number =
            sorted.iter().enumerate().map(|(lane, (number, _))| (number.clone(), lane)).collect();
        Lanes { names: sorted.into_iter().map(|(_, name)| name.clone()).collect(), by_number }
    }

    /// Returns the lane of a host, or the supervisor's lane if the host is unknown.
    pub(super) fn of(&self, number: &str) -> usize {
        self.by_number.get(number).copied().unwrap_or(0)
    }

    /// Returns true if the lane belongs to a cluster node.
    pub(super) fn is_node(&self, lane: usize) -> bool {
        self.names.get(lane).is_some_and(|name| name.starts_with("node-"))
    }

    pub(super) fn names(&self) -> &[String] {
        &self.names
    }
}
