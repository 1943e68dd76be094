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
use smr_client::Client;
use smr_pack::{ComposeOptions, LoadedSources, StoredVariables};
use smr_wire::Code;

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
    /// Where to remember harmless warnings, if they are not to be repeated.
    pub known_warnings: Option<PathBuf>,
    /// Whether warnings do not matter, because the files only identify a project.
    pub is_quiet: bool,
    /// `--group`, which selects a project in other commands.
    group: Option<String>,
    /// The cluster whose stored variables Compose projects get.
    cluster: Option<Client>,
}

impl ReadOptions {
    /// Builds the options from the command line, the environment and the context.
    pub(crate) fn new(settings: &Settings, variables: &VariableArgs) -> Result<Self, Error> {
        let mut compose = ComposeOptions {
            project_name: variables.project_name.clone(),
            profiles: variables.profile.clone(),
            environment: environment(),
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
            known_warnings: None,
            is_quiet: false,
            group: settings.only_group.clone(),
            cluster: None,
        })
    }

    /// Like [`new`](Self::new), for sources that are sent to the cluster. A missing context is reported
    /// then, after the mistakes in the files.
    pub(crate) fn for_cluster(
        settings: &Settings,
        variables: &VariableArgs,
    ) -> Result<Self, Error> {
        Ok(Self { cluster: settings.client().ok(), ..Self::new(settings, variables)? })
    }

    /// Calls `read`, and refuses a project other than the one in `--group`: `down -g staging` must not remove
    /// production.
    pub(super) async fn load(
        &self,
        compose: &ComposeOptions,
        read: impl Fn(&ComposeOptions) -> Result<LoadedSources, smr_pack::Error>,
    ) -> Result<LoadedSources, Error> {
        let loaded = self.load_with_variables(compose, read).await?;
        let project = loaded.sources.iter().map(|it| &it.project).find(|name| !name.is_empty());

        match self.group.as_ref().zip(project) {
            Some((group, project)) if *group != smr_model::project_group(project) => {
                Err(Error::usage(
                    format!(
                        "the files are those of the project `{project}`, which `--group` does not change"
                    ),
                    format!("write `-p {group}` instead"),
                ))
            }
            _ => Ok(loaded),
        }
    }

    /// Calls `read`, and again with the stored variables if it has found the name of a Compose project.
    async fn load_with_variables(
        &self,
        compose: &ComposeOptions,
        read: impl Fn(&ComposeOptions) -> Result<LoadedSources, smr_pack::Error>,
    ) -> Result<LoadedSources, Error> {
        let mut first =
            read(&ComposeOptions { stops_at_name: self.cluster.is_some(), ..compose.clone() })?;
        let Some((client, project)) = self.cluster.as_ref().zip(first.unread_project.take()) else {
            return Ok(first);
        };

        // The audit log has each reading of values, so they are asked for only if there are any.
        let stored = match client.variables(&project).await {
            Ok(names) if names.items.is_empty() => StoredVariables::default(),
            Ok(_) => {
                let found = client.variable_values(&project).await?;
                StoredVariables { project, version: found.version, values: found.pairs() }
            }
            // None can be stored while a node of 0.6 is a member.
            Err(error) if error.code() == Some(Code::NotFound) => StoredVariables::default(),
            Err(error) => return Err(error.into()),
        };
        Ok(read(&ComposeOptions { stored, ..compose.clone() })?)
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

/// Returns the environment variables of this process that are text.
pub(crate) fn environment() -> BTreeMap<String, String> {
    let text = |(key, value): (std::ffi::OsString, std::ffi::OsString)| {
        Some((key.into_string().ok()?, value.into_string().ok()?))
    };
    std::env::vars_os().filter_map(text).collect()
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
