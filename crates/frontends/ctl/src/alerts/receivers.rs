//! `alerts add` and `alerts rm`.

use std::path::Path;

use smr_cli_runtime::{args::AlertsAddArgs, error::Error, prompt, settings::Settings};
use smr_config::ReceiverType;
use smr_wire::{ReceiverQuery, ReceiverSpec, Secret};

use crate::{DONE, Outcome, with_progress_note};

pub(super) async fn add(settings: &Settings, args: AlertsAddArgs) -> Outcome {
    let url = if args.url == "-" { prompt::read_input()? } else { args.url };
    let url = url.trim();
    let read =
        |path: &Path| -> Result<String, Error> { Ok(smr_pack::read_text(path)?.trim().to_owned()) };

    let spec = ReceiverSpec {
        kind: args.kind.unwrap_or_else(|| type_of(url).as_str().to_owned()),
        url: Secret::new(url),
        token: args.token_file.as_deref().map(read).transpose()?.map(Secret::new),
        user: args.user,
        from: args.from.unwrap_or_default(),
        to: args.to,
        ca: args.ca_file.as_deref().map(read).transpose()?,
    };

    let client = settings.client()?;
    let query = ReceiverQuery { skip_test: args.no_test };
    let adding = client.put_receiver(&args.name, &query, &spec);
    let added = with_progress_note(settings, "testing the receiver", adding).await?;

    let verb = if added.existed { "replaced" } else { "added" };
    let test = added.answer.map_or("not tested".to_owned(), |answer| format!("test: {answer}"));
    settings
        .printer
        .line(format_args!("receiver/{}: {verb} as `{}`; {test}", added.name, spec.kind))?;
    Ok(DONE)
}

pub(super) async fn remove(settings: &Settings, name: &str) -> Outcome {
    let client = settings.client()?;

    let removed = client.delete_receiver(name.trim_start_matches("receiver/")).await?;
    settings.printer.line(format_args!("receiver/{}: removed", removed.name))?;
    Ok(DONE)
}

/// Recognizes the URLs of well-known services.
fn type_of(url: &str) -> ReceiverType {
    let (scheme, rest) = url.split_once("://").unwrap_or_default();
    let (host, path) = rest.split_once('/').unwrap_or((rest, ""));

    match host {
        _ if matches!(scheme, "smtp" | "smtps") => ReceiverType::Mail,
        "hooks.slack.com" => ReceiverType::Slack,
        "discord.com" | "discordapp.com" => ReceiverType::Discord,
        "hc-ping.com" => ReceiverType::Heartbeat,
        _ if host.starts_with("ntfy.") => ReceiverType::Ntfy,
        _ if host.starts_with("gotify.") => ReceiverType::Gotify,
        // The push monitors of Uptime Kuma.
        _ if path.starts_with("api/push/") => ReceiverType::Heartbeat,
        _ => ReceiverType::Webhook,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_type_follows_from_the_url_of_a_known_service() {
        for (url, kind) in [
            ("https://hooks.slack.com/services/T/B/x", "slack"),
            ("https://discord.com/api/webhooks/1/x", "discord"),
            ("https://ntfy.sh/topic", "ntfy"),
            ("https://hc-ping.com/0a1b", "heartbeat"),
            ("http://kuma.lan:3001/api/push/x?status=up", "heartbeat"),
            ("smtps://mail.example.com", "mail"),
            ("https://example.com/hooks.slack.com", "webhook"),
            ("no URL", "webhook"),
        ] {
            assert_eq!(type_of(url).as_str(), kind, "{url}");
        }
    }
}
