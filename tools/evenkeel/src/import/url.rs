//! The URL of a Redis server. No message repeats it, because it may have a password.

use std::ffi::OsStr;
use std::path::Path;

use percent_encoding::percent_decode_str;
use url::ParseError;
use zeroize::Zeroizing;

use crate::failure::{Exit, Failure};

const PORT_DEFAULT: u16 = 6379;

/// A host name or an IP address, and a port.
pub(super) type Address = (String, u16);

pub(super) struct Url {
    pub(super) address: Address,
    pub(super) has_tls: bool,
    pub(super) user: Option<Vec<u8>>,
    pub(super) password: Option<Zeroizing<Vec<u8>>>,
    pub(super) database: Option<u64>,
}

impl Url {
    /// Returns `None` for the name of a file.
    pub(super) fn parse(text: &OsStr) -> Result<Option<Url>, Failure> {
        let text = text.to_string_lossy();
        let url = text.contains("://").then(|| Url::of(&text));
        // The error for a file would show the password in a mistyped URL.
        let is_mistyped = text.contains(':') && text.contains('@') && !Path::new(&*text).exists();
        let url = url.or(is_mistyped.then_some(Err("scheme")));
        url.transpose().map_err(|part| {
            Failure::new(Exit::Usage, format!("the URL of the source has an invalid {part}")).hint(
                "Write it as redis://HOST:PORT, or with TLS as rediss://HOST:PORT. \
                 Percent-encode a password, or pass --source-password-file.",
            )
        })
    }

    fn of(text: &str) -> Result<Url, &'static str> {
        let url = url::Url::parse(text).map_err(|error| match error {
            ParseError::RelativeUrlWithoutBase => "scheme",
            ParseError::InvalidPort => "port",
            _ => "host",
        })?;
        let has_tls = match url.scheme() {
            "redis" | "valkey" => false,
            "rediss" | "valkeys" => true,
            _ => return Err("scheme"),
        };
        if url.query().or(url.fragment()).is_some() {
            return Err("part after `?` or `#`");
        }

        let host = url.host_str().ok_or("host")?.trim_matches(['[', ']']);
        let port = url.port().unwrap_or(PORT_DEFAULT);
        let database = url.path().trim_start_matches('/');
        let database =
            (!database.is_empty()).then(|| database.parse()).transpose().or(Err("database"))?;
        let [user, password] = [url.username(), url.password().unwrap_or_default()]
            .map(|it| (!it.is_empty()).then(|| percent_decode_str(it).collect()));
        Ok(Url {
            address: (host.to_owned(), port),
            has_tls,
            user,
            password: password.map(Zeroizing::new),
            database,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_part_is_optional_but_the_host() {
        let url = Url::of("REDISS://ada:p%2Fa:s@s@[::1]:7/3").unwrap();
        assert_eq!((url.address, url.has_tls, url.database), (("::1".into(), 7), true, Some(3)));
        assert_eq!([url.user.unwrap(), url.password.unwrap().to_vec()], [&b"ada"[..], b"p/a:s@s"]);
        let url = Url::of("valkey://[::1]/").unwrap();
        assert_eq!((url.address.1, url.has_tls, url.database, url.user), (6379, false, None, None));
        let errors = ["redis://:1", "redis://h:x", "redis://h/x", "redis://u:1/2@h"]
            .map(|it| Url::of(it).err().unwrap());
        assert_eq!(errors, ["host", "port", "database", "database"]);
    }
}
