//! Counts how often it was run, and remembers each run for an hour.
//!
//! ```sh
//! cargo run -p evenkeel-db --example visits -- /tmp/visits
//! ```

#![expect(clippy::print_stdout, reason = "the example prints its result")]

use std::time::Duration;

use evenkeel_db::{Db, Scan};

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let db = Db::open(std::env::args_os().nth(1).ok_or("usage: visits DIRECTORY")?)?;

    // The comparison makes the increment safe beside other threads.
    let count = loop {
        let old = db.get("count")?;
        let count = str::from_utf8(old.as_deref().unwrap_or(b"0"))?.parse::<u64>()? + 1;
        if db.compare_and_set("count", old.as_deref(), Some(count.to_string().as_bytes()))? {
            break count;
        }
    };
    let process = std::process::id().to_string();
    db.put_with_ttl(format!("visit:{count:08}"), process, Duration::from_secs(3600))?;

    for entry in db.scan(Scan::prefix("visit:").reverse()).take(5) {
        let entry = entry?;
        println!("{} by process {}", entry.key.escape_ascii(), entry.value.escape_ascii());
    }
    Ok(db.close()?)
}
