//! The JSON form of keys and values.
//!
//! Bytes are the string `x` if they are text, and `x_base64` otherwise. A version is a decimal
//! string, because JavaScript numbers do not hold 64 bits.

use axum::body::Body;
use axum::response::Response;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use http::HeaderValue;
use http::header::CONTENT_TYPE;
use serde::{Serialize, Serializer};
use utoipa::ToSchema;

use crate::api::{Code, Result, kv};

/// A key with its value and metadata.
#[derive(Debug, Default, Serialize, ToSchema)]
pub(super) struct Item {
    /// The key, if it is text.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    key: Option<Text>,
    /// The key in Base64, if it is not text.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    key_base64: Option<Base64>,
    /// The value, if it is text.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    value: Option<Text>,
    /// The value in Base64, if it is not text.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    value_base64: Option<Base64>,
    /// Changes with every write of the key. A multi-master keyspace has no versions.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) version: Option<String>,
    /// When the key expires, in Unix milliseconds.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) expires_at_ms: Option<u64>,
    /// `string`, `hash`, `list`, `set`, `zset` or `stream`, in a listing with `metadata=true`.
    #[serde(rename = "type", skip_serializing_if = "Option::is_none")]
    pub(super) kind: Option<&'static str>,
    /// The number of elements in a collection, in a listing with `metadata=true`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) length: Option<u64>,
    /// The size of a string in bytes, in a listing with `metadata=true`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) size: Option<u64>,
    /// The causal context, in a multi-master keyspace.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) context: Option<String>,
    /// All concurrent versions, latest first, in a multi-master keyspace.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) siblings: Option<Vec<Sibling>>,
}

/// One of the concurrent versions of a key in a multi-master keyspace.
#[derive(Debug, Serialize, ToSchema)]
pub(super) struct Sibling {
    /// The value, if it is text.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    value: Option<Text>,
    /// The value in Base64, if it is not text.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    value_base64: Option<Base64>,
    /// True if this version is a delete or has expired.
    deleted: bool,
    /// When the version was written, in Unix milliseconds.
    timestamp_ms: u64,
    /// When the version expires, in Unix milliseconds.
    #[serde(skip_serializing_if = "Option::is_none")]
    expires_at_ms: Option<u64>,
}

/// Bytes that are valid UTF-8.
#[derive(Debug)]
pub(super) struct Text(Bytes);

#[derive(Debug)]
pub(super) struct Base64(Bytes);

impl Item {
    /// Describes a key, with its value if there is one.
    pub(super) fn new(key: Bytes, item: Option<kv::Item>) -> Item {
        let (key, key_base64) = encode(Some(key));
        let version = item.as_ref().and_then(|item| item.version).map(|it| it.to_string());
        let expires_at_ms = item.as_ref().and_then(|item| item.expires_at_ms);
        let (value, value_base64) = encode(item.map(|item| item.value));
        Item { key, key_base64, value, value_base64, version, expires_at_ms, ..Item::default() }
    }

    /// Describes the result of a get.
    pub(super) fn of_lookup(key: Bytes, lookup: kv::Lookup) -> Item {
        let kv::Lookup { item, context, siblings } = lookup;
        let siblings = context.is_some().then(|| siblings.into_iter().map(Sibling::new).collect());
        Item { context, siblings, ..Item::new(key, item) }
    }
}

impl Sibling {
    fn new(kv::Sibling { value, timestamp_ms, expires_at_ms }: kv::Sibling) -> Sibling {
        let deleted = value.is_none();
        let (value, value_base64) = encode(value);
        Sibling { value, value_base64, deleted, timestamp_ms, expires_at_ms }
    }
}

impl Serialize for Text {
    fn serialize<S: Serializer>(&self, serializer: S) -> std::result::Result<S::Ok, S::Error> {
        serializer.serialize_str(str::from_utf8(&self.0).expect("`encode` has checked the bytes"))
    }
}

impl Serialize for Base64 {
    fn serialize<S: Serializer>(&self, serializer: S) -> std::result::Result<S::Ok, S::Error> {
        serializer.serialize_str(&STANDARD.encode(&self.0))
    }
}

/// Returns a response with status 200.
pub(super) fn json_response(body: &impl Serialize) -> Response {
    let mut bytes = serde_json::to_vec(body).expect("a body has only maps with string keys");
    bytes.push(b'\n');
    // The memory limit counts the length.
    bytes.shrink_to_fit();
    let mut response = Response::new(Body::from(bytes));
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
    response
}

/// Returns the bytes of the request's fields `name` and `name_base64`, of which one must be set.
pub(super) fn decode(name: &str, text: Option<String>, base64: Option<String>) -> Result<Bytes> {
    let message = match (text, base64) {
        (Some(text), None) => return Ok(text.into()),
        (None, Some(base64)) => match STANDARD.decode(base64) {
            Ok(bytes) => return Ok(bytes.into()),
            Err(_) => format!("`{name}_base64` is not standard Base64 with padding"),
        },
        _ => format!("exactly one of `{name}` and `{name}_base64` is required"),
    };
    Err(Code::InvalidArgument.error(message))
}

/// Text is UTF-8 without the control characters that JSON escapes with six bytes each. The JSON
/// form is therefore at most twice as large as the bytes.
pub(super) fn encode(bytes: Option<Bytes>) -> (Option<Text>, Option<Base64>) {
    let is_control = |byte: &u8| *byte < b' ' && !matches!(byte, b'\t' | b'\n' | b'\r');
    match bytes {
        Some(bytes) if !bytes.iter().any(is_control) && str::from_utf8(&bytes).is_ok() => {
            (Some(Text(bytes)), None)
        }
        other => (None, other.map(Base64)),
    }
}
