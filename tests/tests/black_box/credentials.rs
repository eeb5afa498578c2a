//! API keys, tokens, users and roles.
