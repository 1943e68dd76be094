//! `registry`: image registry credentials, stored in the cluster for all nodes.

use jiff::Timestamp;
use serde_json::json;
use smr_cli_runtime::{
    args::{Output, RegistryCommand, RegistryHost, RegistryLoginArgs},
    error::Error,
    output::{Table, age},
    settings::Settings,
};
use smr_model::{Kind, ObjectKey, REGISTRIES_GROUP, registry_login, registry_of_login};
use smr_pki::ExposeSecret as _;
use smr_registry::{Client, Credential, CredentialFiles, registry_name};
use smr_wire::{ApplyAction, ApplyQuery, ObjectQuery};

use super::{
    DONE, Outcome,
    pack::{self, invalid_error, password, reference_error, registry_error},
    with_progress_note,
};

/// Runs a `registry` subcommand.
pub(crate) async fn run(settings: &Settings, command: RegistryCommand) -> Outcome {
    match command {
        RegistryCommand::Login(args) => login(settings, args).await,
        RegistryCommand::Logout(host) => logout(settings, &host).await,
        RegistryCommand::Ls(output) => list(settings, output.output).await,
    }
}

/// Returns the normalised registry name and the key of the object that holds its credentials.
fn credentials_key(host: &RegistryHost) -> Result<(String, ObjectKey), Error> {
    let scope =
        host.host.split_once("://").map_or(&*host.host, |(_, rest)| rest).trim_end_matches('/');
    let (host, path) = scope.split_at(scope.find('/').unwrap_or(scope.len()));
    let registry = registry_name(host).map_err(reference_error)?;
    // Docker's configuration names registries by the URL of their API.
    let path = if matches!(path, "/v1" | "/v2") { "" } else { path };
    match registry_login(&format!("{registry}{path}")) {
        Some(key) => Ok((registry, key)),
        None => {
            let message = format!(
                "cannot store credentials for `{scope}`: it must be a host name and an optional path without a tag, of up to \
                 63 characters; each `/` counts twice"
            );
            Err(Error::usage(
                message,
                "shorten the path, or give the registry a name in DNS or `/etc/hosts`",
            ))
        }
    }
}

async fn login(settings: &Settings, args: RegistryLoginArgs) -> Outcome {
    let (registry, key) = credentials_key(&args.registry)?;
    let credential = credential(settings, &registry, &args).await?;
    if !args.no_check {
        let options = pack::options(&registry, args.ca.as_deref(), args.plain_http)?;
        let client =
            Client::new(&registry, Some(credential.clone()), &options).map_err(registry_error)?;
        let result = with_progress_note(settings, "contacting the registry", client.ping()).await;
        result.map_err(registry_error).inspect_err(|_| {
            settings
                .printer
                .note("if the registry is only reachable from the nodes, use `--no-check`");
        })?;
    }
    let definition = json!({
        "kind": key.kind,
        "meta": {"group": key.group, "name": key.name},
        "spec": {"username": credential.username, "password": credential.password.expose_secret()},
    });
    let query = ApplyQuery { source: Some("registry login".to_owned()), ..ApplyQuery::default() };
    let applied = settings.client()?.apply(&query, definition.to_string()).await?;
    if applied.results.iter().any(|it| it.action == ApplyAction::Updated) {
        settings.printer.note(format_args!(
            "note: this replaces an earlier login; to keep several accounts, log in to `{registry}/PATH` with each"
        ));
    }
    let scope = registry_of_login(&key.name);
    settings.printer.line(format_args!("{scope}: all nodes pull as `{}`", credential.username))?;
    if let Some(warning) = credential.expiry_warning() {
        settings.printer.note(warning);
    }
    Ok(DONE)
}

/// Obtains credentials from the arguments or, without a user name, from Docker. Prompts for
/// anything still missing.
async fn credential(
    settings: &Settings,
    registry: &str,
    args: &RegistryLoginArgs,
) -> Result<Credential, Error> {
    let username = match &args.username {
        Some(username) => username.clone(),
        None => {
            let docker = Some(pack::docker_config(&settings.home));
            let files = CredentialFiles { auth_file: None, docker };
            if let Some(found) = files.find(registry).await.map_err(registry_error)? {
                settings.printer.note(format_args!("using Docker's credentials for {registry}"));
                return Ok(found);
            }
            password::ask_name()?
        }
    };
    let password = if args.password_stdin { password::from_stdin()? } else { password::ask()? };
    Ok(Credential { username, password })
}

async fn logout(settings: &Settings, host: &RegistryHost) -> Outcome {
    let (_, key) = credentials_key(host)?;
    let registry = registry_of_login(&key.name);
    let done = settings.client()?.delete(&key).await?;
    if done.deleted.is_empty() {
        let message = format!("no credentials found for `{registry}`");
        return Err(invalid_error(message, "`smrctl registry ls` lists the stored credentials"));
    }
    settings.printer.line(format_args!("{registry}: the login is removed from all nodes"))?;
    Ok(DONE)
}

async fn list(settings: &Settings, output: Output) -> Outcome {
    let client = settings.client()?;
    let query = ObjectQuery {
        kind: Some(Kind::Httpauth.as_str().to_owned()),
        group: Some(REGISTRIES_GROUP.to_owned()),
        names: true,
        ..ObjectQuery::default()
    };
    let found = client.objects(&query).await?;
    let names =
        found.items.iter().map(|object| (registry_of_login(&object.key.name), object.updated));
    let printer = settings.printer;
    let data: Vec<_> = names
        .clone()
        .map(|(registry, since)| json!({"registry": registry, "since": since}))
        .collect();
    match output {
        Output::Json => printer.json(&data)?,
        Output::Yaml => printer.yaml(&data)?,
        Output::Name => printer.lines(names.map(|(registry, _)| registry))?,
        Output::Table | Output::Wide => {
            let mut table = Table::new(["REGISTRY", "SINCE"]);
            for (registry, since) in names {
                table.plain_row([registry, age(since, Timestamp::now())]);
            }
            printer.table(&table)?;
        }
    }
    settings.note_stale(&client, Some(found.revision));
    Ok(DONE)
}
