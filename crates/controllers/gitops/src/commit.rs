//! Editing a definition in its repository at a client's request.

use std::collections::BTreeMap;

use smr_control::Actor;
use smr_git::{Author, Change, Error as GitError, Tree};
use smr_model::{Definition, Kind, ObjectKey, ReasonCode, Spec, decode_text};
use smr_wire::{ApiError, Code, GitopsAction, GitopsCommit, GitopsCommitted};

use crate::{
    Gitops,
    definitions::{Inputs, SourcedDefinition, files, read},
    edit::edit,
    failure::Failure,
    fetch::commit,
    source::{is_pack, source},
};

/// Maximum number of attempts when other clients push concurrently.
const MAX_PUSH_ATTEMPTS: usize = 5;
/// The author name and email of the cluster's commits.
const BOT_AUTHOR: (&str, &str) = ("simplecontainer-bot", "bot@simplecontainer.io");

impl Gitops {
    /// Patches an object's definition in the repository of a `gitops` object, and requests a
    /// reconciliation.
    ///
    /// # Errors
    /// Fails if the object or definition does not exist, the file cannot be edited, or the server
    /// rejects the push.
    pub async fn commit(
        &self,
        group: &str,
        name: &str,
        request: &GitopsCommit,
        actor: &Actor,
    ) -> Result<GitopsCommitted, ApiError> {
        if request.patch.as_object().is_none_or(serde_json::Map::is_empty) {
            let hint = "specify the fields to change, for example `spec: {tag: \"1.36\"}`";
            return Err(ApiError::new(Code::BadRequest, "patch spec can't be empty").hint(hint));
        }

        let control = self.control();
        let key = ObjectKey::new(Kind::Gitops, group, name);
        let object = control.object(&key).await.map_err(ApiError::from)?;
        let missing = || ApiError::new(Code::NotFound, format!("object `{key}` does not exist"));
        let Spec::Gitops(spec) = object.ok_or_else(missing)?.definition.spec else {
            return Err(missing());
        };
        if is_pack(&spec) {
            let hint = "edit the pack's files and push it again: `smrctl pack push REPOSITORY`";
            let message =
                format!("`{key}` refers to a pack in a registry, which cannot be patched");
            return Err(ApiError::new(Code::Conflict, message).hint(hint));
        }

        let known = control.projects().gitops_status(group, name)?.unwrap_or_default().host_key;
        let limits = self.options.limits;
        let source =
            source(control, &spec, limits, &known).await.map_err(Failure::into_api_error)?;
        let inputs = self.inputs(&spec).await.map_err(Failure::into_api_error)?;
        let (address, revision) = (source.address.clone(), spec.revision.clone());
        let request = request.clone();
        let requester = actor.name.clone();

        let work = move |clone: &crate::gitops::LocalClone| {
            let inputs = Inputs { cancel: clone.cancel.clone(), ..inputs };
            let author = Author { name: BOT_AUTHOR.0.to_owned(), email: BOT_AUTHOR.1.to_owned() };
            let message = if request.message.is_empty() {
                format!(
                    "applied patch on the definition {}\n\nAsked for by {requester}.",
                    request.object
                )
            } else {
                request.message.clone()
            };

            for _ in 0..MAX_PUSH_ATTEMPTS {
                let fetched = clone.repository.fetch(&source, &spec.revision)?;
                let Some(branch) = fetched.branch else {
                    let revision = spec.revision.clone();
                    return Err(GitError::NoBranch { revision }.into());
                };
                let base = fetched.commit.id;

                let tree = files(&clone.repository, &base, &spec.directory_path)?;
                let before = read(&tree, &inputs)?.wanted;
                let (file, definition) = find_definition(&before, &request.object)?;
                let (changed, bytes) = patch_file(&tree, &file, &request)?;
                let after = read(&changed, &inputs)?.wanted;
                verify_edit(&before, &after, definition, &request, &file)?;

                let changes = [Change { path: file.clone(), bytes }];
                match clone.repository.push(&source, &branch, &base, &changes, &author, &message) {
                    Ok(pushed) => return Ok((commit(pushed), file)),
                    Err(GitError::BranchMoved { .. }) => {}
                    Err(error) => return Err(error.into()),
                }
            }
            Err(Failure::git(
                ReasonCode::Moved,
                "the branch keeps changing during the push; try again",
            ))
        };

        let committed = self.with_clone(&address, &revision, work).await;
        let (commit, file) = committed.map_err(Failure::into_api_error)?;
        control.projects().request_gitops(group, name, GitopsAction::Refresh, actor).await?;
        Ok(GitopsCommitted { commit, file })
    }
}

/// Applies the request's patch to `file`. Returns the changed tree and the file's new contents.
fn patch_file(tree: &Tree, file: &str, request: &GitopsCommit) -> Result<(Tree, Vec<u8>), Failure> {
    let top =
        if tree.directory.is_empty() { String::new() } else { format!("{}/", tree.directory) };
    let mut changed = tree.clone();
    let path = file.strip_prefix(&top).unwrap_or(file).to_owned();
    let edited_file = changed.files.iter_mut().find(|it| it.path == path);
    let edited_file = edited_file.ok_or_else(|| no_definition(&request.object))?;

    let text = String::from_utf8(edited_file.bytes.clone()).map_err(|_| {
        Failure::definitions(
            ReasonCode::Encoding,
            format!("`{file}` is not UTF-8; edit it manually"),
            Vec::new(),
        )
    })?;
    if decode_text(&text).is_ok_and(|text| smr_pack::is_compose(&text)) {
        let message = format!(
            "`{file}` is a Compose file, and only definitions can be patched; edit it with Git"
        );
        return Err(Failure::definitions(ReasonCode::Edit, message, Vec::new()));
    }

    edited_file.bytes = edit(&text, &request.object, &request.patch)
        .map_err(|why| {
            Failure::definitions(ReasonCode::Edit, format!("`{file}`: {why}"), Vec::new())
        })?
        .into_bytes();
    let bytes = edited_file.bytes.clone();
    Ok((changed, bytes))
}

fn find_definition<'w>(
    wanted: &'w [SourcedDefinition],
    key: &ObjectKey,
) -> Result<(String, &'w Definition), Failure> {
    let found = wanted.iter().find(|it| it.definition.key() == *key);
    found.map(|it| (it.file.clone(), &*it.definition)).ok_or_else(|| no_definition(key))
}

fn no_definition(key: &ObjectKey) -> Failure {
    let message = format!("definition not found: no file in the repository defines `{key}`");
    Failure::definitions(ReasonCode::NoDefinition, message, Vec::new())
}

/// Verifies a textual edit: the definition must equal the patched original, and no other definition
/// may have changed.
fn verify_edit(
    before: &[SourcedDefinition],
    after: &[SourcedDefinition],
    definition: &Definition,
    request: &GitopsCommit,
    file: &str,
) -> Result<(), Failure> {
    let value = |definition: &Definition| serde_json::to_value(definition).unwrap_or_default();
    let mut expected = value(definition);
    json_patch::merge(&mut expected, &request.patch);
    let by_key = |wanted: &[SourcedDefinition]| -> BTreeMap<ObjectKey, Definition> {
        wanted.iter().map(|it| (it.definition.key(), (*it.definition).clone())).collect()
    };
    let (mut before, mut after) = (by_key(before), by_key(after));
    before.remove(&request.object);
    let changed = after.remove(&request.object);
    // Compare parsed definitions, so that `1.50` equals `1.5` and explicit defaults do not matter.
    let parsed = smr_model::parse_value(&expected, &"patch".into());
    let wanted = parsed.documents.first().map(|document| &document.definition);
    if let Some(issue) = parsed.issues.iter().find(|issue| issue.is_error()) {
        return Err(Failure::definitions(ReasonCode::Invalid, issue.to_string(), Vec::new()));
    }
    if before == after && changed.is_some() && changed.as_ref() == wanted {
        return Ok(());
    }
    let message = format!(
        "only modifications allowed - file {file} has unsupported changes: this field cannot be changed without \
         affecting others; edit the file manually"
    );
    Err(Failure::definitions(ReasonCode::Edit, message, Vec::new()))
}
