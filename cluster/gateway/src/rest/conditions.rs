//! Entity tags, `If-Match` and `If-None-Match` (RFC 9110). A key's entity tag is its version.

use http::header::{IF_MATCH, IF_NONE_MATCH};
use http::{HeaderMap, HeaderName, HeaderValue};

use crate::api::kv::Condition;
use crate::api::{Code, Result};

/// Maximum number of entity tags in a header. A write tries each of them in turn.
const TAG_COUNT_MAX: usize = 16;

/// The conditional headers of a request.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Preconditions {
    if_match: Option<Tags>,
    if_none_match: Option<Tags>,
}

#[derive(Debug, PartialEq, Eq)]
enum Tags {
    /// `*`.
    Any,
    /// The listed tags that can match a version.
    Versions(Vec<u64>),
}

impl Preconditions {
    pub(super) fn parse(headers: &HeaderMap) -> Result<Preconditions> {
        Ok(Preconditions {
            if_match: Tags::parse(headers, &IF_MATCH)?,
            if_none_match: Tags::parse(headers, &IF_NONE_MATCH)?,
        })
    }

    /// Evaluates the headers for a key that a get has found. Returns false if the client has the
    /// value already.
    pub(super) fn is_modified(&self, version: Option<u64>) -> Result<bool> {
        if self.if_match.as_ref().is_some_and(|tags| !tags.contains(version)) {
            return Err(Code::ConditionFailed.error("the key does not have the expected version"));
        }
        Ok(!self.if_none_match.as_ref().is_some_and(|tags| tags.contains(version)))
    }

    /// Runs a write under the headers or a causal context.
    ///
    /// A list of versions is tried in turn. The client has seen them all, and a key never returns to
    /// an earlier version, so it cannot change from one of them to another meanwhile.
    pub(super) async fn write<T, F: Future<Output = Result<T>>>(
        self,
        context: Option<String>,
        write: impl Fn(Condition) -> F,
    ) -> Result<T> {
        let invalid = |message| Err(Code::InvalidArgument.error(message));
        let versions = match (self.if_match, self.if_none_match, context) {
            (None, None, None) => return write(Condition::Always).await,
            (None, None, Some(context)) => return write(Condition::Context(context)).await,
            (None, Some(Tags::Any), None) => return write(Condition::Absent).await,
            (Some(Tags::Any), None, None) => return write(Condition::Present).await,
            (Some(Tags::Versions(versions)), None, None) => versions,
            (None, Some(_), None) => return invalid("a write accepts only `*` in If-None-Match"),
            _ => {
                return invalid(
                    "a write accepts only one of If-Match, If-None-Match and `context`",
                );
            }
        };
        for version in versions {
            match write(Condition::Version(version)).await {
                Err(error) if error.code == Code::ConditionFailed => (),
                result => return result,
            }
        }
        Err(Code::ConditionFailed
            .error("the key does not have the expected version; nothing was changed"))
    }
}

impl Tags {
    fn parse(headers: &HeaderMap, name: &HeaderName) -> Result<Option<Tags>> {
        let invalid = || {
            Code::InvalidArgument.error(format!(
                "the header `{name}` must be `*` or up to {TAG_COUNT_MAX} entity tags in double \
                 quotes, such as \"42\""
            ))
        };
        if !headers.contains_key(name) {
            return Ok(None);
        }
        let mut versions = Vec::new();
        let mut count = 0;
        for value in headers.get_all(name) {
            let mut rest = value.as_bytes().trim_ascii();
            if rest == b"*" {
                return Ok(Some(Tags::Any));
            }
            while let Some(start) = rest.iter().position(|byte| !b", \t".contains(byte)) {
                let weak = rest[start..].strip_prefix(b"W/");
                let quoted =
                    weak.unwrap_or(&rest[start..]).strip_prefix(b"\"").ok_or_else(invalid)?;
                let end = quoted.iter().position(|byte| *byte == b'"').ok_or_else(invalid)?;
                // A compressing proxy makes a tag weak, but it still names exactly one version.
                versions.extend(parse_version(&quoted[..end]));
                (rest, count) = (&quoted[end + 1..], count + 1);
            }
        }
        if !(1..=TAG_COUNT_MAX).contains(&count) {
            return Err(invalid());
        }
        Ok(Some(Tags::Versions(versions)))
    }

    fn contains(&self, version: Option<u64>) -> bool {
        match self {
            Tags::Any => true,
            Tags::Versions(versions) => version.is_some_and(|it| versions.contains(&it)),
        }
    }
}

/// Returns the value of `ETag`.
pub(super) fn entity_tag(version: u64) -> HeaderValue {
    HeaderValue::try_from(format!("\"{version}\"")).expect("digits are valid in a header")
}

/// Parses a version in exactly the form in which responses have it.
pub(super) fn parse_version(text: &[u8]) -> Option<u64> {
    let version: u64 = str::from_utf8(text).ok()?.parse().ok()?;
    (version.to_string().as_bytes() == text).then_some(version)
}
