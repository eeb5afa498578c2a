//! One HTTP/2 connection that makes unary gRPC calls.

use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;

use bytes::{BufMut, Bytes, BytesMut};
use h2::client::SendRequest;
use http::{HeaderMap, HeaderValue};
use prost::Message;
use rustls::ClientConfig;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;

use crate::security::Security;

/// Size of a gRPC message header: a compression flag and the length.
const HEAD_SIZE: usize = 5;

pub(super) type Failed = Box<dyn std::error::Error>;

/// A connection that several clients share.
#[derive(Clone)]
pub(super) struct Channel {
    requests: SendRequest<Bytes>,
    /// The scheme and the authority of each request.
    origin: Rc<str>,
    authorization: Option<HeaderValue>,
}

impl Channel {
    pub(super) async fn open(address: SocketAddr, security: &Security) -> Result<Channel, Failed> {
        let stream = TcpStream::connect(address).await?;
        stream.set_nodelay(true)?;
        let (scheme, requests) = match &security.tls {
            None => ("http", handshake(stream).await?),
            Some(config) => {
                let mut config = ClientConfig::clone(config);
                config.alpn_protocols = vec![b"h2".to_vec()];
                let name = security.server_name(address)?;
                let stream = TlsConnector::from(Arc::new(config)).connect(name, stream).await?;
                ("https", handshake(stream).await?)
            }
        };
        let authority = match security.names.iter().find(|(named, _)| *named == address) {
            Some((_, name)) if scheme == "https" => format!("{name}:{}", address.port()),
            _ => address.to_string(),
        };
        let bearer = security.token.as_ref().map(|token| format!("Bearer {token}").try_into());
        let origin = format!("{scheme}://{authority}").into();
        Ok(Channel { requests, origin, authorization: bearer.transpose()? })
    }

    /// Calls `method`, such as `package.Service/Method`, and returns the response message.
    pub(super) async fn call(&self, method: &str, message: &impl Message) -> Result<Bytes, Failed> {
        let mut request = http::Request::builder()
            .method("POST")
            .uri(format!("{}/{method}", self.origin))
            .header("content-type", "application/grpc")
            .header("te", "trailers");
        if let Some(value) = &self.authorization {
            request = request.header("authorization", value);
        }
        let mut requests = self.requests.clone().ready().await?;
        let (response, mut body) = requests.send_request(request.body(())?, false)?;
        let size = message.encoded_len();
        let mut frame = BytesMut::with_capacity(HEAD_SIZE + size);
        frame.put_u8(0);
        // gRPC encodes the length as big-endian.
        frame.put_u32(u32::try_from(size)?);
        message.encode(&mut frame)?;
        // If the server has already refused the call, the response says why.
        let sent = body.send_data(frame.freeze(), true);

        let (head, mut response) = response.await?.into_parts();
        if head.headers.contains_key("grpc-status") {
            check_status(&head.headers)?;
        }
        if !head.status.is_success() {
            return Err(format!("HTTP status {}", head.status).into());
        }
        sent?;
        let mut answer = BytesMut::new();
        while let Some(data) = response.data().await {
            let data = data?;
            response.flow_control().release_capacity(data.len())?;
            answer.extend_from_slice(&data);
        }
        check_status(&response.trailers().await?.ok_or("no trailers")?)?;
        if answer.len() < HEAD_SIZE {
            return Err("the response has no message".into());
        }
        Ok(answer.split_off(HEAD_SIZE).freeze())
    }
}

async fn handshake(
    stream: impl AsyncRead + AsyncWrite + Unpin + 'static,
) -> Result<SendRequest<Bytes>, Failed> {
    let (requests, connection) = h2::client::handshake(stream).await?;
    tokio::task::spawn_local(connection);
    Ok(requests)
}

fn check_status(fields: &HeaderMap) -> Result<(), Failed> {
    let text = |name| fields.get(name).and_then(|value| value.to_str().ok()).unwrap_or("");
    match text("grpc-status") {
        "0" => Ok(()),
        status => {
            let message = percent_encoding::percent_decode_str(text("grpc-message"));
            Err(format!("status {status}: {}", message.decode_utf8_lossy()).into())
        }
    }
}
