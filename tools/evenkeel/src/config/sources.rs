//! Reads the configuration from its sources: a file, the environment and `--set` flags.

use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};

use super::{Config, ConfigError, Environment, Override};
use crate::failure::{Exit, Failure};
use crate::input;

/// Maximum size of a configuration file, in bytes.
const FILE_SIZE_MAX: u64 = 16 << 20;

/// The sources of a node's configuration, besides the process's environment.
#[derive(Debug, Clone)]
pub(crate) struct Sources {
    /// The configuration file, or `-` for stdin.
    pub file: Option<PathBuf>,
    /// The values of the `--set` flags.
    pub settings: Vec<String>,
}

impl Sources {
    /// Reads and validates the configuration. Blocks on the file and on name lookups.
    pub(crate) fn load(&self) -> Result<Config, Failure> {
        self.read(Config::load)
    }

    /// Returns the effective configuration as a complete file.
    pub(crate) fn render(&self) -> Result<String, Failure> {
        self.read(super::render)
    }

    /// Returns whether the file can be read a second time, which stdin or a pipe cannot.
    pub(crate) fn can_reload(&self) -> bool {
        let is_stream = |file: &Path| {
            input::is_standard_stream(file) || file.metadata().is_ok_and(|file| !file.is_file())
        };
        !self.file.as_deref().is_some_and(is_stream)
    }

    /// An empty file is usually the result of a failed copy or template.
    pub(crate) fn warning(&self) -> Option<String> {
        let (name, text) = read_file(self.file.as_deref().filter(|_| self.can_reload())?).ok()?;
        text.trim().is_empty().then(|| format!("`{name}` is empty, so the defaults apply"))
    }

    fn read<T>(
        &self,
        build: impl FnOnce(Option<(&str, &str)>, &[Override]) -> Result<T, ConfigError>,
    ) -> Result<T, Failure> {
        let file = self.file.as_deref().map(read_file).transpose()?;
        let file = file.as_ref().map(|(name, text)| (name.as_str(), text.as_str()));
        self.overrides()
            .and_then(|overrides| build(file, &overrides))
            .map_err(|error| Failure::new(Exit::Usage, format!("invalid configuration: {error}")))
    }

    fn overrides(&self) -> Result<Vec<Override>, ConfigError> {
        let mut overrides = Environment::of_process()?.overrides;
        for text in &self.settings {
            overrides.push(Override::from_flag(text)?);
        }
        Ok(overrides)
    }
}

/// Returns the name of a file for messages, and its text.
fn read_file(path: &Path) -> Result<(String, String), Failure> {
    let (name, text) = match input::is_standard_stream(path) {
        true => ("stdin".to_owned(), input::read_text(io::stdin(), FILE_SIZE_MAX)),
        false => (
            path.display().to_string(),
            File::open(path).and_then(|it| input::read_text(it, FILE_SIZE_MAX)),
        ),
    };
    let text = text.map_err(|error| {
        Failure::new(Exit::Usage, format!("cannot read `{name}`"))
            .because(&error)
            .hint("`evenkeel config default` prints a template.")
    })?;
    Ok((name, text))
}
