//! The command line without a node. It builds quickly and is the binary that this crate's tests
//! run.

use std::process::ExitCode;

use smr_cli::{Failure, Hooks};

fn main() -> ExitCode {
    smr_pki::install_provider();
    let hooks = Hooks {
        start: |config| Err(Failure::from(format!("no node for `{}`", config.node.name))),
        has_encrypted_key: |_| Err(none()),
        verify: |_, _| Err(none()),
        restore: |_, _, _| Err(none()),
        read_stored_state: |_| Err(none()),
        last_known_cluster: |_| Err(none()),
        recover: |_| Err(none()),
        purge: |_| Err(none()),
        uninstall: |_, _| Err(none()),
    };
    smr_cli::main(std::env::args_os(), hooks)
}

fn none() -> Failure {
    Failure::from("there is no node in this program")
}
