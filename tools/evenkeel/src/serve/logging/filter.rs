//! Decides from `log.level` which events are logged.

use tracing::Level;
use tracing::level_filters::LevelFilter;
use tracing_subscriber::filter::Targets;

use super::AUDIT_TARGET;
use crate::config::log::check_level;

/// Maximum size of a level with its modules, in bytes.
const TEXT_SIZE_MAX: usize = 4 * 1024;

/// A parsed `log.level`.
pub(super) struct Filter {
    text: String,
    targets: Targets,
}

impl Filter {
    pub(super) fn parse(text: &str) -> Result<Filter, String> {
        if TEXT_SIZE_MAX < text.len() {
            return Err(format!(
                "`log.level` is {} bytes, the limit is {TEXT_SIZE_MAX}",
                text.len()
            ));
        }
        let text = text.split(',').map(str::trim).collect::<Vec<_>>().join(",");
        check_level(&text).map_err(|error| error.to_string())?;
        let level = |word: &str| word.parse::<LevelFilter>().expect("the level was checked");
        let default = text.rsplit(',').find(|part| !part.contains('=')).map(level);
        let audit =
            if default == Some(LevelFilter::OFF) { LevelFilter::OFF } else { Level::INFO.into() };
        let default = default.unwrap_or(LevelFilter::OFF);
        let modules = text.split(',').filter_map(|part| part.split_once('='));
        let targets = Targets::new()
            // The debug events of libraries describe every network frame.
            .with_default(default.min(LevelFilter::INFO))
            .with_target("evenkeel", default)
            .with_target(AUDIT_TARGET, audit)
            .with_targets(modules.map(|(module, word)| (module, level(word))));
        Ok(Filter { text, targets })
    }

    pub(super) fn text(&self) -> &str {
        &self.text
    }

    pub(super) fn enables(&self, target: &str, level: Level) -> bool {
        self.targets.would_enable(target, &level)
    }

    pub(super) fn most_verbose(&self) -> LevelFilter {
        self.targets.iter().map(|(_, level)| level).max().unwrap_or(LevelFilter::OFF)
    }
}
