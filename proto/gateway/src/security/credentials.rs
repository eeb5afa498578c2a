//! Checks API keys and tokens.

use super::{Denial, Principal};

/// The authentication settings.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct AuthOptions {
    /// Whether clients must authenticate.
    pub enabled: bool,
}

/// Maps credentials to principals.
pub(crate) struct Authenticator {
    options: AuthOptions,
}

impl Authenticator {
    pub(super) fn new(options: AuthOptions) -> Authenticator {
        Authenticator { options }
    }

    #[inline]
    pub(crate) fn is_enabled(&self) -> bool {
        self.options.enabled
    }

    /// Returns a number that changes whenever `authenticate` may give another result for some
    /// credential, other than through its expiry.
    pub(super) fn generation(&self) -> u64 {
        0
    }

    /// Returns the principal of an API key or a token. It does no I/O.
    pub(super) fn authenticate(&self, _secret: &[u8], _now_ms: u64) -> Result<Principal, Denial> {
        Err(Denial::WrongCredential("the credential is not known".to_owned()))
    }
}
