//! The Thrift API, with a third-party client.
