//! Runs a program that the administrator has named in `smr.toml`.

use std::{path::Path, process::Stdio, time::Duration};

use rustix::process::{Pid, Signal, kill_process_group};
use tokio::process::Command;

use crate::Host;

impl Host {
    /// Runs a hook until it exits, for `limit` at most.
    ///
    /// # Errors
    /// The end of a sentence about the hook. Viewers can read it, and the program's output may contain
    /// a provider's credentials. The program's stderr therefore goes only to the node's stderr.
    pub async fn run_hook(
        &self,
        program: &Path,
        arguments: &[String],
        limit: Duration,
    ) -> Result<(), String> {
        let mut command = Command::new(program);
        command.args(arguments).stdin(Stdio::null()).stdout(Stdio::null()).process_group(0);
        // The hook must not be able to report the node's state to systemd.
        command.env_remove("NOTIFY_SOCKET");

        let status = async {
            let mut child = self.spawn(&mut command)?;
            let mut group = Group(child.id().and_then(|id| Pid::from_raw(id.cast_signed())));
            let status = child.wait().await;
            group.0.take();
            status
        };
        match tokio::time::timeout(limit, status).await {
            Ok(Ok(status)) if status.success() => Ok(()),
            // systemd sets this variable for the processes of a unit.
            Ok(Ok(status)) if std::env::var_os("INVOCATION_ID").is_some() => Err(format!(
                "failed ({status}); see the leader's log, and if it works in a shell, \"The hook's sandbox\" in \
                 docs/reference/certificates.md"
            )),
            Ok(Ok(status)) => Err(format!("failed ({status}); see the leader's log")),
            Ok(Err(error)) => Err(format!("cannot be started: {error}")),
            Err(_) => Err(format!("did not finish within {} s", limit.as_secs())),
        }
    }
}

/// The processes of an unfinished hook, which are killed on drop. A command that its script has
/// started could otherwise undo what a later call does.
struct Group(Option<Pid>);

impl Drop for Group {
    fn drop(&mut self) {
        if let Some(leader) = self.0 {
            let _ = kill_process_group(leader, Signal::KILL);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::io::Read as _;

    use super::*;

    const LIMIT: Duration = Duration::from_mins(1);

    async fn run(script: &str, limit: Duration) -> Result<(), String> {
        let arguments = ["-c".to_owned(), script.to_owned()];
        Host::get().run_hook(Path::new("/bin/sh"), &arguments, limit).await
    }

    #[tokio::test]
    async fn a_failure_names_its_cause_and_none_of_the_output() {
        assert_eq!(run("true", LIMIT).await, Ok(()));

        let reason = run("echo token; exit 3", LIMIT).await.unwrap_err();
        assert!(reason.contains("exit status: 3") && !reason.contains("token"), "{reason}");
        let reason = run("sleep 600", Duration::ZERO).await.unwrap_err();
        assert!(reason.starts_with("did not finish"), "{reason}");
    }

    #[tokio::test]
    async fn an_abandoned_hook_ends_with_the_commands_that_it_started() {
        let dir = tempfile::tempdir().unwrap();
        let pipe = dir.path().join("pipe");
        rustix::fs::mkfifoat(rustix::fs::CWD, &pipe, rustix::fs::Mode::RWXU).unwrap();
        let script = format!("(sleep 30; echo late) >{} & wait", pipe.display());

        // The pipe opens once the command runs, and ends when all of its processes have.
        let opening = tokio::task::spawn_blocking(|| std::fs::File::open(pipe).unwrap());
        let mut output = tokio::select! {
            opened = opening => opened.unwrap(),
            outcome = run(&script, LIMIT) => panic!("{outcome:?}"),
        };

        let mut text = String::new();
        output.read_to_string(&mut text).unwrap();
        assert_eq!(text, "");
    }
}
