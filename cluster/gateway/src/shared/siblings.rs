//! What a gateway needs to know if its node is one of several members of a server.
//!
//! The members share the Redis port, and only the first has the listeners for HTTP, Thrift and Sentinel.

use std::rc::Rc;

use evenkeel_node::api::Mode;
use futures_util::future::LocalBoxFuture;

use crate::clients::Client;
use crate::service::Service;
use crate::shared::Shared;

/// The other members of a gateway's server.
pub trait Siblings {
    /// Returns the number of the gateway's own member.
    fn own_number(&self) -> u8;

    /// On the first member, fails with the reason why a further member is not ready.
    fn check_readiness(&self) -> Result<(), String>;

    /// On the first member, returns the number and `Gateway::metrics_text` of each further member that answers.
    fn collect_metrics(&self) -> LocalBoxFuture<'_, Vec<(u8, String)>>;
}

impl<S: Service> Shared<S> {
    pub(crate) fn siblings(&self) -> Option<Rc<dyn Siblings>> {
        self.siblings.get().cloned()
    }

    /// Like `Node::own_readiness`. The first member answers for its whole server.
    pub(crate) fn own_readiness(&self) -> Result<(), String> {
        self.service.node().map_or(Ok(()), |node| node.own_readiness())?;
        self.siblings().map_or(Ok(()), |siblings| siblings.check_readiness())
    }

    /// Refuses a local keyspace where the client's next connection would find other keys in it.
    pub(crate) fn check_shared_keyspace(&self, client: &Client, name: &str) -> Result<(), String> {
        let node = self.service.node().filter(|_| self.siblings.get().is_some());
        match node.and_then(|node| node.keyspace_mode(node.keyspace_number(name)?)) {
            Some(Mode::Local) => self.check_fixed_member(client, "a local keyspace"),
            _ => Ok(()),
        }
    }

    /// Refuses `what` if the client's next connection may reach another member.
    pub(crate) fn check_fixed_member(&self, client: &Client, what: &str) -> Result<(), String> {
        if self.siblings.get().is_none() || !client.is_on_redis_port() {
            return Ok(());
        }
        Err(format!(
            "ERR {what} does not work on this port, because its connections go to different members \
             (`node.members`): use port {} (`listen.resp`)",
            self.listen.port()
        ))
    }
}
