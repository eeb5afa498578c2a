//! Blocking reads, large streams, and their use with other features. The differential test and the simulator
//! check the replies.

use std::io::{Read, Write};
use std::net::TcpStream;

use serde_json::json;

use crate::binary::incompressible;
use crate::collections::wait_for_blocked;
use crate::http::request;
use crate::resp::{Reply, Resp, check};
use crate::standalone::Standalone;

/// Creates a stream with the ids 1 to `len`, but without 2. Two consumers of the group `g` have a third each.
pub(crate) fn fill(client: &mut Resp, key: &str, len: usize) {
    for ids in Vec::from_iter(1..=len).chunks(100) {
        ids.iter().for_each(|id| client.send(&format!("XADD {key} {id} number {id:x>40}")));
        ids.iter().for_each(|_| assert!(matches!(client.reply(), Ok(Reply::Bulk(_)))));
    }
    check(client, &format!("XGROUP CREATE {key} g 0"), "OK");
    for consumer in ["a", "b"] {
        let read = format!("XREADGROUP GROUP g {consumer} COUNT {} STREAMS {key} >", len / 3);
        check(client, &read, "Array");
    }
    check(client, &format!("XDEL {key} 2"), "Integer(1)");
}

/// Returns the parts of a reply as one line.
fn words(reply: Reply) -> String {
    match reply {
        Reply::Array(parts) => Vec::from_iter(parts.into_iter().map(words)).join(" "),
        Reply::Bulk(text) if 100 < text.len() => "large".to_owned(),
        Reply::Bulk(text) => String::from_utf8(text).unwrap(),
        other => format!("{other:?}"),
    }
}

#[test]
fn an_entry_goes_to_all_blocked_readers_and_to_one_consumer_of_each_group() {
    let node = Standalone::start(&[]);
    let client = &mut node.connect();
    for keyspace in 0..3 {
        check(client, &format!("SELECT {keyspace}"), "OK");
        check(client, "XADD s 1 old 0", "Bulk");
        ["g", "h"].iter().for_each(|it| check(client, &format!("XGROUP CREATE s {it} $"), "OK"));
        check(client, "XREAD BLOCK 10 STREAMS s $", "Null");
        let commands = [
            "XREAD BLOCK 0 STREAMS s 5",
            "XREAD BLOCK 0 STREAMS {s}absent s $ $",
            "XREADGROUP GROUP g first BLOCK 0 STREAMS s >",
            "XREADGROUP GROUP g second BLOCK 0 STREAMS s >",
            "XREADGROUP GROUP h first BLOCK 0 STREAMS s >",
        ];
        let mut readers = Vec::new();
        for command in commands {
            let mut reader = node.connect();
            check(&mut reader, &format!("SELECT {keyspace}"), "OK");
            reader.send(command);
            readers.push(reader);
            wait_for_blocked(client, readers.len());
            check(client, "INCR {s}after-the-first-attempt", "Integer");
        }
        let mut reply = |at: usize| words(readers[at].reply().unwrap());
        check(client, "XADD s 2 new 1", "Bulk");
        assert_eq!([1, 2, 4].map(&mut reply), ["s 2-0 new 1"; 3]);
        check(client, "XGROUP DESTROY s g", "Integer(1)");
        assert!(reply(3).contains("NOGROUP"));
        check(client, "XADD s 6 new 2", "Bulk");
        assert_eq!(reply(0), "s 6-0 new 2");
    }
}

#[test]
fn a_read_that_times_out_delivers_no_pending_entry_again() {
    let node = Standalone::start(&[]);
    let client = &mut node.connect();
    let largest = format!("{0}-{0}", u64::MAX);
    check(client, &format!("XADD s {largest} f v"), "Bulk");
    check(client, "XGROUP CREATE s g 0", "OK");
    assert_eq!(words(client.ask("XREADGROUP GROUP g c STREAMS s >")), format!("s {largest} f v"));

    check(client, "XREADGROUP GROUP g c BLOCK 10 STREAMS s >", "Null");
    let pending = words(client.ask("XPENDING s g - + 1"));
    assert!(pending.ends_with(" Integer(1)"), "{pending}");
}

#[test]
#[ignore = "ci"]
fn the_largest_entries_are_delivered_and_claimed() {
    let node = Standalone::start(&[]);
    let client = &mut node.connect();
    let largest = incompressible(1, 1 << 20);
    for key in ["a", "{a}2"] {
        (0..2).for_each(|_| drop(client.call(&[b"XADD", key.as_bytes(), b"1-*", b"f", &largest])));
        check(client, &format!("XGROUP CREATE {key} g 0"), "OK");
    }
    let refusal = client.call(&[b"XADD", b"a", b"*", &largest, &largest]).unwrap();
    assert!(words(refusal).contains("are allowed"));
    let both = "1-0 f large 1-1 f large";
    for ids in ["> >", "0 0"] {
        let reply = client.ask(&format!("XREADGROUP GROUP g c STREAMS a {{a}}2 {ids}"));
        assert_eq!(words(reply), format!("a {both} {{a}}2 {both}"));
    }
    let repeated = format!("XREADGROUP GROUP g c STREAMS{}{}", " a".repeat(500), " 0".repeat(500));
    check(client, &repeated, "with COUNT");
    assert_eq!(words(client.ask("XAUTOCLAIM a g d 0 -")), "1-1 1-0 f large ");
    assert_eq!(words(client.ask("XPENDING a g")), "Integer(2) 1-0 1-1 c 1 d 1");
    assert_eq!(words(client.ask("XCLAIM a g e 0 1-0 1-1")), both);
}

#[test]
#[ignore = "ci"]
fn a_long_stream_keeps_its_groups_when_it_is_copied_and_trimmed() {
    let node = Standalone::start(&[]);
    let client = &mut node.connect();
    fill(client, "a", 1500);
    let before = client.ask("XINFO STREAM a FULL COUNT 0");
    ["COPY a b", "RENAME b s"].iter().for_each(|it| drop(client.ask(it)));
    assert!(client.ask("XINFO STREAM s FULL COUNT 0") == before);
    check(client, "XGROUP DELCONSUMER s g a", "Integer(500)");
    check(
        client,
        &format!("XACK s g{}", String::from_iter((1..999).map(|it| format!(" {it}")))),
        "Integer(498)",
    );
    check(client, "XTRIM s MAXLEN ~ 1250", "Integer(200)");
    check(client, "XTRIM s MINID 1498", "Integer(1296)");
    assert_eq!(words(client.ask("XPENDING s g")), "Integer(2) 999-0 1000-0 b 2");

    let page = |token| {
        let path = format!("/v1/keyspaces/default/elements/s?limit=2&page_token={token}");
        request(node.http_port, "GET", &path, &[], b"").unwrap().json()
    };
    assert_eq!(page("")["next_page_token"], "stream.1500-0");
    let last =
        json!({"id": "1500-0", "fields": [{"field": "number", "value": format!("{:x>40}", 1500)}]});
    assert_eq!(
        page("stream.1500-0"),
        json!({"type": "stream", "length": 3, "elements": [last], "next_page_token": null})
    );
}

#[test]
#[ignore = "ci"]
fn resp3_has_a_map_of_streams_and_deliveries_send_no_notification() {
    let node = Standalone::start(&["listen.notify_keyspace_events=KA"]);
    let client = &mut node.connect();
    let mut replies = String::new();
    check(client, "SUBSCRIBE __keyspace@0__:s", "Array");
    let mut stream = TcpStream::connect(("127.0.0.1", node.resp_port)).unwrap();
    let commands = "HELLO 3\nXADD s 1 a b\nXGROUP CREATE s g 0\nXREAD STREAMS s 0\n\
                    XREADGROUP GROUP g c BLOCK 0 STREAMS s >\nXACK s g 1\nXDEL s 1\nQUIT\n";
    stream.write_all(commands.as_bytes()).unwrap();
    stream.read_to_string(&mut replies).unwrap();
    let expected = "%1 $1 s *1 *2 $3 1-0 *2 $1 a $1 b ".repeat(2) + ":1 :1 +OK ";
    assert!(replies.replace("\r\n", " ").ends_with(&expected), "{replies}");
    for event in ["xadd", "xgroup-create", "xgroup-createconsumer", "xdel"] {
        assert!(words(client.reply().unwrap()).ends_with(event), "{event}");
    }
}
