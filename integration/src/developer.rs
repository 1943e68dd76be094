//! A machine with an engine and buildx but no node, from which code is shipped.

use std::{
    fs,
    os::unix::fs::symlink,
    path::{Path, PathBuf},
};

use anyhow::{Result, ensure};

use crate::{Client, DockerVersion, Lab, Output, compose::Version};

/// A shell on such a machine.
pub struct Developer<'lab> {
    lab: &'lab Lab,
    home: PathBuf,
}

impl<'lab> Developer<'lab> {
    /// Sets one up, with an administrator's context from `node`.
    pub fn new(lab: &'lab Lab, binary: &Path, node: &Client) -> Result<Self> {
        let home = lab.dir().join("developer");
        for dir in [".docker/cli-plugins", "project"] {
            fs::create_dir_all(home.join(dir))?;
        }
        symlink(Version::Newer.buildx()?, home.join(".docker/cli-plugins/docker-buildx"))?;
        symlink(binary, home.join("smrctl"))?;
        fs::write(
            home.join("context"),
            node.ok(&["user", "create", "developer", "--role", "admin"])?,
        )?;
        let developer = Self { lab, home };
        developer.ok("smrctl context import <~/context")?;
        Ok(developer)
    }

    /// Writes a file of the project.
    pub fn write(&self, name: &str, text: &str) -> Result<()> {
        Ok(fs::write(self.home.join("project").join(name), text)?)
    }

    /// Runs a script in the project's directory.
    pub fn run(&self, script: &str) -> Result<Output> {
        let mut command = self.lab.command("sh");
        command.env_clear().env("PATH", "/usr/sbin:/usr/bin:/sbin:/bin");
        DockerVersion::V28.programs(&|_| ())?.put_on_path(&mut command);
        let output = command
            .args(["-ec", &format!("PATH=~:$PATH; cd ~/project; {script}")])
            .env("HOME", &self.home)
            .env("SMR_MONITOR", "0s")
            .env("DOCKER_HOST", format!("unix://{}", self.lab.docker().socket().display()))
            .output()?;
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        Ok(Output {
            code: output.status.code().unwrap_or(-1),
            stdout: text(&output.stdout),
            stderr: text(&output.stderr),
        })
    }

    /// Runs a script that must succeed.
    pub fn ok(&self, script: &str) -> Result<Output> {
        let output = self.run(script)?;
        ensure!(output.code == 0, "`{script}` failed:\n{}{}", output.stdout, output.stderr);
        Ok(output)
    }
}
