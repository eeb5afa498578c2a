//! The simulator: one seed, one process. `cargo sim` builds it with `--cfg madsim`, and runs many. Built
//! without, it plays scenario files with real processes: `cargo sim --real`.
#![expect(clippy::print_stderr, clippy::print_stdout, reason = "a command line tool talks so")]

mod cli;

/// As the product's binary: a simulated second makes and drops some ten thousand small pieces of memory.
/// Nothing in a run depends on where they lie.
#[cfg(madsim)]
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

#[cfg(madsim)]
fn main() -> std::process::ExitCode {
    // `println!` panics when its reader has gone (`| head`): that is no failure to tell of.
    let usual = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        if !panic.payload_as_str().is_some_and(|words| words.contains("stdout: Broken pipe")) {
            usual(panic);
        }
    }));
    cli::main()
}

#[cfg(not(madsim))]
fn main() -> std::process::ExitCode {
    cli::main()
}
