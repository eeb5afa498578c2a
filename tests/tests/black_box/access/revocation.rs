//! A request that waits obeys the loss of a grant or of a key.

use serde_json::{Value, json};

use super::{ADMIN_KEY, code, create_user, log_in, rest, start};
use crate::cluster::wait_until;
use crate::collections::wait_for_blocked;
use crate::resp::{Reply, check, words};

#[test]
#[ignore = "ci"]
fn waiting_requests_end_when_their_user_loses_its_grant_or_is_deleted() {
    let node = start(&[]);
    let admin = &mut log_in(&node, ADMIN_KEY);
    check(admin, "SELECT cache", "OK");
    let grants = json!([{ "permissions": ["read", "write"], "keyspace": "cache" }]);
    let other_grants = json!({ "grants": [{ "permissions": ["read"], "keyspace": "default" }] });
    for (user, (method, path, body), (status, error)) in [
        ("demoted", ("PUT", "/v1/auth/roles/demoted", other_grants), (403, "NOPERM")),
        ("deleted", ("DELETE", "/v1/auth/users/deleted", Value::Null), (401, "NOAUTH")),
    ] {
        let key = create_user(&node, user, &grants);
        check(admin, &format!("GETLEASE {user} 600000"), "fill");
        let commands = [
            "BLPOP list 0".to_owned(),
            "XREAD BLOCK 0 STREAMS stream $".to_owned(),
            format!("GETLEASE {user} 1000 BLOCK 600000"),
        ];
        let [mut pop, mut read, mut lease] = commands.map(|command| {
            let mut client = log_in(&node, &key);
            check(&mut client, "SELECT cache", "OK");
            client.send(&command);
            client
        });
        wait_for_blocked(admin, 2);
        std::thread::scope(|scope| {
            let lease_path = format!("/v1/keyspaces/cache/leases/{user}?block_ms=600000");
            let node = &node;
            let key = &key;
            let waiting =
                scope.spawn(move || rest(node, Some(key), "POST", &lease_path, &Value::Null));
            wait_until("both leases are awaited", || {
                words(admin.ask("CLIENT LIST")).matches("cmd=getlease").count() == 2
            });
            assert!(rest(node, Some(ADMIN_KEY), method, path, &body).status < 300);
            assert_eq!(waiting.join().unwrap().status, status, "{user}");
        });
        for client in [&mut pop, &mut read] {
            assert_eq!(code(&client.reply().unwrap()), error, "{user}");
        }
        let Reply::Array(reply) = lease.reply().unwrap() else { panic!("{user}") };
        assert_eq!(reply[1..], [Reply::Null, Reply::Null], "{user}");
    }
}
