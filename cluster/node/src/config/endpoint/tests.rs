use super::*;

#[test]
fn parses_only_addresses_and_host_names() {
    for text in ["10.0.0.1:1", "[::1]:65535", "db-1:1", "db_1.example.org.:7001", "1db:2"] {
        assert_eq!(
            text.parse::<Endpoint>().map(|endpoint| endpoint.to_string()),
            Ok(text.to_owned())
        );
    }
    assert_eq!("DB:1".parse::<Endpoint>(), "db:1".parse());
    let label = "a".repeat(64) + ":1";
    let host = "a.".repeat(127) + "a:1";
    let invalid = ["", "db", "db:", ":1", "db:65536", "a..b:1", "a b:1", "::1:1", "redis://db:1"];
    for text in invalid.into_iter().chain(["10.0.0.256:1", "10.0.1:1", &label, &host]) {
        let problem = text.parse::<Endpoint>().expect_err(text);
        assert!(problem.starts_with(&format!("`{text}` is neither")), "{problem}");
    }
}

/// A node must advertise an address at which it can be reached.
#[test]
fn node_advertises_an_address_that_it_listens_on() {
    let usable = |host, resolved: &str, listen: Option<&str>| {
        let resolved = resolved.split(' ').map(|ip| ip.parse().unwrap()).collect();
        let found = usable(host, resolved, listen.map(|ip| ip.parse().unwrap()))?;
        Ok::<_, String>(found.iter().map(IpAddr::to_string).collect::<Vec<_>>().join(" "))
    };
    let resolved = "fd00::1 127.0.1.1 10.0.0.1 10.0.0.1 0.0.0.0 10.0.0.2 10.0.0.3";
    assert_eq!(usable("db", resolved, None).unwrap(), "fd00::1 127.0.1.1 10.0.0.1 10.0.0.2");
    assert_eq!(usable("db", resolved, Some("10.0.0.3")).unwrap(), "10.0.0.3");
    assert_eq!(usable("db", "127.0.1.1", Some("10.0.0.3")).unwrap(), "10.0.0.3");
    assert_eq!(
        usable("db", resolved, Some("0.0.0.0")).unwrap(),
        "10.0.0.1 10.0.0.2 10.0.0.3 fd00::1"
    );
    assert!(usable("db", "127.0.1.1", Some("0.0.0.0")).unwrap_err().contains("/etc/hosts"));
    assert_eq!(usable("db", "127.0.1.1", Some("127.0.1.1")).unwrap(), "127.0.1.1");
    assert_eq!(usable("localhost", "::1 127.0.0.1", Some("0.0.0.0")).unwrap(), "127.0.0.1 ::1");
    assert!(usable("db", "0.0.0.0", None).is_err());
}
