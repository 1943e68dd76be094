//! Creates a `gitops` object for the repository configured in `[gitops] repository`.

use std::{
    path::{Path, PathBuf},
    time::Duration,
};

use anyhow::Context as _;
use serde_json::{Value, json};
use smr_config::{Gitops, Packs};
use smr_control::{Actor, Control};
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
            let documents = documents(&config)?;
            let actor = Actor::node(control.node_name());
            let applied = control.apply(&documents, "smr.toml", false, &actor).await?;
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

/// Returns the documents to apply: the credentials, then the `gitops` object.
fn documents(config: &Gitops) -> anyhow::Result<String> {
    let meta = |name: &str| json!({ "group": GROUP, "name": name });
    let mut all = Vec::new();
    let mut spec = json!({
        "repoURL": config.repository,
        "revision": config.revision,
        "directoryPath": config.directory,
        "automaticSync": true,
    });
    if let (Some(user), Some(file)) = (&config.user, &config.password_file) {
        let auth = json!({ "username": user, "password": read(file)?.trim() });
        all.push(json!({ "kind": "httpauth", "meta": meta("repository"), "spec": auth }));
        spec["httpAuthRef"] = meta("repository");
    }
    for (file, name, reference) in
        [(&config.key_file, "repository", "certKeyRef"), (&config.age_key_file, "age", "ageKeyRef")]
    {
        let Some(file) = file else { continue };
        let key = json!({ "privateKey": read(file)? });
        all.push(json!({ "kind": "certkey", "meta": meta(name), "spec": key }));
        spec[reference] = meta(name);
    }
    all.push(json!({ "kind": "gitops", "meta": meta(NAME), "spec": spec }));
    let texts: Vec<String> = all.iter().map(Value::to_string).collect();
    Ok(texts.join("\n---\n"))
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
