//! The disk space that the scripts of the Redis port take.

use super::{ADMIN_KEY, log_in, start, user_with};
use crate::binary::incompressible;
use crate::cluster::{free_ports, wait_until};
use crate::resp::{Reply, Resp, check, words};

const SCRIPT_COUNT: u64 = 10;
const SCRIPT_SIZE: u64 = 100_000;

#[test]
#[ignore = "ci"]
fn a_reader_stores_no_large_scripts_and_a_flush_frees_those_of_a_writer() {
    let port = free_ports(1);
    let node = start(&[&format!("listen.redis=127.0.0.1:{port}")]);
    let live_bytes = || -> u64 {
        let info = words(log_in(&node, ADMIN_KEY).ask("INFO"));
        info.lines().find_map(|it| it.strip_prefix("log_live_bytes:")).unwrap().parse().unwrap()
    };
    let load_all = |key: &str| {
        let mut client = Resp::connect(port).unwrap();
        check(&mut client, &format!("AUTH {key}"), "OK");
        for number in 0..SCRIPT_COUNT {
            let noise = incompressible(number, SCRIPT_SIZE as usize).into_iter();
            let comment = String::from_iter(noise.map(|byte| char::from(b'a' + byte % 26)));
            let text = format!("return({number})--{comment}");
            let digest = words(client.ask(&format!("SCRIPT LOAD {text}")));
            assert_eq!(
                client.ask(&format!("EVALSHA_RO {digest} 0")),
                Reply::Integer(number as i64)
            );
        }
        client
    };
    let reader = user_with(&node, &["read"]);
    let limit = live_bytes() + SCRIPT_COUNT * SCRIPT_SIZE / 2;
    load_all(&reader);
    assert!(live_bytes() < limit);
    let admin = &mut load_all(ADMIN_KEY);
    assert!(limit < live_bytes());
    check(admin, "SCRIPT FLUSH", "OK");
    wait_until("the space is free", || live_bytes() < limit);
}
