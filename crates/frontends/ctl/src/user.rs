//! `user`: issues contexts to colleagues and pipelines.

use std::time::Duration;

use smr_cli_runtime::{
    args::{ClientUserCommand, NewUserArgs},
    error::Error,
    failover::{is_loopback, manager_urls},
    settings::Settings,
};
use smr_client::Client;
use smr_pki::{Context, Role, SecretString};
use smr_wire::UserCreate;

use super::{DONE, Outcome};

/// Runs `smrctl user`.
pub async fn run(settings: &Settings, command: ClientUserCommand) -> Outcome {
    let ClientUserCommand::Create(args) = command;
    check_name_is_free(settings, &args)?;
    let (own, client) = (settings.context()?, settings.client()?);
    let mut api = args.api.clone();
    if api.is_none() && is_loopback(own.host()) && !args.save {
        api = manager_urls(&client.nodes().await?.items).into_iter().next();
    }
    let own_url = client.responding_url().await;
    let context = issue(&client, &args, api.as_deref().unwrap_or(own_url), lifetime(&args)).await?;
    hand_over(settings, &args, &context)
}

/// Returns the lifetime that `--days` asks for.
pub fn lifetime(args: &NewUserArgs) -> Option<Duration> {
    args.days.map(|days| Duration::from_hours(24) * days)
}

/// Fails if `--save` would replace a context.
pub fn check_name_is_free(settings: &Settings, args: &NewUserArgs) -> Result<(), Error> {
    if args.save && !args.yes && settings.contexts.contains(&args.name) {
        return Err(Error::ContextExists { name: args.name.clone() });
    }
    Ok(())
}

/// Asks the cluster for a certificate. The context names all managers, so that it outlives the node at `api`.
pub async fn issue(
    client: &Client,
    args: &NewUserArgs,
    api: &str,
    lifetime: Option<Duration>,
) -> Result<Context, Error> {
    let managers = manager_urls(&client.nodes().await?.items);
    let role = Role::from(args.role).to_string();
    let request =
        UserCreate { name: args.name.clone(), role, ttl_seconds: lifetime.map(|it| it.as_secs()) };
    let flags = [
        ("ttlSeconds", "--days", args.days.map(|days| days.to_string())),
        ("role", "--role", None),
    ];
    let created = client.create_user(&request).await.map_err(|err| err.with_flag_names(&flags))?;
    let context =
        Context::new(&args.name, api, SecretString::from(created.bundle.expose().to_owned()))?;
    Ok(if is_loopback(context.host()) { context } else { context.with_nodes(&managers) })
}

/// Prints or saves a new context.
pub fn hand_over(settings: &Settings, args: &NewUserArgs, context: &Context) -> Outcome {
    let printer = settings.printer;
    if args.save {
        settings.contexts.save(context)?;
        printer.line(format_args!("context saved: {}", context.name()))?;
    } else {
        printer.line(context.export()?)?;
    }
    let (role, until) = (Role::from(args.role), context.credentials()?.validity().not_after);
    printer.note(format_args!(
        "note: `{}` has the role {role} at {} until {until:.0}",
        args.name,
        context.api_url()
    ));
    if is_loopback(context.host()) && args.api.is_none() && !args.save {
        printer.note("note: that address only works on this machine; for other machines, use `--api HOST:PORT`");
    }
    Ok(DONE)
}
