//! The entry point of `smr`, `smrctl` and `smrmgr`. The binary supplies the version.

// Other C libraries release memory on their own.
#[cfg(all(target_os = "linux", target_env = "gnu"))]
mod memory;

use std::{io::Write as _, process::ExitCode};

use smr_cli::{Hooks, StoredMember, StoredNodeState, UninstalledVolumes};

/// Runs the program with the process's arguments, reporting itself as `version`.
pub fn run(version: &'static str) -> ExitCode {
    if std::env::args_os().nth(1).is_some_and(|it| it == smr_copier::ARGUMENT) {
        return smr_copier::main(std::env::args().nth(2).as_deref());
    }
    if std::env::args_os().nth(1).is_some_and(|it| it == smr_node::PAUSE_GUARD_ARGUMENT) {
        return smr_node::guard_pause(&std::env::args().skip(2).collect::<Vec<_>>());
    }
    smr_wire::set_program_version(version, option_env!("SMR_BUILD_COMMIT"));
    let starts_node = std::env::args_os().nth(1).is_some_and(|command| command == "start");
    if std::process::id() == 1 && starts_node {
        return smr_node::run_as_init().unwrap_or_else(|error| {
            let _ = writeln!(std::io::stderr(), "error: {error:#}");
            ExitCode::FAILURE
        });
    }
    // Do this first: if this version is on trial, any failure below rolls back to the previous one.
    let trial = smr_node::Trial::begin();
    // All TLS libraries use this process-wide crypto provider.
    smr_pki::install_provider();
    let hooks = Hooks {
        start: |config| {
            #[cfg(all(target_os = "linux", target_env = "gnu"))]
            memory::start_releasing();
            Ok(smr_node::run(config)?)
        },
        has_encrypted_key: |file| Ok(smr_node::backup_has_data_key(file)?),
        verify: |file, keys| Ok(smr_node::verify_backup(file, keys.data, keys.passphrase)?),
        restore: |file, config, wish| {
            let how = smr_node::RestoreParams {
                passphrase: wish.passphrase,
                name: wish.name.map(str::to_owned),
                replace: wish.replace,
                without: wish.without,
                unproved: wish.allow_unverified,
            };
            Ok(smr_node::restore_backup(file, config, &how)?)
        },
        read_stored_state: |config| Ok(to_survey(smr_node::inspect_local_copy(config)?)),
        last_known_cluster: |config| Ok(smr_node::last_known_cluster(config)?.map(to_survey)),
        recover: |config| Ok(smr_node::recover(config)?),
        purge: |config| Ok(smr_node::purge_network(config)?),
        uninstall: |config, wish| {
            let volumes = smr_node::uninstall(config, wish.volumes, wish.force)?;
            Ok(UninstalledVolumes { kept: volumes.kept, removed: volumes.removed })
        },
    };
    let code = smr_cli::main(std::env::args_os(), hooks);
    if let Some(trial) = trial {
        trial.on_exit(code == ExitCode::SUCCESS);
    }
    code
}

fn to_survey(copy: smr_node::LocalCopy) -> StoredNodeState {
    let member = |it: smr_node::MemberAddress| StoredMember { id: it.id, address: it.address };
    StoredNodeState {
        id: copy.id,
        name: copy.name,
        cluster: copy.cluster,
        epoch: copy.epoch,
        term: copy.term,
        last_log_term: copy.last_log_term,
        last_log_index: copy.last_log_index,
        committed_index: copy.committed_index,
        voters: copy.voters,
        members: copy.members.into_iter().map(member).collect(),
    }
}
