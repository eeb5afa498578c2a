//! Reads and discards a client's input after the last reply. Closing a socket with unread input resets the
//! connection, which destroys the replies that are still on their way.

use std::future::poll_fn;
use std::pin::pin;
use std::task::Poll;

use bytes::BytesMut;
use evenkeel_runtime::net::TcpReader;
use evenkeel_runtime::timeout;

use super::Connection;
use crate::clients::CloseReason;
use crate::limits::{
    LINGER_MAX, READ_SIZE_MAX, READ_SIZE_MIN, STOP_SILENCE_BUSY, STOP_SILENCE_IDLE,
};
use crate::service::Service;

impl<S: Service> Connection<S> {
    /// After a fatal error, waits until the client closes the connection or the node stops.
    pub(super) async fn linger(&self, reader: &mut TcpReader) {
        let mut dropped = BytesMut::with_capacity(READ_SIZE_MAX);
        let discard = async {
            while let Ok(1..) = reader.read(&mut dropped).await {
                dropped.clear();
            }
        };
        self.until_closed(timeout(LINGER_MAX, discard), |_| true).await;
    }

    /// On a stopping node, waits until the client closes the connection or goes silent.
    pub(super) async fn linger_for_stop(&self, reader: &mut TcpReader) {
        let mut silence =
            if self.was_busy_at_stop.get() { STOP_SILENCE_BUSY } else { STOP_SILENCE_IDLE };
        let mut dropped = BytesMut::with_capacity(READ_SIZE_MIN);
        let discard = async {
            while let Ok(Ok(1..)) = timeout(silence, reader.read(&mut dropped)).await {
                dropped.clear();
                silence = STOP_SILENCE_BUSY;
            }
        };
        self.until_closed(discard, |reason| reason == CloseReason::Killed).await;
    }

    /// Runs `work` until it completes, or until the client is closed for a reason that ends it.
    async fn until_closed(&self, work: impl Future, ends_work: impl Fn(CloseReason) -> bool) {
        let mut work = pin!(work);
        poll_fn(|context| {
            self.client.register(context);
            match self.client.close_reason() {
                Some(reason) if ends_work(reason) => Poll::Ready(()),
                _ => work.as_mut().poll(context).map(drop),
            }
        })
        .await;
    }
}
