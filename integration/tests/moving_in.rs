//! Projects of real Compose and Swarm move into the cluster and out again, beside what else their servers run.

mod accidents;
mod neighbours;
mod projects;
mod swarm;

use std::{fs, os::unix::fs::symlink, path::PathBuf, process::Command, time::Duration};

use anyhow::{Result, ensure};
use smr_integration::{Client, Lab, compose::Version, wait};

const GUIDE: &str = include_str!("../../docs/moving-in.md");
const LIMIT: Duration = Duration::from_mins(2);

/// Serves its directory `/data` on port 80, and ends at once on a signal.
const WEB: &str =
    "image: 'busybox:latest', init: true, restart: always, command: httpd -f -h /data";

/// Returns the guide's commands: the plan, the take-over and the hand-back for Compose, and the last two for Swarm.
fn guide() -> [&'static str; 5] {
    let blocks: Vec<_> = GUIDE.split("```").filter_map(|part| part.strip_prefix("sh\n")).collect();
    blocks.try_into().expect("the guide has other steps")
}

/// A shell on a server, where `docker` leads to the engine and has Compose.
pub(crate) struct Shell {
    client: Client,
    socket: PathBuf,
}

impl Shell {
    pub(crate) fn new(lab: &Lab, client: &Client) -> Result<Self> {
        let plugins = client.dir().join("home/.docker/cli-plugins");
        fs::create_dir_all(&plugins)?;
        symlink(Version::Newer.program()?, plugins.join("docker-compose"))?;
        symlink("/bin/sh", client.dir().join("bin/sh"))?;

        Ok(Self { client: client.clone(), socket: lab.docker().socket().to_owned() })
    }

    pub(crate) fn write(&self, project: &str, compose_file: &str) -> Result<()> {
        let directory = self.client.dir().join(project);
        fs::create_dir_all(&directory)?;
        Ok(fs::write(directory.join("compose.yaml"), compose_file)?)
    }

    fn command(&self, directory: &str, script: &str) -> Command {
        let mut command = self.client.program("sh");
        command.env("DOCKER_HOST", format!("unix://{}", self.socket.display()));
        command.args([
            "-ec",
            &format!("export PATH=$PWD/bin:$PATH; cd {directory}; exec 2>&1\n{script}"),
        ]);
        command
    }

    /// Returns whether a script has succeeded, and all that it has printed.
    pub(crate) fn attempt(&self, directory: &str, script: &str) -> Result<(bool, String)> {
        let output = self.command(directory, script).output()?;
        Ok((output.status.success(), String::from_utf8_lossy(&output.stdout).trim().to_owned()))
    }

    pub(crate) fn run(&self, directory: &str, script: &str) -> Result<String> {
        let (has_succeeded, printed) = self.attempt(directory, script)?;
        ensure!(has_succeeded, "`{script}` has failed:\n{printed}\n{}", self.client.log());
        Ok(printed)
    }

    fn refused(&self, directory: &str, script: &str) -> Result<String> {
        let (has_succeeded, printed) = self.attempt(directory, script)?;
        ensure!(!has_succeeded, "`{script}` has succeeded:\n{printed}");
        Ok(printed)
    }

    /// Waits until a script prints exactly this.
    pub(crate) fn until(&self, script: &str, expected: &str) -> Result<()> {
        wait(&format!("`{script}` to print `{expected}`"), LIMIT, || {
            let printed = self.attempt(".", script).map_err(|error| error.to_string())?.1;
            if printed == expected { Ok(()) } else { Err(printed) }
        })
    }
}

/// Returns a script that prints each container with this prefix, its state, and `smr` if it is the cluster's.
fn containers(prefix: &str) -> String {
    format!(
        "docker ps -a --filter name={prefix} --format '{{{{.Names}}}} {{{{.State}}}} {{{{.Label \"managed\"}}}}' | sort | xargs"
    )
}
