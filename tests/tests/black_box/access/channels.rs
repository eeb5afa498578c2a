//! The permissions on channels, and on the keys that push messages name.

use serde_json::json;

use super::{ADMIN_KEY, create_user, log_in, start};
use crate::cluster::wait_until;
use crate::pubsub::{next_message, redirect_tracking};
use crate::resp::{Reply, check};

#[test]
#[ignore = "ci"]
fn a_prefix_limits_the_channels_until_the_permission_is_withdrawn() {
    let node = start(&[]);
    let grants =
        json!([{ "permissions": ["publish", "subscribe"], "keyspace": "*", "prefix": "eu:" }]);
    let tenant = &mut log_in(&node, &create_user(&node, "tenant", &grants));
    let [admin, other] = &mut [(); 2].map(|()| log_in(&node, ADMIN_KEY));
    check(admin, "EVENKEEL AUTH ROLE SET other publish:default", "channels belong to no keyspace");
    check(other, "SUBSCRIBE us:a", "Integer(1)");
    for command in ["PUBLISH us:a m", "SUBSCRIBE eu:a us:a", "PSUBSCRIBE eu*", "PUBSUB NUMSUB us:a"]
    {
        check(tenant, command, "NOPERM");
    }
    check(tenant, "PUBSUB CHANNELS", "Array([])");
    check(tenant, "PSUBSCRIBE eu:*", "Integer(1)");
    check(admin, "PUBLISH eu:a first", "Integer(1)");
    assert_eq!(next_message(tenant), "pmessage eu:* eu:a first");
    create_user(&node, "tenant", &json!([]));
    wait_until("the subscriber is gone", || admin.ask("PUBLISH eu:a m") == Reply::Integer(0));
}

#[test]
#[ignore = "ci"]
fn notifications_and_invalidations_name_only_keys_that_the_user_may_read() {
    let node = start(&["listen.notify_keyspace_events=EA"]);
    let grants = json!([
        { "permissions": ["subscribe"], "keyspace": "*" },
        { "permissions": ["read"], "keyspace": "default", "prefix": "own" },
    ]);
    let key = create_user(&node, "tenant", &grants);
    let [admin, tracker, subscriber] = &mut [ADMIN_KEY, &key, &key].map(|key| log_in(&node, key));
    let Reply::Integer(id) = admin.ask("CLIENT ID") else { panic!() };
    check(tracker, &format!("CLIENT TRACKING ON REDIRECT {id}"), "no connection");
    redirect_tracking(tracker, subscriber, " BCAST");
    check(subscriber, "SUBSCRIBE __keyevent@0__:set", "Integer(2)");
    check(admin, "SET foreign 1", "OK");
    check(admin, "SET own 1", "OK");
    assert_eq!(next_message(subscriber), "message __redis__:invalidate own");
    assert_eq!(next_message(subscriber), "message __keyevent@0__:set own");
}
