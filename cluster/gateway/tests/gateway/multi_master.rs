//! Parsing, connection state and accounting of the multi-master commands.

use evenkeel_gateway::limits::Limits;

use crate::harness::{encode, with_gateway};

#[test]
fn versioned_commands_reach_the_service_with_their_options() {
    with_gateway(Limits::default(), async |server| {
        let mut client = server.connect().await;
        for (command, expected) in [
            ("vget k", "get false"),
            ("VGET k details", "get true"),
            ("VSET k v -", "set v - None"),
            ("VSET k v c ex 2", "set v c Some(InMs(2000))"),
            ("VSET k v c PX 2", "set v c Some(InMs(2))"),
            ("VSET k v c EXAT 3", "set v c Some(AtMs(3000))"),
            ("VSET k v c PXAT 3", "set v c Some(AtMs(3))"),
            ("VDEL k c", "delete c"),
        ] {
            assert_eq!(client.request_bulk(command).await, format!("k: {expected} at default"));
        }
        let statistics = client.request_bulk("INFO commandstats").await;
        for calls in ["vget:calls=2,", "vset:calls=5,", "vdel:calls=1,"] {
            assert!(statistics.contains(&format!("cmdstat_{calls}")), "{statistics}");
        }
        client.check("COMMAND GETKEYS VSET k v c", "*1|$1|k|").await;
    });
}

#[test]
fn invalid_arguments_are_rejected() {
    with_gateway(Limits::default(), async |server| {
        let mut client = server.connect().await;
        let long_key = format!("VGET {}", "k".repeat(4097));
        for (command, error) in [
            ("VGET", "wrong number of arguments for 'vget' command"),
            ("VSET k v", "wrong number of arguments for 'vset' command"),
            ("VDEL k c c", "wrong number of arguments for 'vdel' command"),
            ("CONSISTENCY one one", "wrong number of arguments for 'consistency' command"),
            ("EVENKEEL REPAIR a", "wrong number of arguments for 'evenkeel"),
            ("VGET k ALL", "syntax error"),
            ("VSET k v c NX", "syntax error"),
            ("VSET k v c NX GET", "syntax error"),
            ("VSET k v c EX 1 NX", "syntax error"),
            ("VSET k v c EX x", "value is not an integer or out of range"),
            ("VSET k v c EX 0", "invalid expire time in 'vset' command"),
            ("VSET k v c EX 9223372036854775807", "invalid expire time in 'vset' command"),
            ("CONSISTENCY two", "the consistency level must be one, quorum, all or default"),
            ("EVENKEEL REPAIR a 0", "there is no keyspace `a`"),
            ("EVENKEEL REPAIR default -1", "the shard: `-1` is not an integer"),
            (&long_key, "a key is 4097 bytes, at most 4096 are allowed"),
        ] {
            client.check(command, &format!("-ERR {error}")).await;
            client.skip_past("|").await;
        }
    });
}

#[test]
fn the_consistency_level_belongs_to_the_connection_until_reset() {
    with_gateway(Limits::default(), async |server| {
        let mut client = server.connect().await;
        let mut other = server.connect().await;
        for clear in [("CONSISTENCY default", "+OK|"), ("RESET", "+RESET|")] {
            client.check("CONSISTENCY ONE", "+OK|").await;
            assert_eq!(client.request_bulk("CONSISTENCY").await, "one");
            assert_eq!(client.request_bulk("VGET k").await, "k: get false at one");
            assert_eq!(other.request_bulk("CONSISTENCY").await, "default");
            client.check(clear.0, clear.1).await;
            assert_eq!(client.request_bulk("CONSISTENCY").await, "default");
        }
    });
}

#[test]
fn the_commands_abort_a_transaction() {
    with_gateway(Limits::default(), async |server| {
        let mut client = server.connect().await;
        for command in ["VGET k", "VSET k v -", "VDEL k -", "CONSISTENCY", "EVENKEEL REPAIR a 0"] {
            client.check("MULTI", "+OK|").await;
            client.check(command, "-ERR Command not allowed inside a transaction|").await;
            client.check("EXEC", "-EXECABORT").await;
            client.skip_past("|").await;
        }
    });
}

#[test]
fn pending_vget_replies_count_against_the_pipeline_limit() {
    let limits = Limits { pipeline_size_max: 4 * 1024 * 1024, ..Limits::default() };
    with_gateway(limits, async |server| {
        let mut client = server.connect().await;
        client.send(&[encode("VGET k").repeat(12), encode("PING")].concat()).await;
        client.skip_past("+PONG|").await;
        assert_eq!(server.fake.running_max.get(), 4);
    });
}
