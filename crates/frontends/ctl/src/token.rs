//! `token`: manages join tokens.

use jiff::Timestamp;
use smr_cli_runtime::{
    args::{Output, TokenCommand, TokenCreateArgs},
    output::token_table,
    settings::Settings,
};
use smr_wire::TokenCreate;

use super::{DONE, Outcome, with_progress_note};

/// Runs a `token` subcommand.
pub(crate) async fn run(settings: &Settings, command: TokenCommand) -> Outcome {
    match command {
        TokenCommand::Create(args) => create(settings, args).await,
        TokenCommand::Ls(output) => list(settings, output.output).await,
        TokenCommand::Rm(args) => {
            let client = settings.client()?;
            let token = client.delete_token(&args.id).await?;
            settings.printer.line(format_args!("token removed: {}", token.id))?;
            Ok(DONE)
        }
    }
}

async fn create(settings: &Settings, args: TokenCreateArgs) -> Outcome {
    let (labels, removed) = crate::nodes::label_changes(&args.labels)?;
    if let Some(key) = removed.first() {
        return Err(smr_cli_runtime::error::Error::usage(
            format!("`{key}-` is not a label"),
            "write `KEY=VALUE`",
        ));
    }
    let request = TokenCreate {
        labels,
        role: args.role.into(),
        uses: args.uses,
        ttl_seconds: args.ttl.0.as_secs(),
        description: args.description,
        endpoints: args.endpoints.iter().map(|url| endpoint(url)).collect(),
    };
    let client = settings.client()?;
    let created =
        with_progress_note(settings, "creating the token", client.create_token(&request)).await;
    let flags = [
        ("ttlSeconds", "--ttl", Some(format!("{}s", request.ttl_seconds))),
        ("uses", "--uses", None),
        ("description", "--description", None),
        ("endpoints", "--endpoint", None),
        ("labels", "--label", None),
    ];
    let created = created.map_err(|err| err.with_flag_names(&flags))?;
    let printer = settings.printer;
    match args.output.output {
        Output::Json => printer.json(&created)?,
        Output::Yaml => printer.yaml(&created)?,
        Output::Name => printer.line(&created.info.id)?,
        Output::Table | Output::Wide => {
            printer.line(created.token.expose())?;
            if !args.quiet {
                printer.note(usage(created.info.role.as_str()));
            }
        }
    }
    Ok(DONE)
}

/// Returns instructions for joining that keep the token off the command line.
fn usage(role: &str) -> String {
    format!(
        "\nto join as a {role}, on the other machine:\n  \
         (umask 077; cat > join-token)    # paste the token, Enter, Ctrl-D\n  \
         smr start --token-file join-token --domain NAME --listen 0.0.0.0:1443 \
         --cluster-listen 0.0.0.0:9212"
    )
}

/// Adds the `https://` scheme, which the API requires, if there is none.
fn endpoint(text: &str) -> String {
    if text.contains("://") { text.to_owned() } else { format!("https://{text}") }
}

async fn list(settings: &Settings, output: Output) -> Outcome {
    let client = settings.client()?;
    let list = client.tokens().await?;
    let printer = settings.printer;
    match output {
        Output::Json => printer.json(&list)?,
        Output::Yaml => printer.yaml(&list)?,
        Output::Name => printer.lines(list.items.iter().map(|token| &token.id))?,
        Output::Table | Output::Wide => {
            printer.table(&token_table(&list.items, Timestamp::now()))?;
        }
    }
    settings.note_stale(&client, None);
    Ok(DONE)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_token_is_never_an_argument() {
        let text = usage("worker");
        assert_eq!(text.lines().count(), 4);
        assert!(text.contains("cat > join-token") && text.contains("--token-file join-token"));
        assert_eq!(endpoint("a.example.com:1443"), "https://a.example.com:1443");
        assert_eq!(endpoint("https://a:1"), "https://a:1");
    }
}
