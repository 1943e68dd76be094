//! `env`: points the `docker` command at the cluster, or restores its previous endpoint.

pub(crate) mod docker_config;
pub(crate) mod variables;

use std::{
    net::{IpAddr, UdpSocket},
    os::unix::net::UnixStream,
    path::{Path, PathBuf},
};

use smr_cli_runtime::{
    args::{EnvArgs, EnvShell},
    error::Error,
    outcome::{DONE, Outcome},
    settings::Settings,
};
use smr_pki::{Context, ExposeSecret as _, write_private};

use self::{
    docker_config::{CONTEXT, DockerConfig},
    variables::variable,
};

const NOTES_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(1);

/// How `docker` reaches the cluster.
struct Endpoint {
    /// The address in Docker's format.
    host: String,
    /// The context whose certificate authenticates the user; `None` for the socket.
    context: Option<Context>,
}

pub(crate) fn run(settings: &Settings, args: &EnvArgs) -> Outcome {
    if args.default {
        return change_default(settings, args);
    }
    let changes = if args.unset {
        variables::restore(&variable)
    } else {
        let Endpoint { host, context } = endpoint(settings, args)?;
        let mut certificates = None;
        if let Some(context) = context {
            let dir = certificate_dir(settings, context.name());
            write_certificates(&context, &dir)?;
            certificates = Some(std::path::absolute(&dir).unwrap_or(dir).display().to_string());
        }
        variables::point_at(&host, certificates, &variable)
    };
    settings.printer.bytes(variables::script(&changes, shell(args.shell)).as_bytes())?;
    if settings.printer.is_terminal() {
        settings.printer.note("note: these take effect with `eval $(smrctl env ...)`");
    }
    Ok(DONE)
}

fn shell(chosen: Option<EnvShell>) -> EnvShell {
    let is_fish = variable("SHELL").is_some_and(|path| path.ends_with("/fish"));
    chosen.unwrap_or(if is_fish { EnvShell::Fish } else { EnvShell::Sh })
}

/// Prints the output of `machine env`. `machine` holds the machine's name, Docker address and
/// certificate directory. If it is `None`, the output restores the previous variables.
pub fn print_machine_variables(
    settings: &Settings,
    machine: Option<(&str, &str, Option<String>)>,
    chosen: Option<EnvShell>,
) -> Result<(), Error> {
    let (name, mut changes) = match machine {
        Some((name, host, dir)) => (Some(name), variables::point_at(host, dir, &variable)),
        None => (None, variables::restore(&variable)),
    };
    changes.push(("DOCKER_MACHINE_NAME".to_owned(), name.map(str::to_owned)));
    let shell = shell(chosen);
    settings.printer.bytes(variables::script(&changes, shell).as_bytes())?;
    if settings.printer.is_terminal() {
        let command = format!("smrctl machine env {}", name.unwrap_or("--unset"));
        settings.printer.note(match shell {
            EnvShell::Sh => format!("# To configure your shell, run: eval $({command})"),
            EnvShell::Fish => format!("# To configure your shell, run: {command} | source"),
        });
    }
    Ok(())
}

fn change_default(settings: &Settings, args: &EnvArgs) -> Outcome {
    let mut config = DockerConfig::read(&settings.home)?;
    if args.unset {
        let current = config.remove_cluster()?;
        settings.printer.line(format_args!("the current Docker context is `{current}`"))?;
        return Ok(DONE);
    }
    let Endpoint { host, context } = endpoint(settings, args)?;
    let previous = config.select_cluster(&host, context.as_ref())?;
    settings
        .printer
        .line(format_args!("the current Docker context is `{CONTEXT}`: the cluster at {host}"))?;
    settings.printer.note(format_args!(
        "`docker --context {previous}` reaches the engine, and `smrctl env --default --unset` undoes this"
    ));
    for name in ["DOCKER_HOST", "DOCKER_CONTEXT"].into_iter().filter(|it| variable(it).is_some()) {
        settings
            .printer
            .note(format_args!("note: {name} is set and overrides the current context"));
    }
    // Docker's client shows no text of ours at `swarm init` and `join`. The node need not be up.
    let health =
        async { Ok(tokio::time::timeout(NOTES_TIMEOUT, settings.client()?.health()).await) };
    if let Ok(Ok(Ok(health))) = smr_cli_runtime::outcome::block_on(health) {
        crate::cluster::print_notes(settings, &health.notes);
    }
    Ok(DONE)
}

/// Chooses the local socket if `smrctl` targets this machine, and otherwise the context's address.
/// The socket grants administrator access, so it never replaces an explicitly selected context,
/// which may have a different role.
fn endpoint(settings: &Settings, args: &EnvArgs) -> Result<Endpoint, Error> {
    let context = settings.context();
    let is_local = context.as_ref().map_or(true, |context| is_this_machine(context.host()));
    if is_local && !args.tls && settings.context.is_none() {
        let mut sockets = settings.docker_sockets().into_iter();
        if let Some(socket) = sockets.find(|path| UnixStream::connect(path).is_ok()) {
            return Ok(Endpoint { host: format!("unix://{}", socket.display()), context: None });
        }
    }
    // `docker` takes one address, so give it that of a node that responds.
    let context = context?.with_api(&settings.responding_url()?)?;
    Ok(Endpoint {
        host: context.api_url().replacen("https://", "tcp://", 1),
        context: Some(context),
    })
}

fn is_this_machine(host: &str) -> bool {
    host == "localhost" || host.parse::<IpAddr>().is_ok_and(|ip| UdpSocket::bind((ip, 0)).is_ok())
}

/// Returns the directory for the copy of a context's credentials that `docker` reads.
pub(crate) fn certificate_dir(settings: &Settings, context: &str) -> PathBuf {
    settings.home.join(".smrctl/docker").join(context)
}

/// Writes the credentials under the file names that `docker` expects.
pub fn write_certificates(context: &Context, dir: &Path) -> Result<(), Error> {
    let credentials = context.credentials()?;
    write_private(&dir.join("ca.pem"), credentials.authorities().to_pem().as_bytes())?;
    write_private(&dir.join("cert.pem"), credentials.certificate_pem().as_bytes())?;
    Ok(write_private(&dir.join("key.pem"), credentials.key().to_pem().expose_secret().as_bytes())?)
}
