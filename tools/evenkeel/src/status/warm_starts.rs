//! The table of the nodes that have found a save file at their start.

use serde::Serialize;

use super::NodeStatus;
use crate::connection::replies::Info;
use crate::output::write_table;

/// What became of a node's save file.
#[derive(Debug, Serialize)]
pub(super) struct WarmStart {
    complete: bool,
    keys_at_stop: Option<u64>,
    loaded_keys: u64,
    save_ms: Option<u64>,
    load_ms: u64,
}

impl WarmStart {
    pub(super) fn of(info: &Info) -> Option<WarmStart> {
        let number = |name| info.word(name).parse::<u64>().ok();
        Some(WarmStart {
            complete: number("warm_start_complete")? == 1,
            keys_at_stop: number("warm_start_keys_at_stop"),
            loaded_keys: number("warm_start_loaded_keys")?,
            save_ms: number("warm_start_save_ms"),
            load_ms: number("warm_start_load_ms")?,
        })
    }
}

pub(super) fn write(text: &mut String, nodes: &[NodeStatus]) {
    let titles = ["warm start", "keys at stop", "keys loaded", "stop and save", "load", "file"];
    let mut table = vec![titles.map(str::to_owned)];
    let seconds = |ms: u64| format!("{:.1} s", ms as f64 / 1000.0);
    for node in nodes {
        let Some(start) = node.details.as_ref().and_then(|it| it.warm_start.as_ref()) else {
            continue;
        };
        let file = if start.complete { "complete" } else { "incomplete or unusable; see the log" };
        table.push([
            node.name.clone(),
            start.keys_at_stop.map_or("-".to_owned(), |count| count.to_string()),
            start.loaded_keys.to_string(),
            start.save_ms.map_or("-".to_owned(), seconds),
            seconds(start.load_ms),
            file.to_owned(),
        ]);
    }

    if 1 < table.len() {
        write_table(text, &table);
        text.push('\n');
    }
}
