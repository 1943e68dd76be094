//! `dashboard`: serves the dashboard on loopback using the user's contexts, or creates a link to a
//! node's dashboard.

mod at_node;
mod cluster;
mod link;

use std::{io::IsTerminal as _, net::Ipv4Addr, sync::Arc};

use smr_cli_runtime::{args::DashboardArgs, error::Error, settings::Settings};
use smr_dashboard::{Dashboard, Options};
use tokio::{
    io::{AsyncBufReadExt as _, BufReader},
    net::TcpListener,
};

use super::{DONE, Outcome, names::resolve_key};

/// The default port.
const DEFAULT_PORT: u16 = 1444;
/// Number of consecutive ports to try, starting at the default.
const PORT_ATTEMPTS: u16 = 20;

/// Serves the dashboard until interrupted.
pub(crate) async fn run(settings: &Settings, args: DashboardArgs) -> Outcome {
    if let Some(at) = &args.at {
        return at_node::link(settings, at, &args).await;
    }
    // Report a missing context in the terminal rather than in the browser.
    let context = settings.context()?;
    let mut page = context.name().to_owned();
    if let Some(resource) = &args.resource {
        let key = resolve_key(settings, resource).await?;
        page = format!("{page}/{}", key.short());
    }
    let listener = listen(args.port).await?;
    let address = listener.local_addr().map_err(|source| listen_error(args.port, source))?;
    let options =
        Options { read_only: args.read_only, version: smr_wire::program_version().to_owned() };
    let contexts = cluster::UserContexts::new(settings, context.name());
    let dashboard = Dashboard::new(contexts, options);

    let printer = settings.printer;
    let url = dashboard.link(address, &page);
    // Standard output carries only the link, for use in pipes.
    printer.line(&url)?;
    printer.note(
        "the link can be used once and expires in 5 minutes; press Ctrl-C to stop the dashboard",
    );
    if !args.no_browser {
        dashboard.expect_page(context.name());
    }
    let opened = !args.no_browser && link::open(&dashboard.link(address, &page));
    if !opened {
        printer.note(format_args!(
            "to open it from another machine, first run: {}",
            link::tunnel_command(
                address.port(),
                std::env::var("SSH_CONNECTION").ok().as_deref(),
                settings
            )
        ));
    }
    let more = print_links_on_enter(settings, Arc::clone(&dashboard), address, &page);
    let outcome = tokio::select! {
        served = dashboard.serve(listener) => served.map_err(|source| listen_error(args.port, source)),
        result = more => result,
        _ = tokio::signal::ctrl_c() => Ok(()),
    };
    link::clean_up();
    outcome.map(|()| DONE)
}

/// Prints a new link each time Enter is pressed.
async fn print_links_on_enter(
    settings: &Settings,
    dashboard: Arc<Dashboard>,
    address: std::net::SocketAddr,
    page: &str,
) -> Result<(), Error> {
    if std::io::stdin().is_terminal() {
        settings.printer.note("press Enter for another link");
        let mut lines = BufReader::new(tokio::io::stdin()).lines();
        while let Ok(Some(_)) = lines.next_line().await {
            settings.printer.line(dashboard.link(address, page))?;
        }
    }
    std::future::pending().await
}

/// Binds the requested port, or else the first free one.
async fn listen(port: Option<u16>) -> Result<TcpListener, Error> {
    let bind_port = |port| TcpListener::bind((Ipv4Addr::LOCALHOST, port));
    if let Some(port) = port {
        return bind_port(port).await.map_err(|source| listen_error(Some(port), source));
    }
    for port in DEFAULT_PORT..DEFAULT_PORT + PORT_ATTEMPTS {
        if let Ok(listener) = bind_port(port).await {
            return Ok(listener);
        }
    }
    bind_port(0).await.map_err(|source| listen_error(None, source))
}

fn listen_error(port: Option<u16>, source: std::io::Error) -> Error {
    let port = port.unwrap_or(DEFAULT_PORT);
    Error::usage(
        format!("cannot listen on 127.0.0.1:{port}: {source}"),
        "choose another port; `smrctl dashboard --port 0` picks a free one",
    )
}
