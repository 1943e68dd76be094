//! Runs the user's own Docker Compose on the engine of this machine.

use std::{
    os::unix::process::CommandExt as _,
    path::{Path, PathBuf},
    process::{Command, Stdio},
};

use serde_json::Value;
use smr_cli_runtime::{args::RemoveArgs, error::Error};
use smr_wire::{ApiError, Code};

/// The names under which Compose finds an override file. The first is the one to write.
pub(super) const OVERRIDE_FILES: [&str; 4] = [
    "compose.override.yaml",
    "compose.override.yml",
    "docker-compose.override.yaml",
    "docker-compose.override.yml",
];

pub(super) struct DockerCompose<'a> {
    args: &'a RemoveArgs,
    docker_host: &'a str,
    program: &'static [&'static str],
    pub(super) directory: PathBuf,
    /// The files that the user has named. With any, Compose looks for no override file.
    pub(super) files: Vec<PathBuf>,
}

impl<'a> DockerCompose<'a> {
    pub(super) fn find(args: &'a RemoveArgs, docker_host: &'a str) -> Result<Self, Error> {
        let absolute = |name: &String| Path::new(name).canonicalize().ok();
        let paths: Option<Vec<PathBuf>> = args.sources.iter().map(absolute).collect();

        let (directory, files) = match paths.as_deref() {
            Some([directory]) if directory.is_dir() => (directory.clone(), Vec::new()),
            Some(files @ [first, ..]) if files.iter().all(|file| file.is_file()) => {
                (first.parent().unwrap_or(first).to_owned(), files.to_vec())
            }
            _ => {
                return Err(Error::usage(
                    "`--hand-back` needs the files of one project",
                    "run it in the project's directory, with `.`",
                ));
            }
        };

        let programs: [&'static [&'static str]; 2] = [&["docker", "compose"], &["docker-compose"]];
        let candidates = programs.map(|program| Self {
            args,
            docker_host,
            program,
            directory: directory.clone(),
            files: files.clone(),
        });
        let missing = || {
            Error::usage(
                "Docker Compose is not installed on this machine",
                "install its package, such as `docker-compose-plugin`",
            )
        };
        candidates.into_iter().find(|compose| compose.run(&["version"]).is_ok()).ok_or_else(missing)
    }

    /// Returns the project as Compose reads it.
    pub(super) fn config(&self) -> Result<Value, Error> {
        let text = self.run(&["config", "--format", "json"])?;
        serde_json::from_slice(&text).map_err(|error| failed("config", &error.to_string()))
    }

    /// Returns the standard output of a command.
    pub(super) fn run(&self, words: &[&str]) -> Result<Vec<u8>, Error> {
        let variables = &self.args.variables;
        let mut command = Command::new(self.program[0]);
        command.args(&self.program[1..]).current_dir(&self.directory);

        for file in &self.files {
            command.arg("--file").arg(file);
        }
        for file in &variables.env_file {
            command.arg("--env-file").arg(file.canonicalize().as_ref().unwrap_or(file));
        }
        command.args(variables.profile.iter().flat_map(|profile| ["--profile", profile]));
        command.args(variables.project_name.iter().flat_map(|name| ["--project-name", name]));

        // The user's shell may point `docker` at the cluster.
        command.envs(variables.set.iter().filter_map(|assignment| assignment.split_once('=')));
        command
            .env("DOCKER_HOST", self.docker_host)
            .env_remove("DOCKER_CONTEXT")
            .env_remove("DOCKER_TLS_VERIFY");

        // In a group of its own, it outlasts Ctrl-C and a lost terminal.
        let output = command.args(words).stdin(Stdio::null()).process_group(0).output();
        let output = output.map_err(|error| failed(words[0], &error.to_string()))?;
        if output.status.success() {
            return Ok(output.stdout);
        }
        Err(failed(
            words[0],
            String::from_utf8_lossy(&output.stderr).lines().last().unwrap_or_default(),
        ))
    }
}

fn failed(command: &str, cause: &str) -> Error {
    ApiError::new(Code::Conflict, format!("`docker compose {command}` has failed: {cause}")).into()
}
