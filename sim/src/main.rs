//! The simulator binary; each process runs one seed. `cargo sim` builds it with `--cfg madsim` and
//! starts many. Built without that flag, it runs scenario files against real processes
//! (`cargo sim --real`).
#![expect(clippy::print_stderr, clippy::print_stdout, reason = "a command-line tool prints")]

mod cli;

/// The same allocator as in the server binary, because a simulated second makes about ten thousand
/// small allocations. No result of a run depends on memory addresses.
#[cfg(madsim)]
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

#[cfg(madsim)]
fn main() -> std::process::ExitCode {
    // `println!` panics when stdout is a closed pipe (`| head`). Do not report that panic.
    let default_hook = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        if !panic.payload_as_str().is_some_and(|message| message.contains("stdout: Broken pipe")) {
            default_hook(panic);
        }
    }));
    cli::main()
}

#[cfg(not(madsim))]
fn main() -> std::process::ExitCode {
    cli::main()
}
