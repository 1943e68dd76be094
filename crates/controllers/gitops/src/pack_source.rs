//! A pack in a registry as the source of a `gitops` object. The digest serves as the commit ID, so
//! a moved tag is detected.

use std::{fs, io, path::Path, time::Duration};

use jiff::Timestamp;
use smr_git::{File, Tree};
use smr_model::{Kind, ObjectKey, ReasonCode, Spec, spec::GitopsSpec};
use smr_registry::{
    Bundle, Client, Credential, Digest, Options, Reference, ReferenceError, Version,
};
use smr_wire::{GitCommit, GitopsStatus};
use tokio_util::sync::CancellationToken;

use crate::{
    Gitops,
    cache_dirs::folder_of,
    definitions::{Inputs, LoadedDefinitions, is_wanted, read},
    failure::Failure,
    fetch::Fetched,
    source::look_up,
};

/// The timeout for requests with small responses.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
/// The digest prefix, which is omitted from commit IDs.
const DIGEST_PREFIX: &str = "sha256:";

impl Gitops {
    /// Resolves the revision to a pack, and caches the pack if it satisfies the signature policy.
    pub(crate) async fn fetch_pack(
        &self,
        key: &ObjectKey,
        spec: &GitopsSpec,
        status: &GitopsStatus,
    ) -> Result<Fetched, Failure> {
        let reference = reference(spec, &spec.revision)?;
        let policy = self.signature_policy().await?;
        let client = self.registry_client(spec, &reference.registry).await?;
        let fetched = |commit| Fetched { commit, branch: String::new(), host_key: String::new() };
        let previous = status.commit.clone().filter(|_| status.repository == spec.repo_url);
        let resolved = match &reference.version {
            Some(Version::Digest(digest)) => Some(digest.clone()),
            Some(version) => match client.manifest_digest(&reference.repository, version).await {
                Err(error) if error.is_unreachable() => return Err(error.into()),
                // Other errors are reported by the pull below.
                found => found.ok().flatten(),
            },
            None => None,
        };
        let folder = folder_of(key, spec);
        if let (Some(digest), Some(previous)) = (resolved, &previous)
            && digest.as_str().strip_prefix(DIGEST_PREFIX) == Some(&previous.id)
            && let Some(cached) = self.cached_pack(&folder, &previous.id).await?
            // Otherwise pull again: the pack may have been signed since it was cached.
            && policy.check(&cached).is_ok()
        {
            return Ok(fetched(previous.clone()));
        }
        let bundle = client.bundle(&reference).await?;
        policy.check(&bundle)?;
        let digest = bundle.digest();
        let id = digest.as_str().trim_start_matches(DIGEST_PREFIX).to_owned();
        let commit = match previous.filter(|previous| previous.id == id) {
            Some(previous) => previous,
            None => GitCommit {
                id,
                author: String::new(),
                time: Timestamp::now(),
                subject: bundle.title(),
            },
        };
        let synced = status.synced.as_ref().map(|synced| synced.commit.id.clone());
        let cached = [commit.id.clone(), synced.unwrap_or_default()];
        let keep = move |dir: &Path, _: &CancellationToken| {
            save(&dir.join("packs"), &cached, &bundle)
                .map_err(|error| Failure::internal(&format!("failed to cache the pack: {error}")))
        };
        self.with_cache_dir(&folder, keep).await?;
        Ok(fetched(commit))
    }

    /// Reads the definitions of a pack, which another node may have fetched.
    pub(crate) async fn read_pack(
        &self,
        key: &ObjectKey,
        spec: &GitopsSpec,
        commit: &GitCommit,
        inputs: Inputs,
    ) -> Result<LoadedDefinitions, Failure> {
        let folder = folder_of(key, spec);
        let bundle = match self.cached_pack(&folder, &commit.id).await? {
            Some(bundle) => bundle,
            None => {
                let reference = reference(spec, &format!("{DIGEST_PREFIX}{}", commit.id))?;
                self.registry_client(spec, &reference.registry).await?.bundle(&reference).await?
            }
        };
        // Check on every read, since the policy may have changed after the fetch.
        self.signature_policy().await?.check(&bundle)?;
        let directory = spec.directory_path.clone();
        let read = move |inputs: &Inputs| read(&tree(&bundle, &directory)?, inputs);
        self.read_definitions(inputs, read).await
    }

    /// Loads a pack from this node's cache.
    async fn cached_pack(&self, folder: &str, id: &str) -> Result<Option<Bundle>, Failure> {
        let id = id.to_owned();
        self.with_cache_dir(folder, move |dir, _| Ok(load(&dir.join("packs"), &id))).await
    }

    /// Creates a registry client with the credentials that the object refers to.
    async fn registry_client(&self, spec: &GitopsSpec, registry: &str) -> Result<Client, Failure> {
        let credential = match &spec.http_auth_ref {
            Some(reference) => match look_up(self.control(), Kind::Httpauth, reference).await? {
                Spec::Httpauth(auth) => {
                    Some(Credential { username: auth.username, password: auth.password.into() })
                }
                _ => None,
            },
            None => None,
        };
        let limits = self.options.limits;
        let options = Options {
            timeout: limits.time.min(REQUEST_TIMEOUT),
            transfer_timeout: limits.time,
            pack_limit: limits.bytes,
            plain_http: spec.plain_http.then(|| registry.to_owned()).into_iter().collect(),
            // Errors are stored for viewers.
            quotes_errors: credential.is_none(),
            ..Options::default()
        };
        Ok(Client::new(registry, credential, &options)?)
    }
}

/// Returns the reference to an object's pack at `revision`.
fn reference(spec: &GitopsSpec, revision: &str) -> Result<Reference, Failure> {
    let invalid = |error: ReferenceError| {
        Failure::git(ReasonCode::Address, format!("{error}; {}", error.hint()))
    };
    let version = match revision.parse::<Digest>() {
        Ok(digest) => format!("@{digest}"),
        Err(_) => format!(":{revision}"),
    };
    format!("{}{version}", spec.repo_url).parse().map_err(invalid)
}

/// Returns the files in a directory of a pack that may hold definitions.
pub(crate) fn tree(bundle: &Bundle, directory: &str) -> Result<Tree, Failure> {
    let directory = directory.trim_start_matches("./").trim_matches('/');
    let directory = if directory == "." { "" } else { directory };
    let below = |path: &str| match directory {
        "" => Some(path.to_owned()),
        directory => path.strip_prefix(directory)?.strip_prefix('/').map(str::to_owned),
    };
    let can_define = |path: &str| match path.rsplit_once('/') {
        Some((dir, _)) => is_wanted(&format!("{dir}/")) && is_wanted(path),
        None => is_wanted(path),
    };
    let files = bundle.files(&|path| below(path).is_some_and(|path| can_define(&path)))?;
    let to_file = |(path, bytes): (String, Vec<u8>)| {
        Some(File { path: below(&path)?, bytes, executable: false })
    };
    let files = files.into_iter().filter_map(to_file).collect();
    Ok(Tree { directory: directory.to_owned(), files, deferred: Vec::new(), unread: Vec::new() })
}

/// Caches a pack under `ids[0]` and removes cached packs that are not in `ids`.
fn save(dir: &Path, ids: &[String], bundle: &Bundle) -> io::Result<()> {
    fs::create_dir_all(dir)?;
    for entry in fs::read_dir(dir)? {
        let path = entry?.path();
        let stem = path.file_stem().unwrap_or_default().to_string_lossy().into_owned();
        if !ids.contains(&stem) {
            fs::remove_file(path)?;
        }
    }
    let new = dir.join("new");
    fs::write(&new, serde_json::to_vec(bundle)?)?;
    fs::rename(new, file(dir, &ids[0]))
}

/// Loads a cached pack. Returns `None` if it is missing or corrupt, so that it is pulled again.
fn load(dir: &Path, id: &str) -> Option<Bundle> {
    let bundle: Bundle = serde_json::from_slice(&fs::read(file(dir, id)).ok()?).ok()?;
    let is_whole = bundle.digest().as_str().strip_prefix(DIGEST_PREFIX) == Some(id);
    (is_whole && bundle.files(&|_| false).is_ok()).then_some(bundle)
}

fn file(dir: &Path, id: &str) -> std::path::PathBuf {
    dir.join(format!("{id}.json"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_revision_is_a_tag_or_a_digest() {
        let spec = GitopsSpec { repo_url: "oci://localhost:5000/a/b".into(), ..Default::default() };
        let named = |revision: &str| reference(&spec, revision).map(|it| it.to_string());
        assert_eq!(named("1.0.0").unwrap(), "localhost:5000/a/b:1.0.0");
        let digest = Digest::compute(b"");
        assert_eq!(named(digest.as_str()).unwrap(), format!("localhost:5000/a/b@{digest}"));
        assert_eq!(named("1+2").unwrap(), "localhost:5000/a/b:1_2");
        assert_eq!(named("1~2").unwrap_err().reason.code, ReasonCode::Address);
    }
}
