use super::*;

fn member(number: u8, connected: bool) -> TopologyMember {
    TopologyMember {
        name: format!("node-{number}"),
        id: format!("{number:040x}"),
        client_address: ([127, 0, 0, 1], 7000 + u16::from(number)).into(),
        peer_address: ([127, 0, 0, 1], 8000 + u16::from(number)).into(),
        connected,
    }
}

/// Returns four shards: two led by member 0, one led by member 1, and one without a leader.
fn topology() -> Topology {
    let shard = |slots: Range<u16>, leader| TopologyShard { slots, leader, voters: vec![0, 1, 2] };
    Topology {
        epoch: 5,
        generation: 9,
        me: 1,
        members: vec![member(1, true), member(2, true), member(3, false)],
        shards: vec![
            shard(0..4096, Some(0)),
            shard(4096..8192, Some(0)),
            shard(8192..12288, Some(1)),
            shard(12288..16384, None),
        ],
        redirect: true,
    }
}

#[test]
fn slots_merge_adjacent_shards_and_list_only_the_primary() {
    let mut encoded = BytesMut::new();
    slots(&topology(), &Hosts::new()).encode(Protocol::Resp2, &mut encoded);
    let text = String::from_utf8_lossy(&encoded).replace("\r\n", " ");
    let node = |number: u8| {
        format!("*4 $9 127.0.0.1 :{} $40 {:040x} *0 ", 7000 + u16::from(number), number)
    };
    let expected = format!("*2 *3 :0 :8191 {}*3 :8192 :16383 {}", node(1), node(2));
    assert_eq!(text, expected);
}

/// Clients must never be sent to an unspecified address.
#[test]
fn shards_of_a_member_without_an_address_map_to_this_node() {
    let mut topology = topology();
    for member in &mut topology.members[..2] {
        member.client_address.set_ip([0, 0, 0, 0].into());
    }
    make_dialable(&mut topology, [10, 0, 0, 2].into());
    assert_eq!(topology.members[1].client_address.to_string(), "10.0.0.2:7002");
    assert_eq!(
        slot_ranges(&topology),
        [SlotRange { slots: 0..16384, primary: 1, replicas: vec![2] }]
    );
}

#[test]
fn shards_have_the_fields_that_clients_read() {
    let Reply::Array(shards) = shards(&topology(), &Hosts::new()) else { panic!("an array") };
    assert_eq!(shards.len(), 2);
    let Reply::Map(fields) = &shards[0] else { panic!("a map") };
    assert_eq!(fields[0].1, Reply::Array(vec![Reply::Integer(0), Reply::Integer(8191)]));
    let Reply::Array(nodes) = &fields[1].1 else { panic!("an array") };
    let Reply::Map(third) = &nodes[2] else { panic!("a map") };
    assert_eq!(third[5].1, Reply::text("replica"));
    assert_eq!(third[7].1, Reply::text("fail"));
}

#[test]
fn node_lines_have_the_redis_format() {
    let text = nodes(&topology(), &Hosts::new());
    let lines: Vec<&str> = text.lines().collect();
    assert_eq!(lines.len(), 3);
    let id = |number: u8| format!("{number:040x}");
    assert_eq!(lines[0], format!("{} 127.0.0.1:7001@8001 master - 0 0 5 connected 0-8191", id(1)));
    assert_eq!(
        lines[1],
        format!("{} 127.0.0.1:7002@8002 myself,master - 0 0 5 connected 8192-16383", id(2))
    );
    assert!(lines[2].ends_with("master,fail? - 0 0 5 disconnected"));
}

/// Redis clients split at the last colon and use the first part as the host without changes.
#[test]
fn ipv6_addresses_have_no_brackets() {
    let mut topology = topology();
    topology.members[0].client_address = "[2001:db8::1]:7001".parse().expect("an address");
    assert!(
        nodes(&topology, &Hosts::new()).contains(" 2001:db8::1:7001@8001 "),
        "{}",
        nodes(&topology, &Hosts::new())
    );
}

#[test]
fn cluster_state_is_fail_until_every_slot_has_a_leader() {
    let mut topology = topology();
    let text = info(&topology);
    assert!(text.contains("cluster_state:fail\r\n") && text.contains("cluster_slots_ok:12288\r\n"));
    topology.shards[3].leader = Some(2);
    let text = info(&topology);
    assert!(text.contains("cluster_state:ok\r\n") && text.contains("cluster_size:3\r\n"));
}

#[test]
fn replicas_lists_followers_and_rejects_unknown_ids() {
    let topology = topology();
    let id = topology.members[0].id.clone();
    let Some(Reply::Array(lines)) = replicas(&topology, id.as_bytes()) else { panic!("known") };
    assert_eq!(lines.len(), 2);
    assert_eq!(replicas(&topology, b"nobody"), None);
}

#[test]
fn links_lists_only_connected_peers() {
    let Reply::Array(links) = links(&topology()) else { panic!("an array") };
    assert_eq!(links.len(), 2, "to and from member 0; member 2 is disconnected");
}

#[test]
fn reply_is_built_once_per_generation_view_and_protocol() {
    let mut cache = Cache::default();
    let mut build_count = 0;
    let local_ip = "127.0.0.1".parse().expect("an address");
    let mut request = |view, protocol, generation| {
        cache.encoded((view, 0, protocol, local_ip), generation, || {
            build_count += 1;
            topology()
        })
    };
    let first = request(View::Slots, Protocol::Resp2, 1);
    assert_eq!(request(View::Slots, Protocol::Resp2, 1), first);
    request(View::Slots, Protocol::Resp3, 1);
    request(View::Nodes, Protocol::Resp2, 1);
    request(View::Slots, Protocol::Resp2, 2);
    assert_eq!(build_count, 4);
}

#[test]
fn wildcard_listener_reports_the_address_the_client_used() {
    let mut cache = Cache::default();
    for local_ip in ["10.0.0.1", "2001:db8::1"] {
        let topology = || {
            let mut topology = topology();
            topology.me = 0;
            topology.members[0].client_address = "0.0.0.0:7001".parse().expect("an address");
            topology
        };
        let key = (View::Slots, 0, Protocol::Resp2, local_ip.parse().expect("an address"));
        let slots = cache.encoded(key, 1, topology);
        let slots = String::from_utf8_lossy(&slots);
        assert!(slots.contains(&format!("\r\n{local_ip}\r\n:7001\r\n")), "{slots}");
        assert!(slots.contains("\r\n127.0.0.1\r\n:7002\r\n"), "{slots}");
    }
}

#[test]
fn host_names_replace_the_cached_addresses() {
    let mut cache = Cache::default();
    let hosts = topology().members.into_iter().map(|it| (it.name, "db.test".to_owned())).collect();
    for (hosts, has_name) in [(Hosts::new(), false), (hosts, true)] {
        cache.set_hosts(hosts);
        for view in [View::Slots, View::Shards, View::Nodes] {
            let reply =
                cache.encoded((view, 0, Protocol::Resp2, [127, 0, 0, 1].into()), 1, topology);
            assert_eq!(String::from_utf8_lossy(&reply).contains("db.test"), has_name);
        }
    }
}
