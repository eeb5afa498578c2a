//! Manages users, roles and API keys.
