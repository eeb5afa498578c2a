//! Compares the keys that `COMMAND GETKEYS` finds with those of Redis and Valkey.

use super::start_references;
use crate::binary::TempDir;
use crate::resp::{Reply, Resp};
use crate::standalone::Standalone;

/// Each key's name says whether the command only reads it.
const COMMANDS: &str = "GET r; GETDEL w; SET w 1 GET; MSET w1 1 w2 2; RENAME w1 w2; COPY r w DB 0; \
    OBJECT FREQ r; MEMORY USAGE r; BITOP AND w r1 r2; SORT r; SORT r LIMIT 0 1 STORE w; \
    SORT r STORE x ALPHA STORE w; SINTERSTORE w r1 r2; SINTERCARD 2 r1 r2 LIMIT 1; SMOVE w1 w2 x; \
    ZUNIONSTORE w 2 r1 r2 WEIGHTS 1 2; ZDIFF 2 r1 r2; ZRANGESTORE w r 0 1; BLPOP w1 w2 0; \
    BLMPOP 0 2 w1 w2 LEFT; LMOVE w1 w2 LEFT LEFT; XREAD COUNT 1 STREAMS r1 r2 0 0; \
    XGROUP CREATE w x 0; EVAL x 2 w1 w2 x; EVAL_RO x 1 r x; WATCH r1 r2; SORT_RO r; LCS r1 r2; \
    PFMERGE w r1 r2; GEORADIUS r 1 1 1 m STOREDIST w; GEOSEARCHSTORE w r FROMMEMBER x BYRADIUS 1 m";

fn items(reply: &Reply) -> &[Reply] {
    let Reply::Array(items) = reply else { panic!("{reply:?}") };
    items
}

#[test]
#[ignore = "ci"]
fn command_reports_the_keys_of_every_option() {
    let node = Standalone::start(&[]);
    let temp = TempDir::new();
    let references = start_references(&temp);
    let others = references.iter().map(|it| Resp::connect(it.port).unwrap());
    for mut client in others.chain([node.connect()]) {
        for command in COMMANDS.split("; ") {
            let keys = command.split(' ').filter(|word| word.starts_with(['r', 'w']));
            let (names, read_only): (Vec<_>, Vec<_>) =
                keys.map(|key| (Reply::Bulk(key.into()), key.starts_with('r'))).unzip();
            assert_eq!(
                items(&client.ask(&format!("COMMAND GETKEYS {command}"))),
                names,
                "{command}"
            );
            let flagged = client.ask(&format!("COMMAND GETKEYSANDFLAGS {command}"));
            let is_read_only = |key| items(&items(key)[1]).contains(&Reply::Simple("RO".into()));
            assert!(
                items(&flagged).iter().map(is_read_only).eq(read_only),
                "{command}: {flagged:?}"
            );
        }
    }
}
