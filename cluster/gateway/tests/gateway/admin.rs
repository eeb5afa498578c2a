//! Tests of the connection, server and admin commands.

use evenkeel_gateway::limits::Limits;

use crate::harness::with_gateway;

#[test]
fn simple_commands_reply_like_redis() {
    with_gateway(Limits::default(), async |server| {
        let mut client = server.connect().await;
        for (command, reply) in [
            ("PING", "+PONG|"),
            ("PING hello", "$5|hello|"),
            ("ECHO hello", "$5|hello|"),
            ("CLIENT ID", ":1|"),
            ("CLIENT GETNAME", "$-1|"),
            ("CLIENT SETINFO LIB-NAME test", "+OK|"),
            ("CLIENT NO-EVICT on", "+OK|"),
            ("CLIENT TRACKING OFF", "+OK|"),
            ("READONLY", "+OK|"),
            ("READWRITE", "+OK|"),
            ("ASKING", "+OK|"),
            ("SELECT 0", "+OK|"),
            ("WAIT 1 0", ":2|"),
            ("ROLE", "*3|$6|master|:0|*0|"),
            ("ACL WHOAMI", "$7|default|"),
            ("ACL USERS", "*1|$7|default|"),
            ("MODULE LIST", "*0|"),
            ("SLOWLOG LEN", ":0|"),
            ("SLOWLOG GET", "*0|"),
            ("LATENCY LATEST", "*0|"),
            ("CONFIG GET save", "*2|$4|save|$0||"),
            ("CONFIG GET append*", "*4|$11|appendfsync|$6|always|$10|appendonly|$3|yes|"),
            ("CONFIG RESETSTAT", "+OK|"),
            ("CLUSTER KEYSLOT foo", ":12182|"),
            ("CLUSTER COUNTKEYSINSLOT 3", ":0|"),
            ("AUTH default any", "+OK|"),
            (
                "AUTH any",
                "-ERR AUTH <password> called without any password configured for the default user. \
                 Are you sure your configuration is correct?|",
            ),
            ("AUTH me any", "-WRONGPASS invalid username-password pair or user is disabled.|"),
            (
                "SELECT 7",
                "-ERR DB index is out of range: there is no keyspace 7; create it with \
                 `evenkeel keyspace create NAME --number 7 --replication MODE`; for databases 0 to 15 \
                 as in Redis, open the port `listen.redis` in proxy mode|",
            ),
            ("LPUSH a b", "-ERR unknown command 'LPUSH', with args beginning with: 'a' 'b' |"),
            ("CLIENT NONSENSE", "-ERR unknown subcommand 'NONSENSE'. Try CLIENT HELP.|"),
        ] {
            client.check(command, reply).await;
        }
    });
}

#[test]
fn keyspaces_are_isolated() {
    with_gateway(Limits::default(), async |server| {
        let mut client = server.connect().await;
        client.check("SET a 1", "+OK|").await;
        client.check("SELECT 1", "+OK|").await;
        client.check("GET a", "$-1|").await;
        client.check("SET a 2", "+OK|").await;
        client.check("GET a", "$1|2|").await;
        client.check("SELECT 0", "+OK|").await;
        client.check("GET a", "$1|1|").await;
    });
}

#[test]
fn topology_reply_is_cached() {
    with_gateway(Limits::default(), async |server| {
        let node =
            |number: u16| format!("*4|$9|127.0.0.1|:{}|$40|{number:040x}|*0|", 7000 + number);
        let slots = format!("*1|*3|:0|:16383|{}", node(1));
        let mut client = server.connect().await;
        for _ in 0..5 {
            client.check("CLUSTER SLOTS", &slots).await;
        }
        assert_eq!(server.fake.topology_count.get(), 1);
        client.check("CLUSTER MYID", &format!("$40|{:040x}|", 1)).await;
        let nodes = client.request_bulk("CLUSTER NODES").await;
        assert!(nodes.contains("127.0.0.1:7001@8001 myself,master - 0 0 1 connected 0-16383"));
        assert!(client.request_bulk("CLUSTER INFO").await.contains("cluster_state:ok\r\n"));
    });
}

#[test]
fn admin_commands_reply_with_their_result() {
    with_gateway(Limits::default(), async |server| {
        let mut client = server.connect().await;
        let change_reply = |epoch: u64, moved: u64, shards: &str, stuck: &str| {
            format!(
                "*10|$5|epoch|:{epoch}|$11|votes_moved|:{moved}|$11|lower_bound|:{moved}|\
                 $6|shards|{shards}$5|stuck|{stuck}"
            )
        };
        client.check("EVENKEEL TRANSFER 0", "+OK|").await;
        client.check("EVENKEEL TRANSFER 9 b", "-ERR there is no shard 9|").await;
        let shard = "*1|*4|$5|shard|:2|$6|voters|*3|$1|a|$1|b|$1|c|";
        client.check("evenkeel move 2 a b c", &change_reply(7, 1, shard, "*0|")).await;
        client.check("EVENKEEL DRAIN abc", &change_reply(3, 0, "*0|", "*1|:3|")).await;
        client.check("EVENKEEL BALANCE", &change_reply(0, 0, "*0|", "*0|")).await;
        client.check("EVENKEEL BALANCE WITHOUT a b", &change_reply(2, 0, "*0|", "*0|")).await;
        client.check("EVENKEEL JOIN abc", ":3|").await;
        client.check("EVENKEEL REMOVE b", "-ERR `b` is a voter|").await;
        let node = |name: char, id: &str, peer: &str, client: &str, connected: u8, votes: u8| {
            format!(
                "*12|$4|name|$1|{name}|$2|id|{id}$4|peer|{peer}$6|client|{client}\
                 $9|connected|:{connected}|$5|votes|:{votes}|"
            )
        };
        let joined =
            node('a', "$16|000000000000000a|", "$11|127.0.0.1:9|", "$11|127.0.0.1:8|", 1, 2);
        let expected = node('b', "$-1|", "$-1|", "$-1|", 0, 0);
        client.check("EVENKEEL NODES", &format!("*2|{joined}{expected}")).await;
        let begin_reply = "*14|$5|token|$5|9.a.b|$5|shard|:9|$8|position|:8|$8|taken_ms|:7|\
                     $7|cluster|$16|0000000000000006|$5|epoch|:5|$6|shards|:4|";
        let fields = [
            ("running", 0),
            ("bytes_read", 0),
            ("bytes", 0),
            ("passes", 0),
            ("ended_ms", 0),
            ("asked", 1),
            ("answered", 0),
            ("damaged", 0),
            ("mended", 0),
            ("left", 3),
            ("detours", 0),
        ];
        let fields = fields.map(|(name, value)| {
            let name = format!("scrub_{name}");
            format!("${}|{name}|:{value}|", name.len())
        });
        client.check("EVENKEEL SCRUB", &format!("*22|{}", fields.concat())).await;
        client.check("EVENKEEL SNAPSHOT BEGIN 9", begin_reply).await;
        client.check("EVENKEEL SNAPSHOT NEXT 9.a.b 1", "$7|9.a.b/1|").await;
        client.check("EVENKEEL SNAPSHOT NEXT 9.a.b 2", "$-1|").await;
        client.check("EVENKEEL SNAPSHOT END 9.a.b", "-NOSNAPSHOT the snapshot was released|").await;
        let syntax = "-ERR syntax error|";
        client.check("EVENKEEL BALANCE a", syntax).await;
        client.check("EVENKEEL BALANCE WITHOUT", syntax).await;
        let number = "-ERR invalid shard number: see EVENKEEL SHARDS|";
        client.check("EVENKEEL MOVE -1 a", number).await;
        client.check("EVENKEEL TRANSFER 65536", number).await;
    });
}

#[test]
fn client_reply_suppresses_replies() {
    with_gateway(Limits::default(), async |server| {
        let mut client = server.connect().await;
        client.send_command("CLIENT REPLY SKIP").await;
        client.send_command("SET slow:a 1").await;
        client.check("GET slow:a", "$1|1|").await;
        client.send_command("CLIENT REPLY OFF").await;
        client.send_command("PING").await;
        client.send_command("CLUSTER SLOTS").await;
        client.send_command("GET slow:a").await;
        client.send_command("NONSENSE").await;
        client.check("CLIENT REPLY ON", "+OK|").await;
        client.check("PING", "+PONG|").await;
        client.send_command("CLIENT REPLY OFF").await;
        client.check("RESET", "+RESET|").await; // `RESET` also re-enables replies.
        client.check("PING", "+PONG|").await;
    });
}

#[test]
fn clients_are_listed_and_killed() {
    with_gateway(Limits::default(), async |server| {
        let mut first = server.connect().await;
        let mut second = server.connect().await;
        first.check("CLIENT SETNAME first", "+OK|").await;
        second.check("CLIENT SETNAME second", "+OK|").await;
        let list = first.request_bulk("CLIENT LIST").await;
        let names: Vec<&str> = list
            .lines()
            .filter_map(|line| line.split(' ').find(|field| field.starts_with("name=")))
            .collect();
        assert_eq!(names, ["name=first", "name=second"]);
        assert!(
            list.lines().next().is_some_and(|line| line.contains("cmd=client|list ")),
            "{list}"
        );

        first.check("CLIENT KILL ID 2", ":1|").await;
        second.expect_closed().await;
        first.check("CLIENT KILL ID 2", ":0|").await;
        first.check("CLIENT KILL 127.0.0.1:1", "-ERR No such client|").await;
        first.check("CLIENT KILL ID 1 SKIPME no", ":1|").await;
        first.expect_closed().await;
    });
}

#[test]
fn settings_change_while_clients_are_connected() {
    with_gateway(Limits::default(), async |server| {
        let mut client = server.connect().await;
        client.check("CONFIG SET maxclients 1", "+OK|").await;
        server.connect().await.expect_reply("-ERR max number of clients reached|").await;
        client.check("CONFIG SET slowlog-log-slower-than 1000", "+OK|").await;
        client.check("SET slow:a 1", "+OK|").await;
        // On a busy machine, the `CONFIG SET` may be in the log too.
        client.send_command("SLOWLOG GET 1").await;
        client.send_command("PING").await;
        client.skip_past("slow:a|").await;
        client.skip_past("+PONG|").await;
        // Commands that complete immediately are logged too.
        client.check("CONFIG SET slowlog-log-slower-than 0", "+OK|").await;
        client.check("SLOWLOG RESET", "+OK|").await;
        client.check("SET a 1", "+OK|").await;
        client.check("GET a", "$1|1|").await;
        client.check("SLOWLOG LEN", ":3|").await;
        client.check("CONFIG SET slowlog-max-len 0", "+OK|").await;
        client.check("SLOWLOG LEN", ":0|").await;
        client
            .check(
                "CONFIG SET databases 1",
                "-ERR CONFIG SET failed (possibly related to argument 'databases') - it cannot be \
             changed while the node runs: change the node's configuration and restart it|",
            )
            .await;
    });
}

#[test]
fn info_counts_commands_and_errors() {
    with_gateway(Limits::default(), async |server| {
        let mut client = server.connect().await;
        client.check("SET a x", "+OK|").await;
        client.check("GET a", "$1|x|").await;
        client.check("GET slow:b", "$-1|").await;
        client.check("INCR a", "-ERR value is not an integer or out of range|").await;
        client.send_command("NONSENSE").await;
        client.skip_past("beginning with: |").await;
        let info = client.request_bulk("INFO all").await;
        for line in [
            "total_commands_processed:6\r\n",
            "total_connections_received:1\r\n",
            "connected_clients:1\r\n",
            "total_error_replies:2\r\n",
            "errorstat_ERR:count=2\r\n",
            "cmdstat_get:calls=2,",
            "cmdstat_set:calls=1,",
            "cmdstat_unknown:calls=0,usec=0,usec_per_call=0.00,rejected_calls=1,failed_calls=0\r\n",
            "db0:keys=1,",
            "pending_commands:0\r\n",
        ] {
            assert!(info.contains(line), "{line} in {info}");
        }
        let incr = info.lines().find(|line| line.starts_with("cmdstat_incr:")).expect("counted");
        assert!(incr.ends_with("rejected_calls=0,failed_calls=1"), "{incr}");
        client.check("CONFIG RESETSTAT", "+OK|").await;
        assert!(!client.request_bulk("INFO commandstats").await.contains("cmdstat_get:"));
    });
}

#[test]
fn command_reports_the_command_table() {
    with_gateway(Limits::default(), async |server| {
        let mut client = server.connect().await;
        client.check("COMMAND GETKEYS SET a b", "*1|$1|a|").await;
        client.send_command("COMMAND INFO get").await;
        client.expect_reply("*1|*10|$3|get|:2|").await;
    });
}
