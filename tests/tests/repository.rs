//! Checks of the repository's files: dependency justifications, and links to and within the docs.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

fn root() -> &'static Path {
    // Cargo runs tests in the package directory. A path fixed at compile time could point to
    // another checkout that shares the target directory.
    Path::new("..")
}

fn read(path: &str) -> String {
    fs::read_to_string(root().join(path)).unwrap_or_else(|error| panic!("{path}: {error}"))
}

/// Returns the third-party crates in `[workspace.dependencies]`.
fn direct_dependencies() -> BTreeSet<String> {
    let manifest = read("Cargo.toml");
    let (_, section) = manifest.split_once("[workspace.dependencies]").unwrap();
    let section = section.split("\n[").next().unwrap();
    section
        .lines()
        .filter(|line| !line.starts_with('#') && !line.contains("path = "))
        .filter_map(|line| Some(line.split_once('=')?.0.trim().to_owned()))
        .collect()
}

/// Returns the crates that have a comment of the form `# name: Reason.` in `deny.toml`.
fn dependencies_with_a_reason() -> BTreeSet<String> {
    read("deny.toml")
        .lines()
        .filter_map(|line| line.strip_prefix("# ")?.split_once(": "))
        .filter(|(name, reason)| !name.contains(' ') && reason.ends_with('.'))
        .map(|(name, _)| name.to_owned())
        .collect()
}

#[test]
fn every_direct_dependency_has_a_reason_and_every_reason_a_dependency() {
    let direct = direct_dependencies();
    let explained = dependencies_with_a_reason();
    let unexplained: Vec<_> = direct.difference(&explained).collect();
    assert!(unexplained.is_empty(), "no reason in deny.toml for {unexplained:?}");
    let stale: Vec<_> = explained.difference(&direct).collect();
    assert!(stale.is_empty(), "deny.toml has reasons for unused crates: {stale:?}");
}

/// Returns the lines of `cargo tree`: each package of a test build, with its features.
fn packages(selection: &[&str]) -> BTreeSet<String> {
    packages_with(Command::new(env!("CARGO")), selection)
}

fn packages_with(mut cargo: Command, selection: &[&str]) -> BTreeSet<String> {
    cargo.args(["tree", "--frozen", "--prefix=none", "--format={p} [{f}]"]).args(selection);
    let output = cargo.current_dir(root()).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let text = String::from_utf8(output.stdout).unwrap();
    text.lines().filter(|line| !line.is_empty()).map(|line| line.replace(" (*)", "")).collect()
}

#[test]
fn each_dependency_has_one_feature_set() {
    let all = packages(&[]);
    let name = |line: &str| line.split(' ').next().unwrap().to_owned();
    for member in packages(&["--depth=0"]).iter().map(|line| name(line)) {
        let own = packages(&["--package", &member]);
        let different = Vec::from_iter(own.difference(&all).map(|line| name(line)));
        let missing = Vec::from_iter(all.iter().filter(|line| different.contains(&name(line))));
        assert!(different.is_empty(), "for {member}, add to tools/test-features: {missing:#?}");
    }
}

#[test]
fn the_embedded_database_brings_neither_tls_nor_lua() {
    let has = |package: &str, name: &str| {
        let lines = packages(&["--package", package, "--edges=normal"]);
        lines.iter().any(|line| line.starts_with(name))
    };
    for name in ["rustls ", "mlua "] {
        assert!(has("evenkeel-node", name) && !has("evenkeel-db", name), "{name}");
    }
}

#[test]
fn the_simulator_reuses_the_dependencies_and_no_other_build_has_madsim() {
    let mut cargo = Command::new(env!("CARGO"));
    cargo.env("RUSTFLAGS", "--cfg madsim").env_remove("CARGO_ENCODED_RUSTFLAGS");
    let selection = ["--package=evenkeel-sim", "--package=test-features", "--edges=no-dev"];
    let simulated = packages_with(cargo, &selection);
    let all = packages(&[]);

    let name_and_version = |line: &String| line.split(" [").next().unwrap().to_owned();
    let built = BTreeSet::from_iter(all.iter().map(name_and_version));
    let is_rebuilt =
        |line: &&String| !line.starts_with("evenkeel") && built.contains(&name_and_version(line));
    let rebuilt = Vec::from_iter(simulated.difference(&all).filter(is_rebuilt));
    assert!(rebuilt.is_empty(), "add to tools/test-features: {rebuilt:#?}");

    let has_madsim =
        |lines: &BTreeSet<String>| lines.iter().any(|line| line.starts_with("madsim "));
    assert!(has_madsim(&simulated) && !has_madsim(&all));
}

/// Returns the repository's files, without build output and hidden directories other than CI's.
fn files() -> Vec<PathBuf> {
    let mut files = Vec::new();
    let mut directories = vec![root().to_owned()];
    while let Some(directory) = directories.pop() {
        for entry in fs::read_dir(directory).unwrap().flatten() {
            let path = entry.path();
            let name = entry.file_name().into_string().unwrap();
            let is_hidden = name.starts_with('.') && name != ".ci" && name != ".github";
            if !path.is_dir() {
                files.push(path);
            } else if !is_hidden && name != "target" && name != "node_modules" {
                directories.push(path);
            }
        }
    }
    files
}

fn has_extension(path: &Path, extensions: &[&str]) -> bool {
    path.extension().is_some_and(|found| extensions.iter().any(|wanted| found == *wanted))
}

/// Returns the lines of a Markdown text that are outside fenced code blocks.
fn prose_lines(markdown: &str) -> impl Iterator<Item = &str> {
    let mut is_code = false;
    markdown.lines().filter(move |line| {
        let is_fence = line.trim_start().starts_with("```");
        is_code ^= is_fence;
        !is_code && !is_fence
    })
}

/// Returns the anchors of a text's headings, as GitHub derives them: lower case, hyphens for
/// spaces, no punctuation, and a numeric suffix for a repeated heading.
fn anchors(markdown: &str) -> BTreeSet<String> {
    let mut anchors = BTreeSet::new();
    for line in prose_lines(markdown).filter(|line| line.starts_with('#')) {
        let mut base = line.trim_start_matches('#').trim().to_lowercase().replace(' ', "-");
        base.retain(|letter| letter.is_alphanumeric() || "-_".contains(letter));
        let mut anchor = base.clone();
        let mut repeats = 0;
        while !anchors.insert(anchor) {
            repeats += 1;
            anchor = format!("{base}-{repeats}");
        }
    }
    anchors
}

/// Returns whether the file exists and has the anchor. An empty anchor stands for the whole file.
fn target_exists(file: &Path, anchor: &str) -> bool {
    match anchor {
        "" => file.exists(),
        _ => fs::read_to_string(file).is_ok_and(|text| anchors(&text).contains(anchor)),
    }
}

/// Returns the paths of Markdown files in the `docs` directory that a text names, each with its
/// anchor or an empty string.
fn named_pages(text: &str) -> impl Iterator<Item = (&str, &str)> {
    text.split(|letter: char| !letter.is_alphanumeric() && !"/.-_#".contains(letter))
        .map(|word| word.trim_start_matches(['.', '/']).trim_end_matches('.'))
        .map(|word| word.split_once('#').unwrap_or((word, "")))
        .filter(|(path, _)| path.starts_with("docs/") && path.ends_with(".md"))
}

#[test]
fn every_relative_link_has_an_existing_file_and_anchor() {
    let pages: Vec<_> = files().into_iter().filter(|path| has_extension(path, &["md"])).collect();
    assert!(pages.len() >= 10, "the Markdown files were not found");
    let mut broken = Vec::new();
    for page in pages {
        let text = fs::read_to_string(&page).unwrap();
        let starts = prose_lines(&text).flat_map(|line| line.split("](").skip(1));
        for link in starts.filter_map(|rest| rest.split(')').next()) {
            let (path, anchor) = link.split_once('#').unwrap_or((link, ""));
            let file = if path.is_empty() { page.clone() } else { page.with_file_name(path) };
            if !path.contains("://") && !target_exists(&file, anchor) {
                broken.push(format!("{}: {link}", page.display()));
            }
        }
    }
    assert!(broken.is_empty(), "broken links: {broken:#?}");
}

#[test]
fn every_table_has_a_header_row() {
    let mut broken = Vec::new();
    for page in files().into_iter().filter(|path| has_extension(path, &["md"])) {
        let text = fs::read_to_string(&page).unwrap();
        let lines = Vec::from_iter(prose_lines(&text).map(str::trim));
        let blocks = lines.chunk_by(|one, other| one.starts_with('|') == other.starts_with('|'));
        for table in blocks.filter(|lines| lines[0].starts_with('|')) {
            let is_separator = |line: &&str| line.chars().all(|letter| "|-: ".contains(letter));
            if !table.get(1).is_some_and(is_separator) {
                broken.push(format!("{}: {}", page.display(), table[0]));
            }
        }
    }
    assert!(broken.is_empty(), "tables without a header row: {broken:#?}");
}

#[test]
fn every_page_named_in_a_source_file_exists() {
    let mut count = 0;
    let mut missing = Vec::new();
    for file in files() {
        let is_source = has_extension(&file, &["rs", "yaml", "yml", "sh", "toml", "service"]);
        if !is_source && file.extension().is_some() {
            continue;
        }
        // A file without an extension is checked only if it is a script.
        let text = fs::read_to_string(&file).unwrap_or_default();
        if !is_source && !text.starts_with("#!") {
            continue;
        }
        for (path, anchor) in named_pages(&text) {
            count += 1;
            if !target_exists(&root().join(path), anchor) {
                missing.push(format!("{}: {path} {anchor}", file.display()));
            }
        }
    }
    assert!(count > 0, "the source files were not found");
    assert!(missing.is_empty(), "missing pages or anchors: {missing:#?}");
}

#[test]
fn anchors_come_from_headings_outside_code_blocks() {
    let markdown = "# When `a_b` fails, retry\n```sh\n# comment\n```\n## 1. Stop\n## 1. Stop\n";
    let expected = ["when-a_b-fails-retry", "1-stop", "1-stop-1"].map(str::to_owned);
    assert_eq!(anchors(markdown), BTreeSet::from(expected));
}

#[test]
fn pages_are_recognized_next_to_punctuation() {
    let text = "See docs/scaling.md#memory. Read (`../docs/glossary.md`), not docs/*.md or docs/.";
    let found: Vec<_> = named_pages(text).collect();
    assert_eq!(found, [("docs/scaling.md", "memory"), ("docs/glossary.md", "")]);
}
