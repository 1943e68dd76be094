//! `edit`: changes an object in a text editor.

use std::{
    fs::{self, OpenOptions},
    io::Write as _,
    os::unix::fs::OpenOptionsExt as _,
    path::{Path, PathBuf},
    process::Command,
};

use smr_cli_runtime::{error::Error, settings::Settings, temp_dir::private_temp_dir};
use smr_client::Client;
use smr_model::{Definition, Feature, ObjectKey, ObjectRef};
use smr_pack::read_text;
use smr_wire::{ApiError, ApplyQuery, ApplyResponse, Code, FieldChange, Object};

use super::{
    DONE, Outcome, apply::change_line, features::require_feature, inspect::fetch,
    names::resolve_key,
};

/// Opens the definition as YAML, applies the edited text and prints the new definition.
pub(crate) async fn run(settings: &Settings, resource: &ObjectRef) -> Outcome {
    let key = resolve_key(settings, resource).await?;
    let client = settings.client()?;
    // Reveal confidential values, because masked ones cannot be edited.
    let object = fetch(&client, &key, key.kind.is_confidential()).await?;
    let before = smr_model::value_to_yaml(&object.definition);
    let file = write_temporary(&format!("{}-{}-{}", key.kind, key.group, key.name), &before)?;
    let after = match edit(&file) {
        Ok(after) if after.trim() == before.trim() => {
            discard(&file);
            return Err(Error::NothingChanged);
        }
        Ok(after) => after,
        Err(err) => {
            discard(&file);
            return Err(err);
        }
    };
    if let Err(err) = check_same_identity(&key, &after) {
        return Err(Error::EditRejected { path: file, source: Box::new(err) });
    }
    match write_back(settings, &client, &object, &file, &after).await {
        Ok(response) => {
            for warning in response.warnings {
                settings.printer.note(format_args!("warning: {}", warning.message));
            }
            discard(&file);
        }
        Err(err) => return Err(Error::EditRejected { path: file, source: Box::new(err) }),
    }
    let object = fetch(&client, &key, false).await?;
    settings.printer.json(&object.definition)?;
    Ok(DONE)
}

/// Applies the edited text, unless the stored definition is no longer the one that was read.
async fn write_back(
    settings: &Settings,
    client: &Client,
    read: &Object,
    file: &Path,
    text: &str,
) -> Result<ApplyResponse, Error> {
    /// The cluster also rewrites an object without changing its definition, as for a new data key.
    const MAX_ATTEMPTS: usize = 3;

    let key = &read.key;
    let knows_revisions = match require_feature(client, Feature::SafeDefaults, "edit").await {
        Ok(()) => true,
        Err(Error::Client(err)) if err.code() == Some(Code::Conflict) => false,
        Err(err) => return Err(err),
    };

    let mut attempts = 0;
    loop {
        let current = fetch(client, key, key.kind.is_confidential()).await?;
        if current.definition != read.definition {
            settings.printer.note(format_args!("{key} was changed while you edited it:"));
            for line in change_lines(read, &current) {
                settings.printer.note(format_args!("  {line}"));
            }
            let hint =
                format!("run `smrctl edit {key}` again, and copy your changes from that file");
            let message = "it would undo that change".to_owned();
            return Err(ApiError::new(Code::Conflict, message).hint(hint).into());
        }

        let mut query =
            ApplyQuery { source: Some(file.display().to_string()), ..ApplyQuery::default() };
        if knows_revisions {
            query.if_unchanged =
                format!("{}/{}/{}@{}", key.kind, key.group, key.name, current.revision);
        }

        attempts += 1;
        match client.apply(&query, text.to_owned()).await {
            Err(err) if err.code() == Some(Code::Conflict) && attempts < MAX_ATTEMPTS => {}
            result => return Ok(result?),
        }
    }
}

/// Describes how a definition has changed, without confidential values.
fn change_lines(before: &Object, after: &Object) -> Vec<String> {
    let decode = |it: &Object| serde_json::from_value::<Definition>(it.definition.clone()).ok();
    let Some((before, after)) = decode(before).zip(decode(after)) else { return Vec::new() };

    let changes = smr_model::diff(&before, &after).into_iter().map(FieldChange::from);
    changes.map(|change| change_line(&change, false)).collect()
}

/// Rejects a changed identity, which would create a second object and leave the first unchanged.
/// Unparsable text is left for the cluster to reject.
fn check_same_identity(key: &ObjectKey, text: &str) -> Result<(), Error> {
    let parsed = smr_model::parse(text, &"edited".into());
    let keys = parsed.documents.iter().map(|document| document.definition.key());
    match keys.into_iter().find(|other| other != key) {
        Some(other) => Err(Error::IdentityChanged { was: key.to_string(), is: other.to_string() }),
        None => Ok(()),
    }
}

/// Writes a file that only its owner can read, in a new private directory.
fn write_temporary(name: &str, text: &str) -> Result<PathBuf, Error> {
    // It outlives this command if the edit is rejected.
    let dir = private_temp_dir("smr-edit-")?.keep();
    let failed = |path: &Path| {
        let path = path.to_owned();
        move |source| Error::Write { path, source }
    };
    let path = dir.join(format!("{}.yaml", name.replace(['/', '\\'], "-")));
    OpenOptions::new()
        .write(true)
        .create_new(true)
        .mode(0o600)
        .open(&path)
        .and_then(|mut file| file.write_all(text.as_bytes()))
        .map_err(failed(&path))?;
    Ok(path)
}

/// Removes the file's directory, including any backup files of the editor.
fn discard(file: &Path) {
    if let Some(dir) = file.parent() {
        let _ = fs::remove_dir_all(dir);
    }
}

fn edit(file: &Path) -> Result<String, Error> {
    let editor = std::env::var("EDITOR").ok().filter(|editor| !editor.trim().is_empty());
    let editor = editor.unwrap_or_else(|| "vi".to_owned());
    // Use a shell, because `EDITOR` may include arguments, such as `code --wait`.
    let status = Command::new("sh")
        .args(["-c", &format!("{editor} \"$1\""), "sh"])
        .arg(file)
        .status()
        .map_err(|source| Error::Editor { editor: editor.clone(), source })?;
    if !status.success() {
        let source = std::io::Error::other(format!("it exited with {status}"));
        return Err(Error::Editor { editor, source });
    }
    Ok(read_text(file)?)
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt as _;

    use super::*;

    #[test]
    fn an_edit_cannot_change_the_object_identity() {
        const TEXT: &str = "prefix: simplecontainer.io/v1\nkind: custom\nmeta: {group: a, \
                            name: b}\nspec: {k: v}\n";
        let key = "custom/a/b".parse::<ObjectRef>().unwrap().key("default").unwrap();
        assert!(!smr_model::parse(TEXT, &"edited".into()).has_errors());
        check_same_identity(&key, TEXT).unwrap();
        check_same_identity(&key, "kind: [").unwrap();
        for changed in [
            TEXT.replace("name: b", "name: c"),
            TEXT.replace("group: a", "group: c"),
            TEXT.replace("kind: custom", "kind: configuration")
                .replace("spec: {", "spec: {data: {")
                .replace("v}", "v}}"),
            format!("{TEXT}---\n{}", TEXT.replace("name: b", "name: c")),
        ] {
            let err = check_same_identity(&key, &changed).unwrap_err();
            assert!(
                err.to_string()
                    .starts_with("cannot change the object's identity from `custom/a/b` to"),
                "{err}"
            );
            let kept = Error::EditRejected { path: "kept".into(), source: Box::new(err) };
            assert_eq!(kept.exit_code(), 1);
        }
    }

    #[test]
    fn a_colleagues_change_is_shown_without_the_values_of_variables() {
        let object = |spec: serde_json::Value| {
            let meta = serde_json::json!({"group": "shop", "name": "web"});
            Object {
                key: ObjectKey::new(smr_model::Kind::Containers, "shop", "web"),
                definition: serde_json::json!({"kind": "containers", "meta": meta, "spec": spec}),
                generation: 1,
                revision: 1,
                created: jiff::Timestamp::UNIX_EPOCH,
                updated: jiff::Timestamp::UNIX_EPOCH,
                service_addresses: Default::default(),
            }
        };
        let before = object(serde_json::json!({"image": "web", "replicas": 2}));
        let after =
            object(serde_json::json!({"image": "web", "replicas": 3, "envs": ["MAIL=hunter2"]}));

        let shown = change_lines(&before, &after).join("\n");
        assert!(shown.contains("~ spec.replicas: 2 -> 3") && shown.contains("MAIL="), "{shown}");
        assert!(!shown.contains("hunter2"), "{shown}");
    }

    #[test]
    fn the_edited_file_is_private_and_no_editor_backup_remains() {
        let file = write_temporary("secret-g-n", "k: v").unwrap();
        let dir = file.parent().unwrap();
        for (path, mode) in [(dir, 0o700), (file.as_path(), 0o600)] {
            assert_eq!(fs::metadata(path).unwrap().permissions().mode() & 0o777, mode);
        }
        fs::write(dir.join("secret-g-n.yaml~"), "k: v").unwrap();
        discard(&file);
        assert!(!dir.exists());
    }
}
