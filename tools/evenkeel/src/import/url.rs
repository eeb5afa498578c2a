//! The URL of a Redis server. No message repeats it, because it may have a password.

use std::ffi::OsStr;
use std::path::Path;

use percent_encoding::percent_decode_str;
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
        let url = text.trim().split_once("://").map(|(scheme, rest)| Url::of(scheme, rest));
        // The error for a file would show the password in a mistyped URL.
        let is_mistyped = text.contains(':') && text.contains('@') && !Path::new(&*text).exists();
        let url = url.or(is_mistyped.then_some(Err("scheme")));
        url.transpose().map_err(|part| {
            Failure::new(Exit::Usage, format!("the URL of the source has an invalid {part}"))
                .hint("Write it as redis://HOST:PORT, or with TLS as rediss://HOST:PORT.")
        })
    }

    fn of(scheme: &str, rest: &str) -> Result<Url, &'static str> {
        let has_tls = match &*scheme.to_ascii_lowercase() {
            "redis" | "valkey" => false,
            "rediss" | "valkeys" => true,
            _ => return Err("scheme"),
        };
        let (login, rest) = rest.rsplit_once('@').unwrap_or(("", rest));
        if rest.contains('?') {
            return Err("part after `?`");
        }
        let (user, password) = login.split_once(':').unwrap_or((login, ""));
        let (address, database) = rest.split_once('/').unwrap_or((rest, ""));
        let (host, port) = match address.rsplit_once(':').filter(|_| !address.ends_with(']')) {
            Some((host, port)) => (host, port.parse().or(Err("port"))?),
            None => (address, PORT_DEFAULT),
        };
        let host = Some(host.trim_matches(['[', ']'])).filter(|it| !it.is_empty()).ok_or("host")?;
        let database =
            (!database.is_empty()).then(|| database.parse()).transpose().or(Err("database"))?;
        let [user, password] =
            [user, password].map(|it| (!it.is_empty()).then(|| percent_decode_str(it).collect()));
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
        let url = Url::of("REDISS", "ada:p%2Fa:s@s@[::1]:7/3").unwrap();
        assert_eq!((url.address, url.has_tls, url.database), (("::1".into(), 7), true, Some(3)));
        assert_eq!([url.user.unwrap(), url.password.unwrap().to_vec()], [&b"ada"[..], b"p/a:s@s"]);
        let url = Url::of("valkey", "[::1]/").unwrap();
        assert_eq!((url.address.1, url.has_tls, url.database, url.user), (6379, false, None, None));
        let errors = [":1", "h:x", "h/x"].map(|it| Url::of("redis", it).err().unwrap());
        assert_eq!(errors, ["host", "port", "database"]);
    }
}
