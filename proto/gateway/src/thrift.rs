//! The Thrift service.

use std::rc::Rc;

use evenkeel_node::node::Node;
use evenkeel_runtime::net::TcpStream;

use crate::clients::Client;
use crate::shared::Shared;

/// Serves a client until either side closes the connection.
pub(crate) async fn serve(_shared: Rc<Shared<Node>>, _client: Rc<Client>, _stream: TcpStream) {}
