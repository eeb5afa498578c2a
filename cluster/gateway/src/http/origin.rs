//! Keeps a foreign web page from using a visitor's browser against the HTTP listener.
//!
//! A page can send a request to another origin, which the browser marks with `Origin` or
//! `Sec-Fetch-Site`. It can also point its own host name at the listener (DNS rebinding), which
//! shows in `Host`.

use std::net::IpAddr;

use http::header::{HOST, ORIGIN};
use http::request::Parts;
use http::uri::Authority;

use crate::api::{ApiError, Code};
use crate::security::audit::quote;

/// Checks the `Host` and `Origin` of a request. `hosts` is `HttpOptions::hosts`.
///
/// With authentication, any host is accepted unless some are listed: the browser sends no
/// credential by itself, and the console's is stored for its own origin only.
pub(crate) fn check(
    head: &Parts,
    hosts: &[String],
    has_authentication: bool,
) -> Result<(), ApiError> {
    let header = |name: &str| head.headers.get(name).map(|value| value.as_bytes());
    let target = head.uri.authority().map(|it| it.as_str().as_bytes()).or(header(HOST.as_str()));
    // A client without `Host` is not a browser.
    if let Some(target) = target
        && !(has_authentication && hosts.is_empty())
        && !Authority::try_from(target).is_ok_and(|it| is_known_host(it.host(), hosts))
    {
        return Err(Code::PermissionDenied.error(format!(
            "the host `{}` is not known to this node: add it to `listen.http_hosts`",
            quote(target)
        )));
    }
    let is_own = |origin: &[u8]| {
        let authority = origin.strip_prefix(b"http://").or(origin.strip_prefix(b"https://"));
        authority.zip(target).is_some_and(|(origin, target)| origin.eq_ignore_ascii_case(target))
    };
    // A link from another site may open the console, but not a stored value.
    let is_link =
        header("sec-fetch-mode") == Some(b"navigate") && !head.uri.path().starts_with("/v1");
    let is_foreign =
        matches!(header("sec-fetch-site"), Some(b"cross-site" | b"same-site")) && !is_link;
    if is_foreign || header(ORIGIN.as_str()).is_some_and(|origin| !is_own(origin)) {
        return Err(Code::PermissionDenied.error("requests from other web pages are not accepted"));
    }
    Ok(())
}

fn is_known_host(host: &str, hosts: &[String]) -> bool {
    let host = host.trim_end_matches('.').to_ascii_lowercase();
    let matches = |pattern: &String| match pattern.strip_prefix('*') {
        Some(suffix) => host.ends_with(&suffix.to_ascii_lowercase()),
        None => pattern.eq_ignore_ascii_case(&host),
    };
    host == "localhost"
        || host.trim_matches(['[', ']']).parse::<IpAddr>().is_ok()
        || hosts.iter().any(matches)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn passes(path: &str, headers: &[(&str, &str)]) -> bool {
        let request = headers
            .iter()
            .fold(http::Request::get(path), |it, (name, value)| it.header(*name, *value));
        check(&request.body(()).unwrap().into_parts().0, &["*.example.org".to_owned()], false)
            .is_ok()
    }

    #[test]
    fn only_addresses_and_listed_names_are_known_hosts() {
        for host in ["127.0.0.1:8001", "[::1]:8001", "LOCALHOST", "db.example.org:8001"] {
            assert!(passes("/", &[("host", host)]), "{host}");
        }
        for host in ["other.test:8001", "localhost.other.test", "badexample.org", "a b"] {
            assert!(!passes("/", &[("host", host)]), "{host}");
        }
    }

    #[test]
    fn another_origin_may_only_link_to_the_console() {
        let host = ("host", "localhost:8001");
        assert!(passes("/v1/status", &[host, ("origin", "http://localhost:8001")]));
        assert!(!passes("/v1/status", &[host, ("origin", "http://localhost:3000")]));
        assert!(!passes("/v1/status", &[host, ("origin", "null")]));
        let link = [host, ("sec-fetch-site", "cross-site"), ("sec-fetch-mode", "navigate")];
        assert!(passes("/", &link) && !passes("/v1/status", &link) && !passes("/", &link[..2]));
    }
}
