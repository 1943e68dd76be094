//! `smrctl` without a node, for computers that only manage clusters.

use std::{ffi::OsString, path::Path, process::ExitCode};

use smr_cli_runtime::{error::exit, output::write_stderr};

/// The version. Custom builds can override it with `SMR_BUILD_VERSION`.
const VERSION: &str = match option_env!("SMR_BUILD_VERSION") {
    Some(version) => version,
    None => env!("CARGO_PKG_VERSION"),
};

fn main() -> ExitCode {
    let arguments: Vec<OsString> = std::env::args_os().collect();
    // `machine add` and upgrades try a binary under a node's name before they install it. This one
    // must fail there, because a node that it replaced could neither start nor roll back.
    let name = arguments.first().and_then(|path| Path::new(path).file_name());
    if !name.is_some_and(|name| name.as_encoded_bytes().starts_with(b"smrctl")) {
        write_stderr(
            "error: this binary is only the client, and cannot run a node\n\
             hint: name it `smrctl`; a node needs the `smr` binary of a Linux release\n",
        );
        return ExitCode::from(exit::USAGE);
    }
    smr_wire::set_program_version(VERSION, option_env!("SMR_BUILD_COMMIT"));
    smr_pki::install_provider();
    smrctl::main(&arguments, smrctl::command, |matches| smrctl::run(matches, false))
}
