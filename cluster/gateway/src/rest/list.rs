//! Lists the keys of a keyspace.

use axum::response::Response;
use http::Uri;
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

use super::extract::{percent_decode, query_pairs};
use super::json::{Item, json_response};
use super::keyspaces::KeyspacePath;
use super::{Authenticated, PathOf, QueryOf};
use crate::api::Result;
use crate::api::metadata::Kind;
use crate::api::scan::{Entry, Scan};

#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
struct ListQuery {
    /// Only keys that start with these percent-encoded bytes are listed.
    prefix: Option<String>,
    /// Maximum number of keys in the page. 0 selects the default, which is 100.
    #[param(maximum = 1000)]
    limit: Option<usize>,
    /// The `next_page_token` of the previous page.
    page_token: Option<String>,
    /// Whether to return each string's value, version and expiry time.
    values: Option<bool>,
    /// Whether to return each key's type, size or length, and expiry time.
    metadata: Option<bool>,
    /// `one`, `quorum` or `all`. Only multi-master keyspaces use it, to read the values.
    #[param(pattern = "^(one|quorum|all)$")]
    consistency: Option<String>,
}

/// A page of keys. It may have fewer than the limit, or none, although more follow.
#[derive(Serialize, ToSchema)]
struct KeyPage {
    keys: Vec<Item>,
    /// The `page_token` for the next page, or null on the last page.
    next_page_token: Option<String>,
}

pub(super) fn routes() -> OpenApiRouter {
    OpenApiRouter::default().routes(routes!(list_keys))
}

/// List keys
///
/// A key that exists during the whole listing appears at least once.
/// The keys are in byte order only if the keyspace has an ordered index.
#[utoipa::path(
    get, path = "/v1/keyspaces/{keyspace}/keys", tag = "keys",
    params(KeyspacePath, ListQuery),
    responses((status = 200, description = "One page.", body = KeyPage)),
)]
async fn list_keys(
    Authenticated(caller): Authenticated,
    PathOf(KeyspacePath { keyspace }): PathOf<KeyspacePath>,
    QueryOf(query): QueryOf<ListQuery>,
    uri: Uri,
) -> Result<Response> {
    // The parsed prefix has lost the bytes that are not UTF-8.
    let encoded = query.prefix.and(uri.query()).and_then(|query| {
        query_pairs(query).find_map(|(name, value)| (name == "prefix").then_some(value))
    });
    let with_values = query.values == Some(true);
    let with_metadata = query.metadata == Some(true);
    let scan = Scan {
        prefix: percent_decode(&encoded.unwrap_or_default().replace('+', " "))?.into(),
        limit: query.limit.unwrap_or_default(),
        page_token: query.page_token.unwrap_or_default(),
        with_values,
        with_metadata,
    };
    let consistency = crate::api::keyspaces::choice(query.consistency.as_deref())?;
    let page = caller.with_consistency(consistency).scan(&keyspace, scan).await?;
    let describe = |entry: Entry| {
        let mut item = Item::new(entry.key, entry.item.filter(|_| with_values));
        if let Some(metadata) = entry.metadata.filter(|_| with_metadata) {
            (item.kind, item.expires_at_ms) = (Some(metadata.kind.name()), metadata.expires_at_ms);
            match metadata.kind {
                Kind::String => item.size = Some(metadata.length),
                _ => item.length = Some(metadata.length),
            }
        }
        item
    };
    let keys = page.entries.into_iter().map(describe).collect();
    Ok(json_response(&KeyPage { keys, next_page_token: page.next_page_token }))
}
