//! `cargo sim lines`: runs a campaign with line counters, and reports what it has executed of each module.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use super::simulator::{self, Error, Simulator};
use super::{Options, campaign, llvm};

/// About as many as six CPU minutes of a plain campaign run.
const SEED_COUNT: u64 = 400;
/// The source directories of the code that runs in a node.
const SOURCES: [&str; 4] =
    ["cluster/core/src/", "cluster/gateway/src/", "cluster/node/src/", "engine/src/"];

/// For each file, by its path in the repository, whether each of its lines with code was executed.
#[derive(Default)]
struct Lines(BTreeMap<String, BTreeMap<u32, bool>>);

pub(super) fn lines(options: &Options) -> Result<bool, Error> {
    let merger = llvm::tool("llvm-profdata")?;
    let exporter = llvm::tool("llvm-cov")?;
    let directory = simulator::target(&simulator::root()).join("sim/lines");
    let counters = directory.join("counters");
    let simulator = Simulator::build_counting(&counters)?;
    let _none_yet = fs::remove_dir_all(&counters);

    let seeds = options.seeds.or(Some(SEED_COUNT));
    let has_passed = campaign(&simulator, &Options { seeds, keep_going: true, ..options.clone() })?;

    let profile = directory.join("campaign.profdata");
    output_of(
        Command::new(merger).args(["merge", "--sparse", "--output"]).args([&profile, &counters]),
    )?;
    let mut export = Command::new(exporter);
    export.args(["export", "--format=lcov", "--skip-functions", "--instr-profile"]);
    let lines =
        Lines::parse(&output_of(export.arg(&profile).arg(simulator.binary()))?, simulator.root());

    let out = options.out.as_ref().map_or(directory.join("missed.txt"), PathBuf::from);
    let written = fs::write(&out, lines.missed());
    written.map_err(|error| Error::new(format!("cannot write {}: {error}", out.display())))?;
    println!("\n{}\nthe lines that no seed has reached: {}", lines.table(), out.display());
    Ok(has_passed)
}

fn output_of(command: &mut Command) -> Result<String, Error> {
    let name = Path::new(command.get_program()).display().to_string();
    let output = command.output();
    let output = output.map_err(|error| Error::new(format!("cannot start {name}: {error}")))?;

    if !output.status.success() {
        return Err(Error::new(format!("{name}: {}", String::from_utf8_lossy(&output.stderr))));
    }
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}

impl Lines {
    /// Reads the format of `lcov`, and keeps the files of `SOURCES`.
    fn parse(text: &str, root: &Path) -> Lines {
        let mut lines = Lines::default();
        let mut file = None;
        for line in text.lines() {
            if let Some(path) = line.strip_prefix("SF:") {
                let relative = Path::new(path).strip_prefix(root).ok().and_then(Path::to_str);
                file = relative.filter(|path| module_of(path).is_some());
            } else if let Some(file) = file
                && let Some((number, count)) =
                    line.strip_prefix("DA:").and_then(|it| it.split_once(','))
                && let Ok(number) = number.parse()
            {
                lines.0.entry(file.to_owned()).or_default().insert(number, count != "0");
            }
        }
        lines
    }

    /// Returns a Markdown table with a row for each module.
    fn table(&self) -> String {
        let mut modules = BTreeMap::<&str, (usize, usize)>::new();
        for (file, lines) in &self.0 {
            let (executed, all) = modules.entry(module_of(file).unwrap_or(file)).or_default();
            *executed += lines.values().filter(|is_executed| **is_executed).count();
            *all += lines.len();
        }

        let mut table = "| module | lines | executed |\n| --- | ---: | ---: |\n".to_owned();
        for (module, (executed, all)) in modules {
            let _ = writeln!(table, "| `{module}` | {all} | {}% |", 100 * executed / all);
        }
        table
    }

    /// Returns a line `FILE:FIRST-LAST` for each stretch of code that was not executed.
    fn missed(&self) -> String {
        let mut text = String::new();
        for (file, lines) in &self.0 {
            let lines = Vec::from_iter(lines);
            for stretch in lines.chunk_by(|one, next| one.1 == next.1).filter(|it| !it[0].1) {
                let _ = writeln!(text, "{file}:{}-{}", stretch[0].0, stretch[stretch.len() - 1].0);
            }
        }
        text
    }
}

/// Returns the path of the top-level module that a file belongs to.
fn module_of(file: &str) -> Option<&str> {
    let source = SOURCES.iter().find(|source| file.starts_with(**source))?;
    let name_length = file[source.len()..].find(['/', '.'])?;
    Some(&file[..source.len() + name_length])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_count_for_their_module_and_missed_lines_form_stretches() {
        let text = "SF:/repo/engine/src/log.rs\nDA:1,4\nDA:2,0\nDA:5,0\nend_of_record\n\
                    SF:/repo/sim/src/lib.rs\nDA:1,0\nend_of_record\n\
                    SF:/repo/engine/src/log/read.rs\nDA:7,0\nDA:8,1\nend_of_record\n";
        let lines = Lines::parse(text, Path::new("/repo"));

        assert!(lines.table().ends_with("---: |\n| `engine/src/log` | 5 | 40% |\n"));
        assert_eq!(lines.missed(), "engine/src/log.rs:2-5\nengine/src/log/read.rs:7-7\n");
    }
}
