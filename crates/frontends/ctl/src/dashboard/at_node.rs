//! Links that let other devices open the dashboard served by a node.

use smr_cli_runtime::{args::DashboardArgs, output::qr_code, settings::Settings};
use smr_pki::Role;
use smr_wire::DashboardLinkCreate;

use crate::{DONE, Outcome, names::resolve_key, with_progress_note};

/// Prints a single-use sign-in link and, on a terminal, its QR code.
pub(super) async fn link(settings: &Settings, at: &str, args: &DashboardArgs) -> Outcome {
    let page = match &args.resource {
        Some(resource) => format!("/{}", resolve_key(settings, resource).await?.short()),
        None => String::new(),
    };
    let request = DashboardLinkCreate {
        at: at.to_owned(),
        role: Role::from(args.role).to_string(),
        ttl_seconds: args.duration.0.as_secs(),
    };
    let client = settings.client()?;
    let created =
        with_progress_note(settings, "creating the link", client.create_dashboard_link(&request))
            .await;
    let flags = [
        ("at", "--at", None),
        ("role", "--role", None),
        ("ttlSeconds", "--for", Some(format!("{}s", request.ttl_seconds))),
    ];
    let link = created.map_err(|error| error.with_flag_names(&flags))?;

    let printer = settings.printer;
    let url = format!("{}{page}#in={}", link.url, link.code.expose());
    // Standard output carries only the link, for use in pipes.
    printer.line(&url)?;
    if printer.is_terminal()
        && let Some(code) = qr_code(&url)
    {
        printer.bytes(code.as_bytes())?;
    }
    printer.note(format_args!(
        "the link can be used once and expires in 5 minutes; it signs a browser in as {} until {:.0}",
        link.role, link.until
    ));
    Ok(DONE)
}
