//! The zones and hosts that hold several replicas of a shard. They do not change the exit code,
//! because the cluster works, and a small one cannot avoid them.

use serde::Serialize;

use crate::connection::replies::Info;

#[derive(Debug, Serialize)]
pub(super) struct Colocation {
    /// `zone` or `host`.
    kind: String,
    name: String,
    shards: u64,
    /// How many of the shards a balance would improve.
    separable: u64,
}

/// Reads lines such as `colocation0:kind=zone,name=a,shards=4,separable=0`.
pub(super) fn read(info: &Info) -> Vec<Colocation> {
    let colocation = |number: u64| {
        let pairs = info.pairs(&format!("colocation{number}"))?;
        Some(Colocation {
            kind: (*pairs.get("kind")?).to_owned(),
            name: (*pairs.get("name")?).to_owned(),
            shards: pairs.get("shards")?.parse().ok()?,
            separable: pairs.get("separable")?.parse().ok()?,
        })
    };
    (0..).map_while(colocation).collect()
}

pub(super) fn write(text: &mut String, all: &[Colocation]) {
    for Colocation { kind, name, shards, separable } in all {
        let remedy = match separable {
            0 => format!("there are too few {kind}s to separate them"),
            _ => format!("run `evenkeel cluster balance` to improve {separable} of them"),
        };
        let unit = if *shards == 1 { "shard" } else { "shards" };
        text.push_str(&format!(
            "The {kind} `{name}` holds several replicas of {shards} {unit}; {remedy}.\n"
        ));
    }
    if !all.is_empty() {
        text.push('\n');
    }
}
