//! Reads the fields of replies and of `INFO`.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use evenkeel_wire::reply::Reply;

use super::Connection;
use crate::failure::{Exit, Failure};

/// The fields of a node's `INFO` reply.
pub(crate) struct Info(BTreeMap<String, String>);

impl Info {
    /// Returns the number of keys in all keyspaces, from lines such as `db0:keys=3,expires=0`.
    pub(crate) fn keys(&self) -> u64 {
        let counts =
            self.0.iter().filter(|(name, _)| name.starts_with("db")).filter_map(|(_, value)| {
                value.strip_prefix("keys=")?.split(',').next()?.parse::<u64>().ok()
            });
        counts.sum()
    }

    pub(crate) fn of(reply: Reply) -> Result<Info, Failure> {
        let text = text(reply)?;
        let lines = text.lines().filter_map(|line| line.split_once(':'));
        Ok(Info(lines.map(|(name, value)| (name.to_owned(), value.to_owned())).collect()))
    }

    pub(crate) fn word(&self, name: &str) -> String {
        self.0.get(name).cloned().unwrap_or_default()
    }

    /// Returns a numeric field, or 0 if the node's release does not report it.
    pub(crate) fn number(&self, name: &str) -> u64 {
        self.0.get(name).and_then(|value| value.parse().ok()).unwrap_or_default()
    }

    /// Returns the parts of a field such as `name=a,keys=3`.
    pub(crate) fn pairs(&self, name: &str) -> Option<BTreeMap<&str, &str>> {
        Some(self.0.get(name)?.split(',').filter_map(|pair| pair.split_once('=')).collect())
    }
}

pub(crate) async fn fetch_info(first: &Connection, address: SocketAddr) -> Result<Info, Failure> {
    let mut connection = first.open_other(address).await?;
    Info::of(connection.call(&[b"INFO"]).await?)
}

/// Looks up a field in a map reply. RESP2 encodes a map as a flat array of keys and values.
pub(crate) fn field<'a>(reply: &'a Reply, name: &str) -> Option<&'a Reply> {
    match reply {
        Reply::Map(rows) => {
            rows.iter().find(|(key, _)| string(key) == name).map(|(_, value)| value)
        }
        Reply::Array(parts) => {
            let mut rows = parts.as_chunks().0.iter();
            rows.find(|[key, _]| string(key) == name).map(|[_, value]| value)
        }
        _ => None,
    }
}

pub(crate) fn list<T>(reply: &Reply, read: impl Fn(&Reply) -> T) -> Vec<T> {
    match reply {
        Reply::Array(parts) => parts.iter().map(read).collect(),
        _ => Vec::new(),
    }
}

pub(crate) fn integer(reply: &Reply) -> i64 {
    match reply {
        Reply::Integer(number) => *number,
        _ => 0,
    }
}

pub(crate) fn string(reply: &Reply) -> String {
    match reply {
        Reply::Bulk(bytes) => String::from_utf8_lossy(bytes).into_owned(),
        _ => String::new(),
    }
}

pub(crate) fn text(reply: Reply) -> Result<String, Failure> {
    match reply {
        Reply::Bulk(text) | Reply::Verbatim { text, .. } => {
            Ok(String::from_utf8_lossy(&text).into_owned())
        }
        _ => Err(Failure::new(Exit::Failed, "expected a text reply from the node")
            .hint("Check that the server is a compatible Evenkeel release.")),
    }
}
