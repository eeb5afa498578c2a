//! The work of a server's first member: brings the cluster in line with `node.members`.

use std::rc::Rc;
use std::time::Duration;

use evenkeel_node::api::servers::member_name;
use evenkeel_node::node::Node;
use evenkeel_runtime::{clock, sleep};
use tracing::{debug, warn};

use super::Member;
use crate::serve::auto_join;

/// The pause between two looks at the map, after a failed step, and while members join.
const IDLE_PAUSE: Duration = Duration::from_secs(1);
const RETRY_PAUSE: Duration = Duration::from_millis(250);
const JOIN_PAUSE: Duration = Duration::from_millis(50);
/// Failures are normal for this many microseconds, while peers start and replicas move.
const QUIET_US: u64 = 10_000_000;
/// A failure is logged again after this many microseconds.
const REPEAT_US: u64 = 60_000_000;

/// Admits the configured members, and has the surplus ones drained and removed. It also runs without siblings, because
/// the map may have members whose directories are lost.
pub(in crate::serve) async fn adjust_members(member: &Member, node: &Rc<Node>) -> ! {
    let config = member.server_config();
    let mut report_us = clock::monotonic_us() + QUIET_US;
    loop {
        let result = node.adjust_members().await;
        let is_admitted =
            |number: &u8| node.admits_member(&member_name(&config.node.name, *number));
        let admitted = Vec::from_iter((1..config.node.members).filter(is_admitted));
        member.server.state.send_modify(|state| {
            state.admitted = admitted;
            if member.has_siblings() && state.map.0 != node.map_epoch() {
                state.map = (node.map_epoch(), node.encoded_map().into());
            }
        });

        let now_us = clock::monotonic_us();
        match result {
            Ok(()) => sleep(IDLE_PAUSE).await,
            Err(error) if now_us < report_us => {
                debug!(%error, "the members are not adjusted yet");
                sleep(RETRY_PAUSE).await;
            }
            Err(error) => {
                warn!("the server does not have {} member(s) yet: {error}", config.node.members);
                report_us = now_us + REPEAT_US;
            }
        }
    }
}

/// Creates the keyspaces, waits for the members that have yet to join, and with `cluster.auto_join` gives them their
/// shards unless the rebalancer will. `is_new` says that the cluster has just been created: nothing has to be
/// copied then, so the shards move at once.
pub(in crate::serve) async fn spread_shards(
    member: &Member,
    node: &Rc<Node>,
    is_new: bool,
    create_keyspaces: impl Future<Output = ()>,
) {
    let further = 1..member.server_config().node.members;
    let have_joined = || further.clone().all(|number| node.joined_members().contains(&number));
    let were_complete = have_joined();
    create_keyspaces.await;
    if were_complete || !(is_new || member.server_config().cluster.auto_join) {
        return;
    }

    while !have_joined() {
        sleep(JOIN_PAUSE).await;
    }
    auto_join::balance(node, is_new).await;
}
