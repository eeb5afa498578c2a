//! `DUMP` and `RESTORE`. Payloads differ between servers, so the only valid one is `LAST_DUMP`.

use super::collections::at_least;
use super::expiry::{Unit, deadline};
use super::{Code, Model, Options, Outcome, Rejected, read, write};
use crate::LAST_DUMP;
use crate::reply::Expected;
use crate::state::{Entry, Evaluation};

pub(super) const MODELS: &[Model] = &[
    read("dump", 2, "key", |it, words| {
        it.state.last_dump = it.get(&words[0]).map(|entry| entry.value.into());
        Ok(if it.state.last_dump.is_some() { Expected::AnyBulk } else { Expected::NULL })
    }),
    write(
        "restore",
        -4,
        "key 0 payload | key long-ms payload | key unix-ms payload ABSTTL",
        restore,
    )
    .with(&["REPLACE"]),
];

fn restore(it: &mut Evaluation<'_>, words: &[Vec<u8>]) -> Outcome {
    let options = Options::parse(&words[3..], &["REPLACE", "ABSTTL"])?;
    if !options.has("REPLACE") && it.get(&words[0]).is_some() {
        return Err(Code("BUSYKEY"));
    }
    let unit = if options.has("ABSTTL") { Unit::UnixMs } else { Unit::Ms };
    let ms = at_least(0, &words[1])? as i64;
    let deadline = (ms != 0).then(|| deadline(it, ms, unit)).transpose()?;
    let value = it.state.last_dump.as_deref().filter(|_| words[2] == LAST_DUMP).ok_or(Rejected)?;
    it.put(&words[0], Entry { value: value.clone(), deadline });
    Ok(Expected::ok())
}
