//! Sends operations as REST requests, with hyper's HTTP/1.1 client.

use bytes::Bytes;
use evenkeel_runtime::net::TcpStream;
use evenkeel_runtime::spawn;
use http::header::{ACCEPT, CONTENT_TYPE, HOST, IF_MATCH, IF_NONE_MATCH};
use http::{Method, Request};
use http_body_util::{BodyExt, Full};
use hyper::client::conn::http1::{SendRequest, handshake};
use hyper_util::rt::TokioIo;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::{Value, json};

use super::session::{Condition, Error, Operation, Page, Response, Results, Target};

const JSON: &str = "application/json";

pub(super) struct Client {
    sender: SendRequest<Full<Bytes>>,
    host: String,
}

impl Client {
    pub(super) async fn start(stream: TcpStream) -> Option<Client> {
        let host = stream.peer_addr().to_string();
        let (sender, connection) = handshake(TokioIo::new(stream)).await.ok()?;
        spawn(connection);
        Some(Client { sender, host })
    }

    pub(super) async fn call(&mut self, target: Target<'_>, operations: Vec<Operation>) -> Results {
        let base = format!("/v1/keyspaces/{}", target.keyspace);
        let query = target.level.map(|level| format!("consistency={level}")).unwrap_or_default();
        if let [operation] = &operations[..] {
            let (request, body) = encode(operation, &base, query);
            let (status, body) = self.send(request, body).await?;
            return match (status, body["code"].as_str()) {
                (200 | 204, _) => Ok(vec![decode(operation, true, &body)]),
                (404, Some("not_found")) => Ok(vec![decode(operation, false, &body)]),
                _ => Err(error_of(status.into(), &body)),
            };
        }
        let request = Request::post(format!("{base}/batch?{query}")).header(CONTENT_TYPE, JSON);
        let batch = json!({ "operations": operations.iter().map(to_json).collect::<Vec<_>>() });
        let (status, body) = self.send(request, batch.to_string()).await?;
        let Some(results) = body["results"].as_array() else {
            return Err(error_of(status.into(), &body));
        };
        let decode = |(operation, result): (&Operation, &Value)| match result.get("error") {
            Some(error) => Err(error_of(error["status"].as_i64().unwrap_or(0) as i32, error)),
            None => decode(operation, result["found"] != false, result),
        };
        Ok(operations.iter().zip(results).map(decode).collect())
    }

    pub(super) async fn scan(
        &mut self,
        target: Target<'_>,
        prefix: &str,
        token: String,
    ) -> Result<Page, Error> {
        let keyspace = target.keyspace;
        let prefix = percent_encode(prefix);
        let token = percent_encode(&token);
        let mut url =
            format!("/v1/keyspaces/{keyspace}/keys?values=true&prefix={prefix}&page_token={token}");
        url.extend(target.level.map(|level| format!("&consistency={level}")));
        let (status, body) = self.send(Request::get(url), String::new()).await?;
        let keys = body["keys"].as_array().ok_or_else(|| error_of(status.into(), &body))?;
        let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
        let entries = keys.iter().map(|item| (text(&item["key"]), text(&item["value"])));
        Ok((entries.collect(), text(&body["next_page_token"])))
    }

    /// Returns the status and the JSON body of the response. An empty body is `null`.
    async fn send(
        &mut self,
        request: http::request::Builder,
        body: String,
    ) -> Result<(u16, Value), Error> {
        let request = request.header(HOST, &self.host).header(ACCEPT, JSON).body(body.into());
        let request = request.expect("the URL is percent-encoded");
        let failed = |error: hyper::Error| Error::Connection(error.to_string());
        self.sender.ready().await.map_err(failed)?;
        let (head, body) = self.sender.send_request(request).await.map_err(failed)?.into_parts();
        let body = body.collect().await.map_err(failed)?.to_bytes();
        let json = if body.is_empty() { Ok(Value::Null) } else { serde_json::from_slice(&body) };
        let json = json.map_err(|_| Error::Protocol(format!("the body {body:?}")))?;
        Ok((head.status.as_u16(), json))
    }
}

/// Returns the request for one operation, and its body.
fn encode(operation: &Operation, base: &str, query: String) -> (http::request::Builder, String) {
    let (method, key, value, condition) = match operation {
        Operation::Get { key } => (Method::GET, key, "", &Condition::Always),
        Operation::Put { key, value, condition, .. } => {
            (Method::PUT, key, value.as_str(), condition)
        }
        Operation::Delete { key, condition } => (Method::DELETE, key, "", condition),
    };
    let mut url = format!("{base}/keys/{}?{query}", percent_encode(key));
    if let Operation::Put { ttl_ms: ttl_ms @ 1.., .. } = operation {
        url += &format!("&ttl_ms={ttl_ms}");
    }
    let mut request = Request::builder().method(method);
    match condition {
        Condition::Always => (),
        Condition::Absent => request = request.header(IF_NONE_MATCH, "*"),
        Condition::Present => request = request.header(IF_MATCH, "*"),
        Condition::Version(version) => request = request.header(IF_MATCH, format!("\"{version}\"")),
        Condition::Context(context) => url += &format!("&context={}", percent_encode(context)),
    }
    (request.uri(url), value.to_owned())
}

fn to_json(operation: &Operation) -> Value {
    let (mut json, condition) = match operation {
        Operation::Get { key } => return json!({ "op": "get", "key": key }),
        Operation::Put { key, value, condition, .. } => {
            (json!({ "op": "put", "key": key, "value": value }), condition)
        }
        Operation::Delete { key, condition } => (json!({ "op": "delete", "key": key }), condition),
    };
    match condition {
        Condition::Always => (),
        Condition::Absent => json["if_absent"] = true.into(),
        Condition::Present => json["if_present"] = true.into(),
        Condition::Version(version) => json["if_version"] = version.to_string().into(),
        Condition::Context(context) => json["context"] = context.as_str().into(),
    }
    if let Operation::Put { ttl_ms: ttl_ms @ 1.., .. } = operation {
        json["ttl_ms"] = (*ttl_ms).into();
    }
    json
}

fn decode(operation: &Operation, is_found: bool, body: &Value) -> Result<Response, Error> {
    let version = body["version"].as_str().and_then(|version| version.parse().ok());
    let value = |item: &Value| match item["value"].as_str() {
        Some(value) => Ok(value.to_owned()),
        None => Err(Error::Protocol(format!("an item without a text value: {item}"))),
    };
    Ok(match operation {
        Operation::Get { .. } => {
            let siblings = body["siblings"].as_array().into_iter().flatten();
            let siblings = siblings.filter(|sibling| sibling["deleted"] != true);
            Response::Get {
                item: if is_found { Some((value(body)?, version)) } else { None },
                context: body["context"].as_str().unwrap_or_default().to_owned(),
                siblings: siblings.map(value).collect::<Result<_, _>>()?,
            }
        }
        Operation::Put { .. } if is_found => Response::Put { version },
        Operation::Put { .. } => return Err(Error::Protocol(format!("{body} for a put"))),
        Operation::Delete { .. } => Response::Delete { existed: is_found },
    })
}

fn error_of(status: i32, problem: &Value) -> Error {
    let field = |name: &str| problem[name].as_str().unwrap_or_default().to_owned();
    Error::Server {
        status,
        code: field("code"),
        outcome: field("outcome"),
        message: field("detail"),
    }
}

fn percent_encode(text: &str) -> String {
    const RESERVED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_');
    utf8_percent_encode(text, RESERVED).to_string()
}
