//! Formats the results of `EVENKEEL AUTH` as text.

use std::time::{Duration, UNIX_EPOCH};

use evenkeel_runtime::clock;
use serde_json::Value;

use crate::output::write_table;

/// The end of the year 9999, in Unix milliseconds. A later time cannot be formatted.
const TIME_MS_MAX: u64 = 253_402_300_799_000;

pub(super) fn whoami(caller: &Value) -> String {
    let mut output =
        format!("user: {}\nroles: {}\n", text(&caller["user"]), list(&caller["roles"]));
    if caller["keyspace"].is_string() {
        output += &format!("keyspace: {}\n", text(&caller["keyspace"]));
    }
    if caller["authentication"] == false {
        output.push_str("authentication is off\n");
    }
    let grants = items(&caller["grants"]).iter().map(grant);
    output + "\n" + &table(["permissions", "keyspace", "prefix"], grants)
}

pub(super) fn users(users: &[Value]) -> String {
    if users.iter().any(|user| user["keyspace"].is_string()) {
        let row = |it: &Value| [text(&it["name"]), list(&it["roles"]), text(&it["keyspace"])];
        return table(["user", "roles", "keyspace"], users.iter().map(row));
    }
    table(["user", "roles"], users.iter().map(|user| [text(&user["name"]), list(&user["roles"])]))
}

/// Returns one row for each grant.
pub(super) fn roles(roles: &[Value]) -> String {
    let rows = roles.iter().flat_map(|role| {
        let mut grants: Vec<[String; 3]> = items(&role["grants"]).iter().map(grant).collect();
        if grants.is_empty() {
            grants.push(grant(&Value::Null));
        }
        let built_in = if role["built_in"] == true { "yes" } else { "no" };
        grants.into_iter().map(move |[permissions, keyspace, prefix]| {
            [text(&role["name"]), built_in.to_owned(), permissions, keyspace, prefix]
        })
    });
    table(["role", "built in", "permissions", "keyspace", "prefix"], rows)
}

pub(super) fn keys(keys: &[Value]) -> String {
    let rows = keys.iter().map(|key| {
        let expires = match key["expires_at_ms"].as_u64() {
            None => "never".to_owned(),
            Some(ms) if ms <= clock::wall_ms() => format!("{} (expired)", time(ms)),
            Some(ms) => time(ms),
        };
        let created = time(key["created_at_ms"].as_u64().unwrap_or(0));
        [text(&key["id"]), text(&key["user"]), created, expires, text(&key["description"])]
    });
    table(["id", "user", "created", "expires", "description"], rows)
}

pub(super) fn items(list: &Value) -> &[Value] {
    list.as_array().map_or(&[], Vec::as_slice)
}

/// Returns a string with its control characters escaped, or `-` if it is empty.
pub(super) fn text(value: &Value) -> String {
    let escape =
        |it: char| if it.is_control() { it.escape_default().to_string() } else { it.into() };
    value.as_str().filter(|it| !it.is_empty()).unwrap_or("-").chars().map(escape).collect()
}

fn list(names: &Value) -> String {
    text(&items(names).iter().map(text).collect::<Vec<_>>().join(", ").into())
}

fn grant(grant: &Value) -> [String; 3] {
    [list(&grant["permissions"]), text(&grant["keyspace"]), text(&grant["prefix"])]
}

fn time(ms: u64) -> String {
    humantime::format_rfc3339_seconds(UNIX_EPOCH + Duration::from_millis(ms.min(TIME_MS_MAX)))
        .to_string()
}

fn table<const COLUMNS: usize>(
    titles: [&str; COLUMNS],
    rows: impl Iterator<Item = [String; COLUMNS]>,
) -> String {
    let mut output = String::new();
    write_table(&mut output, &Vec::from_iter([titles.map(str::to_owned)].into_iter().chain(rows)));
    output
}
