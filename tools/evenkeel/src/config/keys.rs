//! Configuration keys: their names in the file, the environment and `--set` flags, and suggestions
//! for misspelled names.

use std::collections::BTreeMap;

use serde_yaml_ng::Value;

use super::{ConfigError, DEFAULT_TEXT, one_line};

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

impl Override {
    /// Parses `section.key=value`, where the value is YAML.
    pub(crate) fn from_flag(text: &str) -> Result<Override, ConfigError> {
        let origin = "--set".to_owned();
        match text.split_once('=') {
            Some((key, value)) => Override::new(origin, key.trim(), value),
            None => Err(ConfigError::Syntax {
                origin: format!("`--set {text}`"),
                reason: "expected section.key=value".to_owned(),
            }),
        }
    }

    /// Returns the overrides in this process's environment.
    pub(crate) fn from_process_environment() -> Result<Vec<Override>, ConfigError> {
        // Variables that are not UTF-8 cannot hold a valid setting and are skipped.
        let variables = std::env::vars_os().filter_map(|(name, value)| {
            Some((name.into_string().ok()?, value.into_string().ok()?))
        });
        Override::from_environment(variables)
    }

    /// Returns the names of all configuration environment variables.
    pub(crate) fn variables() -> impl Iterator<Item = String> {
        paths().into_iter().map(|path| environment_name(&path))
    }

    /// Returns an override for each variable that names a configuration key.
    ///
    /// A name close to a known key is rejected as a typo. Other `EVENKEEL_` variables are ignored,
    /// because container platforms inject variables named after a service
    /// (`EVENKEEL_SERVICE_HOST`).
    pub(crate) fn from_environment(
        variables: impl Iterator<Item = (String, String)>,
    ) -> Result<Vec<Override>, ConfigError> {
        let keys: BTreeMap<String, String> =
            paths().into_iter().map(|path| (environment_name(&path), path)).collect();
        let mut overrides = Vec::new();
        for (name, value) in variables.filter(|(name, _)| name.starts_with(ENVIRONMENT_PREFIX)) {
            if let Some(path) = keys.get(&name) {
                overrides.push(Override::new(format!("the variable {name}"), path, &value)?);
            } else if ["tcp://", "udp://"].iter().any(|scheme| value.starts_with(scheme)) {
                continue; // A service address injected by a container platform.
            } else if let Some(near) = nearest(&name, keys.keys()) {
                return Err(ConfigError::UnknownKey {
                    origin: "the environment".to_owned(),
                    suggestion: format!("; did you mean `{near}`?"),
                    key: name,
                });
            }
        }
        Ok(overrides)
    }

    /// Returns the error that reports this setting's value as invalid.
    pub(crate) fn bad_value(&self, error: &serde_yaml_ng::Error) -> ConfigError {
        ConfigError::BadValue {
            origin: self.origin.clone(),
            key: self.key.clone(),
            value: one_line(&self.value),
            reason: error.to_string(),
        }
    }

    fn new(origin: String, key: &str, text: &str) -> Result<Override, ConfigError> {
        let value = serde_yaml_ng::from_str(text).map_err(|error| ConfigError::BadValue {
            origin: origin.clone(),
            key: key.to_owned(),
            value: text.to_owned(),
            reason: error.to_string(),
        })?;
        Ok(Override { origin, key: key.to_owned(), value })
    }
}

/// Returns the defaults as one YAML mapping.
pub(crate) fn defaults() -> Value {
    serde_yaml_ng::from_str(DEFAULT_TEXT).expect("default.yaml is valid YAML")
}

/// Returns every key as `section.key`, in the order of the default file.
pub(crate) fn paths() -> Vec<String> {
    let mut settings = Vec::new();
    flatten("the defaults", "", &defaults(), &mut settings);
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
    let syntax = |reason: String| ConfigError::Syntax { origin: name.to_owned(), reason };
    match serde_yaml_ng::from_str(text).map_err(|error| syntax(error.to_string()))? {
        Value::Null => Ok(()), // The file is empty or has only comments.
        value @ Value::Mapping(_) => {
            flatten(name, "", &value, settings);
            Ok(())
        }
        other => Err(syntax(format!("found `{}`", one_line(&other)))),
    }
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
        return Err(ConfigError::BadValue {
            origin: setting.origin.clone(),
            key: setting.key.clone(),
            value: one_line(&setting.value),
            reason: "it is a section, not a key".to_owned(),
        });
    }
    *entry = setting.value.clone();
    Ok(())
}

/// Flattens nested mappings into dotted keys. Anything else, including a list, is a value.
fn flatten(origin: &str, prefix: &str, value: &Value, settings: &mut Vec<Override>) {
    let Value::Mapping(mapping) = value else {
        let (origin, key) = (origin.to_owned(), prefix.to_owned());
        return settings.push(Override { origin, key, value: value.clone() });
    };
    for (name, value) in mapping {
        let name = one_line(name);
        let path = if prefix.is_empty() { name } else { format!("{prefix}.{name}") };
        // An empty section sets nothing.
        if !matches!(value, Value::Null) || !is_section(&path) {
            flatten(origin, &path, value, settings);
        }
    }
}

fn is_section(path: &str) -> bool {
    let defaults = defaults();
    let entry = path.split('.').try_fold(&defaults, |entry, part| entry.get(part));
    entry.is_some_and(|entry| entry.is_mapping())
}

fn unknown(setting: &Override) -> ConfigError {
    let paths = paths();
    let suggestion = match nearest(&setting.key, paths.iter()) {
        Some(near) => format!("; did you mean `{near}`?"),
        None => "; `evenkeel config default` prints every key".to_owned(),
    };
    let (origin, key) = (setting.origin.clone(), setting.key.clone());
    ConfigError::UnknownKey { origin, key, suggestion }
}

/// Returns the name with the smallest edit distance, if it is within `TYPO_DISTANCE_MAX`. A correct
/// key in the wrong section has distance 1.
fn nearest<'a>(wrong: &str, names: impl Iterator<Item = &'a String>) -> Option<&'a str> {
    let last = |path: &str| path.rsplit('.').next().unwrap_or(path).to_owned();
    names
        .map(|name| {
            let misplaced = wrong.contains('.') && last(wrong) == last(name);
            (if misplaced { 1 } else { edit_distance(wrong, name) }, name.as_str())
        })
        .min()
        .filter(|(edit_distance, _)| *edit_distance <= TYPO_DISTANCE_MAX)
        .map(|(_, name)| name)
}

/// Levenshtein distance between `from` and `to` (Wagner & Fischer, 1974).
fn edit_distance(from: &str, to: &str) -> usize {
    let to: Vec<char> = to.chars().collect();
    let mut row: Vec<usize> = (0..=to.len()).collect();
    for (above, letter) in from.chars().enumerate() {
        let mut diagonal = row[0];
        row[0] = above + 1;
        for index in 0..to.len() {
            let substituted = diagonal + usize::from(letter != to[index]);
            diagonal = row[index + 1];
            row[index + 1] = substituted.min(diagonal + 1).min(row[index] + 1);
        }
    }
    row[to.len()]
}
