//! Stops a build for an unsupported system with one message instead of many compiler errors.

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    let system = std::env::var("CARGO_CFG_TARGET_OS").unwrap_or_default();
    if system != "linux" {
        println!(
            "cargo::error=Evenkeel runs only on Linux, not on {system}: build it in a Linux \
             container, a virtual machine or WSL 2"
        );
    }
}
