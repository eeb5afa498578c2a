//! The put and get calls of Evenkeel and of etcd. Both gets are linearizable.

use bytes::Bytes;
use evenkeel_grpc::v1;
use prost::Message;

use super::channel::{Channel, Failed};

/// The key-value service of a server.
#[derive(Debug, Clone)]
pub(super) enum Service {
    Evenkeel { keyspace: String },
    Etcd,
}

/// The messages of etcd have only the fields of its v3 API that are used here.
#[derive(Clone, PartialEq, Message)]
struct EtcdPut {
    #[prost(bytes = "bytes", tag = "1")]
    key: Bytes,
    #[prost(bytes = "bytes", tag = "2")]
    value: Bytes,
}

#[derive(Clone, PartialEq, Message)]
struct EtcdRange {
    #[prost(bytes = "bytes", tag = "1")]
    key: Bytes,
}

#[derive(Clone, PartialEq, Message)]
struct EtcdRangeResponse {
    #[prost(message, repeated, tag = "2")]
    found: Vec<EtcdKeyValue>,
}

#[derive(Clone, PartialEq, Message)]
struct EtcdKeyValue {
    #[prost(bytes = "bytes", tag = "1")]
    key: Bytes,
    #[prost(bytes = "bytes", tag = "5")]
    value: Bytes,
}

impl Service {
    /// Returns Evenkeel's service for the keyspace with this number. gRPC needs its name.
    pub(super) async fn of_keyspace(channel: &Channel, number: u8) -> Result<Service, Failed> {
        let request = v1::ListKeyspacesRequest::default();
        let response = channel.call("evenkeel.v1.Admin/ListKeyspaces", &request).await?;
        let mut keyspaces = v1::ListKeyspacesResponse::decode(response)?.keyspaces.into_iter();
        match keyspaces.find(|keyspace| keyspace.number == u32::from(number)) {
            Some(keyspace) => Ok(Service::Evenkeel { keyspace: keyspace.name }),
            None => Err(format!("there is no keyspace {number}").into()),
        }
    }

    pub(super) async fn put(
        &self,
        channel: &Channel,
        key: Bytes,
        value: Bytes,
    ) -> Result<(), Failed> {
        match self {
            Service::Evenkeel { keyspace } => {
                let keyspace = keyspace.clone();
                let request = v1::PutRequest { keyspace, key, value, ..Default::default() };
                channel.call("evenkeel.v1.Kv/Put", &request).await?
            }
            Service::Etcd => channel.call("etcdserverpb.KV/Put", &EtcdPut { key, value }).await?,
        };
        Ok(())
    }

    /// Returns whether the key exists.
    pub(super) async fn get(&self, channel: &Channel, key: Bytes) -> Result<bool, Failed> {
        match self {
            Service::Evenkeel { keyspace } => {
                let request =
                    v1::GetRequest { keyspace: keyspace.clone(), key, ..Default::default() };
                let response = channel.call("evenkeel.v1.Kv/Get", &request).await?;
                Ok(v1::GetResponse::decode(response)?.item.is_some())
            }
            Service::Etcd => {
                let response = channel.call("etcdserverpb.KV/Range", &EtcdRange { key }).await?;
                Ok(!EtcdRangeResponse::decode(response)?.found.is_empty())
            }
        }
    }
}
