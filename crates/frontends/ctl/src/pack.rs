//! `pack`: creates, pushes, pulls, signs and verifies packs.

mod error;
mod local;
pub(super) mod password;

use std::path::Path;

use jiff::Timestamp;
use serde_json::json;
use smr_cli_runtime::args::pack::{
    HostArgs, InspectArgs, ListArgs, LoginArgs, PackArgs, PackCommand, PullArgs, PushArgs,
    RegistryArgs, VerifyArgs,
};
use smr_cli_runtime::{
    args::{ObjectFormat, Output},
    error::{Error, exit},
    output::Table,
    settings::Settings,
};
use smr_registry::{
    Access, Client, Credential, CredentialFiles, Inspection, Options, PrivateKey, PublicKey,
    Reference, Signer, TrustedKey, Verdict, Verification, forget, registry_name, store,
    versions_of,
};

pub(super) use self::error::{invalid_error, reference_error, registry_error};
use super::{DONE, Outcome, with_progress_note};

/// Runs a `pack` subcommand.
pub(crate) async fn run(settings: &Settings, args: PackArgs) -> Outcome {
    let Some(command) = args.command else {
        settings.printer.line("to get started run: smrctl pack init")?;
        return Ok(DONE);
    };
    match command {
        PackCommand::Init(args) => {
            local::init(&args.name)?;
            settings.printer.line("pack created")?;
            Ok(DONE)
        }
        PackCommand::Login(args) => login(settings, args).await,
        PackCommand::Logout(args) => logout(settings, &args),
        PackCommand::Push(args) => push(settings, args).await,
        PackCommand::Pull(args) => pull(settings, args).await,
        PackCommand::Verify(args) => verify(settings, args).await,
        PackCommand::Inspect(args) => inspect(settings, args).await,
        PackCommand::List(args) => list(settings, args).await,
    }
}

async fn login(settings: &Settings, args: LoginArgs) -> Outcome {
    let registry = registry_name(&args.host).map_err(reference_error)?;
    let credential = Credential {
        username: match args.username {
            Some(username) => username,
            None => password::ask_name()?,
        },
        password: match args.password_stdin {
            true => password::from_stdin()?,
            false => password::ask()?,
        },
    };
    let options = options(&registry, args.ca.as_deref(), args.plain_http)?;
    let client =
        Client::new(&registry, Some(credential.clone()), &options).map_err(registry_error)?;
    with_progress_note(settings, "contacting the registry", client.ping())
        .await
        .map_err(registry_error)?;
    store(&credentials_path(&settings.home), &registry, &credential).map_err(registry_error)?;
    settings.printer.line("login successfully")?;
    Ok(DONE)
}

fn logout(settings: &Settings, args: &HostArgs) -> Outcome {
    let registry = registry_name(&args.host).map_err(reference_error)?;
    let path = credentials_path(&settings.home);
    if !forget(&path, &registry).map_err(registry_error)? {
        let hint =
            format!("`{}` contains the credentials saved by `smrctl pack login`", path.display());
        return Err(invalid_error(format!("registry not found: `{registry}`"), hint));
    }
    settings.printer.line("logout successfully")?;
    Ok(DONE)
}

async fn push(settings: &Settings, args: PushArgs) -> Outcome {
    let (client, reference) = client(settings, &args.repository, &args.registry).await?;
    // Read the key before pushing, so that a bad key does not leave an unsigned pack in the
    // registry.
    let key = args.sign.as_deref().map(private_key).transpose()?;
    let dir = local::source(&reference.repository)?;
    let pushed =
        with_progress_note(settings, "pushing the pack", client.push(&reference, &dir)).await;
    let pushed = pushed.map_err(registry_error)?;
    if let Some(key) = key {
        let signer = (args.author.is_some() || args.email.is_some()).then(|| Signer {
            name: args.author.unwrap_or_default(),
            email: args.email.unwrap_or_default(),
        });
        // Sign by digest, because the tag may have moved since the push.
        let version = smr_registry::Version::Digest(pushed.digest.clone());
        let reference = pushed.reference.at(version);
        client.sign(&reference, &key, signer, Timestamp::now()).await.map_err(registry_error)?;
    }
    settings.printer.note(format_args!("{} is {}", pushed.reference, pushed.digest));
    settings.printer.line("pack pushed successfully")?;
    Ok(DONE)
}

async fn pull(settings: &Settings, args: PullArgs) -> Outcome {
    let (client, reference) = client(settings, &args.reference, &args.registry).await?;
    let target = Path::new(&reference.repository);
    let pulled = client.pull(&reference, target, Access::Default);
    let pulled = with_progress_note(settings, "pulling the pack", pulled).await;
    let smr_registry::PackMetadata { name, version } = pulled.map_err(registry_error)?.metadata;
    let [name, version] = [name, version].map(|text| text.replace(char::is_control, " "));
    settings.printer.line(format_args!("pack pulled successfully:  {name} {version}"))?;
    Ok(DONE)
}

async fn verify(settings: &Settings, args: VerifyArgs) -> Outcome {
    let trusted = args.keys.iter().map(|path| trusted_key(path)).collect::<Result<Vec<_>, _>>()?;
    let (client, reference) = client(settings, &args.reference, &args.registry).await?;
    let checked =
        with_progress_note(settings, "verifying the pack", client.verify(&reference, &trusted));
    let verification = checked.await.map_err(registry_error)?;
    let printer = settings.printer;
    match args.output.output {
        Output::Json => printer.json(&verification)?,
        Output::Yaml => printer.yaml(&verification)?,
        Output::Name | Output::Table | Output::Wide => {
            printer.line(verification_message(&verification)?)?;
            return Ok(DONE);
        }
    }
    Ok(if matches!(verification.verdict, Verdict::Signed { .. }) { DONE } else { exit::REFUSED })
}

/// Returns the success message for a pack with a valid trusted signature, and an error for any
/// other.
fn verification_message(verification: &Verification) -> Result<String, Error> {
    let Verification { reference, verdict, .. } = verification;
    let (why, hint) = match verdict {
        Verdict::Signed { by, .. } => return Ok(format!("signed with `{by}`: {reference}")),
        Verdict::Unsigned => (
            "is not signed".to_owned(),
            "the publisher can sign it with `smrctl pack push REPOSITORY --sign KEY`",
        ),
        Verdict::OtherKey { fingerprints } => (
            format!("is signed only with other keys: {}", fingerprints.join(", ")),
            "if you trust the signer, get their public key and pass it with `--key`",
        ),
        Verdict::Altered => (
            "was altered after it was signed".to_owned(),
            "do not use it; notify its publisher and the registry administrator",
        ),
    };
    Err(invalid_error(format!("`{reference}` {why}"), hint))
}

async fn inspect(settings: &Settings, args: InspectArgs) -> Outcome {
    let (client, reference) = client(settings, &args.reference, &args.registry).await?;
    let inspection =
        with_progress_note(settings, "reading the pack", client.inspect(&reference)).await;
    let inspection: Inspection = inspection.map_err(registry_error)?;
    let printer = settings.printer;
    match args.output {
        ObjectFormat::Json => printer.json(&inspection)?,
        ObjectFormat::Yaml => printer.yaml(&inspection)?,
        ObjectFormat::Name => {
            let version = smr_registry::Version::Digest(inspection.digest);
            printer.line(reference.at(version))?;
        }
    }
    Ok(DONE)
}

async fn list(settings: &Settings, args: ListArgs) -> Outcome {
    let (client, reference) = client(settings, &args.repository, &args.registry).await?;
    let versions = versions_of(client.tags(&reference.repository).await.map_err(registry_error)?);
    let printer = settings.printer;
    let items = json!({"repository": reference.repository, "versions": versions});
    match args.output.output {
        Output::Json => printer.json(&items)?,
        Output::Yaml => printer.yaml(&items)?,
        Output::Name => printer.lines(&versions)?,
        Output::Table | Output::Wide => {
            let mut table = Table::new(["VERSION"]);
            for version in versions {
                table.plain_row([version]);
            }
            printer.table(&table)?;
        }
    }
    Ok(DONE)
}

/// Fetches the bundle of an `oci://...` pack, unmodified so that the node can verify it.
pub(crate) async fn bundle(
    settings: &Settings,
    name: &str,
    args: &RegistryArgs,
) -> Result<serde_json::Value, Error> {
    let (client, reference) = client(settings, name, args).await?;
    let bundle = with_progress_note(settings, "pulling the pack", client.bundle(&reference)).await;
    Ok(serde_json::to_value(bundle.map_err(registry_error)?)
        .expect("a pack always serializes to JSON"))
}

/// Downloads an `oci://...` pack into an empty directory, with owner-only permissions.
pub(crate) async fn download(
    home: &Path,
    name: &str,
    args: &RegistryArgs,
    target: &Path,
) -> Result<(), Error> {
    let (client, reference) = client_in(home, name, args).await?;
    client.pull(&reference, target, Access::Owner).await.map_err(registry_error)?;
    Ok(())
}

/// Unpacks a pack archive into an empty directory, with owner-only permissions.
pub(crate) fn unpack(archive: &[u8], target: &Path) -> Result<(), Error> {
    smr_registry::unpack(archive, target).map_err(registry_error)
}

async fn client(
    settings: &Settings,
    text: &str,
    args: &RegistryArgs,
) -> Result<(Client, Reference), Error> {
    client_in(&settings.home, text, args).await
}

/// Parses a reference and creates a client for its registry, using the stored credentials.
async fn client_in(
    home: &Path,
    text: &str,
    args: &RegistryArgs,
) -> Result<(Client, Reference), Error> {
    let default = registry_name(&args.registry).map_err(reference_error)?;
    let reference = Reference::parse(text, &default).map_err(reference_error)?;
    let files = CredentialFiles {
        auth_file: Some(credentials_path(home)),
        docker: Some(docker_config(home)),
    };
    let credential = files.find(&reference.registry).await.map_err(registry_error)?;
    let options = options(&reference.registry, args.ca.as_deref(), args.plain_http)?;
    let client = Client::new(&reference.registry, credential, &options).map_err(registry_error)?;
    Ok((client, reference))
}

pub(super) fn options(
    registry: &str,
    ca: Option<&Path>,
    plain_http: bool,
) -> Result<Options, Error> {
    let authorities = ca.map(|path| {
        std::fs::read(path).map_err(|source| Error::Read { path: path.to_owned(), source })
    });
    Ok(Options {
        plain_http: plain_http.then(|| registry.to_owned()).into_iter().collect(),
        ca_certificates: authorities.transpose()?,
        ..Options::default()
    })
}

/// Returns the path of Docker's `config.json`.
pub(super) fn docker_config(home: &Path) -> std::path::PathBuf {
    let dir = match std::env::var_os("DOCKER_CONFIG").filter(|dir| !dir.is_empty()) {
        Some(dir) => dir.into(),
        None => home.join(".docker"),
    };
    dir.join("config.json")
}

fn credentials_path(home: &Path) -> std::path::PathBuf {
    home.join(".smrctl").join("auth.yaml")
}

fn private_key(path: &Path) -> Result<PrivateKey, Error> {
    let text = smr_pki::SecretString::from(smr_pack::read_text(path)?);
    let key = PrivateKey::from_pem(smr_pki::ExposeSecret::expose_secret(&text));
    key.map_err(|err| key_error(path, err))
}

fn trusted_key(path: &Path) -> Result<TrustedKey, Error> {
    let key =
        PublicKey::from_pem(&smr_pack::read_text(path)?).map_err(|err| key_error(path, err))?;
    Ok(TrustedKey { name: path.display().to_string(), key })
}

fn key_error(path: &Path, err: smr_registry::KeyError) -> Error {
    invalid_error(format!("cannot use `{}`: {err}", path.display()), err.hint())
}

#[cfg(test)]
mod tests {
    use smr_registry::Digest;

    use super::*;

    #[test]
    fn only_a_pack_with_a_trusted_signature_verifies() {
        let found = |verdict| {
            let digest = Digest::compute(b"");
            verification_message(&Verification { reference: "a/b@c".to_owned(), digest, verdict })
        };
        let signed = Verdict::Signed { by: "team.pub".into(), fingerprint: "f".into() };
        assert_eq!(found(signed).unwrap(), "signed with `team.pub`: a/b@c");
        let others = Verdict::OtherKey { fingerprints: vec!["f".into(), "g".into()] };
        for (verdict, message) in [
            (Verdict::Unsigned, "error: `a/b@c` is not signed\nhint: "),
            (others, "error: `a/b@c` is signed only with other keys: f, g\nhint: "),
            (Verdict::Altered, "error: `a/b@c` was altered after it was signed\nhint: "),
        ] {
            let err = found(verdict).unwrap_err();
            assert!(err.report().starts_with(message), "{}", err.report());
            assert_eq!(err.exit_code(), exit::REFUSED);
        }
    }
}
