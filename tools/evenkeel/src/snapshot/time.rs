//! Formats Unix milliseconds as UTC dates.

use std::time::{Duration, UNIX_EPOCH};

/// The end of the year 9999. A damaged backup may name a later time.
const TIME_MAX_MS: u64 = 253_402_300_799_999;

/// Formats a time as `2026-02-28 09:05:07`.
pub(super) fn utc(ms: u64) -> String {
    rfc3339(ms).replace('T', " ").replace('Z', "")
}

/// Formats a time for use in a file name: `20260228T090507Z`.
pub(super) fn stamp(ms: u64) -> String {
    rfc3339(ms).replace(['-', ':'], "")
}

fn rfc3339(ms: u64) -> String {
    humantime::format_rfc3339_seconds(UNIX_EPOCH + Duration::from_millis(ms.min(TIME_MAX_MS)))
        .to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_have_the_forms_that_reports_and_file_names_use() {
        assert_eq!(utc(1_772_269_507_999), "2026-02-28 09:05:07");
        assert_eq!(utc(u64::MAX), "9999-12-31 23:59:59");
        assert_eq!(stamp(1_772_269_507_000), "20260228T090507Z");
    }
}
