//! HEADER

pub(crate) use self::dispatch::Router;
pub(crate) use self::forward_server::{ForwardServer, SERVED_COUNT_MAX};
pub(crate) use self::group_client::GroupClient;
pub(crate) use self::local::LocalExecutor;
pub(crate) use self::reply_size::ReplySizes;

mod dispatch;
mod forward_server;
mod group_client;
mod local;
mod reply_size;
