use super::*;
use crate::common;
use crate::placement::initial_map;

#[test]
fn shards_are_blocked_only_if_they_need_an_operator() {
    let map = initial_map(&common::cluster(3, 8)).unwrap();
    let lost = map.node_named("node-2").unwrap().replica;
    let mut observed = Observed::default();
    let mut step = Step::default();
    let check = |observed: &Observed, step: &Step, blocked_and_pending, ending: &str| {
        let progress = describe(&map, observed, &MemberTimers::default(), step);
        assert_eq!((progress.blocked, progress.pending), blocked_and_pending, "{ending}");
        assert!(progress.message.ends_with(ending), "{}", progress.message);
    };
    (observed.is_stable, step.unreadable) = (true, 2);
    check(&observed, &step, (0, 2), "some shards have no leader");
    step.down.push(lost);
    observed.members.insert(lost, MemberState::Lost);
    check(&observed, &step, (2, 0), "to copy from: start `node-2`");
    step.unplaced = 3;
    check(&observed, &step, (5, 0), "add a node, or start `node-2`");
    step.moving = 1;
    check(&observed, &step, (5, 0), "restoring the replicas of `node-2`");
    (observed.is_stable, step.moving) = (false, 0);
    check(&observed, &step, (0, 5), "failed or been drained");
}
