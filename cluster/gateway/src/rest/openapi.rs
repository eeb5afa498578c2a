//! The OpenAPI document. The handlers describe their own parameters and results, and this module
//! adds what all operations share: the security scheme, the timeout and the errors.

use std::collections::BTreeMap;

use axum::Router;
use axum::routing::get;
use bytes::Bytes;
use http::Method;
use http::header::CONTENT_TYPE;
use serde_json::{Value, json};
use utoipa::openapi::path::ParameterIn;
use utoipa::openapi::{KnownFormat, ObjectBuilder, OpenApi, RefOr, Schema, SchemaFormat, Type};
use utoipa::{PartialSchema, ToSchema};

use super::{Problem, TIMEOUT_MS_MAX, TIMEOUT_PARAMETER, problem};

/// The operations that can return an error.
#[derive(Clone, Copy)]
enum Scope {
    All,
    /// Those that name an object, in the path or in the body.
    Named,
    /// Those with another method than `GET`.
    Writes,
}

/// The status, the name in the document, the scope and the description of each shared error.
const ERRORS: [(&str, &str, Scope, &str); 11] = [
    ("400", "BadRequest", Scope::All, "`invalid_argument`: the request is malformed."),
    ("401", "Unauthorized", Scope::All, "`unauthenticated`: no valid credential was sent."),
    ("403", "Forbidden", Scope::All, "`permission_denied`: a permission is missing."),
    ("404", "NotFound", Scope::Named, "`not_found` or `keyspace_not_found`."),
    ("409", "Conflict", Scope::Writes, "`already_exists` or `failed_precondition`."),
    ("413", "TooLarge", Scope::All, "`too_large`: the request is past a size limit."),
    ("429", "RateLimited", Scope::All, "`rate_limited`: send the request again later."),
    ("500", "Internal", Scope::All, "`internal`: see the node's log."),
    ("503", "Unavailable", Scope::All, "`unavailable`: nothing was changed; retrying is safe."),
    ("504", "Timeout", Scope::All, "`outcome_unknown` or `deadline_exceeded`: see `outcome`."),
    ("507", "OutOfCapacity", Scope::All, "`out_of_capacity`: the disk or the memory is full."),
];

/// The schema of a body that is any bytes.
pub(super) struct Binary;

/// The names of the query parameters of each operation, by route and method.
pub(super) struct QueryNames(BTreeMap<String, Vec<(Method, Vec<String>)>>);

/// Returns the route `/openapi.json`.
pub(super) fn router(description: OpenApi) -> Router {
    let document = std::sync::Arc::new(std::sync::LazyLock::new(move || render(&description)));
    let serve = async move || ([(CONTENT_TYPE, "application/json")], Bytes::clone(&document));
    Router::new().route("/openapi.json", get(serve))
}

impl QueryNames {
    pub(super) fn of(description: &OpenApi) -> QueryNames {
        let routes = description.paths.paths.iter().map(|(route, item)| {
            let operations = [
                (Method::GET, &item.get),
                (Method::HEAD, &item.get),
                (Method::PUT, &item.put),
                (Method::POST, &item.post),
                (Method::PATCH, &item.patch),
                (Method::DELETE, &item.delete),
            ];
            let operations = operations.into_iter().filter_map(|(method, operation)| {
                let parameters = operation.as_ref()?.parameters.iter().flatten();
                let names = parameters.filter_map(|parameter| match parameter {
                    RefOr::T(it) if it.parameter_in == ParameterIn::Query => Some(it.name.clone()),
                    _ => None,
                });
                Some((method, names.chain([TIMEOUT_PARAMETER.to_owned()]).collect()))
            });
            (route.clone(), operations.collect())
        });
        QueryNames(routes.collect())
    }

    pub(super) fn get(&self, route: &str, method: &Method) -> Option<&[String]> {
        let (_, names) = self.0.get(route)?.iter().find(|(known, _)| known == method)?;
        Some(names)
    }
}

impl PartialSchema for Binary {
    fn schema() -> RefOr<Schema> {
        let format = SchemaFormat::KnownFormat(KnownFormat::Binary);
        ObjectBuilder::new().schema_type(Type::String).format(Some(format)).into()
    }
}

impl ToSchema for Binary {}

fn render(description: &OpenApi) -> Bytes {
    let mut document = json!(description);
    document["info"] = json!({
        "title": "Evenkeel REST API",
        "version": "1",
        "description": "Keys, keyspaces and the administration of an Evenkeel cluster. \
            Any node answers any request.",
    });
    // The empty requirement stands for a node without authentication.
    document["security"] = json!([{"bearer": []}, {}]);
    add_components(&mut document["components"]);
    let Value::Object(routes) = document["paths"].take() else { unreachable!("paths are a map") };
    for (route, mut item) in routes {
        for (method, operation) in item.as_object_mut().into_iter().flatten() {
            complete(operation, route.contains('{'), method != "get");
        }
        // OpenAPI has no syntax for a parameter that spans path segments.
        document["paths"][route.replace("{*", "{")] = item;
    }
    document.sort_all_objects();
    format!("{document:#}\n").into()
}

fn add_components(components: &mut Value) {
    let mut schemas = vec![(Problem::name().into_owned(), Problem::schema())];
    Problem::schemas(&mut schemas);
    for (name, schema) in schemas {
        components["schemas"][name] = json!(schema);
    }
    components["securitySchemes"]["bearer"] = json!({
        "type": "http",
        "scheme": "bearer",
        "description": "An API key or a JSON Web Token. Required if `auth.enabled` is set.",
    });
    components["parameters"]["Timeout"] = json!({
        "name": TIMEOUT_PARAMETER,
        "in": "query",
        "description": "Fail with `deadline_exceeded` after this many milliseconds.",
        "schema": {"type": "integer", "minimum": 1, "maximum": TIMEOUT_MS_MAX},
    });
    for (status, name, _, description) in ERRORS {
        let response = &mut components["responses"][name];
        *response = json!({"description": description, "content": problem_content()});
        let header = match status {
            "401" => "WWW-Authenticate",
            "429" | "503" => "Retry-After",
            _ => continue,
        };
        response["headers"][header] = json!({"schema": {"type": "string"}});
    }
}

/// Adds the shared parameter and errors to an operation.
fn complete(operation: &mut Value, has_path_parameter: bool, is_write: bool) {
    let timeout = json!({"$ref": "#/components/parameters/Timeout"});
    match &mut operation["parameters"] {
        Value::Array(parameters) => parameters.push(timeout),
        absent => *absent = json!([timeout]),
    }
    let responses = &mut operation["responses"];
    for (status, response) in responses.as_object_mut().into_iter().flatten() {
        if status.starts_with(['4', '5']) {
            response["content"] = problem_content();
        }
    }
    for (status, name, scope, _) in ERRORS {
        let applies = match scope {
            Scope::All => true,
            Scope::Named => has_path_parameter || is_write,
            Scope::Writes => is_write,
        };
        if applies && responses.get(status).is_none() {
            responses[status] = json!({"$ref": format!("#/components/responses/{name}")});
        }
    }
}

fn problem_content() -> Value {
    json!({problem::MEDIA_TYPE: {"schema": {"$ref": "#/components/schemas/Problem"}}})
}
