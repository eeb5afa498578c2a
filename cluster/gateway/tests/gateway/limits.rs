//! Tests of the resource limits for clients.

use std::time::Duration;

use evenkeel_gateway::limits::Limits;

use crate::harness::{encode, with_gateway};

#[test]
fn client_over_the_connection_limit_gets_an_error() {
    with_gateway(Limits { connection_count_max: 2, ..Limits::default() }, async |server| {
        let mut first = server.connect().await;
        let mut second = server.connect().await;
        first.check("PING", "+PONG|").await;
        second.check("PING", "+PONG|").await;
        let mut third = server.connect().await;
        third.expect_reply("-ERR max number of clients reached|").await;
        third.expect_closed().await;
        let info = first.request_bulk("INFO stats").await;
        assert!(info.contains("rejected_connections:1\r\n"), "{info}");

        second.check("QUIT", "+OK|").await;
        second.expect_closed().await;
        server
            .wait_until("the closed connection is removed", |server| {
                server.gateway.connection_count() == 1
            })
            .await;
        server.connect().await.check("PING", "+PONG|").await;
    });
}

#[test]
fn oversized_argument_is_rejected_at_its_length_line() {
    with_gateway(Limits { bulk_size_max: 1000, ..Limits::default() }, async |server| {
        let mut client = server.connect().await;
        client.check(&format!("SET a {}", "x".repeat(1000)), "+OK|").await;
        client.send(b"*3\r\n$3\r\nSET\r\n$1\r\na\r\n$1001\r\n").await;
        client
            .expect_reply(
                "-ERR Protocol error: invalid bulk length: 1001 bytes, at most 1000 are allowed|",
            )
            .await;
        client.expect_closed().await;
    });
}

#[test]
fn large_commands_span_many_reads() {
    with_gateway(Limits::default(), async |server| {
        let mut client = server.connect().await;
        let value = "v".repeat(3 * 1024 * 1024);
        for keyspace in 0..2 {
            client.check(&format!("SELECT {keyspace}"), "+OK|").await;
            client.check(&format!("SET large {value}"), "+OK|").await;
            client.send_command("GET large").await;
            client.expect_reply(&format!("${}|{value}|", value.len())).await;
        }
    });
}

#[test]
fn total_size_of_query_buffers_is_bounded() {
    let limits = Limits { query_size_total_max: 512 * 1024, ..Limits::default() };
    with_gateway(limits, async |server| {
        let mut client = server.connect().await;
        client.send(b"*3\r\n$3\r\nSET\r\n$1\r\na\r\n$4000000\r\n").await;
        for _ in 0..16 {
            // The gateway may close the connection during any of these writes.
            client.try_send(&[b'x'; 64 * 1024]).await;
        }
        client
            .expect_reply("-OOM all clients' unfinished commands together exceed 524288 bytes ")
            .await;
    });
}

#[test]
fn pipeline_is_bounded_in_commands() {
    with_gateway(Limits { pipeline_count_max: 3, ..Limits::default() }, async |server| {
        let mut client = server.connect().await;
        let bytes: Vec<u8> =
            (0..10).flat_map(|number| encode(&format!("INCRBY slow:n {number}"))).collect();
        client.send(&bytes).await;
        client.expect_reply(":0|:1|:3|:6|:10|:15|:21|:28|:36|:45|").await;
        assert_eq!(server.fake.running_max.get(), 3);
    });
}

#[test]
fn pipeline_is_bounded_in_bytes() {
    with_gateway(Limits { pipeline_size_max: 1000, ..Limits::default() }, async |server| {
        let mut client = server.connect().await;
        let value = "x".repeat(600);
        let bytes: Vec<u8> = (0..6).flat_map(|_| encode(&format!("SET slow:n {value}"))).collect();
        client.send(&bytes).await;
        client.expect_reply("+OK|+OK|+OK|+OK|+OK|+OK|").await;
        assert_eq!(server.fake.running_max.get(), 2);
    });
}

/// Requests 100 MB of replies without reading, with a soft limit of 256 KiB. The output buffer must
/// stay bounded, and the client must be disconnected.
#[test]
fn client_that_does_not_read_is_disconnected() {
    let limits = Limits {
        output_size_high: 256 * 1024,
        output_stall_max: Duration::from_millis(300),
        ..Limits::default()
    };
    with_gateway(limits, async |server| {
        let mut stalled = server.connect().await;
        let mut other = server.connect().await;
        stalled.check(&format!("SET big {}", "v".repeat(100_000)), "+OK|").await;
        let gets: Vec<u8> = (0..1000).flat_map(|_| encode("GET big")).collect();
        stalled.send(&gets).await;
        let mut held_max = 0;
        while server.gateway.connection_count() == 2 {
            let info = other.request_bulk("INFO clients").await;
            let held = info
                .lines()
                .find_map(|line| line.strip_prefix("client_recent_max_output_buffer:"))
                .and_then(|value| value.parse::<usize>().ok())
                .expect("a number");
            held_max = held_max.max(held);
            evenkeel_runtime::sleep(Duration::from_millis(5)).await;
        }
        assert!(held_max >= 100_000, "the test filled the buffer: {held_max}");
        assert!(held_max <= 256 * 1024 + 100_100, "one reply more than the limit: {held_max}");
        let stats = other.request_bulk("INFO stats").await;
        assert!(stats.contains("client_output_buffer_limit_disconnections:1\r\n"), "{stats}");
        assert!(stalled.read_to_end().await < 100_000_000);
    });
}

#[test]
fn client_that_reads_late_gets_all_replies() {
    let limits = Limits { output_size_high: 64 * 1024, ..Limits::default() };
    with_gateway(limits, async |server| {
        let mut client = server.connect().await;
        client.check(&format!("SET big {}", "v".repeat(100_000)), "+OK|").await;
        let gets: Vec<u8> = (0..200).flat_map(|_| encode("GET big")).collect();
        client.send(&gets).await;
        evenkeel_runtime::sleep(Duration::from_millis(50)).await;
        client.close_write();
        assert_eq!(client.read_to_end().await, 200 * (100_000 + "$100000\r\n\r\n".len()));
    });
}

#[test]
fn idle_client_is_disconnected_after_the_timeout() {
    with_gateway(
        Limits { idle_max: Some(Duration::from_millis(100)), ..Limits::default() },
        async |server| {
            let mut client = server.connect().await;
            client.check("PING", "+PONG|").await;
            client.expect_closed().await;
            let info = server.connect().await.request_bulk("INFO stats").await;
            assert!(info.contains("idle_connections_closed:1\r\n"), "{info}");
        },
    );
}

#[test]
fn total_size_of_pipelines_is_bounded() {
    with_gateway(Limits { pipeline_size_total_max: 50_000, ..Limits::default() }, async |server| {
        let mut clients = [server.connect().await, server.connect().await];
        let value = "x".repeat(10_000);
        let bytes: Vec<u8> = (0..10).flat_map(|_| encode(&format!("SET slow:n {value}"))).collect();
        for client in &mut clients {
            client.send(&bytes).await;
        }
        for client in &mut clients {
            client.expect_reply(&"+OK|".repeat(10)).await;
        }
        let peak = server.fake.running_max.get();
        assert!(
            (4..=7).contains(&peak),
            "two per client regardless of the total, five within the total: {peak}"
        );
    });
}

#[test]
fn total_size_of_transactions_is_bounded() {
    with_gateway(Limits { query_size_total_max: 100_000, ..Limits::default() }, async |server| {
        let set = format!("SET a {}", "x".repeat(15_000));
        let mut clients = Vec::new();
        for _ in 0..2 {
            let mut client = server.connect().await;
            client.check("MULTI", "+OK|").await;
            for _ in 0..6 {
                client.check(&set, "+QUEUED|").await;
            }
            clients.push(client);
        }

        // The second could go on only after the first, which holds its turn and is silent.
        assert_eq!(clients[0].read_to_end().await, 0);
        clients[1].check(&set, "-OOM all clients' transactions and unfinished commands").await;
    });
}

/// The client must receive the error even though it reads only after sending the whole request.
#[test]
fn client_that_is_still_sending_receives_the_error() {
    with_gateway(Limits::default(), async |server| {
        let mut client = server.connect().await;
        let size = 20 * 1024 * 1024;
        client.send(format!("*3\r\n$3\r\nSET\r\n$1\r\na\r\n${size}\r\n").as_bytes()).await;
        client.send(&vec![b'x'; size]).await;
        client
            .expect_reply(
                "-ERR Protocol error: invalid bulk length: 20971520 bytes, at most 8388608",
            )
            .await;
        client.skip_past("allowed|").await;
        client.expect_closed().await;
    });
}

/// Small requests must not be able to claim unbounded memory. The replies to these pending reads
/// total six times `pipeline_size_max`.
#[test]
fn pipeline_is_bounded_by_estimated_reply_size() {
    with_gateway(Limits::default(), async |server| {
        let mut client = server.connect().await;
        client.check(&format!("SET slow:big {}", "v".repeat(1_000_000)), "+OK|").await;
        let gets: Vec<u8> = (0..200).flat_map(|_| encode("GET slow:big")).collect();
        client.send(&gets).await;
        client.close_write();
        assert_eq!(client.read_to_end().await, 200 * (1_000_000 + "$1000000\r\n\r\n".len()));
        let peak = server.fake.running_max.get();
        assert!((10..=40).contains(&peak), "about 32 MiB at a time: {peak}");
    });
}

/// An oversized reply must become an error instead of disconnecting a client that reads. Covers
/// immediate replies, pending replies and transactions.
#[test]
fn oversized_reply_becomes_an_error() {
    with_gateway(Limits { output_size_max: 200_000, ..Limits::default() }, async |server| {
        let mut client = server.connect().await;
        let value = "v".repeat(250_000);
        let error =
            "-ERR the reply is 250011 bytes, at most 100000 can be sent: request less data|";
        for key in ["big", "slow:big"] {
            client.check(&format!("SET {key} {value}"), "+OK|").await;
            client.check(&format!("GET {key}"), error).await;
        }
        client.check("MULTI", "+OK|").await;
        client.check("GET big", "+QUEUED|").await;
        client.check("EXEC", &error.replace("250011", "250015")).await;
        client.check("PING", "+PONG|").await;
    });
}

/// A pipeline must yield the thread even if it produces no output. One client sends a thousand slow
/// commands with replies off, between two writes. Another client must see the first write before
/// the second takes effect.
#[test]
fn long_pipeline_yields_to_other_clients() {
    with_gateway(Limits::default(), async |server| {
        let mut busy = server.connect().await;
        let mut other = server.connect().await;
        other.check("SET state before", "+OK|").await;
        let commands = "COMMAND\n".repeat(1_000);
        let all = format!("CLIENT REPLY OFF\nSET state during\n{commands}SET state after\n");
        busy.send(all.as_bytes()).await;
        let mut state = other.request_bulk("GET state").await;
        while state == "before" {
            state = other.request_bulk("GET state").await;
        }
        assert_eq!(state, "during");
    });
}

/// Watched keys count against the total for all clients until they are unwatched.
#[test]
fn total_size_of_watched_keys_is_bounded() {
    let limits = Limits { query_size_total_max: 512 * 1024, ..Limits::default() };
    with_gateway(limits, async |server| {
        let mut first = server.connect().await;
        let mut second = server.connect().await;
        let watch = format!("WATCH {}", "k".repeat(4_096));
        for _ in 0..100 {
            first.check(&watch, "+OK|").await;
        }
        for _ in 0..26 {
            second.check(&watch, "+OK|").await;
        }
        let error = "-OOM all clients' transactions and unfinished commands together exceed 524288 \
                       bytes (a quarter of `limits.client_memory_max`), try again later|";
        second.check(&watch, error).await;
        first.check("UNWATCH", "+OK|").await;
        second.check(&watch, "+OK|").await;
    });
}
