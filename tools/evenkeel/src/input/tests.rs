use super::*;

#[test]
fn sizes_mean_what_they_mean_in_redis_and_kubernetes() {
    let sizes = [
        ("7", 7),
        (" 5 B ", 5),
        ("1_000_000", 1_000_000),
        ("64MiB", 64 << 20),
        ("64 mib", 64 << 20),
        ("512mb", 512 << 20),
        ("512 MB", 512 << 20),
        ("100k", 100_000),
        ("1G", 1_000_000_000),
        ("1Gi", 1 << 30),
        ("1.5GiB", 3 << 29),
        (".5 GiB", 1 << 29),
        ("0.1 KiB", 102),
        ("2 TiB", 2 << 40),
        ("0", 0),
    ];
    for (text, bytes) in sizes {
        assert_eq!(ByteSize::parse(text), Some(ByteSize(bytes)), "{text}");
        assert_eq!(ByteSize::parse(&ByteSize(bytes).to_string()), Some(ByteSize(bytes)), "{text}");
    }
    for text in ["", "MiB", "-1", "1.5", "1.000", "1,5 GiB", "1.2.3 G", "50%", "99999999999 GiB"] {
        assert_eq!(ByteSize::parse(text), None, "{text}");
    }
}

#[test]
fn durations_are_converted_to_the_unit_without_rounding() {
    for (text, ms) in
        [("250", 250), ("5s", 5000), ("1.5 S", 1500), ("1m30s", 90_000), ("2M", 120_000)]
    {
        assert_eq!(duration(text, MILLISECONDS), Ok(ms), "{text}");
    }
    assert_eq!(duration("7d", HOURS), Ok(168));
    assert_eq!(duration("30m", HOURS).unwrap_err(), "the duration is not a whole number of hours");
    for text in ["", "-5", "1.5", "soon"] {
        assert!(duration(text, SECONDS).unwrap_err().contains("number of seconds"), "{text}");
    }
}

#[test]
fn an_address_may_be_a_host_name() {
    assert_eq!(address("LocalHost:7001").unwrap().to_string(), "127.0.0.1:7001");
    assert_eq!(address("[::1]:7001").unwrap().to_string(), "[::1]:7001");
    assert!(address("localhost").unwrap_err().contains("with a port"));
}

#[test]
fn only_a_leading_tilde_is_expanded() {
    let home = std::env::home_dir().unwrap();
    assert_eq!(path("~/data".into()), Ok(home.join("data")));
    for literal in ["./~/data", "/srv/~/data", "data~"] {
        assert_eq!(path(literal.into()), Ok(literal.into()));
    }
    for text in ["~redis/data", "$HOME/data", "${HOME}/data"] {
        assert!(path(text.into()).unwrap_err().contains("not expanded"), "{text}");
    }
}

#[test]
fn every_unicode_encoding_of_windows_editors_is_decoded() {
    let text = "dir: données\r\n";
    let marked = format!("\u{feff}{text}");
    let little: Vec<u8> = marked.encode_utf16().flat_map(u16::to_le_bytes).collect();
    let big: Vec<u8> = little.chunks(2).flat_map(|pair| [pair[1], pair[0]]).collect();
    for bytes in [text.as_bytes(), marked.as_bytes(), &little, &big] {
        assert_eq!(decode(bytes), text);
    }
}
