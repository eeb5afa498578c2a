//! The service `evenkeel.v1.Settings`. It names the settings, so that a new one changes no generated type.

use std::collections::BTreeMap;

use evenkeel_grpc::v1;
use evenkeel_grpc::v1::settings_server::Settings;
use serde_json::Value;
use tonic::{Request, Response};

use super::{Answer, split};
use crate::api::keyspaces::{Keyspace, KeyspaceSettings};
use crate::api::{Code, Result};
use crate::security::audit::quote;

pub(super) struct SettingsService;

#[tonic::async_trait]
impl Settings for SettingsService {
    async fn get_keyspace_settings(
        &self,
        request: Request<v1::GetKeyspaceRequest>,
    ) -> Answer<v1::NamedSettings> {
        let (caller, request) = split(request);
        Ok(response(caller.keyspace(&request.name).await?))
    }

    async fn create_keyspace_with_settings(
        &self,
        request: Request<v1::NamedSettings>,
    ) -> Answer<v1::NamedSettings> {
        let (caller, request) = split(request);
        Ok(response(caller.create_keyspace(&request.name, parse(request.settings)?).await?))
    }

    async fn alter_keyspace_settings(
        &self,
        request: Request<v1::NamedSettings>,
    ) -> Answer<v1::NamedSettings> {
        let (caller, request) = split(request);
        Ok(response(caller.alter_keyspace(&request.name, parse(request.settings)?).await?))
    }
}

fn parse(texts: BTreeMap<String, String>) -> Result<KeyspaceSettings> {
    let mut fields = serde_json::Map::new();
    let mut settings = KeyspaceSettings::default();
    // One at a time, so that an error can name its setting.
    for (name, text) in texts {
        let message = format!(
            "`{}: {}` is not a valid setting of a keyspace",
            quote(name.as_bytes()),
            quote(text.as_bytes())
        );
        fields.insert(name, serde_json::from_str(&text).unwrap_or(Value::String(text)));
        settings = serde_json::from_value(Value::Object(fields.clone()))
            .map_err(|_| Code::InvalidArgument.error(message))?;
    }
    Ok(settings)
}

fn response(keyspace: Keyspace) -> Response<v1::NamedSettings> {
    let Ok(Value::Object(fields)) = serde_json::to_value(&keyspace) else {
        unreachable!("a keyspace is a JSON object");
    };
    let texts = fields.into_iter().filter_map(|(name, value)| match value {
        Value::Null => None,
        Value::String(text) => Some((name, text)),
        other => Some((name, other.to_string())),
    });
    Response::new(v1::NamedSettings { name: keyspace.name, settings: texts.collect() })
}
