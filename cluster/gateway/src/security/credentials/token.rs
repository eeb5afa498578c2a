//! Verifies JSON Web Tokens (JWT).
//!
//! **Invariant.** No claim is read before the signature is verified, and no error has a part of the
//! token. Times are compared with the node's clock, not with that of the library.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use serde_json::Value;
use tokio::sync::Notify;

use super::KeyHash;
use super::token_keys::{TokenKey, TokenKeys, algorithm_named};
use crate::security::Denial;

/// Maximum size of a token, in bytes.
const TOKEN_SIZE_MAX: usize = 16 * 1024;
/// Maximum size of a user's name in a token, in bytes.
const USER_SIZE_MAX: usize = 256;
/// Maximum total size of the tokens whose claims are cached, in bytes.
const CACHE_SIZE_MAX: usize = 8 << 20;

/// The settings for JSON Web Tokens.
#[derive(Debug, Default)]
pub struct TokenOptions {
    /// The required value of `iss`.
    pub issuer: String,
    /// A value that `aud` must have.
    pub audience: String,
    /// The claim with the user's name. Dots separate the names of nested claims.
    pub user_claim: String,
    /// The claim with the user's roles, or empty for none.
    pub roles_claim: String,
    /// Further roles for tokens with certain claims.
    pub role_mappings: Vec<RoleMapping>,
    /// How far the issuer's clock may differ from this node's, in milliseconds.
    pub leeway_ms: u64,
    /// The keys, or `None` if they are still to be fetched.
    pub keys: Option<TokenKeys>,
}

/// Gives roles to the tokens in which a claim has a value.
#[derive(Debug, Clone, PartialEq, Eq, serde::Deserialize, serde::Serialize)]
#[serde(deny_unknown_fields)]
pub struct RoleMapping {
    /// The claim, as a dotted path.
    pub claim: String,
    /// The whole value of the claim, one element of a list, or one scope of `scope` or `scp`.
    pub value: String,
    /// The names of the roles.
    pub roles: Vec<String>,
}

impl RoleMapping {
    fn matches(&self, payload: &Value) -> bool {
        match claim(payload, &self.claim) {
            Some(Value::Array(values)) => values.iter().any(|value| *value == self.value),
            Some(Value::String(scopes)) if ["scope", "scp"].contains(&&*self.claim) => {
                scopes.split(' ').any(|scope| scope == self.value)
            }
            Some(Value::String(value)) => *value == self.value,
            Some(value @ (Value::Bool(_) | Value::Number(_))) => {
                self.value.parse::<Value>().is_ok_and(|it| it == *value)
            }
            _ => false,
        }
    }
}

/// What a valid token says.
pub(super) struct Claims {
    pub(super) user: String,
    pub(super) roles: Vec<String>,
    /// `exp` plus the leeway, in Unix milliseconds.
    pub(super) expires_at_ms: u64,
    /// `nbf` minus the leeway.
    valid_from_ms: u64,
    /// The fingerprint of the key that verified the token.
    signer: KeyHash,
}

/// Checks tokens against the current keys.
pub(super) struct Verifier {
    options: RefCell<TokenOptions>,
    /// Every open connection is checked again when a role changes. Without the cache, their
    /// signatures would stall the node.
    cache: RefCell<Cache>,
    /// Whether a token with an unknown key would start a fetch, or has started one that still runs.
    may_fetch: Cell<bool>,
    unknown_key: Notify,
}

#[derive(Default)]
struct Cache {
    claims: BTreeMap<KeyHash, Rc<Claims>>,
    /// The total size of the tokens that were added, in bytes.
    size: usize,
}

impl Verifier {
    pub(super) fn new(options: TokenOptions) -> Verifier {
        let (cache, may_fetch, unknown_key) = Default::default();
        Verifier { options: RefCell::new(options), cache, may_fetch, unknown_key }
    }

    /// Replaces the keys, unless `keys` is `None`. Returns whether they have changed.
    pub(super) fn set_keys(&self, keys: Option<TokenKeys>) -> bool {
        self.may_fetch.set(false);
        let mut options = self.options.borrow_mut();
        let Some(keys) = keys.filter(|keys| options.keys.as_ref() != Some(keys)) else {
            return false;
        };
        let is_known = |signer| keys.0.iter().any(|key| key.fingerprint == signer);
        self.cache.borrow_mut().claims.retain(|_, claims| is_known(claims.signer));
        options.keys = Some(keys);
        true
    }

    /// Waits for a token whose key is not known.
    pub(super) async fn wait_for_unknown_key(&self) {
        self.may_fetch.set(true);
        self.unknown_key.notified().await;
    }

    /// Returns the claims of a token that is valid now. `hash` is the token's hash.
    pub(super) fn verify(
        &self,
        token: &[u8],
        hash: KeyHash,
        now_ms: u64,
    ) -> Result<Rc<Claims>, Denial> {
        let cached = self.cache.borrow().claims.get(&hash).cloned();
        let claims = match cached {
            Some(claims) => claims,
            None => {
                let claims = Rc::new(self.decode(token)?);
                self.cache.borrow_mut().insert(hash, &claims, token.len());
                claims
            }
        };
        if claims.expires_at_ms <= now_ms {
            return Err(wrong("the token has expired"));
        }
        if now_ms < claims.valid_from_ms {
            return Err(wrong("the token is not valid yet (`nbf`)"));
        }
        Ok(claims)
    }

    fn decode(&self, token: &[u8]) -> Result<Claims, Denial> {
        if TOKEN_SIZE_MAX < token.len() {
            return Err(wrong(format!("the token is larger than {TOKEN_SIZE_MAX} bytes")));
        }
        let text = std::str::from_utf8(token).map_err(|_| malformed())?;
        let (message, signature) = text.rsplit_once('.').ok_or_else(malformed)?;
        let (header, payload) = message.split_once('.').ok_or_else(malformed)?;
        let signer = self.verify_signature(&json_object(header)?, message, signature)?;
        read_claims(&json_object(payload)?, &self.options.borrow(), signer)
    }

    /// Returns the fingerprint of the key that has signed `message`.
    fn verify_signature(
        &self,
        header: &Value,
        message: &str,
        signature: &str,
    ) -> Result<KeyHash, Denial> {
        let algorithm = header["alg"].as_str().and_then(algorithm_named);
        let algorithm = algorithm
            .ok_or_else(|| wrong("the token's algorithm is not HS256, RS256, ES256 or EdDSA"))?;
        if !header["crit"].is_null() {
            return Err(wrong("the token needs an extension (`crit`) that is not supported"));
        }
        let options = self.options.borrow();
        let id = header["kid"].as_str();
        let keys = options.keys.as_ref().ok_or_else(fetching)?;
        let has_id = |key: &&TokenKey| id.zip(key.id.as_deref()).is_none_or(|(a, b)| a == b);
        let mut candidates: Vec<&TokenKey> = keys.0.iter().filter(has_id).collect();
        if candidates.is_empty() {
            self.unknown_key.notify_one();
            let unknown = wrong("the key that signed the token (`kid`) is not known");
            return Err(if self.may_fetch.get() { fetching() } else { unknown });
        }
        candidates.retain(|key| key.algorithm == algorithm);
        if candidates.is_empty() {
            return Err(wrong("the token's algorithm is not that of the key"));
        }
        let verifies = |it: &&TokenKey| {
            jsonwebtoken::crypto::verify(signature, message.as_bytes(), &it.key, it.algorithm)
                .unwrap_or(false)
        };
        let signer = candidates.into_iter().find(verifies);
        signer.map(|key| key.fingerprint).ok_or_else(|| wrong("the token's signature is not valid"))
    }
}

impl Cache {
    fn insert(&mut self, hash: KeyHash, claims: &Rc<Claims>, size: usize) {
        if CACHE_SIZE_MAX < self.size + size {
            *self = Cache::default();
        }
        self.size += size;
        self.claims.insert(hash, Rc::clone(claims));
    }
}

fn read_claims(payload: &Value, options: &TokenOptions, signer: KeyHash) -> Result<Claims, Denial> {
    if payload["iss"] != options.issuer {
        return Err(wrong("the token's issuer (`iss`) is not `auth.jwt.issuer`"));
    }

    // An access token of Amazon Cognito has no audience, and names its client instead.
    let is_cognito = payload["aud"].is_null() && payload["token_use"] == "access";
    let audiences = &payload[if is_cognito { "client_id" } else { "aud" }];
    let audiences = audiences.as_array().map_or(std::slice::from_ref(audiences), Vec::as_slice);
    if !audiences.iter().any(|audience| *audience == options.audience) {
        return Err(wrong("the token's audience (`aud`) does not include `auth.jwt.audience`"));
    }

    // The conversion saturates.
    let time_ms = |name: &str| payload[name].as_f64().map(|seconds| (seconds * 1000.0) as u64);
    let expiry_ms = time_ms("exp").ok_or_else(|| wrong("the token has no expiry time (`exp`)"))?;
    let start_ms = if payload["nbf"].is_null() { Some(0) } else { time_ms("nbf") };
    let start_ms = start_ms.ok_or_else(|| wrong("the token's `nbf` is not a number"))?;

    let is_name = |name: &&str| {
        (1..=USER_SIZE_MAX).contains(&name.len())
            && !name.chars().any(|it| it.is_control() || it.is_whitespace())
    };
    let user = claim(payload, &options.user_claim).and_then(Value::as_str).filter(is_name);
    let user = user.ok_or_else(|| {
        wrong(format!(
            "the token's claim `{}` is not a user name of 1 to {USER_SIZE_MAX} bytes without spaces",
            options.user_claim
        ))
    })?;

    let mut roles: Vec<&str> = match claim(payload, &options.roles_claim) {
        _ if options.roles_claim.is_empty() => Vec::new(),
        None | Some(Value::Null) => Vec::new(),
        Some(Value::String(names)) => names.split_whitespace().collect(),
        Some(Value::Array(names)) => names.iter().filter_map(Value::as_str).collect(),
        Some(_) => {
            let name = &options.roles_claim;
            return Err(wrong(format!("the token's claim `{name}` is not a list or a string")));
        }
    };
    let mappings = options.role_mappings.iter().filter(|mapping| mapping.matches(payload));
    roles.extend(mappings.flat_map(|mapping| &mapping.roles).map(String::as_str));
    roles.sort_unstable();
    roles.dedup();

    Ok(Claims {
        user: user.to_owned(),
        roles: roles.into_iter().map(str::to_owned).collect(),
        expires_at_ms: expiry_ms.saturating_add(options.leeway_ms),
        valid_from_ms: start_ms.saturating_sub(options.leeway_ms),
        signer,
    })
}

/// Finds a claim by a dotted path. A name may itself have dots, as a URL does.
fn claim<'a>(object: &'a Value, path: &str) -> Option<&'a Value> {
    object.get(path).or_else(|| {
        let mut dots = path.match_indices('.').map(|(at, _)| at);
        dots.find_map(|at| claim(object.get(&path[..at])?, &path[at + 1..]))
    })
}

fn json_object(part: &str) -> Result<Value, Denial> {
    let bytes = URL_SAFE_NO_PAD.decode(part).map_err(|_| malformed())?;
    serde_json::from_slice(&bytes).ok().filter(Value::is_object).ok_or_else(malformed)
}

fn wrong(reason: impl Into<String>) -> Denial {
    Denial::WrongCredential(reason.into())
}

fn malformed() -> Denial {
    wrong("the token is not a signed JWT")
}

fn fetching() -> Denial {
    Denial::Unavailable("this node is fetching the keys that verify tokens: try again".to_owned())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn roles_of(more: &Value) -> Option<String> {
        let mapping = |claim: &str, value: &str| RoleMapping {
            claim: claim.into(),
            value: value.into(),
            roles: vec![claim.into()],
        };
        let options = TokenOptions {
            audience: "app".into(),
            user_claim: "sub".into(),
            role_mappings: vec![
                mapping("sub", "ns:web"),
                mapping("groups", "/ops"),
                mapping("scope", "kv/read"),
            ],
            ..TokenOptions::default()
        };
        let mut payload = json!({ "iss": "", "aud": "app", "exp": 1, "sub": "user" });
        payload.as_object_mut()?.extend(more.as_object()?.clone());
        Some(read_claims(&payload, &options, KeyHash::of(b"")).ok()?.roles.join(" "))
    }

    #[test]
    fn a_mapping_needs_a_whole_value() {
        let all = json!({ "sub": "ns:web", "groups": ["/dev", "/ops"], "scope": "openid kv/read" });
        assert_eq!(roles_of(&all).unwrap(), "groups scope sub");
        let similar =
            json!({ "sub": "ns:web2", "groups": "not /ops", "scope": "kv/reads", "": "admin" });
        assert_eq!(roles_of(&similar).unwrap(), "");
    }

    #[test]
    fn the_client_id_counts_only_in_an_access_token_without_an_audience() {
        let accepts = |aud: Option<&str>, usage, client| {
            roles_of(&json!({ "aud": aud, "token_use": usage, "client_id": client })).is_some()
        };
        assert!(accepts(None, "access", "app") && !accepts(None, "access", "other"));
        assert!(!accepts(Some("other"), "access", "app") && !accepts(None, "id", "app"));
    }
}
