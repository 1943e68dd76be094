//! Creates a `gitops` object for the repository configured in `[gitops] repository`.

use std::{
    path::{Path, PathBuf},
    time::Duration,
};

use anyhow::Context as _;
use smr_config::{Gitops, Packs};
use smr_control::{Actor, ApplyRequest, Control};
use smr_model::{
    DEFAULT_PREFIX, Definition, Meta, Severity, Spec,
    spec::{CertkeySpec, CredentialRef, GitopsSpec, HttpauthSpec},
};
use smr_registry::PublicKey;
use tokio_util::sync::CancellationToken;

const RETRY_DELAY: Duration = Duration::from_secs(2);
/// Group and name of the created object.
const GROUP: &str = "smr";
const NAME: &str = "main";

/// Applies the object and its credentials, retrying until that succeeds. All nodes configured with
/// the same repository apply the same objects.
pub(crate) async fn run(config: Gitops, control: Control, stop: CancellationToken) {
    loop {
        let applied = async {
            let definitions = definitions(&config)?;
            let actor = Actor::node(control.node_name());
            let applied = control
                .objects()
                .apply_request(ApplyRequest::parsed(definitions, Vec::new()), &actor)
                .await?;
            anyhow::Ok(applied)
        };
        tokio::select! {
            () = stop.cancelled() => return,
            applied = applied => match applied {
                Ok(_) => return tracing::info!("applied `gitops.repository` as gitops/{GROUP}/{NAME}"),
                Err(error) => tracing::warn!(error = format!("{error:#}"),
                    "failed to apply `gitops.repository`, retrying"),
            }
        }
        tokio::select! {
            () = stop.cancelled() => return,
            () = tokio::time::sleep(RETRY_DELAY) => {}
        }
    }
}

/// Returns the validated objects to apply: the credentials, then the `gitops` object.
fn definitions(config: &Gitops) -> anyhow::Result<Vec<Definition>> {
    let mut all = Vec::new();
    let mut add = |name: &str, spec: Spec| {
        let (prefix, group, name) = (DEFAULT_PREFIX.to_owned(), GROUP.to_owned(), name.to_owned());
        let meta = Meta { group: group.clone(), name: name.clone(), ..Meta::default() };
        all.push(Definition { prefix: prefix.clone(), meta, spec });
        CredentialRef { prefix, group, name }
    };
    let mut spec = GitopsSpec {
        repo_url: config.repository.clone().unwrap_or_default(),
        revision: config.revision.clone(),
        directory_path: config.directory.clone(),
        automatic_sync: true,
        ..GitopsSpec::default()
    };
    if let (Some(user), Some(file)) = (&config.user, &config.password_file) {
        let password = read_credential(file)?.trim().to_owned();
        let auth = HttpauthSpec { username: user.clone(), password, ..HttpauthSpec::default() };
        spec.http_auth_ref = Some(add("repository", Spec::Httpauth(auth)));
    }
    for (file, name, reference) in [
        (&config.key_file, "repository", &mut spec.cert_key_ref),
        (&config.age_key_file, "age", &mut spec.age_key_ref),
    ] {
        let Some(file) = file else { continue };
        let key = CertkeySpec { private_key: read_credential(file)?, ..CertkeySpec::default() };
        *reference = Some(add(name, Spec::Certkey(key)));
    }
    add(NAME, Spec::Gitops(spec));
    all.iter().try_for_each(validate)?;
    Ok(all)
}

fn validate(definition: &Definition) -> anyhow::Result<()> {
    let problems = smr_model::validate(definition).into_iter();
    let errors = problems.filter(|problem| problem.severity == Severity::Error);
    let errors: Vec<String> = errors.map(|problem| problem.to_string()).collect();
    anyhow::ensure!(errors.is_empty(), "smr.toml: `{}`: {}", definition.key(), errors.join("; "));
    Ok(())
}

/// Reads a password or key. Rejects SOPS ciphertext, which would otherwise be stored as the credential.
fn read_credential(file: &Path) -> anyhow::Result<String> {
    let text = read(file)?;
    anyhow::ensure!(
        !smr_sops::has_encrypted_value(&text),
        "`{}`: a value is still encrypted with SOPS; decrypt it with `sops decrypt`",
        file.display()
    );
    Ok(text)
}

/// Reads the public keys configured in `[packs]`. Only the keys are taken from the files, because
/// they are replicated to every node.
pub(crate) fn pack_keys(config: &Packs) -> anyhow::Result<Vec<String>> {
    let key = |file: &PathBuf| {
        let key = PublicKey::from_pem(&read(file)?).map_err(|error| {
            anyhow::anyhow!("packs.trusted_keys: `{}`: {error}; {}", file.display(), error.hint())
        })?;
        Ok(key.to_pem())
    };
    config.signed_by.iter().map(key).collect()
}

/// Reads a file named in the configuration.
pub(crate) fn read(file: &Path) -> anyhow::Result<String> {
    std::fs::read_to_string(file).with_context(|| format!("cannot read `{}`", file.display()))
}
