//! Manages users, roles and API keys. [`Manager`] serves both the typed API and `EVENKEEL AUTH`.

use std::rc::Rc;

use bytes::Bytes;
use evenkeel_node::node::Node;
use evenkeel_runtime::clock;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::{Caller, Code, Operation, Result};
use crate::metrics::requests::Class;
use crate::security::Login;
use crate::security::audit::quote;
use crate::security::credentials::accounts::{Accounts, StoredKey, StoredUser};
use crate::security::credentials::store::Store;
use crate::security::credentials::{ADMIN, KeyHash, generate_key, key_id};
use crate::security::roles::{ALL_KEYSPACES, BUILT_IN_ROLES, Grant};

const LIST: Operation = Operation { name: "evenkeel|auth", class: Class::Monitor };
const CHANGE: Operation = Operation { name: "evenkeel|auth", class: Class::Admin };

/// Who the caller is, and what it may do.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct WhoAmI {
    /// Whether the node requires authentication. If not, every client is `default`.
    authentication: bool,
    user: String,
    roles: Vec<String>,
    /// The grants of all roles.
    grants: Vec<Grant>,
    /// The keyspace in which the user's RESP connections start. Absent if the user has none.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    keyspace: Option<String>,
}

/// A user that API keys can belong to.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct User {
    name: String,
    roles: Vec<String>,
    /// The keyspace in which the user's RESP connections start. Absent if the user has none.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    keyspace: Option<String>,
}

/// All users, sorted by name.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct UserList {
    users: Vec<User>,
}

/// A named set of grants.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct Role {
    name: String,
    /// A built-in role cannot be changed or deleted.
    built_in: bool,
    grants: Vec<Grant>,
    /// Likely mistakes in the grants. Only the reply to a change has them.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    warnings: Vec<String>,
}

/// The built-in roles, and then the others, sorted by name.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct RoleList {
    roles: Vec<Role>,
}

/// An API key, without its secret.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct ApiKey {
    id: String,
    user: String,
    description: String,
    /// In Unix milliseconds.
    created_at_ms: u64,
    /// In Unix milliseconds, or null if the key does not expire.
    expires_at_ms: Option<u64>,
}

/// All API keys that are not revoked, oldest first.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct ApiKeyList {
    keys: Vec<ApiKey>,
}

/// A request for a new API key.
#[derive(Debug, Default, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct NewApiKey {
    /// The name of an existing user.
    pub(crate) user: String,
    /// What the key is for, in at most 256 bytes.
    pub(crate) description: Option<String>,
    /// The key's lifetime. Without one, the key does not expire.
    #[schema(minimum = 1)]
    pub(crate) ttl_ms: Option<u64>,
}

/// A new API key with its secret, which cannot be read again.
#[derive(Serialize, ToSchema)]
pub(crate) struct CreatedApiKey {
    #[serde(flatten)]
    key: ApiKey,
    /// The credential that clients send.
    secret: String,
}

/// The management operations, for a client that is known to be an admin of the cluster.
pub(crate) struct Manager {
    pub(crate) store: Rc<Store>,
    pub(crate) node: Rc<Node>,
}

impl WhoAmI {
    /// Describes an authorized client, which has no login only if authentication is off.
    pub(crate) fn of(login: Option<&Login>) -> WhoAmI {
        let default = || Accounts::default().principal("default", &[ADMIN.to_owned()]);
        let principal = login.map_or_else(default, |login| login.principal.clone());
        WhoAmI {
            authentication: login.is_some(),
            user: principal.name,
            roles: principal.roles,
            grants: principal.grants,
            keyspace: principal.keyspace,
        }
    }
}

impl Manager {
    pub(crate) async fn users(self) -> Result<UserList> {
        let accounts = self.store.read(&self.node).await?;
        Ok(UserList { users: accounts.users.keys().map(|name| user(&accounts, name)).collect() })
    }

    /// Without `keyspace` the user keeps its keyspace, so that a change of roles does not move an
    /// application to other data. An empty one removes it.
    pub(crate) async fn set_user(
        self,
        name: String,
        roles: Vec<String>,
        keyspace: Option<String>,
    ) -> Result<User> {
        let change = |accounts: &mut Accounts| {
            accounts.set_user(&name, &roles)?;
            match keyspace.as_deref() {
                None => Ok(()),
                Some("") => accounts.set_user_keyspace(&name, None),
                keyspace => accounts.set_user_keyspace(&name, keyspace),
            }
        };
        let accounts = self.store.update(&self.node, change).await?;
        Ok(user(&accounts, &name))
    }

    pub(crate) async fn delete_user(self, name: String) -> Result<()> {
        self.store.update(&self.node, |it| it.delete_user(&name)).await.map(drop)
    }

    pub(crate) async fn roles(self) -> Result<RoleList> {
        let accounts = self.store.read(&self.node).await?;
        let built_in = BUILT_IN_ROLES.iter().map(|(name, _)| *name);
        let names = built_in.chain(accounts.roles.keys().map(String::as_str));
        Ok(RoleList { roles: names.map(|name| role(&accounts, name)).collect() })
    }

    pub(crate) async fn set_role(self, name: String, grants: Vec<Grant>) -> Result<Role> {
        let accounts = self.store.update(&self.node, |it| it.set_role(&name, &grants)).await?;
        let mut warnings = Vec::new();
        for Grant { keyspace, prefix, .. } in &grants {
            if prefix.contains(['*', '?']) || prefix.starts_with('~') {
                let prefix = quote(prefix.as_bytes());
                warnings.push(format!(
                    "the prefix `{prefix}` is not a pattern, so `*`, `?` and `~` are taken literally: \
                     give only the start of the keys, such as `cart:`"
                ));
            }
            if keyspace != ALL_KEYSPACES && self.node.keyspace_number(keyspace).is_none() {
                warnings.push(format!("there is no keyspace `{keyspace}` yet"));
            }
        }
        Ok(Role { warnings, ..role(&accounts, &name) })
    }

    pub(crate) async fn delete_role(self, name: String) -> Result<()> {
        self.store.update(&self.node, |it| it.delete_role(&name)).await.map(drop)
    }

    pub(crate) async fn keys(self) -> Result<ApiKeyList> {
        let accounts = self.store.read(&self.node).await?;
        let mut keys: Vec<ApiKey> = accounts.keys.iter().map(|(id, it)| api_key(id, it)).collect();
        keys.sort_by_key(|key| key.created_at_ms);
        Ok(ApiKeyList { keys })
    }

    pub(crate) async fn create_key(self, request: NewApiKey) -> Result<CreatedApiKey> {
        let secret = generate_key();
        let created_at_ms = clock::wall_ms();
        let id = key_id(secret.as_bytes()).expect("a generated key has an id");
        let key = StoredKey {
            user: request.user,
            description: request.description.unwrap_or_default(),
            hash: KeyHash::of(secret.as_bytes()),
            created_at_ms,
            expires_at_ms: StoredKey::expiry(created_at_ms, request.ttl_ms)?,
        };
        self.store.update(&self.node, |it| it.add_key(id, key.clone())).await?;
        Ok(CreatedApiKey { key: api_key(id, &key), secret })
    }

    /// Revokes the key with this id. It also takes the whole key, as found after a leak.
    pub(crate) async fn revoke_key(self, id: String) -> Result<()> {
        let id = key_id(id.as_bytes()).unwrap_or(&id);
        self.store.update(&self.node, |it| it.revoke_key(id)).await.map(drop)
    }

    /// Returns the stored document, which has the hashes of the keys.
    pub(crate) async fn export(self) -> Result<Bytes> {
        Ok(self.store.read(&self.node).await?.encode())
    }

    pub(crate) async fn import(self, document: String, may_replace: bool) -> Result<()> {
        let exported = Accounts::decode(document.as_bytes()).map_err(|problem| {
            Code::InvalidArgument
                .error(format!("the input is not from `evenkeel auth export`: {problem}"))
        })?;
        self.store.update(&self.node, |it| it.import(&exported, may_replace)).await.map(drop)
    }
}

impl Caller {
    pub(crate) fn whoami(&self) -> impl Future<Output = Result<WhoAmI>> + Send {
        let operation = Operation { name: "acl|whoami", class: Class::Monitor };
        self.call(operation, async |call| Ok(WhoAmI::of(call.login().as_deref())))
    }

    pub(crate) fn users(&self) -> impl Future<Output = Result<UserList>> + Send {
        self.manage(LIST, words(["user", "list"]), Manager::users)
    }

    pub(crate) fn set_user(
        &self,
        name: String,
        roles: Vec<String>,
        keyspace: Option<String>,
    ) -> impl Future<Output = Result<User>> + Send {
        let mut action = [words(["user", "set", &name]), roles.clone()].concat();
        action.extend(keyspace.iter().map(|keyspace| format!("keyspace={keyspace}")));
        self.manage(CHANGE, action, |manager| manager.set_user(name, roles, keyspace))
    }

    pub(crate) fn delete_user(&self, name: String) -> impl Future<Output = Result<()>> + Send {
        self.manage(CHANGE, words(["user", "delete", &name]), |manager| manager.delete_user(name))
    }

    pub(crate) fn roles(&self) -> impl Future<Output = Result<RoleList>> + Send {
        self.manage(LIST, words(["role", "list"]), Manager::roles)
    }

    pub(crate) fn set_role(
        &self,
        name: String,
        grants: Vec<Grant>,
    ) -> impl Future<Output = Result<Role>> + Send {
        let mut action = words(["role", "set", &name]);
        action.extend(grants.iter().map(|grant| {
            let names: Vec<&str> = grant.permissions.iter().map(|it| it.name()).collect();
            format!("{}:{}:{}", names.join(","), grant.keyspace, grant.prefix)
        }));
        self.manage(CHANGE, action, |manager| manager.set_role(name, grants))
    }

    pub(crate) fn delete_role(&self, name: String) -> impl Future<Output = Result<()>> + Send {
        self.manage(CHANGE, words(["role", "delete", &name]), |manager| manager.delete_role(name))
    }

    pub(crate) fn api_keys(&self) -> impl Future<Output = Result<ApiKeyList>> + Send {
        self.manage(LIST, words(["key", "list"]), Manager::keys)
    }

    pub(crate) fn create_api_key(
        &self,
        request: NewApiKey,
    ) -> impl Future<Output = Result<CreatedApiKey>> + Send {
        let action = words(["key", "create", &request.user]);
        self.manage(CHANGE, action, |manager| manager.create_key(request))
    }

    pub(crate) fn revoke_api_key(&self, id: String) -> impl Future<Output = Result<()>> + Send {
        self.manage(CHANGE, words(["key", "revoke", &id]), |manager| manager.revoke_key(id))
    }

    /// Runs `work` if the caller is an admin of the cluster. `action` goes to the audit log.
    fn manage<T, W: Future<Output = Result<T>>>(
        &self,
        operation: Operation,
        action: Vec<String>,
        work: impl FnOnce(Manager) -> W,
    ) -> impl Future<Output = Result<T>> + Send {
        self.call(operation, async move |call| {
            let action: Vec<&str> = action.iter().map(String::as_str).collect();
            let node = Rc::clone(call.authorize_admin(None, &action)?);
            let store = Rc::clone(&call.shared().security.authenticator.store);
            work(Manager { store, node }).await
        })
    }
}

fn words<const COUNT: usize>(words: [&str; COUNT]) -> Vec<String> {
    words.map(str::to_owned).into()
}

fn user(accounts: &Accounts, name: &str) -> User {
    let StoredUser { roles, keyspace } = accounts.users[name].clone();
    User { name: name.to_owned(), roles, keyspace }
}

fn role(accounts: &Accounts, name: &str) -> Role {
    let grants = accounts.grants_of(name).unwrap_or_default();
    Role {
        name: name.to_owned(),
        built_in: !accounts.roles.contains_key(name),
        grants,
        warnings: Vec::new(),
    }
}

fn api_key(id: &str, key: &StoredKey) -> ApiKey {
    let StoredKey { user, description, created_at_ms, expires_at_ms, .. } = key.clone();
    ApiKey { id: id.to_owned(), user, description, created_at_ms, expires_at_ms }
}
