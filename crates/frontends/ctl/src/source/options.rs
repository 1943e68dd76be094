//! Options for reading sources.

use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
};

use jiff::Timestamp;
use smr_cli_runtime::{
    args::{VariableArgs, pack::RegistryArgs},
    error::Error,
    settings::Settings,
};
use smr_pack::ComposeOptions;

/// Options for reading sources.
#[derive(Debug)]
pub(crate) struct ReadOptions {
    /// Variable assignments, each `KEY=VALUE`.
    pub set: Vec<String>,
    /// Options for Compose files.
    pub compose: ComposeOptions,
    /// The current time for templates.
    pub now: Timestamp,
    /// The home directory, which holds the registry credentials.
    pub home: PathBuf,
    /// How to connect to the registries of `oci://` sources.
    pub registry: RegistryArgs,
}

impl ReadOptions {
    /// Builds the options from the command line, the environment and the context.
    pub(crate) fn new(settings: &Settings, variables: &VariableArgs) -> Result<Self, Error> {
        let text = |(key, value): (std::ffi::OsString, std::ffi::OsString)| {
            Some((key.into_string().ok()?, value.into_string().ok()?))
        };
        let environment: BTreeMap<String, String> = std::env::vars_os().filter_map(text).collect();
        let mut compose = ComposeOptions {
            project_name: variables.project_name.clone(),
            profiles: variables.profile.clone(),
            environment,
            local: settings.context().is_ok_and(|context| is_this_machine(context.api_url())),
            ..ComposeOptions::default()
        };
        let set = assignments(variables)?;
        compose.read_env_files(&variables.env_file, &set)?;
        Ok(Self {
            set,
            compose,
            now: Timestamp::now(),
            home: settings.home.clone(),
            registry: RegistryArgs {
                registry: smr_registry::DEFAULT_REGISTRY.to_owned(),
                ca: variables.ca.clone(),
                plain_http: variables.plain_http,
            },
        })
    }

    /// Refuses an empty name, which stands for the project in the file: in a script for previews, that is production.
    pub(crate) fn refuse_empty_project(&self) -> Result<(), Error> {
        let assigned =
            self.set.iter().rev().find_map(|it| it.strip_prefix("COMPOSE_PROJECT_NAME="));
        let inherited = self.compose.environment.get("COMPOSE_PROJECT_NAME").map(String::as_str);
        if self.compose.project_name.as_deref().or(assigned).or(inherited) == Some("") {
            return Err(Error::usage(
                "the project name is empty",
                "give `-p` or `COMPOSE_PROJECT_NAME` a value, or leave both out for the project in the file",
            ));
        }
        Ok(())
    }
}

/// Returns whether a node URL has a loopback host.
fn is_this_machine(url: &str) -> bool {
    let host = url.split_once("://").map_or(url, |(_, rest)| rest);
    let host = host.rsplit_once(':').map_or(host, |(host, _)| host);
    let address = host.trim_start_matches('[').trim_end_matches(']');
    host == "localhost"
        || address.parse().is_ok_and(|address: std::net::IpAddr| address.is_loopback())
}

/// Collects the assignments of `--set` and `--set-file`, reading the files of the latter.
fn assignments(variables: &VariableArgs) -> Result<Vec<String>, Error> {
    let mut all = variables.set.clone();
    for text in &variables.set_file {
        let (key, file) = text.split_once('=').ok_or_else(|| {
            let hint = "write `--set-file KEY=FILE`";
            Error::usage(format!("`{text}` is not an assignment"), hint)
        })?;
        all.push(format!("{key}={}", smr_pack::read_text(Path::new(file))?));
    }
    Ok(all)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn loopback_is_this_machine() {
        for url in ["https://127.0.0.1:1443", "https://localhost:1443", "https://[::1]:1443"] {
            assert!(is_this_machine(url), "{url}");
        }
        assert!(!is_this_machine("https://10.0.0.1:1443"));
        assert!(!is_this_machine("https://localhost.example.com:1443"));
    }
}
