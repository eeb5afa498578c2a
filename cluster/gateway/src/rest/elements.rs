//! Lists the elements of a collection or a stream.

use axum::response::Response;
use evenkeel_wire::reply::double_text;
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

use super::json::{Base64, Text, encode, json_response};
use super::keys::{KeyEncoding, KeyPath, not_found};
use super::{Authenticated, QueryOf};
use crate::api::{Result, elements};

#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
struct ElementsQuery {
    /// With `base64url`, the key in the path is `~` followed by unpadded URL-safe Base64.
    #[param(inline)]
    key_encoding: Option<KeyEncoding>,
    /// The number of elements in the page. 0 selects the default, which is 100. A page of large
    /// elements has fewer. For a hash or a set it is approximate, like the `COUNT` of `HSCAN`.
    #[param(maximum = 1000)]
    limit: Option<usize>,
    /// The `next_page_token` of the previous page.
    page_token: Option<String>,
}

/// A page of a collection.
#[derive(Serialize, ToSchema)]
struct ElementPage {
    /// `hash`, `list`, `set`, `zset` or `stream`.
    #[serde(rename = "type")]
    kind: &'static str,
    /// The number of elements in the whole collection.
    length: u64,
    /// When the key expires, in Unix milliseconds.
    #[serde(skip_serializing_if = "Option::is_none")]
    expires_at_ms: Option<u64>,
    elements: Vec<Element>,
    /// The `page_token` for the next page, or null on the last page.
    next_page_token: Option<String>,
}

/// An element of a collection.
#[derive(Serialize, ToSchema)]
struct Element {
    /// The field of a hash, if it is text.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    field: Option<Text>,
    /// The field in Base64, if it is not text.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    field_base64: Option<Base64>,
    /// The value of the field, the element of a list, or the member, if it is text.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    value: Option<Text>,
    /// The value in Base64, if it is not text.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    value_base64: Option<Base64>,
    /// The score in a sorted set. It is a string, because it can be `inf` or `-inf`.
    #[serde(skip_serializing_if = "Option::is_none")]
    score: Option<String>,
    /// The id of an entry of a stream.
    #[serde(skip_serializing_if = "Option::is_none")]
    id: Option<String>,
    /// The fields of that entry, each like an element of a hash.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(no_recursion)]
    fields: Option<Vec<Element>>,
}

pub(super) fn routes() -> OpenApiRouter {
    OpenApiRouter::default().routes(routes!(list_elements))
}

/// List the elements of a collection
///
/// An element that is in a hash or a set during the whole listing appears at least once.
/// Lists and sorted sets are paged by rank, so a write between pages can skip or repeat elements.
#[utoipa::path(
    get, path = "/v1/keyspaces/{keyspace}/elements/{*key}", tag = "keys",
    params(KeyPath, ElementsQuery),
    responses(
        (status = 200, description = "One page.", body = ElementPage),
        (status = 409, description = "`failed_precondition`: the key holds a string."),
    ),
)]
async fn list_elements(
    Authenticated(caller): Authenticated,
    path: KeyPath,
    QueryOf(query): QueryOf<ElementsQuery>,
) -> Result<Response> {
    let (keyspace, key) = path.decode(query.key_encoding)?;
    let limit = query.limit.unwrap_or_default();
    let token = query.page_token.unwrap_or_default();
    let page = caller.elements(&keyspace, key.clone(), limit, token).await?;
    let page = page.ok_or_else(|| not_found(&key))?;
    Ok(json_response(&ElementPage {
        kind: page.metadata.kind.name(),
        length: page.metadata.length,
        expires_at_ms: page.metadata.expires_at_ms,
        elements: page.elements.into_iter().map(Element::new).collect(),
        next_page_token: page.next_page_token,
    }))
}

impl Element {
    fn new(elements::Element { field, value, score, entry }: elements::Element) -> Element {
        let (field, field_base64) = encode(field);
        let (value, value_base64) = encode(value);
        let (id, fields) =
            entry.map(|(id, all)| (id, all.into_iter().map(Element::new).collect())).unzip();
        Element {
            field,
            field_base64,
            value,
            value_base64,
            score: score.map(double_text),
            id,
            fields,
        }
    }
}
