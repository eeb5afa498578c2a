use super::*;
use crate::transport::NodeIdentity;

/// A late reply to a node's previous process must not match a request of the current one.
#[test]
fn two_processes_of_a_node_use_different_request_ids() {
    let [previous, current] = [(); 2].map(|()| {
        let me = NodeIdentity { cluster: 1, replica: ReplicaId(1), name: "me".to_owned() };
        Forwarder::new(&Rc::new(Peers::new(me, &[]))).next_id.get()
    });
    assert!(1_000_000 < previous.abs_diff(current), "{previous} and {current}");
}
