//! The `smr` binary, also known as `smrctl` and `smrmgr`.

mod nss;

use std::process::ExitCode;

/// The version. Custom builds can override it with `SMR_BUILD_VERSION`, such as `0.1.0-rack.7`.
const VERSION: &str = match option_env!("SMR_BUILD_VERSION") {
    Some(version) => version,
    None => env!("CARGO_PKG_VERSION"),
};

fn main() -> ExitCode {
    nss::disable_plugins();
    smr_program::run(VERSION)
}
