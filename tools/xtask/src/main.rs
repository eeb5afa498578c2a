//! Development tasks for this repository, run as `cargo xtask NAME`.
#![expect(clippy::print_stdout, clippy::print_stderr, reason = "this is a command-line tool")]

use std::process::ExitCode;

mod dist;
mod sim;

const USAGE: &str = "\
usage: cargo xtask sim [...]     run the simulator; see `cargo sim help`
       cargo xtask dist [...]    build the tarball and the Debian package";

/// The exit status that a shell reports for a process killed by SIGPIPE.
const EXIT_BROKEN_PIPE: i32 = 141;

fn main() -> ExitCode {
    // `println!` panics on a closed pipe (as with `| head`). Exit quietly instead.
    let default_hook = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| match panic.payload_as_str() {
        Some(message) if message.contains("stdout: Broken pipe") => {
            std::process::exit(EXIT_BROKEN_PIPE)
        }
        _ => default_hook(panic),
    }));
    let mut arguments = std::env::args().skip(1);
    match arguments.next().as_deref() {
        Some("sim") => sim::main(arguments.collect()),
        Some("dist") => dist::main(arguments.collect()),
        Some("help" | "--help" | "-h") => {
            println!("{USAGE}");
            ExitCode::SUCCESS
        }
        Some(other) => {
            eprintln!("unknown task `{other}`\n{USAGE}");
            ExitCode::FAILURE
        }
        None => {
            eprintln!("{USAGE}");
            ExitCode::FAILURE
        }
    }
}
