//! The TLS types in the simulator, and without the feature `tls`. They have no values, because all
//! connections use plain text. `production::tls` documents each item.

use std::io;

use crate::net::TcpStream;
use crate::tls::{Accepted, TlsError};

/// The server side of TLS.
#[derive(Debug, Clone)]
pub enum Acceptor {}

impl Acceptor {
    /// Cannot be called.
    pub async fn accept(&self, _stream: TcpStream) -> io::Result<Accepted> {
        match *self {}
    }
}

/// The client side of TLS.
#[derive(Debug, Clone)]
pub enum Connector {}

impl Connector {
    /// Always fails.
    pub fn from_pem(
        _roots: Option<&[u8]>,
        _identity: Option<(&[u8], &[u8])>,
    ) -> Result<Connector, TlsError> {
        Err(TlsError::Roots("this build has no TLS".to_owned()))
    }

    /// Cannot be called.
    pub async fn connect(&self, _server_name: &str, _stream: TcpStream) -> io::Result<TcpStream> {
        match *self {}
    }
}

/// Mutual TLS between nodes.
#[derive(Debug, Clone)]
pub enum NodeTls {}

impl NodeTls {
    /// Cannot be called.
    pub async fn connect(&self, _name: &str, _stream: TcpStream) -> io::Result<TcpStream> {
        match *self {}
    }

    /// Cannot be called.
    pub async fn accept(&self, _stream: TcpStream) -> io::Result<Accepted> {
        match *self {}
    }

    /// Cannot be called.
    pub fn node_names(&self, _stream: &TcpStream) -> Vec<String> {
        match *self {}
    }

    /// Cannot be called.
    pub fn trusts_all_roots_of(&self, _other: &NodeTls) -> bool {
        match *self {}
    }
}
