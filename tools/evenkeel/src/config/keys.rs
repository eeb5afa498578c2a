//! Configuration keys: their names in the file, the environment and `--set` flags, and suggestions
//! for misspelled names.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use evenkeel_node::api::KEYSPACE_NAMES;
use yaml_serde::Value;

use super::{ConfigError, DEFAULT_TEXT, file, one_line};
use crate::connection::CLIENT_VARIABLES;

/// Prefix of all configuration environment variables.
const ENVIRONMENT_PREFIX: &str = "EVENKEEL_";
/// Maximum edit distance at which an unknown name is treated as a typo of a known key.
const TYPO_DISTANCE_MAX: usize = 3;

/// One setting: a key, its value and its source.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Override {
    origin: String,
    key: String,
    value: Value,
}

/// The `EVENKEEL_` variables of an environment.
#[derive(Debug, Default)]
pub(crate) struct Environment {
    /// The variables that name a configuration key.
    pub overrides: Vec<Override>,
    /// The names of the other variables.
    pub ignored: Vec<String>,
}

impl Environment {
    /// Reads this process's environment.
    pub(crate) fn of_process() -> Result<Environment, ConfigError> {
        // A value that is not UTF-8 is rejected when it is converted to its key's type.
        Environment::new(std::env::vars_os().map(|(name, value)| {
            (name.to_string_lossy().into_owned(), value.to_string_lossy().into_owned())
        }))
    }

    /// Returns a warning that lists the ignored variables of this process, if it has any.
    pub(crate) fn warning() -> Option<String> {
        let Environment { mut ignored, .. } = Environment::of_process().ok()?;
        ignored.sort_unstable();
        (!ignored.is_empty()).then(|| {
            format!("ignoring variables that name no configuration key: {}", ignored.join(", "))
        })
    }

    /// Sorts variables into overrides and ignored ones.
    ///
    /// A name close to a known key is rejected as a typo. Other `EVENKEEL_` variables are ignored,
    /// because container platforms inject variables named after a service
    /// (`EVENKEEL_SERVICE_HOST`).
    pub(crate) fn new(
        variables: impl Iterator<Item = (String, String)>,
    ) -> Result<Environment, ConfigError> {
        let keys: BTreeMap<String, String> =
            paths().into_iter().map(|path| (environment_name(&path), path)).collect();
        let mut environment = Environment::default();
        for (name, value) in variables.filter(|(name, _)| !CLIENT_VARIABLES.contains(&&**name)) {
            let is_service = ["tcp://", "udp://"].iter().any(|scheme| value.starts_with(scheme));
            if let Some(path) = keys.get(&name) {
                let origin = format!("the variable {name}");
                environment.overrides.push(Override::new(origin, path, &value));
            } else if name.starts_with(ENVIRONMENT_PREFIX)
                && !is_service
                && let Some(near) = nearest(&name, keys.keys())
            {
                return Err(ConfigError::UnknownKey {
                    origin: "the environment".to_owned(),
                    suggestion: format!("; did you mean `{near}`?"),
                    key: name,
                });
            } else if name.to_ascii_uppercase().starts_with(ENVIRONMENT_PREFIX) {
                environment.ignored.push(name);
            }
        }
        Ok(environment)
    }
}

impl Override {
    /// Parses `section.key=value`.
    pub(crate) fn from_flag(text: &str) -> Result<Override, ConfigError> {
        match text.split_once('=') {
            Some((key, value)) => Ok(Override::new("--set".to_owned(), key, value)),
            None => Err(ConfigError::Syntax {
                origin: format!("`--set {text}`"),
                reason: "expected section.key=value".to_owned(),
            }),
        }
    }

    /// Returns the names of all configuration environment variables.
    pub(crate) fn variables() -> impl Iterator<Item = String> {
        paths().into_iter().map(|path| environment_name(&path))
    }

    /// Returns the key as `section.key`.
    pub(crate) fn key(&self) -> &str {
        &self.key
    }

    pub(super) fn value(&self) -> &Value {
        &self.value
    }

    /// Returns the error that reports this setting's key as unknown.
    pub(super) fn unknown(&self, suggestion: String) -> ConfigError {
        ConfigError::UnknownKey { origin: self.origin.clone(), key: self.key.clone(), suggestion }
    }

    /// Returns the error that reports this setting's value as invalid.
    pub(crate) fn bad_value(&self, reason: impl ToString) -> ConfigError {
        ConfigError::BadValue {
            origin: self.origin.clone(),
            key: self.key.clone(),
            value: one_line(&self.value),
            reason: reason.to_string(),
        }
    }

    /// Takes `text` literally, except for surrounding whitespace and one pair of YAML quotes.
    fn new(origin: String, key: &str, text: &str) -> Override {
        let text = text.trim();
        let unquoted = text.starts_with(['"', '\'']).then(|| yaml_serde::from_str(text).ok());
        let value = Value::String(unquoted.flatten().unwrap_or_else(|| text.to_owned()));
        Override { origin, key: canonical_path(key), value }
    }
}

/// Returns a key's name in lower case, with underscores for hyphens.
pub(super) fn canonical(name: &str) -> String {
    name.trim().to_lowercase().replace('-', "_")
}

/// Applies `canonical` to each part of a dotted key, except to the name of a declared keyspace.
fn canonical_path(path: &str) -> String {
    let mut parts: Vec<String> = Vec::new();
    for part in path.split('.') {
        let name = canonical(part);
        let is_declared = parts == ["keyspaces"] && !KEYSPACE_NAMES.contains(&name.as_str());
        parts.push(if is_declared { part.trim().to_owned() } else { name });
    }
    parts.join(".")
}

/// Returns the value of a key or section.
pub(super) fn get<'a>(root: &'a Value, path: &str) -> Option<&'a Value> {
    path.split('.').try_fold(root, |entry, part| entry.get(part))
}

/// Returns the defaults as one YAML mapping.
pub(crate) fn defaults() -> &'static Value {
    static DEFAULTS: LazyLock<Value> =
        LazyLock::new(|| yaml_serde::from_str(DEFAULT_TEXT).expect("default.yaml is valid YAML"));
    &DEFAULTS
}

/// Returns every key as `section.key`, in the order of the default file.
pub(crate) fn paths() -> Vec<String> {
    let mut settings = Vec::new();
    flatten("the defaults", "", defaults(), &mut settings);
    settings.into_iter().map(|setting| setting.key).collect()
}

/// Returns the environment variable name for a key.
pub(crate) fn environment_name(path: &str) -> String {
    format!("{ENVIRONMENT_PREFIX}{}", path.replace('.', "_").to_ascii_uppercase())
}

/// Parses a configuration file and appends its settings to `settings`.
pub(crate) fn read_file(
    name: &str,
    text: &str,
    settings: &mut Vec<Override>,
) -> Result<(), ConfigError> {
    let Some(mapping) = file::parse(name, text)? else { return Ok(()) };
    flatten(name, "", &mapping, settings);
    Ok(())
}

/// Applies one setting to `target`. Fails if the key is unknown or names a section.
pub(crate) fn set(target: &mut Value, setting: &Override) -> Result<(), ConfigError> {
    let mut entry = target;
    for part in setting.key.split('.') {
        entry = match entry.get_mut(part) {
            Some(value) => value,
            None => return Err(unknown(setting)),
        };
    }
    if entry.is_mapping() {
        return Err(setting.bad_value("it is a section, not a key"));
    }
    *entry = setting.value.clone();
    Ok(())
}

/// Flattens nested mappings into dotted keys. Anything else, including a list, is a value.
fn flatten(origin: &str, prefix: &str, value: &Value, settings: &mut Vec<Override>) {
    let Value::Mapping(mapping) = value else {
        let origin = origin.to_owned();
        let key = prefix.to_owned();
        return settings.push(Override { origin, key, value: value.clone() });
    };
    if mapping.is_empty() && prefix.starts_with("keyspaces.") && !is_section(prefix) {
        return flatten(origin, prefix, &Value::Null, settings); // A keyspace without settings.
    }
    for (name, value) in mapping {
        let name = one_line(name);
        let path =
            canonical_path(&if prefix.is_empty() { name } else { format!("{prefix}.{name}") });
        // An empty section sets nothing.
        if !matches!(value, Value::Null) || !is_section(&path) {
            flatten(origin, &path, value, settings);
        }
    }
}

fn is_section(path: &str) -> bool {
    get(defaults(), path).is_some_and(Value::is_mapping)
}

fn unknown(setting: &Override) -> ConfigError {
    let paths = paths();
    let suggestion = match nearest(&setting.key, paths.iter()) {
        Some(near) => format!("; did you mean `{near}`?"),
        None => "; `evenkeel config default` prints every key".to_owned(),
    };
    setting.unknown(suggestion)
}

/// Returns the name with the smallest edit distance, if it is within `TYPO_DISTANCE_MAX`. A correct
/// key in the wrong section has distance 1.
pub(super) fn nearest<'a>(wrong: &str, names: impl Iterator<Item = &'a String>) -> Option<&'a str> {
    let last = |path: &str| path.rsplit('.').next().unwrap_or(path).to_owned();
    names
        .map(|name| {
            let misplaced = wrong.contains('.') && last(wrong) == last(name);
            (if misplaced { 1 } else { strsim::levenshtein(wrong, name) }, name.as_str())
        })
        .min()
        .filter(|(edit_distance, _)| *edit_distance <= TYPO_DISTANCE_MAX)
        .map(|(_, name)| name)
}
