//! Nix with a temporary store, leaving nothing in `/nix` or the home directory.

use std::{
    path::{Path, PathBuf},
    process::{Command, Output},
};

use serde_json::Value;
use tempfile::TempDir;

const PROGRAM: &str = "nix-instantiate";

pub(crate) struct Nix {
    folder: TempDir,
}

impl Nix {
    /// Creates an evaluator. If Nix is missing, prints the reason and returns `None`, or panics
    /// with `SMR_LAB=required`.
    pub(crate) fn require() -> Option<Self> {
        smr_testkit::require_programs(&[PROGRAM])
            .then(|| Self { folder: tempfile::tempdir().unwrap() })
    }

    pub(crate) fn parse(&self, file: &Path) -> Output {
        self.run(Command::new(PROGRAM).arg("--parse").arg(file))
    }

    /// Evaluates an expression with the attributes of `default.nix` in scope.
    pub(crate) fn evaluate(&self, expression: &str) -> Result<Value, String> {
        let lib = std::env::var("SMR_NIXPKGS_LIB");
        let lib = lib.map(|folder| format!("lib = import {folder};")).unwrap_or_default();
        let expression = format!("with import ./tests/nix {{ {lib} }}; {expression}");
        let mut command = Command::new(PROGRAM);
        command.args(["--eval", "--strict", "--json", "--readonly-mode", "--expr", &expression]);
        let output = self.run(&mut command);
        if !output.status.success() {
            return Err(String::from_utf8_lossy(&output.stderr).into_owned());
        }
        Ok(serde_json::from_slice(&output.stdout).unwrap())
    }

    fn run(&self, command: &mut Command) -> Output {
        for (variable, folder) in [
            ("HOME", "home"),
            ("XDG_CACHE_HOME", "cache"),
            ("NIX_STORE_DIR", "store"),
            ("NIX_STATE_DIR", "state"),
            ("NIX_LOG_DIR", "log"),
            ("NIX_CONF_DIR", "configuration"),
        ] {
            command.env(variable, self.folder.path().join(folder));
        }
        // Otherwise Nix would need a build users group as root, and the daemon on NixOS.
        command.env("NIX_REMOTE", "local").env_remove("NIX_PATH");
        command.args(["--option", "build-users-group", ""]).output().unwrap()
    }
}

/// Lists all files under a directory that have this suffix.
pub(crate) fn files(folder: &Path, ending: &str) -> Vec<PathBuf> {
    let mut found = Vec::new();
    for entry in folder.read_dir().unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            found.extend(files(&path, ending));
        } else if path.extension().is_some_and(|it| it == ending) {
            found.push(path);
        }
    }
    found.sort();
    found
}
