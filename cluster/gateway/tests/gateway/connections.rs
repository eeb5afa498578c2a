//! Tests of pipelining, fragmented input, protocol versions and connection shutdown.

use evenkeel_gateway::limits::Limits;
use evenkeel_runtime::spawn;

use crate::harness::{encode, with_gateway};

#[test]
fn replies_keep_pipeline_order_when_the_first_command_is_slow() {
    with_gateway(Limits::default(), async |server| {
        let mut client = server.connect().await;
        let commands = ["SET slow:a 1", "SET b 2", "GET slow:a", "GET b", "PING", "INCR b"];
        let bytes: Vec<u8> = commands.iter().flat_map(|command| encode(command)).collect();
        client.send(&bytes).await;
        client.expect_reply("+OK|+OK|$1|1|$1|2|+PONG|:3|").await;
        assert_eq!(server.fake.running_max.get(), 2, "slow commands run concurrently");
    });
}

#[test]
fn wait_counts_replicas_after_the_earlier_writes_of_its_pipeline() {
    with_gateway(Limits::default(), async |server| {
        let mut client = server.connect().await;
        client.send(&["WAIT 2 0", "SET slow:a 1", "WAIT 2 20"].map(encode).concat()).await;
        client.expect_reply(":2|+OK|:1|").await;
    });
}

#[test]
fn wait_blocks_later_commands_until_its_count_is_reached_or_the_input_ends() {
    with_gateway(Limits::default(), async |server| {
        let mut client = server.connect().await;
        let mut other = server.connect().await;
        let pipeline = ["SET slow:a 1", "WAIT 2 0", "SET b 1", "WAIT 3 0", "SET b 2"];
        client.send(&pipeline.map(encode).concat()).await;
        client.expect_reply("+OK|").await;
        other.check("WAIT 2 20", ":1|").await;
        other.check("GET b", "$-1|").await;
        server.fake.running_max.set(0); // The second replica is in sync again.
        client.expect_reply(":2|+OK|").await;
        client.close_write();
        client.expect_reply(":2|").await;
        client.expect_closed().await;
        other.check("GET b", "$1|1|").await;
    });
}

/// Splits a pipeline into two writes at every possible offset.
#[test]
fn pipeline_can_be_split_at_any_offset() {
    with_gateway(Limits::default(), async |server| {
        let bytes: Vec<u8> =
            ["SET key value", "GET key", "SELECT 1", "GET key", "SET key x", "GET key", "SELECT 0"]
                .iter()
                .flat_map(|command| encode(command))
                .collect();
        let mut client = server.connect().await;
        for split in 1..bytes.len() {
            client.send(&bytes[..split]).await;
            evenkeel_runtime::yield_now().await;
            client.send(&bytes[split..]).await;
            client.expect_reply("+OK|$5|value|+OK|").await;
            client.expect_reply(if split == 1 { "$-1|" } else { "$1|x|" }).await;
            client.expect_reply("+OK|$1|x|+OK|").await;
        }
    });
}

/// Three clients send before the gateway runs. The fake records the size of each prefetch batch.
#[test]
fn ready_connections_share_a_prefetch_batch() {
    with_gateway(Limits::default(), async |server| {
        let mut clients = [server.connect().await, server.connect().await, server.connect().await];
        for client in &mut clients {
            // Ensures that the connection is accepted. This key has no hint.
            client.check("GET elsewhere", "$-1|").await;
        }
        assert_eq!(server.fake.prefetched.take(), [0; 0]);
        for (client, command) in clients.iter_mut().zip(["GET a", "SET b 1", "GET elsewhere"]) {
            client.send_command(command).await;
        }
        for (client, reply) in clients.iter_mut().zip(["$-1|", "+OK|", "$-1|"]) {
            client.expect_reply(reply).await;
        }
        assert_eq!(server.fake.prefetched.take(), [2]);
        clients[0].check("GET a", "$-1|").await;
        assert_eq!(server.fake.prefetched.take(), [1]);
    });
}

#[test]
fn long_pipeline_is_prefetched_in_batches() {
    with_gateway(Limits::default(), async |server| {
        let mut client = server.connect().await;
        let commands: Vec<u8> = (0..40).flat_map(|_| encode("GET a")).collect();
        // On a busy machine the time slice can expire within the pipeline, which starts a new
        // batch. Retry in that case.
        for _ in 0..10 {
            client.send(&commands).await;
            client.expect_reply(&"$-1|".repeat(40)).await;
            if server.fake.prefetched.take() == [32, 8] {
                return;
            }
        }
        panic!("the pipeline was never prefetched in batches of 32 and 8");
    });
}

#[test]
fn inline_commands_are_accepted() {
    with_gateway(Limits::default(), async |server| {
        let mut client = server.connect().await;
        client.send(b"ping\r\n").await;
        client.expect_reply("+PONG|").await;
        client.send(b"\r\nset key \"a b\"\nget key\r\n").await;
        client.expect_reply("+OK|$3|a b|").await;
    });
}

#[test]
fn hello_sets_the_protocol_of_its_own_and_later_replies() {
    with_gateway(Limits::default(), async |server| {
        let mut client = server.connect().await;
        let map = |marker: &str, count: u8, proto: u8| {
            format!(
                "{marker}{count}|$6|server|$5|redis|$7|version|$5|7.4.0|$5|proto|:{proto}|$2|id|:1|\
                 $4|mode|$10|standalone|$4|role|$6|master|$7|modules|*0|"
            )
        };
        client.check("GET nothing", "$-1|").await;
        client.check("HELLO 3 SETNAME me", &map("%", 7, 3)).await;
        client.check("GET nothing", "_|").await;
        client.check("CLIENT GETNAME", "$2|me|").await;
        client.check("HELLO 9", "-NOPROTO unsupported protocol version|").await;
        client.check("HELLO", &map("%", 7, 3)).await;
        client.check("HELLO 2 AUTH default any", &map("*", 14, 2)).await;
        client
            .check(
                "HELLO 3 AUTH somebody x",
                "-WRONGPASS invalid username-password pair or user is disabled.|",
            )
            .await;
        client.check("GET nothing", "$-1|").await;
    });
}

#[test]
fn pending_reply_keeps_the_protocol_of_its_command() {
    with_gateway(Limits::default(), async |server| {
        let mut client = server.connect().await;
        let bytes = [encode("GET slow:nothing"), encode("HELLO 3"), encode("GET nothing")].concat();
        client.send(&bytes).await;
        client.expect_reply("$-1|%7|").await;
    });
}

#[test]
fn reset_restores_the_initial_state() {
    with_gateway(Limits::default(), async |server| {
        let mut client = server.connect().await;
        client.check("SELECT 1", "+OK|").await;
        client.check("CLIENT SETNAME me", "+OK|").await;
        client.check("MULTI", "+OK|").await;
        client.check("RESET", "+RESET|").await;
        client.check("CLIENT GETNAME", "$-1|").await;
        client.check("EXEC", "-ERR EXEC without MULTI|").await;
        let line = client.request_bulk("CLIENT INFO").await;
        assert!(line.contains(" db=0 ") && line.contains(" resp=2 "), "{line}");
    });
}

#[test]
fn protocol_error_is_reported_and_closes_the_connection() {
    with_gateway(Limits::default(), async |server| {
        let mut client = server.connect().await;
        client.send(b"*1\r\n$4\r\nPING\r\n*1\r\n+PING\r\n").await;
        client.expect_reply("+PONG|-ERR Protocol error: expected '$', got '+'|").await;
        client.expect_closed().await;
        server
            .wait_until("the connection is removed", |server| {
                server.gateway.connection_count() == 0
            })
            .await;
    });
}

#[test]
fn quit_answers_earlier_commands_and_ignores_later_ones() {
    with_gateway(Limits::default(), async |server| {
        let mut client = server.connect().await;
        let bytes = [encode("SET slow:a 1"), encode("QUIT"), encode("PING")].concat();
        client.send(&bytes).await;
        client.expect_reply("+OK|+OK|").await;
        client.expect_closed().await;
    });
}

#[test]
fn half_closed_connection_still_gets_replies() {
    with_gateway(Limits::default(), async |server| {
        let mut client = server.connect().await;
        client.send(&[encode("SET slow:a 1"), encode("GET slow:a")].concat()).await;
        client.close_write();
        client.expect_reply("+OK|$1|1|").await;
        client.expect_closed().await;
    });
}

#[test]
fn stop_completes_commands_in_flight_and_refuses_connections() {
    with_gateway(Limits::default(), async |server| {
        let mut busy = server.connect().await;
        let mut idle = server.connect().await;
        idle.check("PING", "+PONG|").await;
        busy.send_command("SET slow:gate 1").await;
        server.wait_until("the command runs", |server| server.fake.running.get() == 1).await;
        let gateway = std::rc::Rc::clone(&server.gateway);
        let stopping = spawn(async move { gateway.stop().await });
        idle.expect_closed().await;
        let refused = evenkeel_runtime::net::TcpStream::connect(server.gateway.local_addr()).await;
        assert!(refused.is_err(), "the listener is closed");
        server.fake.gate_open.set(true);
        busy.expect_reply("+OK|").await;
        busy.expect_closed().await;
        assert_eq!(stopping.await, Some(()));
        assert_eq!(server.gateway.connection_count(), 0);
    });
}

/// Closing a socket with unread input would reset the connection, and drop the part of the reply that is unsent.
#[test]
fn stop_loses_no_reply_of_a_client_that_keeps_sending() {
    with_gateway(Limits::default(), async |server| {
        let mut client = server.connect().await;
        let value = "x".repeat(1 << 20);
        server.fake.gate_open.set(true);
        client.check(&format!("SET slow:gate {value}"), "+OK|").await;
        server.fake.gate_open.set(false);
        client.send_command("GET slow:gate").await;
        server.wait_until("the command runs", |server| server.fake.running.get() == 1).await;
        let gateway = std::rc::Rc::clone(&server.gateway);
        let stopping = spawn(async move { gateway.stop().await });
        server.fake.gate_open.set(true);
        for _ in 0..5 {
            evenkeel_runtime::sleep(std::time::Duration::from_millis(20)).await;
            client.try_send(&encode("PING")).await;
        }
        assert!(value.len() < client.read_to_end().await);
        drop(client);
        assert_eq!(stopping.await, Some(()));
    });
}

#[test]
fn stop_times_out() {
    let limits =
        Limits { stop_wait_max: std::time::Duration::from_millis(30), ..Limits::default() };
    with_gateway(limits, async |server| {
        let mut busy = server.connect().await;
        busy.send_command("SET slow:gate 1").await;
        server.wait_until("the command runs", |server| server.fake.running.get() == 1).await;
        server.gateway.stop().await;
        busy.expect_closed().await;
    });
}

/// A web page must not be able to run commands. Sends the requests that a browser makes for a form
/// submission and for a URL.
#[test]
fn http_requests_cannot_run_commands() {
    with_gateway(Limits::default(), async |server| {
        for request in [
            "POST / HTTP/1.1\r\nHost: 127.0.0.1:7001\r\n\r\nSET page 1\r\n",
            "GET / HTTP/1.1\r\nHost: 127.0.0.1:7001\r\nSET page 1\r\n\r\n",
        ] {
            let mut browser = server.connect().await;
            browser.send(request.as_bytes()).await;
            browser.skip_past("-ERR Protocol error: HTTP requests are not accepted").await;
            browser.read_to_end().await;
            server.connect().await.check("GET page", "$-1|").await;
        }
    });
}

#[test]
fn copy_accepts_only_the_current_keyspace() {
    with_gateway(Limits::default(), async |server| {
        let mut client = server.connect().await;
        client.check("COPY a b DB 1", "-ERR COPY to another database is not supported|").await;
        client.check("SELECT 1", "+OK|").await;
        client.check("COPY a b DB 1", "-ERR unsupported by the fake|").await;
    });
}
