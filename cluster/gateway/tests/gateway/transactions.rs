//! Tests of `MULTI`, `EXEC`, `DISCARD` and `WATCH`.

use evenkeel_gateway::limits::Limits;
use evenkeel_wire::table::COMMANDS;

use crate::harness::{encode, with_gateway};

#[test]
fn exec_returns_the_replies_of_all_queued_commands() {
    with_gateway(Limits::default(), async |server| {
        let mut client = server.connect().await;
        client.check("MULTI", "+OK|").await;
        client.check("SET a 1", "+QUEUED|").await;
        client.check("PING", "+QUEUED|").await;
        client.check("INCR a", "+QUEUED|").await;
        client.check("EXEC", "*3|+OK|+PONG|:2|").await;
        client.check("EXEC", "-ERR EXEC without MULTI|").await;
        client.check("MULTI", "+OK|").await;
        client.check("EXEC", "*0|").await;
    });
}

/// `READONLY` enables replica reads until `READWRITE` or `RESET`. They are disabled while keys are
/// watched, because a read between `WATCH` and `EXEC` must not be older than the watched versions.
#[test]
fn replica_reads_require_readonly_and_no_watched_keys() {
    with_gateway(Limits::default(), async |server| {
        let mut client = server.connect().await;
        let replica = "$9|a replica|";
        let leader = "$10|the leader|";
        for (command, reply, served_by) in [
            ("PING", "+PONG|", leader),
            ("READONLY", "+OK|", replica),
            ("WATCH a", "+OK|", leader),
            ("UNWATCH", "+OK|", replica),
            ("WATCH a", "+OK|", leader),
            ("MULTI", "+OK|", "+QUEUED|"),
            ("EXEC", "*1|$-1|", replica),
            ("READWRITE", "+OK|", leader),
            ("READONLY", "+OK|", replica),
            ("RESET", "+RESET|", leader),
        ] {
            client.check(command, reply).await;
            client.check("GET served-by", served_by).await;
        }
    });
}

/// Replies that the gateway builds itself also count against a transaction's reply limit. Queues
/// the command with the largest reply a thousand times.
#[test]
fn transaction_reply_size_is_bounded() {
    with_gateway(Limits::default(), async |server| {
        let mut client = server.connect().await;
        client.check("MULTI", "+OK|").await;
        for _ in 0..1_000 {
            client.check("COMMAND", "+QUEUED|").await;
        }
        client.send_command("EXEC").await;
        client.skip_past("the reply would be more than").await;
    });
}

/// After a failed `WATCH`, later commands must run concurrently instead of waiting for each other.
#[test]
fn failed_watch_does_not_serialize_later_commands() {
    with_gateway(Limits::default(), async |server| {
        let mut client = server.connect().await;
        client.check("WATCH lost:a", "-UNAVAILABLE the shard has no leader|").await;
        client.send(&[encode("SET slow:a 1"), encode("GET slow:a")].concat()).await;
        client.expect_reply("+OK|$1|1|").await;
        assert_eq!(server.fake.running_max.get(), 2);
    });
}

/// Some clients send the transaction without reading the reply to `WATCH`.
#[test]
fn failed_watch_aborts_the_next_transaction() {
    let limits = Limits { transaction_count_max: 2, ..Limits::default() };
    with_gateway(limits, async |server| {
        let mut client = server.connect().await;
        let long_key = format!("WATCH {}", "k".repeat(64 * 1024 + 1));
        for watch in ["WATCH lost:a", "WATCH a b c", &long_key] {
            client.send(&[watch, "MULTI", "SET a 1", "EXEC"].map(encode).concat()).await;
            client.expect_reply("-").await;
            client.skip_past("|+OK|+QUEUED|").await;
            client.expect_reply("-EXECABORT Transaction discarded because WATCH failed.|").await;
            client.check("GET a", "$-1|").await;
        }
        client.check("WATCH lost:a", "-UNAVAILABLE the shard has no leader|").await;
        client.send(&["UNWATCH", "MULTI", "SET a 1", "EXEC"].map(encode).concat()).await;
        client.expect_reply("+OK|+OK|+QUEUED|*1|+OK|").await;
    });
}

#[test]
fn transaction_can_be_pipelined() {
    with_gateway(Limits::default(), async |server| {
        let mut client = server.connect().await;
        let commands = ["GET slow:x", "MULTI", "INCR a", "INCR a", "EXEC", "GET a"];
        let bytes: Vec<u8> = commands.iter().flat_map(|command| encode(command)).collect();
        client.send(&bytes).await;
        client.expect_reply("$-1|+OK|+QUEUED|+QUEUED|*2|:1|:2|$1|2|").await;
    });
}

#[test]
fn rejected_command_aborts_the_transaction() {
    with_gateway(Limits::default(), async |server| {
        let abort = "-EXECABORT Transaction discarded because of previous errors.|";
        let mut client = server.connect().await;
        client.check("MULTI", "+OK|").await;
        client.check("SET a 1", "+QUEUED|").await;
        client.check("GET", "-ERR wrong number of arguments for 'get' command|").await;
        client.check("EXEC", abort).await;
        client.check("GET a", "$-1|").await;

        client.check("MULTI", "+OK|").await;
        client.check("SELECT 1", "-ERR Command not allowed inside a transaction|").await;
        client.check("EXEC", abort).await;

        client.check("MULTI", "+OK|").await;
        client.check("MULTI", "-ERR MULTI calls can not be nested|").await;
        client.check("WATCH a", "-ERR WATCH inside MULTI is not allowed|").await;
        client.check("DISCARD", "+OK|").await;
        client.check("DISCARD", "-ERR DISCARD without MULTI|").await;
    });
}

#[test]
fn change_to_a_watched_key_aborts_the_transaction() {
    with_gateway(Limits::default(), async |server| {
        let mut client = server.connect().await;
        let mut other = server.connect().await;
        for protocol in [2, 3] {
            client.send_command(&format!("HELLO {protocol}")).await;
            client.expect_reply(if protocol == 2 { "*14|" } else { "%7|" }).await;
            client.skip_past("modules|*0|").await;
            client.check("WATCH a b", "+OK|").await;
            other.check("SET b 1", "+OK|").await;
            client.check("MULTI", "+OK|").await;
            client.check("SET a 1", "+QUEUED|").await;
            client.check("EXEC", if protocol == 2 { "*-1|" } else { "_|" }).await;
            client.check("MULTI", "+OK|").await;
            client.check("SET a 1", "+QUEUED|").await;
            client.check("EXEC", "*1|+OK|").await;
        }
    });
}

/// `WATCH` must see the versions from before later commands, even those in the same packet. The
/// fake delays its version lookup to test this.
#[test]
fn commands_after_watch_wait_for_it() {
    with_gateway(Limits::default(), async |server| {
        let mut client = server.connect().await;
        let commands = ["WATCH a", "SET a 1", "MULTI", "SET a 2", "EXEC", "GET a"];
        let bytes: Vec<u8> = commands.iter().flat_map(|command| encode(command)).collect();
        client.send(&bytes).await;
        client.expect_reply("+OK|+OK|+OK|+QUEUED|*-1|$1|1|").await;

        let commands = ["WATCH a", "UNWATCH", "SET a 3", "MULTI", "SET a 4", "EXEC"];
        let bytes: Vec<u8> = commands.iter().flat_map(|command| encode(command)).collect();
        client.send(&bytes).await;
        client.expect_reply("+OK|+OK|+OK|+OK|+QUEUED|*1|+OK|").await;
    });
}

#[test]
fn transaction_is_bounded_in_commands_and_bytes() {
    with_gateway(Limits { transaction_count_max: 2, ..Limits::default() }, async |server| {
        let mut client = server.connect().await;
        client.check("MULTI", "+OK|").await;
        client.check("PING", "+QUEUED|").await;
        client.check("PING", "+QUEUED|").await;
        client.check("PING", "-ERR more than 2 commands in a transaction|").await;
        client.check("EXEC", "-EXECABORT Transaction discarded because of previous errors.|").await;
    });
    with_gateway(Limits { transaction_size_max: 100, ..Limits::default() }, async |server| {
        let mut client = server.connect().await;
        client.check("MULTI", "+OK|").await;
        client
            .check(
                &format!("SET a {}", "x".repeat(100)),
                "-ERR a transaction is larger than 100 bytes|",
            )
            .await;
        client.check("DISCARD", "+OK|").await;
    });
}

/// No command between `MULTI` and `EXEC` may crash the node. Sends every command in the table with
/// its minimum number of arguments.
#[test]
fn no_command_in_a_transaction_crashes_the_gateway() {
    with_gateway(Limits::default(), async |server| {
        let all = COMMANDS.iter().flat_map(|info| std::iter::once(info).chain(info.subcommands));
        for info in all.filter(|info| info.name != "quit") {
            let name = info.name.replace('|', " ");
            let argument_count = usize::from(info.arity.unsigned_abs());
            let missing = argument_count.saturating_sub(name.split(' ').count());
            let mut client = server.connect().await;
            for command in ["MULTI", &(name + &" 1".repeat(missing)), "EXEC", "PING"] {
                client.send_command(command).await;
            }
            client.skip_past("+PONG|").await;
        }
        let mut client = server.connect().await;
        client.check("MULTI", "+OK|").await;
        client.check("EVENKEEL SHARDS", "-ERR Command not allowed inside a transaction|").await;
    });
}

/// `EXEC` returns a reply for every command, including the subcommands outside the command table.
#[test]
fn subcommands_outside_the_table_are_queued() {
    with_gateway(Limits::default(), async |server| {
        let mut client = server.connect().await;
        client.check("MULTI", "+OK|").await;
        for command in ["CLIENT TRACKING OFF", "INCR a", "MEMORY PURGE", "SCRIPT FLUSH"] {
            client.check(command, "+QUEUED|").await;
        }
        client.check("EXEC", "*4|+OK|:1|+OK|+OK|").await;
        client.check("CLIENT TRACKING OFF", "+OK|").await;
    });
}
