//! `cert`: issued certificates and the CA that signs them.

mod data_key;
mod rotate;

use std::time::Duration;

use jiff::Timestamp;
use smr_cli_runtime::{
    args::{CertCommand, CertListArgs, CertRevokeArgs, Output},
    error::exit,
    output::certificate_table,
    settings::Settings,
};
use smr_model::Feature;
use smr_wire::{CertificateInfo, RevokeRequest, RevokeResponse};

use super::{DONE, Outcome, features::require_feature, routes, with_progress_note};

/// Runs a `cert` subcommand.
pub(crate) async fn run(settings: &Settings, command: CertCommand) -> Outcome {
    match command {
        CertCommand::Ls(args) => list(settings, &args).await,
        CertCommand::Revoke(args) => revoke(settings, &args).await,
        CertCommand::Renew(args) => routes::renew(settings, &args.host).await,
        CertCommand::Root(output) => routes::root(settings, output.output).await,
        CertCommand::RotateCa(args) => rotate::run(settings, &args).await,
        CertCommand::RotateDataKey(args) => data_key::run(settings, &args).await,
    }
}

async fn list(settings: &Settings, args: &CertListArgs) -> Outcome {
    let client = settings.client()?;
    let mut list = client.certificates().await?;
    let now = Timestamp::now();
    if let Some(within) = args.expiring {
        list.items.retain(|certificate| is_expiring(certificate, within.0, now));
    }
    let printer = settings.printer;
    match args.output.output {
        Output::Json => printer.json(&list)?,
        Output::Yaml => printer.yaml(&list)?,
        Output::Name => printer.lines(list.items.iter().map(|certificate| &certificate.serial))?,
        Output::Table | Output::Wide => printer.table(&certificate_table(&list.items, now))?,
    }
    settings.note_stale(&client, None);
    Ok(DONE)
}

/// Returns whether the certificate is valid now but expires within `within`.
fn is_expiring(certificate: &CertificateInfo, within: Duration, now: Timestamp) -> bool {
    let left = certificate.not_after.duration_since(now);
    certificate.revoked.is_none()
        && !certificate.authority_ended
        && Duration::try_from(left).is_ok_and(|left| !left.is_zero() && left <= within)
}

async fn revoke(settings: &Settings, args: &CertRevokeArgs) -> Outcome {
    let client = settings.client()?;
    // A node of the previous release would revoke the caller's certificate too.
    if args.which == settings.context()?.credentials()?.identity().name {
        require_feature(&client, Feature::SafeDefaults, "cert revoke OWN-NAME").await?;
    }

    let request = RevokeRequest { reason: args.reason.clone() };
    let revoking = client.revoke(&args.which, &request);
    print_revoked(settings, &with_progress_note(settings, "revoking", revoking).await?)
}

/// Prints the result of a revocation. It has failed if it concerned only the caller's own certificate.
pub(crate) fn print_revoked(settings: &Settings, response: &RevokeResponse) -> Outcome {
    for certificate in &response.revoked {
        settings
            .printer
            .line(format_args!("revoked: {} of {}", certificate.serial, certificate.name))?;
    }

    let Some(CertificateInfo { name, serial, .. }) = &response.kept else {
        if response.revoked.is_empty() {
            settings.printer.note("note: no valid certificates to revoke");
        }
        return Ok(DONE);
    };
    settings.printer.note(format_args!(
        "note: your own certificate of `{name}` stays valid; to lock yourself out, run `smrctl cert revoke {serial}`"
    ));
    Ok(if response.revoked.is_empty() { exit::REFUSED } else { DONE })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn expiring_means_still_valid_but_not_for_long() {
        let now: Timestamp = "2026-01-31T10:00:00Z".parse().unwrap();
        let week = Duration::from_hours(7 * 24);
        let ends = |hours: i64| CertificateInfo {
            serial: "01".to_owned(),
            name: "n".to_owned(),
            role: "node".to_owned(),
            node: Some(1),
            local: None,
            issued: now,
            not_after: now + jiff::SignedDuration::from_hours(hours),
            days_left: hours / 24,
            authority_ended: false,
            revoked: None,
            reason: String::new(),
        };
        let expiring = |hours| is_expiring(&ends(hours), week, now);
        assert!(expiring(1) && expiring(168));
        assert!(!expiring(-1) && !expiring(169));
        let revoked = CertificateInfo { revoked: Some(now), ..ends(1) };
        assert!(!is_expiring(&revoked, week, now));
    }
}
