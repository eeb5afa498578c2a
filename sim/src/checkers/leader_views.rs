//! Compares what the nodes know of the leaders.

use crate::environment::fault::node_name;

/// A running node's index, and the name of each shard's leader according to that node.
pub(super) type View = (usize, Vec<Option<String>>);

pub(super) fn disagreement(views: &[View]) -> Option<String> {
    let (first, expected) = views.first()?;
    views.iter().find_map(|(index, leaders)| {
        let differs =
            |shard: &usize| leaders[*shard].is_none() || leaders[*shard] != expected[*shard];
        let shard = (0..leaders.len()).find(differs)?;
        Some(format!(
            "for shard {shard}, {} names {:?} and {} names {:?}",
            node_name(*first),
            expected[shard],
            node_name(*index),
            leaders[shard]
        ))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unknown_or_different_leader_is_rejected() {
        let check = |leaders: [Option<&str>; 2]| {
            let view = |index: usize| (index, vec![leaders[index].map(str::to_owned)]);
            disagreement(&[view(0), view(1)])
        };
        assert_eq!(check([Some("a"), Some("a")]), None);
        assert!(check([Some("a"), Some("b")]).is_some());
        assert!(check([Some("a"), None]).is_some());
        assert!(check([None, None]).is_some());
    }
}
