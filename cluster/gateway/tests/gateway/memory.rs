//! Tests of the limit on the buffers of all clients together.

use std::rc::Rc;
use std::time::Duration;

use evenkeel_gateway::limits::Limits;
use evenkeel_runtime::spawn;

use crate::harness::{encode, with_gateway};

const MIB: usize = 1024 * 1024;

/// Returns limits with this total, under which only a lack of memory disconnects a client.
fn limits(total_max: usize) -> Limits {
    let mut limits = Limits { output_stall_max: Duration::from_secs(3600), ..Limits::default() };
    limits.set_total_max(total_max);
    limits
}

#[test]
fn the_total_is_256_mib_by_default_and_can_be_changed() {
    with_gateway(Limits::default(), async |server| {
        let mut client = server.connect().await;
        let get = "CONFIG GET maxmemory-clients";
        client.check(get, "*2|$17|maxmemory-clients|$9|268435456|").await;
        client.check("CONFIG SET maxmemory-clients 100mb", "+OK|").await;
        client.check(get, "*2|$17|maxmemory-clients|$9|104857600|").await;
        client.check("CONFIG SET maxmemory-clients 1mb", "-ERR CONFIG SET failed").await;
    });
}

/// Each client has only one command, so no per-connection limit applies.
#[test]
fn large_replies_wait_for_memory_and_all_arrive() {
    with_gateway(limits(4 * MIB), async |server| {
        let value = "v".repeat(500_000);
        server.connect().await.check(&format!("SET slow:big {value}"), "+OK|").await;
        let mut readers = Vec::new();
        for _ in 0..20 {
            readers.push(server.connect().await);
        }
        let read = |mut client: crate::harness::TestClient| {
            spawn(async move {
                client.send_command("GET slow:big").await;
                client.close_write();
                assert_eq!(client.read_to_end().await, 500_000 + "$500000\r\n\r\n".len());
            })
        };
        for task in readers.into_iter().map(read).collect::<Vec<_>>() {
            task.await.expect("the client got its reply");
        }
        let peak = server.fake.running_max.get();
        assert!(peak <= 6, "three quarters of the total hold six replies: {peak}");
    });
}

#[test]
fn clients_that_do_not_read_are_disconnected_when_another_needs_their_memory() {
    with_gateway(limits(4 * MIB), async |server| {
        let mut reader = server.connect().await;
        let value = "v".repeat(500_000);
        reader.check(&format!("SET slow:big {value}"), "+OK|").await;
        let gets: Vec<u8> = (0..200).flat_map(|_| encode("GET slow:big")).collect();
        let mut stalled = Vec::new();
        for _ in 0..8 {
            let mut client = server.connect().await;
            client.send(&gets).await;
            stalled.push(client);
        }
        reader.check("PING", "+PONG|").await;
        server.wait_until("one is disconnected", |it| it.gateway.connection_count() < 9).await;
        reader.check("GET slow:big", &format!("$500000|{value}|")).await;
    });
}

/// Each of many clients sends these commands in pieces, and expects these replies.
fn send_together(client_count: usize, commands: &[String], replies: &'static str) {
    let bytes = Rc::new(Vec::from_iter(commands.iter().flat_map(|command| encode(command))));
    with_gateway(limits(16 * MIB), async |server| {
        let mut tasks = Vec::new();
        for _ in 0..client_count {
            let mut client = server.connect().await;
            let bytes = Rc::clone(&bytes);
            tasks.push(spawn(async move {
                for piece in bytes.chunks(bytes.len() / 10) {
                    client.send(piece).await;
                    evenkeel_runtime::sleep(Duration::from_millis(1)).await;
                }
                client.expect_reply(replies).await;
            }));
        }
        for task in tasks {
            task.await.expect("the commands succeeded");
        }
    });
}

fn set_of(size: usize) -> String {
    format!("SET a {}", "v".repeat(size))
}

/// Together the commands are several times the limit for input. The larger ones need most of it.
#[test]
fn large_commands_that_arrive_together_all_complete() {
    send_together(60, &[set_of(200_000)], "+OK|");
    send_together(8, &[set_of(3 * MIB)], "+OK|");
}

#[test]
fn large_transactions_that_arrive_together_all_complete() {
    let set = set_of(MIB);
    let commands = ["MULTI", &set, &set, &set, "EXEC"].map(String::from);
    send_together(8, &commands, "+OK|+QUEUED|+QUEUED|+QUEUED|*3|+OK|+OK|+OK|");
}

#[test]
fn clients_that_stop_sending_are_disconnected_when_another_needs_their_memory() {
    with_gateway(limits(4 * MIB), async |server| {
        let set = format!("SET a {}", "v".repeat(60_000));
        let mut stalled = Vec::new();
        for _ in 0..20 {
            let mut client = server.connect().await;
            client.send(&encode(&set)[..50_000]).await;
            stalled.push(client);
        }
        let mut writer = server.connect().await;
        writer.check("PING", "+PONG|").await;
        server.wait_until("one is disconnected", |it| it.gateway.connection_count() < 21).await;
        writer.check(&set, "+OK|").await;
    });
}
