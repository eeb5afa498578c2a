//! `evenkeel completions`: prints a script that completes commands and options in a shell.

use clap::{Args, CommandFactory};
use clap_complete::Shell;

use super::Arguments;
use crate::failure::Failure;
use crate::output::write_out;

const INSTALL_HELP: &str = "\
To install the script:
  bash  evenkeel completions bash > ~/.local/share/bash-completion/completions/evenkeel
  zsh   evenkeel completions zsh > ~/.zfunc/_evenkeel    (with ~/.zfunc in fpath)
  fish  evenkeel completions fish > ~/.config/fish/completions/evenkeel.fish";

#[derive(Debug, Args)]
#[command(after_help = INSTALL_HELP)]
pub(crate) struct CompletionsArguments {
    /// Shell to print the script for.
    #[arg(value_enum, ignore_case = true)]
    shell: Shell,
}

pub(crate) fn run(arguments: &CompletionsArguments) -> Result<(), Failure> {
    // The generator panics if it cannot write, as with `| head`, so it writes to memory.
    let mut script = Vec::new();
    clap_complete::generate(arguments.shell, &mut Arguments::command(), "evenkeel", &mut script);
    write_out(&script)
}
