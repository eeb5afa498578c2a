//! Keeps the writes of other clients out of a keyspace while a transaction or a script lists its keys. The listing and
//! the transaction are separate requests, and so take effect at one instant.

use std::cell::Cell;
use std::rc::Rc;

use evenkeel_core::placement::catalog::VERSION_WHOLE_KEYSPACE;
use evenkeel_runtime as runtime;
use evenkeel_wire::reply::Reply;
use futures_util::future::OptionFuture;
use tokio::sync::oneshot;

use crate::placement::Route;
use crate::request::pipeline::{Caller, Nesting, PipelineOrder};
use crate::request::split::stopping_error;
use crate::server::Node;

/// A pause of the writes in a keyspace. It lasts until this value is dropped, or a leader changes.
pub struct WritePause {
    order: PipelineOrder,
    _end: oneshot::Sender<()>,
}

impl Node {
    /// Pauses all writes but the transactions of one pipeline, which must have no other command in flight. Returns
    /// `None` if it has a pause already, or the keyspace has none.
    ///
    /// Other clients wait for the caller, which must therefore run in a task of its own.
    pub async fn pause_writes(
        self: &Rc<Node>,
        keyspace: u8,
        order: &PipelineOrder,
    ) -> Result<Option<WritePause>, Reply> {
        let may_pause = order.pause().is_none()
            && self.context.has_version(VERSION_WHOLE_KEYSPACE)
            && self.router.coordinates();
        let Some(route) =
            self.placement.route(keyspace).filter(|route| may_pause && route.has_leaders())
        else {
            return Ok(None);
        };

        let (begin, begun) = oneshot::channel();
        let (end, ended) = oneshot::channel();
        let caller = Caller::new(&order.nested(Nesting::Innermost));
        let holder = runtime::spawn(Rc::clone(self).hold_pause(route, caller, begin, ended));
        let Ok(id) = begun.await else { return Err(holder.await.unwrap_or_else(stopping_error)) };

        order.set_pause(Some(id));
        Ok(Some(WritePause { order: order.clone(), _end: end }))
    }

    /// Sends the id of the pause once it has begun. Otherwise returns the error.
    async fn hold_pause(
        self: Rc<Node>,
        route: Route,
        caller: Caller,
        begin: oneshot::Sender<u64>,
        ended: oneshot::Receiver<()>,
    ) -> Reply {
        // A pause that follows an interrupted one ends at once.
        let channels = Cell::new(Some((begin, ended)));
        let hold = async |id| {
            let ended =
                channels.take().and_then(|(begin, ended)| begin.send(id).ok().map(|()| ended));
            let _closed = OptionFuture::from(ended).await;
            Reply::OK
        };

        let result = match route {
            Route::Consensus(shards) => {
                self.router
                    .while_paused(&[shards.keyspace], &caller, async |id| Ok(hold(id).await))
                    .await
            }
            Route::PrimaryReplica(id) => {
                self.primary_replica.dispatcher.with_all_keys_locked(id, &caller, hold).await
            }
            _ => unreachable!("only a keyspace with leaders is paused"),
        };
        result.unwrap_or_else(|error| error)
    }
}

impl Drop for WritePause {
    fn drop(&mut self) {
        self.order.set_pause(None);
    }
}
