//! `acme`: the cluster's settings for ordering certificates.

use std::{fs::File, io::Read as _, path::Path};

use smr_cli_runtime::{
    args::{AcmeCommand, AcmeSetArgs, Output},
    error::Error,
    settings::Settings,
};
use smr_wire::{AcmeSettings, AcmeSettingsPatch, Secret};

use super::{DONE, Outcome};

/// The maximum number of bytes to read from a file. The node rejects values of this size anyway.
const MAX_FILE_BYTES: u64 = 128 << 10;

/// Runs an `acme` subcommand.
pub(crate) async fn run(settings: &Settings, command: AcmeCommand) -> Outcome {
    let client = settings.client()?;
    let (acme, output) = match command {
        AcmeCommand::Show(output) => (client.acme_settings().await?, output.output),
        AcmeCommand::Set(args) => {
            let output = args.output.output;
            (client.change_acme_settings(&patch(args)?).await?, output)
        }
    };
    let printer = settings.printer;
    match output {
        Output::Json => printer.json(&acme)?,
        Output::Yaml => printer.yaml(&acme)?,
        Output::Name | Output::Table | Output::Wide => {
            printer.lines(rows(acme).map(|(name, value)| format!("{name:<12}{value}")))?;
        }
    }
    Ok(DONE)
}

fn patch(args: AcmeSetArgs) -> Result<AcmeSettingsPatch, Error> {
    let ca = args.ca_file.as_deref().map(read).transpose()?;
    Ok(AcmeSettingsPatch {
        directory: args.directory,
        email: args.email,
        profile: args.profile,
        ca: ca.or(args.no_ca_file.then(String::new)),
        eab_key_id: args.eab_key_id,
        eab_key: args.eab_key_file.as_deref().map(read).transpose()?.map(Secret::new),
    })
}

fn read(path: &Path) -> Result<String, Error> {
    let mut text = String::new();
    let read =
        File::open(path).and_then(|file| file.take(MAX_FILE_BYTES).read_to_string(&mut text));
    read.map_err(|source| Error::Read { path: path.to_owned(), source })?;
    if text.trim().is_empty() {
        let message = format!("`{}` is empty", path.display());
        return Err(Error::usage(message, "see `smrctl acme set --help`"));
    }
    Ok(text)
}

fn rows(acme: AcmeSettings) -> [(&'static str, String); 5] {
    let or =
        |value: String, default: &str| if value.is_empty() { default.to_owned() } else { value };
    let roots = match acme.ca.matches("-----BEGIN CERTIFICATE-----").count() {
        0 => "public".to_owned(),
        count => format!("public, and {count} from the CA file"),
    };
    [
        ("directory", or(acme.directory, "default (Let's Encrypt)")),
        ("email", or(acme.email, "-")),
        ("profile", or(acme.profile, "-")),
        ("roots", roots),
        ("EAB key ID", or(acme.eab_key_id, "-")),
    ]
}
