//! The same binary with a different version, for tests of upgrades and mixed-version clusters.

use std::process::ExitCode;

fn main() -> ExitCode {
    smr_program::run(concat!(env!("CARGO_PKG_VERSION"), "-next"))
}
