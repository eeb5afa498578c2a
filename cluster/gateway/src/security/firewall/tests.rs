use super::*;

fn ip(text: &str) -> IpAddr {
    text.parse().unwrap()
}

#[test]
fn deny_overrides_allow_and_covers_mapped_addresses() {
    let blocks = |text: &str| vec![text.parse().unwrap()];
    let filter = AddressFilter { allow: blocks("10.0.0.0/8"), deny: blocks("10.9.0.0/16") };
    assert!(filter.allows(ip("10.1.2.3")) && filter.allows(ip("::ffff:10.1.2.3")));
    assert!(!filter.allows(ip("10.9.0.1")) && !filter.allows(ip("::ffff:10.9.0.1")));
    assert!(!filter.allows(ip("192.0.2.1")));
}

#[test]
fn a_bucket_allows_one_burst_and_then_its_rate() {
    let bucket = Bucket::default();
    let taken = |now_us| (0..1000).filter(|_| bucket.take(100, SECOND_US, now_us)).count();
    assert_eq!([taken(0), taken(0), taken(SECOND_US / 10), taken(MINUTE_US)], [100, 0, 10, 100]);
}

#[test]
fn connections_are_counted_by_address_until_they_close() {
    let options = FirewallOptions { address_connection_count_max: 2, ..Default::default() };
    let firewall = Firewall::new(options);
    let accept = |address| firewall.accept(Listener::Resp, ip(address), 0);
    let mut open = vec![accept("2001:db8::1").unwrap(), accept("2001:db8::2").unwrap()];
    assert!(accept("2001:db8::3").is_err());
    assert!(accept("2001:db8:1::3").is_ok());
    open.pop();
    assert!(accept("2001:db8::3").is_ok());
}

#[test]
fn failed_logins_block_new_credentials_but_not_known_ones() {
    let firewall =
        Firewall::new(FirewallOptions { login_failure_rate_max: 3, ..Default::default() });
    let address = Address::default();
    firewall.record_login(&address, b"known");
    for guess in [b"a", b"b", b"c"] {
        assert!(firewall.may_try_login(&address, guess, 0));
        firewall.record_failed_login(&address, guess, 0);
    }
    assert!(!firewall.may_try_login(&address, b"d", 0));
    assert!(firewall.may_try_login(&address, b"known", 0));
    assert!(firewall.may_try_login(&address, b"d", MINUTE_US / 3));
}

#[test]
fn a_disabled_command_covers_its_subcommands_only() {
    let names =
        ["config", "Client Kill", "get"].map(|it| FirewallOptions::command_name(it).unwrap());
    let options = FirewallOptions { disabled_commands: names.to_vec(), ..Default::default() };
    let firewall = Firewall::new(options);
    let runs = |command| firewall.admit(None, None, command, 0).is_ok();
    assert!(!runs("config|set") && !runs("client|kill") && !runs("get"));
    assert!(runs("client|list") && runs("getdel"));
    assert_eq!(FirewallOptions::command_name("flushal"), None);
}

#[test]
fn the_address_table_is_bounded_and_pruned() {
    let firewall = Firewall::new(FirewallOptions::default());
    for number in 0..ADDRESS_COUNT_MAX as u32 + 10 {
        firewall.accept(Listener::Http, std::net::Ipv4Addr::from_bits(number).into(), 0).unwrap();
    }
    assert_eq!(firewall.addresses.borrow().len(), ADDRESS_COUNT_MAX);
    firewall.prune(ADDRESS_RETENTION_US);
    assert!(firewall.addresses.borrow().is_empty());
}

#[test]
fn a_rate_limit_does_not_refuse_the_commands_that_later_ones_depend_on() {
    let firewall =
        Firewall::new(FirewallOptions { user_request_rate_max: 1, ..Default::default() });
    let bucket = Bucket::default();
    let runs = |command| firewall.admit(None, Some(&bucket), command, 0).is_ok();
    assert_eq!(["get", "get", "select", "multi"].map(runs), [true, false, true, true]);
}

#[test]
fn a_repeated_failure_counts_once_and_tokens_have_a_limit_per_second() {
    let firewall =
        Firewall::new(FirewallOptions { login_failure_rate_max: 2, ..Default::default() });
    let address = Address::default();
    assert!((0..100).all(|_| firewall.record_failed_login(&address, b"eyJ-expired", 0)));
    assert_eq!((0..100).filter(|_| firewall.may_try_login(&address, b"eyJ-expired", 0)).count(), 2);
    assert!(firewall.record_failed_login(&address, b"guess", 0));
    for token in [b"eyJ1", b"eyJ2"] {
        assert!(firewall.may_try_login(&address, token, 0));
        assert!(!firewall.record_failed_login(&address, token, 0));
    }
    assert!(!firewall.may_try_login(&address, b"eyJ3", 0));
    assert!(firewall.may_try_login(&address, b"eyJ3", SECOND_US));
    assert!(!firewall.may_try_login(&address, b"another guess", SECOND_US));
}
