//! Parsers for the values of flags that many commands have.

use std::path::PathBuf;

use clap::builder::{PathBufValueParser, TypedValueParser};

use crate::input::{self, TimeUnit};

/// Upper bound for timeouts (one year), so that deadline arithmetic cannot overflow.
pub(crate) const TIMEOUT_S_MAX: u64 = 365 * 24 * 3_600;

pub(crate) fn path() -> impl TypedValueParser<Value = PathBuf> {
    PathBufValueParser::new().try_map(input::path)
}

/// Returns a parser for a duration of 1 to `max` times `unit`.
pub(crate) fn duration(unit: TimeUnit, max: u64) -> impl TypedValueParser<Value = u64> {
    move |text: &str| match input::duration(text, unit)? {
        count if (1..=max).contains(&count) => Ok(count),
        count => Err(format!("{count} is not in 1..={max}")),
    }
}
