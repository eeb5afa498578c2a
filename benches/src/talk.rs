//! A blocking RESP client.

use std::io::{self, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

use crate::resp::{self, Outcome};

pub(crate) struct Talk {
    stream: TcpStream,
    input: Vec<u8>,
}

/// Connects with `timeout` applied to the connection attempt and to every read and write.
pub(crate) fn connect(address: SocketAddr, timeout: Duration) -> io::Result<TcpStream> {
    let stream = TcpStream::connect_timeout(&address, timeout)?;
    stream.set_nodelay(true)?;
    stream.set_read_timeout(Some(timeout))?;
    stream.set_write_timeout(Some(timeout))?;
    Ok(stream)
}

/// A reply with its payload.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Reply {
    Done,
    Number(i64),
    Bulk(Vec<u8>),
    Missing,
    Refused(String),
}

impl Talk {
    /// Connects to a server. `timeout` applies to the connection attempt and to every reply.
    pub(crate) fn open(address: SocketAddr, timeout: Duration) -> io::Result<Talk> {
        Ok(Talk { stream: connect(address, timeout)?, input: Vec::new() })
    }

    /// Sends a command and reads its reply. Discard the connection after an error, because a late
    /// reply would be matched with the wrong request.
    pub(crate) fn ask(&mut self, arguments: &[&[u8]]) -> io::Result<Reply> {
        let mut command = Vec::new();
        resp::command(arguments, &mut command);
        self.stream.write_all(&command)?;
        self.reply()
    }

    pub(crate) fn send(&mut self, commands: &[u8]) -> io::Result<()> {
        self.stream.write_all(commands)
    }

    pub(crate) fn reply(&mut self) -> io::Result<Reply> {
        let mut chunk = [0; 16 * 1024];
        loop {
            if let Some(answer) = resp::answer(&self.input).map_err(io::Error::other)? {
                let rest = self.input.split_off(answer.size);
                let bytes = std::mem::replace(&mut self.input, rest);
                return Ok(to_reply(answer.outcome, &bytes));
            }
            match self.stream.read(&mut chunk)? {
                0 => return Err(io::ErrorKind::UnexpectedEof.into()),
                size => self.input.extend_from_slice(&chunk[..size]),
            }
        }
    }
}

fn to_reply(outcome: Outcome, bytes: &[u8]) -> Reply {
    match outcome {
        Outcome::Number(number) => Reply::Number(number),
        Outcome::Miss => Reply::Missing,
        Outcome::Refused => Reply::Refused(resp::excerpt(bytes)),
        Outcome::Done if bytes.starts_with(b"$") => {
            let start = bytes.iter().position(|&byte| byte == b'\n').map_or(0, |end| end + 1);
            Reply::Bulk(bytes[start..bytes.len() - 2].to_vec())
        }
        Outcome::Done => Reply::Done,
    }
}
