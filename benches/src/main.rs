//! A standalone benchmark binary, for comparisons that need extra dependencies
//! (`--features peers`). `evenkeel bench` offers the same benchmarks without that feature.

use std::process::ExitCode;

use clap::Parser;
use evenkeel_bench::Benchmark;

/// The same allocator as the `evenkeel` binary, used for all engines and caches.
#[cfg(feature = "peers")]
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Benchmarks of Evenkeel and comparable systems.
#[derive(Debug, Parser)]
#[command(name = "evenkeel-bench", version, max_term_width = 100)]
struct Arguments {
    #[command(subcommand)]
    benchmark: Benchmark,
}

#[expect(clippy::print_stderr, reason = "errors go to stderr")]
fn main() -> ExitCode {
    match Arguments::parse().benchmark.run() {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("evenkeel-bench: {error}");
            ExitCode::FAILURE
        }
    }
}
