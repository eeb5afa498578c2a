//! A minimal RESP2 client, written from the specification and independent of Evenkeel's codec.

use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

/// Longer than any test request takes on a busy machine.
const TIMEOUT: Duration = Duration::from_secs(60);
/// Short enough that no request of `call_all` times out behind the others.
const PIPELINE_LENGTH: usize = 25;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Reply {
    Simple(String),
    Error(String),
    Integer(i64),
    Bulk(Vec<u8>),
    Null,
    Array(Vec<Reply>),
}

/// A client connection.
#[derive(Debug)]
pub(crate) struct Resp {
    reader: BufReader<TcpStream>,
}

impl Resp {
    pub(crate) fn connect(port: u16) -> io::Result<Resp> {
        let address = SocketAddr::from(([127, 0, 0, 1], port));
        let stream = TcpStream::connect_timeout(&address, TIMEOUT)?;
        stream.set_read_timeout(Some(TIMEOUT))?;
        stream.set_nodelay(true)?;
        Ok(Resp { reader: BufReader::new(stream) })
    }

    /// Sets how long the client waits for each reply.
    pub(crate) fn set_timeout(&self, timeout: Duration) {
        self.reader.get_ref().set_read_timeout(Some(timeout)).unwrap();
    }

    pub(crate) fn call(&mut self, arguments: &[&[u8]]) -> io::Result<Reply> {
        self.reader.get_mut().write_all(&encoded(arguments))?;
        self.reply()
    }

    /// Sends an inline command without waiting for its reply.
    pub(crate) fn send(&mut self, line: &str) {
        self.reader.get_mut().write_all(format!("{line}\r\n").as_bytes()).unwrap();
    }

    /// Sends all commands in one write, then reads all replies.
    pub(crate) fn pipeline(&mut self, commands: &[Vec<Vec<u8>>]) -> io::Result<Vec<Reply>> {
        let bytes = Vec::from_iter(commands.iter().map(|command| encoded(command))).concat();
        self.reader.get_mut().write_all(&bytes)?;
        commands.iter().map(|_| self.reply()).collect()
    }

    /// Sends the commands in short pipelines and returns all replies. Panics on an I/O error.
    pub(crate) fn call_all(&mut self, commands: impl Iterator<Item = Vec<Vec<u8>>>) -> Vec<Reply> {
        let commands = Vec::from_iter(commands);
        commands.chunks(PIPELINE_LENGTH).flat_map(|some| self.pipeline(some).unwrap()).collect()
    }

    /// Like `call_all`, for commands given as space-separated words.
    pub(crate) fn ask_all(&mut self, lines: impl Iterator<Item = String>) -> Vec<Reply> {
        self.call_all(lines.map(|line| line.split(' ').map(Vec::from).collect()))
    }

    /// Sends a command given as space-separated words. Panics on an I/O error.
    pub(crate) fn ask(&mut self, words: &str) -> Reply {
        let arguments: Vec<&[u8]> = words.split(' ').map(str::as_bytes).collect();
        self.call(&arguments).unwrap_or_else(|error| panic!("`{words}` failed: {error}"))
    }

    pub(crate) fn reply(&mut self) -> io::Result<Reply> {
        let line = self.line()?;
        let rest = line.get(1..).unwrap_or_default();
        match line.as_bytes().first() {
            Some(b'+') => Ok(Reply::Simple(rest.to_owned())),
            Some(b'-') => Ok(Reply::Error(rest.to_owned())),
            Some(b':') => Ok(Reply::Integer(number(rest)?)),
            Some(b'$') => self.bulk(number(rest)?),
            Some(b'*') => match number(rest)? {
                -1 => Ok(Reply::Null),
                count => {
                    (0..count).map(|_| self.reply()).collect::<io::Result<_>>().map(Reply::Array)
                }
            },
            _ => Err(io::Error::other(format!("not RESP2: {line:?}"))),
        }
    }

    fn bulk(&mut self, size: i64) -> io::Result<Reply> {
        let Ok(size) = usize::try_from(size) else { return Ok(Reply::Null) };
        let mut bytes = vec![0; size + 2];
        self.reader.read_exact(&mut bytes)?;
        bytes.truncate(size);
        Ok(Reply::Bulk(bytes))
    }

    fn line(&mut self) -> io::Result<String> {
        let mut line = Vec::new();
        self.reader.read_until(b'\n', &mut line)?;
        // An error of Redis may repeat a binary argument.
        match String::from_utf8_lossy(&line).strip_suffix("\r\n") {
            Some(line) => Ok(line.to_owned()),
            None => Err(io::Error::from(io::ErrorKind::UnexpectedEof)),
        }
    }
}

pub(crate) fn encoded(arguments: &[impl AsRef<[u8]>]) -> Vec<u8> {
    let mut bytes = format!("*{}\r\n", arguments.len()).into_bytes();
    for argument in arguments.iter().map(AsRef::as_ref) {
        bytes.extend_from_slice(format!("${}\r\n", argument.len()).as_bytes());
        bytes.extend_from_slice(argument);
        bytes.extend_from_slice(b"\r\n");
    }
    bytes
}

fn number(text: &str) -> io::Result<i64> {
    text.parse().map_err(|_| io::Error::other(format!("not a number: {text:?}")))
}

/// Asserts that the `Debug` form of the reply contains `expected`.
#[track_caller]
pub(crate) fn check(client: &mut Resp, command: &str, expected: &str) {
    let reply = format!("{:?}", client.ask(command));
    assert!(reply.contains(expected), "{command}: {reply}");
}

/// Returns the strings and numbers of a reply as one line.
pub(crate) fn words(reply: Reply) -> String {
    match reply {
        Reply::Array(parts) => Vec::from_iter(parts.into_iter().map(words)).join(" "),
        Reply::Bulk(text) => String::from_utf8(text).unwrap(),
        Reply::Integer(number) => number.to_string(),
        other => format!("{other:?}"),
    }
}
