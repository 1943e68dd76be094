//! `context`: clusters and credentials.

use std::{
    io::{self, BufRead as _, IsTerminal as _, Read as _},
    time::Duration,
};

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use serde::Serialize;
use smr_cli_runtime::{
    args::{ContextArgs, ContextCommand, ExportArgs, ImportArgs, Output},
    error::Error,
    failover::{is_loopback, remember_nodes},
    output::{CellColour, Table},
    prompt::{self, read_input},
    settings::{Persona, Settings},
};
use smr_client::{Client, Options};
use smr_pki::{Context, ContextError, ExportedContext};
use smr_wire::NodeView;
use tokio::time::Instant;

use super::{DONE, Outcome, block_on};

/// Timeout for checking an imported context. A node that just started needs some time to accept it.
const CHECK_TIMEOUT: Duration = Duration::from_secs(10);
const CHECK_RETRY_DELAY: Duration = Duration::from_millis(500);

/// Runs a `context` subcommand.
pub fn run(settings: &Settings, args: ContextArgs) -> Outcome {
    match args.command {
        None | Some(ContextCommand::Current) => current(settings),
        Some(ContextCommand::List(output)) => list(settings, output.output),
        Some(ContextCommand::Switch(args)) => switch(settings, args.name),
        Some(ContextCommand::Export(args)) => export(settings, &args),
        Some(ContextCommand::Import(args)) => import(settings, &args),
        Some(ContextCommand::Remove(args)) => {
            settings.contexts.remove(&args.name)?;
            // `env` may have copied its key.
            let _ = std::fs::remove_dir_all(crate::env::certificate_dir(settings, &args.name));
            settings.printer.line(format_args!("context removed: {}", args.name))?;
            Ok(DONE)
        }
    }
}

fn current(settings: &Settings) -> Outcome {
    settings.printer.line(settings.context()?.name())?;
    Ok(DONE)
}

#[derive(Serialize)]
struct Listed {
    name: String,
    active: bool,
    api: String,
    user: String,
    role: String,
    expires: String,
}

fn list(settings: &Settings, output: Output) -> Outcome {
    let active = settings.contexts.current_name()?;
    let mut listed = Vec::new();
    for name in settings.contexts.list()? {
        let context = settings.contexts.get(&name);
        let credentials = context.as_ref().ok().and_then(|context| context.credentials().ok());
        let identity = credentials.as_ref().map(|credentials| credentials.identity());
        listed.push(Listed {
            active: active.as_ref() == Some(&name),
            api: context.map(|context| context.api_url().to_owned()).unwrap_or_default(),
            user: identity.map(|identity| identity.name.clone()).unwrap_or_default(),
            role: identity.map(|identity| identity.role.to_string()).unwrap_or_default(),
            expires: credentials
                .as_ref()
                .map(|credentials| format!("{:.0}", credentials.validity().not_after))
                .unwrap_or_else(|| "unusable".to_owned()),
            name,
        });
    }
    let printer = settings.printer;
    match output {
        Output::Json => printer.json(&listed)?,
        Output::Yaml => printer.yaml(&listed)?,
        Output::Name => {
            for context in &listed {
                printer.line(&context.name)?;
            }
        }
        Output::Table | Output::Wide => {
            let mut table = Table::new(["ACTIVE", "CONTEXT", "API", "USER", "ROLE", "EXPIRES"]);
            for context in listed {
                let active = if context.active { "*" } else { "" };
                table.row([
                    (active.to_owned(), CellColour::Good),
                    (context.name, CellColour::Plain),
                    (context.api, CellColour::Plain),
                    (context.user, CellColour::Plain),
                    (context.role, CellColour::Plain),
                    (context.expires, CellColour::Plain),
                ]);
            }
            printer.table(&table)?;
        }
    }
    Ok(DONE)
}

fn switch(settings: &Settings, name: Option<String>) -> Outcome {
    let name = match name {
        Some(name) => name,
        None => pick(settings)?,
    };
    settings.contexts.switch(&name)?;
    settings.printer.line(format_args!("active context is {name}"))?;
    Ok(DONE)
}

/// Prompts the user to choose a context.
fn pick(settings: &Settings) -> Result<String, Error> {
    let names = settings.contexts.list()?;
    if names.is_empty() {
        return Err(ContextError::NoActive.into());
    }
    if !io::stdin().is_terminal() {
        return Err(Error::usage(
            "no context specified",
            format!("run `smrctl context switch NAME`; available contexts: {}", names.join(", ")),
        ));
    }
    for (index, name) in names.iter().enumerate() {
        settings.printer.note(format_args!("{:>3}  {name}", index + 1));
    }
    settings.printer.error_bytes(b"context: ");
    let answer = read_line()?;
    let by_number =
        answer.parse::<usize>().ok().and_then(|number| names.get(number.checked_sub(1)?));
    Ok(by_number.cloned().unwrap_or(answer))
}

fn export(settings: &Settings, args: &ExportArgs) -> Outcome {
    // Accept `export active [NAME]`, the original simplecontainer syntax.
    let name = match args.names.as_slice() {
        [] => None,
        [active] if active == "active" && !settings.contexts.contains(active) => None,
        [name] => Some(name),
        [active, name] if active == "active" => Some(name),
        [..] => {
            return Err(Error::usage(
                "only one context can be exported",
                "specify a single context",
            ));
        }
    };
    let name = match name {
        Some(name) => name.clone(),
        None => settings.context()?.name().to_owned(),
    };
    let typed = match args.api {
        None if settings.persona == Persona::Smr => address_from_stdin(),
        _ => None,
    };
    print_exported(settings, &name, args.api.as_deref().or(typed.as_deref()))
}

/// Reads the address from standard input without blocking, for scripts of simplecontainer that run `smr context
/// export <<< https://HOST:PORT`.
fn address_from_stdin() -> Option<String> {
    let input = io::stdin();
    let mut ready = [PollFd::new(&input, PollFlags::IN)];
    if input.is_terminal() || poll(&mut ready, Some(&Timespec::default())).ok()? == 0 {
        return None;
    }
    let mut bytes = [0; 512];
    let length = input.lock().read(&mut bytes).ok()?;
    let text = std::str::from_utf8(&bytes[..length]).ok()?.trim();
    text.starts_with("https://").then(|| text.to_owned()).filter(|text| !text.contains('\n'))
}

/// Prints a context for another machine, and warns if its address will not work there.
pub fn print_exported(settings: &Settings, name: &str, api: Option<&str>) -> Outcome {
    let exported = settings.contexts.export(name, api)?;
    let own = settings.contexts.get(name)?;
    let context = api.map_or(Ok(own.clone()), |api| own.clone().with_api(api))?;
    settings.printer.line(&exported)?;
    if settings.persona != Persona::Smrctl {
        write_legacy_key(settings, name, &exported);
    }
    if api.is_some() && !is_loopback(context.host()) {
        block_on(check_name(settings, &own, &context))?;
    }
    if is_loopback(context.host()) {
        settings.printer.note(format_args!(
            "warning: `{}` only works on this machine; for other machines, specify an address of the node: `smrctl \
             context export --api HOST:PORT`",
            context.api_url()
        ));
    }
    Ok(DONE)
}

/// Writes the key to the path that the instructions of simplecontainer expect. Failure is ignored, because the key
/// was also printed.
fn write_legacy_key(settings: &Settings, name: &str, exported: &ExportedContext) {
    let path = settings.home.join("smr/smr/contexts").join(format!("{name}.key"));
    let exported = exported.to_string();
    let key = exported.split_whitespace().last().unwrap_or_default();
    let _ = smr_pki::write_private(&path, format!("{key}\n").as_bytes());
}

/// Warns if no node certificate covers the exported host, so that other machines would reject it.
async fn check_name(settings: &Settings, own: &Context, exported: &Context) -> Result<(), Error> {
    let client = Client::new(own, Options::default())?;
    let host = exported.host();
    if client.certificate_covers(host).await != Some(false) {
        return Ok(());
    }
    // The host may belong to another node.
    let others = client.nodes().await.map(|nodes| nodes.items).unwrap_or_default();
    let is_of = |address: &str| address.rsplit_once(':').is_some_and(|(name, _)| name == host);
    if !others.iter().any(|node| node.member.as_ref().is_some_and(|it| is_of(&it.peer))) {
        settings.printer.note(format_args!(
            "warning: the node's certificate is not valid for `{host}`, so other machines will reject it at that \
             address; export an address listed in the certificate, or add this one to `node.domains` (or \
             `node.ips`) in the node's smr.toml and restart the node"
        ));
    }
    Ok(())
}

/// Imports a context. Parts missing from the arguments are read from standard input.
pub fn import(settings: &Settings, args: &ImportArgs) -> Outcome {
    let words = |text: &str| text.split_whitespace().count();
    let mut parts: Vec<String> = args.parts.clone();
    if parts.iter().map(|part| words(part)).sum::<usize>() < 2 {
        if io::stdin().is_terminal() {
            settings.printer.error_bytes(if parts.is_empty() {
                b"exported context: "
            } else {
                b"key: "
            });
            parts.push(read_line()?);
        } else {
            parts.push(read_input()?);
        }
    }
    let exported = ExportedContext::from_parts(parts.iter().map(String::as_str))?;
    let context = settings.contexts.import(&exported, args.name.as_deref())?;
    let name = context.name().to_owned();
    if settings.contexts.contains(&name) && !args.yes {
        confirm_overwrite(settings, &name)?;
    }
    let nodes =
        if args.offline { Vec::new() } else { block_on(check_connection(settings, &context))? };
    settings.contexts.save(&context)?;
    remember_nodes(&settings.contexts, &context, &nodes);
    settings.contexts.switch(&name)?;
    settings
        .printer
        .line(format_args!("context '{name}' successfully imported and set as active"))?;
    Ok(DONE)
}

fn confirm_overwrite(settings: &Settings, name: &str) -> Result<(), Error> {
    if !io::stdin().is_terminal() {
        return Err(Error::ContextExists { name: name.to_owned() });
    }
    let question =
        format!("Context with the same name: {name} already exists. Do you want to overwrite it?");
    prompt::confirm(settings.printer, &question)
}

/// Checks that the cluster accepts the context, retrying while it is unreachable. Returns the
/// cluster's nodes, or none if they cannot be listed.
async fn check_connection(settings: &Settings, context: &Context) -> Result<Vec<NodeView>, Error> {
    let client = Client::with_failover(context, context.other_nodes(), |_, _| {})?;
    let deadline = Instant::now() + CHECK_TIMEOUT;
    let mut notified = false;
    loop {
        match client.connect().await {
            Err(err) if err.is_unreachable() && Instant::now() + CHECK_RETRY_DELAY < deadline => {
                if !notified {
                    let url = client.url();
                    settings.printer.note(format_args!("note: waiting for {url} to respond"));
                    notified = true;
                }
                tokio::time::sleep(CHECK_RETRY_DELAY).await;
            }
            Err(err) => return Err(err.into()),
            Ok(()) => {
                // Read the node's local copy, so that the import does not wait for a quorum.
                let nodes = client.with_stale_reads(true).nodes().await;
                return Ok(nodes.map(|nodes| nodes.items).unwrap_or_default());
            }
        }
    }
}

fn read_line() -> Result<String, Error> {
    let mut line = String::new();
    io::stdin()
        .lock()
        .read_line(&mut line)
        .map_err(|source| Error::Terminal { what: "standard input", source })?;
    Ok(line.trim().to_owned())
}
