//! Test harness: starts a gateway, sends commands and checks the replies.
//!
//! In expected replies, `|` stands for `\r\n`, as in `$1|a|`.

use std::rc::Rc;
use std::time::Duration;

use bytes::{Buf, BytesMut};
use evenkeel_gateway::gateway::{Gateway, GatewayConfig};
use evenkeel_gateway::limits::Limits;
use evenkeel_runtime::io_threads::IoThreads;
use evenkeel_runtime::net::{TcpReader, TcpStream, TcpWriter};
use evenkeel_runtime::{block_on, timeout};

use crate::fake::Fake;

/// Timeout for every wait in these tests.
const TIMEOUT: Duration = Duration::from_secs(10);

/// A gateway backed by the fake service.
pub(crate) struct TestServer {
    pub(crate) fake: Rc<Fake>,
    pub(crate) gateway: Rc<Gateway<Fake>>,
}

/// Runs a test against a new gateway.
pub(crate) fn with_gateway(limits: Limits, test: impl AsyncFnOnce(TestServer)) {
    block_on(async {
        let fake = Rc::new(Fake::default());
        let listen = ([127, 0, 0, 1], 0).into();
        let config = GatewayConfig { listen, limits };
        let gateway = Gateway::start(Rc::clone(&fake), config).await.expect("a free port");
        let count =
            std::env::var("EVENKEEL_TEST_IO_THREADS").map_or(0, |it| it.parse().expect("a number"));
        gateway.use_io_threads(IoThreads::start(count).expect("the threads start"));
        test(TestServer { fake, gateway: Rc::new(gateway) }).await;
    });
}

impl TestServer {
    pub(crate) async fn connect(&self) -> TestClient {
        let stream =
            TcpStream::connect(self.gateway.local_addr()).await.expect("the gateway is listening");
        let (reader, writer) = stream.into_split();
        TestClient { reader, writer: Some(writer), received: BytesMut::new() }
    }

    /// Waits until `condition` holds. Panics after `TIMEOUT`.
    pub(crate) async fn wait_until(&self, what: &str, condition: impl Fn(&TestServer) -> bool) {
        let waiting = async {
            while !condition(self) {
                evenkeel_runtime::sleep(Duration::from_millis(1)).await;
            }
        };
        timeout(TIMEOUT, waiting)
            .await
            .unwrap_or_else(|_| panic!("timed out waiting until {what}"));
    }
}

/// A client connection.
pub(crate) struct TestClient {
    reader: TcpReader,
    writer: Option<TcpWriter>,
    received: BytesMut,
}

impl TestClient {
    /// Sends raw bytes.
    pub(crate) async fn send(&mut self, bytes: &[u8]) {
        self.writer
            .as_mut()
            .expect("still open")
            .write_all(bytes)
            .await
            .expect("the gateway is reading");
    }

    /// Sends raw bytes and ignores errors, for cases in which the gateway may have closed the
    /// connection.
    pub(crate) async fn try_send(&mut self, bytes: &[u8]) {
        let _may_fail = self.writer.as_mut().expect("still open").write_all(bytes).await;
    }

    /// Discards input up to and including `last`.
    pub(crate) async fn skip_past(&mut self, last: &str) {
        let last = last.replace('|', "\r\n");
        loop {
            let found =
                self.received.windows(last.len()).position(|bytes| bytes == last.as_bytes());
            if let Some(position) = found {
                self.received.advance(position + last.len());
                return;
            }
            assert!(self.read_more().await, "connection closed before: {last}");
        }
    }

    /// Sends a space-separated command as an array of bulk strings.
    pub(crate) async fn send_command(&mut self, command: &str) {
        self.send(&encode(command)).await;
    }

    /// Asserts that the next bytes received are exactly `expected`.
    pub(crate) async fn expect_reply(&mut self, expected: &str) {
        self.expect_reply_to("", expected).await;
    }

    async fn expect_reply_to(&mut self, command: &str, expected: &str) {
        let size = expected.replace('|', "\r\n").len();
        while self.received.len() < size && self.read_more().await {}
        let received = self.received.split_to(size.min(self.received.len()));
        assert_eq!(escape_line_ends(&received), expected, "{command}");
    }

    /// Sends a command and asserts that the reply is exactly `expected`.
    pub(crate) async fn check(&mut self, command: &str, expected: &str) {
        self.send_command(command).await;
        self.expect_reply_to(command, expected).await;
    }

    /// Sends a command and returns its bulk string reply.
    pub(crate) async fn request_bulk(&mut self, command: &str) -> String {
        self.send_command(command).await;
        loop {
            let text = String::from_utf8_lossy(&self.received).into_owned();
            if let Some((header, rest)) = text.split_once("\r\n") {
                let size: usize =
                    header.trim_start_matches(['$', '=']).parse().expect("a bulk string");
                if size + 2 <= rest.len() {
                    self.received.advance(header.len() + 2 + size + 2);
                    return rest[..size].to_owned();
                }
            }
            assert!(self.read_more().await, "incomplete reply: {text}");
        }
    }

    /// Asserts that the gateway closes the connection without sending anything more.
    pub(crate) async fn expect_closed(&mut self) {
        while self.read_more().await {}
        assert_eq!(escape_line_ends(&self.received), "");
    }

    /// Reads until the connection closes and returns the number of unconsumed bytes.
    pub(crate) async fn read_to_end(&mut self) -> usize {
        while self.read_more().await {}
        self.received.len()
    }

    /// Closes the sending direction. Replies can still be read.
    pub(crate) fn close_write(&mut self) {
        self.writer = None;
    }

    async fn read_more(&mut self) -> bool {
        self.received.reserve(64 * 1024);
        let read = timeout(TIMEOUT, self.reader.read(&mut self.received)).await;
        matches!(read.expect("a reply within the time allowed"), Ok(1..))
    }
}

pub(crate) fn encode(command: &str) -> Vec<u8> {
    let words: Vec<&str> = command.split(' ').collect();
    let mut bytes = format!("*{}\r\n", words.len()).into_bytes();
    for word in words {
        bytes.extend_from_slice(format!("${}\r\n{word}\r\n", word.len()).as_bytes());
    }
    bytes
}

fn escape_line_ends(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).replace("\r\n", "|")
}
