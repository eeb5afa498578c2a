//! Serves the files of the web console, which are embedded from `cluster/gateway/console`.
//!
//! **Invariant.** The files are public and hold no data. Their content security policy lets a page
//! load only these files, and lets no script turn a string into markup or code.

use std::hash::{DefaultHasher, Hasher};
use std::sync::LazyLock;

use axum::Router;
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use evenkeel_runtime::clock;
use http::header::IF_NONE_MATCH;
use http::{HeaderMap, StatusCode};

const CONTENT_SECURITY_POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; \
    img-src 'self'; connect-src 'self'; base-uri 'none'; form-action 'none'; \
    frame-ancestors 'none'; require-trusted-types-for 'script'; trusted-types 'none'";

/// The page's URLs are relative, so that a reverse proxy can serve it under a path prefix.
const PAGE: &str = include_str!("../console/index.html");

/// The page with URLs that are relative to `/console/`.
static NESTED_PAGE: LazyLock<String> = LazyLock::new(|| PAGE.replace("\"console/", "\""));

/// Pairs the path of each file with its content.
macro_rules! embed {
    ($($name:literal,)*) => {
        &[$((concat!("/console/", $name), include_str!(concat!("../console/", $name)))),*]
    };
}

const FILES: &[(&str, &str)] = embed![
    "console.css",
    "icon.svg",
    "main.js",
    "components/access-forms.js",
    "components/bulk-forms.js",
    "components/chart.js",
    "components/collection-view.js",
    "components/consumer-groups.js",
    "components/dialog.js",
    "components/editors.js",
    "components/element-forms.js",
    "components/fields.js",
    "components/health.js",
    "components/icons.js",
    "components/key-detail.js",
    "components/key-forms.js",
    "components/key-list.js",
    "components/keyspace-forms.js",
    "components/keyspace-options.js",
    "components/keyspace-page.js",
    "components/live.js",
    "components/node-actions.js",
    "components/rebalancer.js",
    "components/shard-map.js",
    "components/shards.js",
    "components/shell.js",
    "components/table.js",
    "components/theme.js",
    "components/value-view.js",
    "components/widgets.js",
    "lib/api.js",
    "lib/bytes.js",
    "lib/clock.js",
    "lib/cluster.js",
    "lib/collections.js",
    "lib/commands.js",
    "lib/dom.js",
    "lib/format.js",
    "lib/history.js",
    "lib/key-tree.js",
    "lib/keys.js",
    "lib/poll.js",
    "lib/route.js",
    "lib/search.js",
    "lib/session.js",
    "pages/access.js",
    "pages/activity.js",
    "pages/commands.js",
    "pages/keys.js",
    "pages/keyspaces.js",
    "pages/memory.js",
    "pages/nodes.js",
    "pages/overview.js",
    "pages/ranges.js",
    "pages/sign-in.js",
];

/// Returns the routes of the console.
pub(crate) fn router() -> Router {
    let pages = [("/", PAGE), ("/console", PAGE), ("/console/", NESTED_PAGE.as_str())];
    pages.iter().chain(FILES).fold(Router::new(), |router, &(path, content)| {
        router.route(path, get(async move |headers: HeaderMap| respond(path, content, &headers)))
    })
}

fn respond(path: &str, content: &'static str, request: &HeaderMap) -> Response {
    let mut hasher = DefaultHasher::new();
    hasher.write(content.as_bytes());
    let tag = format!("\"{:016x}\"", hasher.finish());
    let cached = request.get_all(IF_NONE_MATCH).iter().filter_map(|value| value.to_str().ok());
    // A proxy that compresses a response makes its tag weak.
    let is_cached =
        cached.flat_map(|it| it.split(',')).any(|it| it.trim().trim_start_matches("W/") == tag);
    let headers = [
        ("content-type", media_type(path)),
        // The browser revalidates each file, so it does not keep an old script after an upgrade.
        ("cache-control", "no-cache"),
        ("etag", &tag),
        ("content-security-policy", CONTENT_SECURITY_POLICY),
        ("referrer-policy", "no-referrer"),
        ("x-content-type-options", "nosniff"),
        // The console converts expiry times to TTLs with this clock, not with the browser's.
        ("evenkeel-time-ms", &clock::wall_ms().to_string()),
    ];
    match is_cached {
        true => (StatusCode::NOT_MODIFIED, headers).into_response(),
        false => (headers, content).into_response(),
    }
}

fn media_type(path: &str) -> &'static str {
    match path.rsplit('.').next() {
        Some("js") => "text/javascript; charset=utf-8",
        Some("css") => "text/css; charset=utf-8",
        Some("svg") => "image/svg+xml",
        _ => "text/html; charset=utf-8",
    }
}
