//! The list of commands in `evenkeel --help`, in groups, which clap cannot do by itself.

use clap::{Command, CommandFactory};

use super::Arguments;

const GROUPS: [(&str, &[&str]); 6] = [
    ("Run", &["up", "serve", "config"]),
    ("Data", &["get", "set", "del", "ttl", "scan", "hot-keys", "keyspace"]),
    ("Cluster", &["status", "health", "cluster", "repair", "scrub", "inspect"]),
    ("Backup", &["snapshot", "export", "import"]),
    ("Security", &["auth", "certs", "key"]),
    ("Other", &["bench", "sim", "completions"]),
];

/// Returns the definition of the command line, with that list.
pub(crate) fn command() -> Command {
    let command = Arguments::command();
    let groups =
        GROUPS.map(|(title, names)| format!("{title} commands:\n{}\n", list(&command, names)));
    let template = format!(
        "{{about}}\n\n{{usage-heading}} {{usage}}\n\n{}Options:\n{{options}}{{after-help}}",
        groups.concat()
    );
    command.help_template(template)
}

/// Returns the lines that clap would print if there were only these commands.
fn list(all: &Command, names: &[&'static str]) -> String {
    let entries = names.iter().map(|name| {
        let full = all.find_subcommand(name).expect("a group lists only commands");
        let about = full.get_about().map(ToString::to_string).unwrap_or_default();
        match full.get_visible_aliases().next() {
            Some(alias) => Command::new(name).about(format!("{about} [alias: {alias}]")),
            None => Command::new(name).about(about),
        }
    });
    let group = Command::new("").subcommands(entries).disable_help_subcommand(true);
    group.term_width(100).help_template("{subcommands}").render_help().to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_command_is_in_one_group() {
        let command = Arguments::command();
        let mut names = Vec::from_iter(command.get_subcommands().map(Command::get_name));
        let mut grouped = GROUPS.map(|(_, names)| names).concat();
        names.sort_unstable();
        grouped.sort_unstable();
        assert_eq!(grouped, names);
    }

    #[test]
    fn the_aliases_name_their_commands() {
        for (words, name) in [(["backup", "verify"], "snapshot"), (["root-key", "new"], "key")] {
            let matches = command().get_matches_from(["evenkeel", words[0], words[1], "file"]);
            assert_eq!(matches.subcommand_name(), Some(name));
        }
    }
}
