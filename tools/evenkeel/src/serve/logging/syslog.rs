//! The sink for syslog. A message is in the format of RFC 5424:
//!
//! `<PRIORITY>1 TIMESTAMP HOST evenkeel PID MSGID - BODY`
//!
//! On TCP, its size and a space precede it (octet counting, RFC 6587).

use std::io::{self, Write};
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr, TcpStream, ToSocketAddrs, UdpSocket};
use std::os::unix::net::UnixDatagram;
use std::sync::Arc;
use std::time::Duration;

use tracing::Level;

use super::AUDIT_TARGET;
use super::record::{Formatter, Record};
use super::sink::{Output, WriteError};
use crate::config::log::{self, Facility, SyslogAddress};

/// Size at which a message is cut, in bytes. rsyslog accepts 8,096 by default.
const MESSAGE_SIZE_MAX: usize = 8_000;
/// Time after which a blocked connect or write counts as failed.
const TIMEOUT: Duration = Duration::from_secs(10);

pub(super) struct Syslog {
    address: SyslogAddress,
    facility: Facility,
    host: String,
    formatter: Formatter,
    socket: Option<Socket>,
}

enum Socket {
    Unix(UnixDatagram),
    /// Not connected: a connected socket would fail every second send while the server is down.
    Udp(UdpSocket, SocketAddr),
    Tcp(TcpStream),
}

impl Syslog {
    /// Returns the sink, if it is enabled.
    pub(super) fn new(settings: &log::Syslog, formatter: Formatter) -> Option<Syslog> {
        let address = settings.address().expect("a loaded configuration is valid")?;
        let mut host = std::fs::read_to_string("/proc/sys/kernel/hostname").unwrap_or_default();
        host.retain(|letter| letter.is_ascii_graphic());
        let host = if host.is_empty() { "-".to_owned() } else { host };
        Some(Syslog { address, facility: settings.facility, host, formatter, socket: None })
    }

    fn message(&self, record: &Record) -> String {
        let severity = match record.level {
            Level::ERROR => 3,
            Level::WARN => 4,
            Level::INFO => 6,
            _ => 7,
        };
        let mut message = format!(
            "<{}>1 {} {} evenkeel {} {} - {}",
            self.facility as u8 * 8 + severity,
            record.timestamp(),
            self.host,
            std::process::id(),
            if record.target == AUDIT_TARGET { AUDIT_TARGET } else { "-" },
            self.formatter.body(record)
        );
        message.truncate(message.floor_char_boundary(MESSAGE_SIZE_MAX));
        message
    }
}

impl Output for Syslog {
    fn write(&mut self, records: &[Arc<Record>]) -> Result<(), WriteError> {
        let socket = self.socket.take().filter(Socket::is_open);
        let mut socket = socket.map_or_else(|| Socket::connect(&self.address), Ok)?;
        for record in records {
            socket.send(&self.message(record))?;
        }
        self.socket = Some(socket);
        Ok(())
    }

    fn reopen(&mut self) {
        self.socket = None;
    }
}

impl Socket {
    fn connect(address: &SyslogAddress) -> io::Result<Socket> {
        let no_address = || io::Error::other("the host name has no address");
        match address {
            SyslogAddress::Unix(path) => {
                let socket = UnixDatagram::unbound()?;
                socket.set_write_timeout(Some(TIMEOUT))?;
                socket.connect(path)?;
                Ok(Socket::Unix(socket))
            }
            SyslogAddress::Udp(host) => {
                let to = host.to_socket_addrs()?.next().ok_or_else(no_address)?;
                let socket = match to {
                    SocketAddr::V4(_) => UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0)),
                    SocketAddr::V6(_) => UdpSocket::bind((Ipv6Addr::UNSPECIFIED, 0)),
                };
                Ok(Socket::Udp(socket?, to))
            }
            SyslogAddress::Tcp(host) => {
                let mut stream = Err(no_address());
                for to in host.to_socket_addrs()? {
                    stream = stream.or_else(|_| TcpStream::connect_timeout(&to, TIMEOUT));
                }
                let stream = stream?;
                stream.set_write_timeout(Some(TIMEOUT))?;
                stream.set_nodelay(true)?;
                Ok(Socket::Tcp(stream))
            }
        }
    }

    /// The first write to a connection that the server has closed would succeed and be lost.
    fn is_open(&self) -> bool {
        let Socket::Tcp(stream) = self else { return true };
        let peeked = stream.set_nonblocking(true).and_then(|()| stream.peek(&mut [0]));
        let is_open = peeked.map_or_else(|it| it.kind() == io::ErrorKind::WouldBlock, |it| it > 0);
        is_open && stream.set_nonblocking(false).is_ok()
    }

    fn send(&mut self, message: &str) -> io::Result<()> {
        match self {
            Socket::Unix(socket) => socket.send(message.as_bytes()).map(drop),
            Socket::Udp(socket, to) => socket.send_to(message.as_bytes(), *to).map(drop),
            Socket::Tcp(stream) => {
                stream.write_all(format!("{} {message}", message.len()).as_bytes())
            }
        }
    }
}
