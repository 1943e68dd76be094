//! `user`: issues, lists, renews and ends the access of colleagues and pipelines.

use std::time::Duration;

use jiff::Timestamp;
use smr_cli_runtime::{
    args::{ClientUserCommand, NewUserArgs, Output, UserRemoveArgs, UserRenewArgs, UserRole},
    error::Error,
    failover::{is_loopback, manager_urls},
    output::user_table,
    settings::Settings,
};
use smr_client::Client;
use smr_model::Feature;
use smr_pki::{Context, Role, SecretString, issuing_node};
use smr_wire::{ApiError, Code, RevokeRequest, UserCreate, UserInfo, UserList};

use super::{
    DONE, Outcome, cert::print_revoked, env, features::require_feature, with_progress_note,
};

/// Runs `smrctl user`.
pub async fn run(settings: &Settings, command: ClientUserCommand) -> Outcome {
    match command {
        ClientUserCommand::Create(args) => create(settings, &args).await,
        ClientUserCommand::Ls(args) => list(settings, &settings.client()?, args.output).await,
        ClientUserCommand::Rm(args) => remove(settings, &settings.client()?, &args).await,
        ClientUserCommand::Renew(args) => renew(settings, args).await,
    }
}

async fn create(settings: &Settings, args: &NewUserArgs) -> Outcome {
    check_name_is_free(settings, args)?;
    let (own, client) = (settings.context()?, settings.client()?);
    let mut api = args.api.clone();
    if api.is_none() && is_loopback(own.host()) && !args.save {
        api = manager_urls(&client.nodes().await?.items).into_iter().next();
    }
    let own_url = client.responding_url().await;
    let context = issue(&client, args, api.as_deref().unwrap_or(own_url), lifetime(args)).await?;
    hand_over(settings, args, &context)
}

/// Runs `user ls`.
pub async fn list(settings: &Settings, client: &Client, output: Output) -> Outcome {
    let (printer, now) = (settings.printer, Timestamp::now());
    let users = UserList::new(&client.certificates().await?.items, now);

    match output {
        Output::Json => printer.json(&users)?,
        Output::Yaml => printer.yaml(&users)?,
        Output::Name => printer.lines(users.items.iter().map(|user| &user.name))?,
        Output::Table | Output::Wide if users.items.is_empty() => {
            printer.note("No users yet: `smrctl user create NAME --role ROLE` adds one.");
        }
        Output::Table | Output::Wide => printer.table(&user_table(&users.items, now))?,
    }
    settings.note_stale(client, None);
    Ok(DONE)
}

/// Runs `user rm`.
pub async fn remove(settings: &Settings, client: &Client, args: &UserRemoveArgs) -> Outcome {
    let request = RevokeRequest { reason: args.reason.clone() };
    let revoking = client.revoke_user(&args.name, &request);

    match with_progress_note(settings, "revoking", revoking).await {
        Ok(response) => print_revoked(settings, &response),
        Err(error) => Err(explain_unknown_request(client, error, "user rm").await),
    }
}

async fn renew(settings: &Settings, args: UserRenewArgs) -> Outcome {
    let credentials = settings.context()?.credentials()?;
    let own = credentials.identity();
    // The administrators of machines all share a name, which a user may have too.
    let is_own = |name: &str| name == own.name && issuing_node(&own.serial).is_none();
    let has_options = args.api.is_some() || args.days.is_some();
    // `user renew NAME > FILE` must get a context, whoever runs it.
    let exports = args.name.is_some() && !settings.printer.is_terminal();
    let Some(name) = args.name.filter(|name| has_options || !is_own(name)) else {
        return renew_own(settings, exports).await;
    };

    let certificates = settings.client()?.certificates().await?.items;
    let users = UserList::new(&certificates, Timestamp::now());
    let (role, days) = previous_grant(&users.items, &name)?;

    let days = args.days.or(Some(days));
    create(settings, &NewUserArgs { name, role, api: args.api, days, save: false, yes: false })
        .await
}

/// Replaces the certificate in the current context, and prints that if it `exports`.
async fn renew_own(settings: &Settings, exports: bool) -> Outcome {
    let (previous, client) = (settings.context()?, settings.client()?);
    let created = match client.renew_user().await {
        Ok(created) => created,
        Err(error) => return Err(explain_unknown_request(&client, error, "user renew").await),
    };

    let bundle = SecretString::from(created.bundle.expose().to_owned());
    let context = Context::new(previous.name(), previous.api_url(), bundle)?
        .with_nodes(&previous.other_nodes());
    let until = context.credentials()?.validity().not_after;
    settings.contexts.save(&context)?;

    let docker_copy = env::certificate_dir(settings, context.name());
    if docker_copy.exists() {
        env::write_certificates(&context, &docker_copy)?;
    }
    settings.printer.note(format_args!("context renewed: {}, until {until:.0}", context.name()));
    if exports {
        settings.printer.line(context.export()?)?;
    }
    Ok(DONE)
}

/// Names the node of the previous release that does not know a request, if there is one.
async fn explain_unknown_request(client: &Client, error: smr_client::Error, what: &str) -> Error {
    if error.code() == Some(Code::NotFound)
        && let Err(older) = require_feature(client, Feature::SafeDefaults, what).await
    {
        return older;
    }
    error.into()
}

/// Returns a user's role, and the days that the user's last certificate was issued for.
fn previous_grant(users: &[UserInfo], name: &str) -> Result<(UserRole, u32), ApiError> {
    let hint = format!("run `smrctl user create {name} --role ROLE`");
    let found: Vec<&UserInfo> = users.iter().filter(|user| user.name == name).collect();
    let user = match found[..] {
        [user] => user,
        [] => {
            let message = format!("no user `{name}` has a valid certificate");
            return Err(ApiError::new(Code::NotFound, message).hint(hint));
        }
        _ => {
            let message = format!("`{name}` has certificates with different roles");
            return Err(ApiError::new(Code::Conflict, message).hint(hint));
        }
    };

    let role = match user.role.parse() {
        Ok(Role::Admin) => UserRole::Admin,
        Ok(Role::Operator) => UserRole::Operator,
        _ => UserRole::Viewer,
    };
    let nearest_days = (user.lifetime().as_hours() + 12) / 24;
    Ok((role, u32::try_from(nearest_days).unwrap_or(1).max(1)))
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

#[cfg(test)]
mod tests {
    use jiff::SignedDuration;

    use super::*;

    #[test]
    fn a_renewal_for_another_user_repeats_the_role_and_the_days_and_guesses_no_role() {
        let user = |name: &str, role: &str| UserInfo {
            name: name.to_owned(),
            role: role.to_owned(),
            issued: Timestamp::UNIX_EPOCH + SignedDuration::from_millis(700),
            not_after: Timestamp::UNIX_EPOCH + SignedDuration::from_hours(90 * 24),
            serials: Vec::new(),
        };
        let users = [user("ci", "operator"), user("kim", "admin"), user("kim", "viewer")];

        let grant = |name| previous_grant(&users, name).map_err(|error| error.code);
        assert_eq!(grant("ci"), Ok((UserRole::Operator, 90)));
        assert_eq!(grant("kim"), Err(Code::Conflict));
        assert_eq!(grant("ann"), Err(Code::NotFound));
    }
}
