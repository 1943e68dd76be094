//! Fetching and reading the source of a `gitops` object: a Git repository, or a pack in a registry
//! (`pack_source.rs`).

use smr_git::Commit;
use smr_model::{ObjectKey, ReasonCode, hide_login, spec::GitopsSpec};
use smr_wire::{GitCommit, GitopsState, GitopsStatus};

use crate::{
    Gitops,
    definitions::{Inputs, LoadedDefinitions, files, read},
    failure::Failure,
    source::{age_key, is_pack, source},
};

/// The current resolution of an object's revision.
#[derive(Debug)]
pub(crate) struct Fetched {
    pub(crate) commit: GitCommit,
    /// The branch name, or empty if the revision is not a branch.
    pub(crate) branch: String,
    /// The host key presented by an SSH server.
    pub(crate) host_key: String,
}

impl Gitops {
    /// Resolves an object's revision and fetches it.
    pub(crate) async fn fetch(
        &self,
        key: &ObjectKey,
        spec: &GitopsSpec,
        status: &GitopsStatus,
    ) -> Result<Fetched, Failure> {
        if is_pack(spec) {
            return self.fetch_pack(key, spec, status).await;
        }
        let is_same = status.repository == redacted_url(spec);
        let known = if is_same { status.host_key.as_str() } else { "" };
        let source = source(self.control(), spec, self.options.limits, known).await?;
        let (revision, trusted) = (spec.revision.clone(), spec.signed_by.clone());
        let address = source.address.clone();
        let work = move |clone: &crate::gitops::LocalClone| {
            let fetched = clone.repository.fetch(&source, &revision)?;
            if !trusted.is_empty() {
                let signed = clone.repository.verify_signature(&fetched.commit.id, &trusted);
                signed.map_err(|error| Failure::git(ReasonCode::Signature, error.to_string()))?;
            }
            Ok(fetched)
        };
        let fetched = self.with_clone(&address, &spec.revision, work).await;
        // Any failure here, even a timeout or panic, counts as a fetch failure.
        let fetched =
            fetched.map_err(|failure| Failure { state: GitopsState::GitInvalid, ..failure })?;
        Ok(Fetched {
            commit: commit(fetched.commit),
            branch: fetched.branch.unwrap_or_default(),
            host_key: fetched.host_key.unwrap_or_default(),
        })
    }

    /// Reads the definitions of a commit, which another node may have fetched.
    pub(crate) async fn definitions(
        &self,
        key: &ObjectKey,
        spec: &GitopsSpec,
        host_key: &str,
        commit: &GitCommit,
    ) -> Result<LoadedDefinitions, Failure> {
        let inputs =
            Inputs { parse_cache: self.comparisons.files(key), ..self.inputs(spec).await? };
        if is_pack(spec) {
            return self.read_pack(key, spec, commit, inputs).await;
        }
        let source = source(self.control(), spec, self.options.limits, host_key).await?;
        let (id, directory) = (commit.id.clone(), spec.directory_path.clone());
        let address = source.address.clone();
        let work = move |clone: &crate::gitops::LocalClone| {
            if clone.repository.commit(&id).is_err() {
                // This node became leader recently and has not fetched the commit yet.
                clone.repository.fetch(&source, &id)?;
            }
            Ok(files(&clone.repository, &id, &directory)?)
        };
        let tree = self.with_clone(&address, &spec.revision, work).await?;
        self.read_definitions(inputs, move |inputs| read(&tree, inputs)).await
    }

    /// Collects the inputs for rendering an object's definitions.
    pub(crate) async fn inputs(&self, spec: &GitopsSpec) -> Result<Inputs, Failure> {
        let age_key = age_key(self.control(), spec).await?;
        let repository = spec.repo_url.clone();
        let control = Some(self.control().clone());
        Ok(Inputs { set: spec.set.clone(), age_key, repository, control, ..Inputs::default() })
    }
}

/// Returns the repository URL with its credentials hidden, for the status.
pub(crate) fn redacted_url(spec: &GitopsSpec) -> String {
    hide_login(&spec.repo_url).unwrap_or_else(|| spec.repo_url.clone())
}

pub(crate) fn commit(commit: Commit) -> GitCommit {
    let Commit { id, author, time, subject } = commit;
    GitCommit { id, author, time, subject }
}
