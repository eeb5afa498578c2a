//! Checks the rules of `ARCHITECTURE.md`: imports between crates and between modules,
//! where simulation and `unsafe` may appear, and the length of files.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

/// Each crate's directory, and the workspace crates that its `Cargo.toml` may name.
const CRATES: &[(&str, &[&str])] = &[
    ("engine", &[]),
    ("cluster/core", &[]),
    ("cluster/derive", &[]),
    ("cluster/runtime", &[]),
    ("proto/wire", &[]),
    ("proto/rdb", &[]),
    ("cluster/lua", &["runtime", "wire"]),
    ("cluster/node", &["core", "derive", "engine", "lua", "rdb", "runtime", "wire"]),
    ("cluster/db", &["engine", "node", "runtime", "wire"]),
    ("proto/grpc", &["runtime"]),
    ("cluster/gateway", &["derive", "grpc", "node", "runtime", "wire"]),
    ("proto/client", &["runtime", "wire"]),
    ("sim", &["client", "core", "engine", "gateway", "grpc", "model", "node", "runtime", "wire"]),
    ("tests", &["client", "db", "model", "node"]),
    ("tests/model", &["wire"]),
    ("benches", &["client", "core", "db", "engine", "grpc", "runtime", "wire"]),
    ("fuzz", &["core", "engine", "gateway", "node", "rdb", "runtime", "wire"]),
    (
        "tools/evenkeel",
        &["bench", "client", "core", "engine", "gateway", "node", "rdb", "runtime", "wire"],
    ),
    ("tools/test-features", &[]),
    ("tools/xtask", &[]),
];

const NODE_SOURCE: &str = "cluster/node/src/";

/// The top-level modules of a crate. A module may import only those listed after it, which
/// rules out cycles.
const NODE_MODULES: &str = "fuzzing server rebalancer eviction health cluster warm_restart recovery multi_master \
    primary_replica router maintenance snapshot replication memory_pool cache request pubsub placement \
    gossip transport state_machine storage leases task command types evaluation api pipeline \
    protocol_events encoding context long_work work_memory config error diagnostics";

/// These parts of `request` are listed as `pipeline`, because `api` exports their types.
const PIPELINE_PARTS: [&str; 3] = ["pipeline", "slice", "client_state"];

const GATEWAY_MODULES: &str = "gateway connection thrift http grpc rest commands console listener \
    telemetry api backup node shared memory prefetch redaction settings push topology script_cache clients \
    security session replies sentinel key_samples slowlog stopwatch service metrics logs error process \
    protocol limits";

const CLI_MODULES: &str = "command_line up hot_keys key export repair import data scrub status cluster \
    serve keyspace snapshot auth inspect health descriptors memory shard_counts listing arguments \
    config process_memory allocator memory_limit connection certs key_file progress flag_values output failure input";

/// The only directories that may know whether the build is simulated.
const SIMULATION_DIRECTORIES: &[&str] = &["cluster/runtime", "sim", "tools/xtask"];

/// The only files that may contain `unsafe`.
const UNSAFE_FILES: &[&str] = &["engine/src/disk/uring.rs"];

/// The most lines of code in one file. Comments and blank lines do not count.
const CODE_LINES_MAX: usize = 600;

#[test]
fn crates_import_only_what_the_architecture_allows() {
    let mut violations = Vec::new();
    for (directory, allowed) in CRATES {
        let manifest = fs::read_to_string(root().join(directory).join("Cargo.toml")).unwrap();
        for name in forbidden_dependencies(&manifest, allowed) {
            violations.push(format!("{directory} must not import evenkeel-{name}"));
        }
    }
    assert!(violations.is_empty(), "{violations:#?}\nsee ARCHITECTURE.md");
}

#[test]
fn every_workspace_member_is_in_the_table() {
    let manifest = fs::read_to_string(root().join("Cargo.toml")).unwrap();
    let members = manifest.split("members = [").nth(1).unwrap().split(']').next().unwrap();
    for member in members.split(',').map(|member| member.trim().trim_matches('"')) {
        let is_known = member.is_empty() || CRATES.iter().any(|(known, _)| *known == member);
        assert!(is_known, "add `{member}` to CRATES, with the crates that it may import");
    }
}

#[test]
fn modules_import_only_lower_modules() {
    let mut violations = BTreeSet::new();
    for (source, modules) in [
        (NODE_SOURCE, NODE_MODULES),
        ("cluster/gateway/src/", GATEWAY_MODULES),
        ("tools/evenkeel/src/", CLI_MODULES),
    ] {
        let modules = Vec::from_iter(modules.split(' '));
        let found = BTreeSet::from_iter(module_files(source).map(|(_, module, _)| module));
        assert_eq!(found, modules.iter().map(ToString::to_string).collect(), "in {source}");
        for (name, module, text) in module_files(source) {
            let level = modules.iter().position(|known| *known == module).unwrap();
            for import in imported_modules(&text) {
                if !modules[level..].contains(&import.as_str()) {
                    violations.insert(format!("{name} must not import crate::{import}"));
                }
            }
        }
    }
    assert!(violations.is_empty(), "{violations:#?}");
}

#[test]
fn the_page_lists_the_modules_of_the_node_in_their_order() {
    let page = fs::read_to_string(root().join("ARCHITECTURE.md")).unwrap();
    let rows = page.lines().skip_while(|line| !line.starts_with("| `server` |"));
    let listed = Vec::from_iter(rows.map_while(|row| row.strip_prefix("| `")?.split('`').next()));
    let enforced = NODE_MODULES.split(' ').filter(|module| listed.contains(module));
    assert_eq!(listed, Vec::from_iter(enforced));
    assert_eq!(listed.last(), Some(&"diagnostics"));
}

/// Outside `server` nothing may name `Node`, so there is no `impl Node` and no function that takes
/// the whole node.
#[test]
fn only_the_server_module_uses_the_node_struct() {
    let mut violations = Vec::new();
    for (name, _, text) in module_files(NODE_SOURCE).filter(|(_, module, _)| module != "server") {
        let lines = matching_lines(&text, |code| has_word(code, "Node"));
        violations.extend(lines.iter().map(|line| format!("{name}:{line}")));
    }
    assert!(violations.is_empty(), "{violations:#?}");
}

#[test]
fn only_the_runtime_and_the_simulator_know_of_simulation() {
    let mut violations = Vec::new();
    for (name, text) in files(".rs").into_iter().chain(files("Cargo.toml")) {
        if !SIMULATION_DIRECTORIES.iter().any(|allowed| name.starts_with(&format!("{allowed}/"))) {
            let lines = matching_lines(&text, checks_for_simulation);
            violations.extend(lines.iter().map(|line| format!("{name}:{line}")));
        }
    }
    assert!(violations.is_empty(), "cfg(madsim) belongs in cluster/runtime: {violations:#?}");
}

/// The simulator's unit tests are built without `--cfg madsim`, so such a test would never run.
#[test]
fn no_unit_test_of_the_simulator_needs_the_simulated_build() {
    let mut sources = files(".rs");
    sources.retain(|name, _| name.starts_with("sim/src/"));
    let mut prefixes = Vec::new();
    for (name, text) in &sources {
        let directory = name.trim_end_matches(".rs").trim_end_matches("/lib");
        let items = text.split("#[cfg(madsim)]\n").skip(1).filter_map(|rest| rest.lines().next());
        for module in items.filter_map(|item| item.split_once("mod ")?.1.strip_suffix(';')) {
            prefixes.extend(['.', '/'].map(|end| format!("{directory}/{module}{end}")));
        }
    }
    assert!(prefixes.iter().any(|prefix| prefix == "sim/src/simulation/"));
    sources.retain(|name, text| {
        text.contains("#[test]") && prefixes.iter().any(|prefix| name.starts_with(prefix))
    });
    assert!(sources.is_empty(), "move the tested code out of {:?}", sources.keys());
}

#[test]
fn only_the_io_uring_backend_is_unsafe() {
    let mut violations = Vec::new();
    for (name, text) in files(".rs") {
        if !UNSAFE_FILES.contains(&name.as_str()) && name != "tools/xtask/tests/architecture.rs" {
            let lines = matching_lines(&text, |code| has_word(code, "unsafe"));
            violations.extend(lines.iter().map(|line| format!("{name}:{line}")));
        }
    }
    assert!(violations.is_empty(), "{violations:#?}");
}

#[test]
fn files_are_short() {
    let mut violations = Vec::new();
    for (name, text) in files(".rs") {
        let count = matching_lines(&text, |code| !code.trim().is_empty()).len();
        if CODE_LINES_MAX < count {
            violations.push(format!("{name} has {count} lines of code, at most {CODE_LINES_MAX}"));
        }
    }
    assert!(violations.is_empty(), "{violations:#?}");
}

#[test]
fn a_let_binds_one_value() {
    let mut violations = Vec::new();
    for (name, text) in files(".rs") {
        violations.extend(tuple_lets(&text).iter().map(|line| format!("{name}:{line}")));
    }
    assert!(violations.is_empty(), "write one `let` for each value: {violations:#?}");
}

/// Catches, for example, a directory that a benchmark has left behind.
#[test]
fn the_root_has_only_the_agreed_directories() {
    const DIRECTORIES: &[&str] = &[
        "engine", "cluster", "sim", "proto", "tests", "fuzz", "benches", "deploy", "docs", "tools",
    ];
    let ignored = fs::read_to_string(root().join(".gitignore")).unwrap();
    let is_unexpected = |name: &String| {
        let is_ignored = ignored.lines().any(|line| line.trim_start_matches('/') == name);
        !name.starts_with('.') && !DIRECTORIES.contains(&&**name) && !is_ignored
    };
    let entries = fs::read_dir(root()).unwrap().flatten();
    let directories = entries.filter(|entry| entry.path().is_dir());
    let names = directories.map(|entry| entry.file_name().into_string().unwrap());
    let unexpected: Vec<String> = names.filter(is_unexpected).collect();
    assert!(unexpected.is_empty(), "unexpected directories: {unexpected:?}");
}

/// Each check gets a violation and a harmless text that looks like one.
#[test]
fn the_checks_detect_violations() {
    let manifest = "[dependencies]\nevenkeel-core = { workspace = true }\nbytes = \"1\"\n\
                    [target.\"cfg(x)\".dependencies]\nevenkeel-node.workspace = true\n\
                    [features]\nevenkeel-wire = []";
    assert_eq!(forbidden_dependencies(manifest, &["core"]), ["node"]);
    let simulated = "fn f() {}\n#[cfg(madsim)]\n// cfg(madsim)";
    assert_eq!(matching_lines(simulated, checks_for_simulation), [2]);
    let with_unsafe = "unsafe { f() }\n#![deny(unsafe_code)]\n// unsafe";
    assert_eq!(matching_lines(with_unsafe, |code| has_word(code, "unsafe")), [1]);
    let imports =
        "use crate::a::B;\nuse crate::{\n c::{D, e},\n f,\n};\n// crate::g\ncrate::h::i();";
    assert_eq!(imported_modules(imports), ["a", "c", "f", "h"]);
    let lets = "let (a, b) = f();\nlet (a, b) =\n (f(), 2);\nlet (a, b) = (0..9).partition(f);\n\
                if let (1, b) = (a, b) {}\nlet (1, b) = (a, b) else { return };";
    assert_eq!(tuple_lets(lets), [2]);
}

fn root() -> PathBuf {
    // Cargo runs a test in its package's directory. It may have been built in another checkout.
    PathBuf::from("../..")
}

/// The text of every file with this suffix in the crates, by its path from the root.
fn files(suffix: &str) -> BTreeMap<String, String> {
    let mut found = BTreeMap::new();
    for (directory, _) in CRATES {
        collect(&root().join(directory), suffix, &mut found);
    }
    found
}

fn collect(directory: &Path, suffix: &str, found: &mut BTreeMap<String, String>) {
    for entry in fs::read_dir(directory).expect("the directory exists") {
        let path = entry.expect("the directory can be listed").path();
        if path.is_dir() {
            let name = path.file_name().expect("an entry has a name");
            if name != "target" && name != "node_modules" {
                collect(&path, suffix, found);
            }
        } else if path.to_string_lossy().ends_with(suffix) {
            let name = path.strip_prefix(root()).expect("it was found below the root");
            let name = name.to_string_lossy().into_owned();
            found.insert(name, fs::read_to_string(&path).expect("sources are text"));
        }
    }
}

/// A crate's source files, without its tests and its root: path, top-level module, text.
fn module_files(source: &str) -> impl Iterator<Item = (String, String, String)> {
    files(".rs").into_iter().filter_map(move |(name, mut text)| {
        let mut path = name.strip_prefix(source)?.to_owned();
        for part in PIPELINE_PARTS {
            path = path.replace(&format!("request/{part}"), "pipeline");
            text = text.replace(&format!("crate::request::{part}"), "crate::pipeline");
        }
        let module = path.split(['/', '.']).next()?.to_owned();
        (module != "lib" && module != "main" && !name.ends_with("/tests.rs"))
            .then_some((name, module, text))
    })
}

/// The first segment of every path that starts with `crate::`.
fn imported_modules(text: &str) -> Vec<String> {
    let code: String = text.lines().map(without_comment).collect();
    let first_word = |path: &str| path.trim_start().split(is_separator).next().map(str::to_owned);
    let mut modules = Vec::new();
    for path in code.split("crate::").skip(1) {
        let Some(list) = path.strip_prefix('{') else {
            modules.extend(first_word(path));
            continue;
        };
        modules.extend(first_word(list));
        let mut depth = 1;
        for (at, character) in list.char_indices() {
            match character {
                '{' => depth += 1,
                '}' if depth == 1 => break,
                '}' => depth -= 1,
                ',' if depth == 1 => modules.extend(first_word(&list[at + 1..])),
                _ => (),
            }
        }
    }
    modules.retain(|module| !module.is_empty());
    modules
}

/// The workspace crates that a manifest depends on and may not.
fn forbidden_dependencies(manifest: &str, allowed: &[&str]) -> Vec<String> {
    let mut in_dependencies = false;
    let mut forbidden = Vec::new();
    for line in manifest.lines().map(str::trim) {
        if let Some(section) = line.strip_prefix('[') {
            in_dependencies = section.trim_end_matches(']').ends_with("dependencies");
        } else if in_dependencies && let Some(name) = line.strip_prefix("evenkeel-") {
            let name = name.split([' ', '.', '=']).next().unwrap_or_default();
            if !allowed.contains(&name) {
                forbidden.push(name.to_owned());
            }
        }
    }
    forbidden
}

/// The numbers of the lines whose code, without comments, matches.
fn matching_lines(text: &str, matches: impl Fn(&str) -> bool) -> Vec<usize> {
    let lines = (1..).zip(text.lines());
    lines.filter(|(_, line)| matches(without_comment(line))).map(|(number, _)| number).collect()
}

/// The numbers of the lines that start a `let` with a tuple on both sides, and without `else`.
fn tuple_lets(text: &str) -> Vec<usize> {
    let lines = Vec::from_iter(text.lines().map(|line| without_comment(line).trim()));
    let starts_one = |index: &usize| {
        let statement = lines[*index..].iter().take(20).copied().collect::<String>();
        let value =
            after_parentheses(&statement["let ".len()..])?.trim_start().strip_prefix('=')?;
        after_parentheses(value.trim_start())?.starts_with(';').then_some(index + 1)
    };
    let candidates = (0..lines.len()).filter(|index| lines[*index].starts_with("let ("));
    candidates.filter_map(|index| starts_one(&index)).collect()
}

/// The text after the parentheses with which `text` starts.
fn after_parentheses(text: &str) -> Option<&str> {
    let mut depth = 1;
    let is_end = |character| {
        depth += i32::from(character == '(') - i32::from(character == ')');
        depth == 0
    };
    text.strip_prefix('(')?.split_once(is_end).map(|(_, rest)| rest)
}

fn without_comment(line: &str) -> &str {
    line.split("//").next().unwrap_or_default()
}

fn checks_for_simulation(code: &str) -> bool {
    // A test may pass the flag to Cargo.
    code.contains("madsim") && code.replace("--cfg", "").contains("cfg")
}

fn has_word(code: &str, word: &str) -> bool {
    code.split(is_separator).any(|found| found == word)
}

fn is_separator(character: char) -> bool {
    !character.is_alphanumeric() && character != '_'
}
