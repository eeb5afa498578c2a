//! A simulated node has no I/O threads, so its sockets stay where they are.

use std::io;
use std::time::Duration;

use crate::net::TcpStream;
use crate::tls::{Accepted, Acceptor};

#[derive(Debug, Default)]
pub struct IoThreads(());

impl IoThreads {
    pub fn count(&self) -> usize {
        0
    }

    pub fn adopt(&self, stream: TcpStream) -> io::Result<TcpStream> {
        Ok(stream)
    }

    pub async fn accept(&self, acceptor: Acceptor, stream: TcpStream) -> io::Result<Accepted> {
        acceptor.accept(stream).await
    }

    pub async fn wait_until_closed(&self, _time_max: Duration) {}
}
