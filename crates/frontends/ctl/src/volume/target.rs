//! `volume target add`: writes a `backuptarget` from files, so that no password is an argument.

use serde_json::{Value, json};
use smr_cli_runtime::{args::VolumeTargetAddArgs, error::Error, settings::Settings};
use smr_model::{Kind, ObjectKey};
use smr_pack::{escape_template, read_text};
use smr_wire::{ApplyQuery, Code};

use crate::{DONE, Outcome, job::refusal};

pub(super) async fn add(settings: &Settings, args: &VolumeTargetAddArgs) -> Outcome {
    let Some((group, name)) = args.name.split_once('/').filter(|it| !it.1.contains('/')) else {
        let message = format!("`{}` is not the name of a target", args.name);
        return Err(Error::usage(message, "write `GROUP/NAME`, such as `ops/offsite`"));
    };

    let password = read_text(&args.password_file)?;
    // restic trims its password file too.
    let password = password.lines().next().unwrap_or_default().trim();
    if password.is_empty() {
        let message = format!("the first line of `{}` is empty", args.password_file.display());
        return Err(Error::usage(message, "write the password there, and keep a copy elsewhere"));
    }

    let mut spec =
        json!({"url": escape_template(&args.url), "password": escape_template(password)});
    if let Some(path) = &args.env_file {
        let envs = variables(&read_text(path)?).map_err(|line| {
            let message = format!("{}:{line}: this line is not a variable", path.display());
            Error::usage(message, "write `KEY=VALUE`")
        })?;
        spec["envs"] = json!(envs);
    }

    let client = settings.client()?;
    let key = ObjectKey::new(Kind::Backuptarget, group, name);
    let new = json!({"kind": key.kind, "meta": {"group": group, "name": name}, "spec": {}});
    let stored = match client.object(&key, true).await {
        Ok(object) => object.definition,
        Err(error) if error.code() == Some(Code::NotFound) => new,
        Err(error) => return Err(error.into()),
    };
    let Some(definition) = updated(stored, &spec) else {
        let message = format!("`{}` has another password, which its backups need", args.name);
        let hint = "give the stored password, or add a target with another name and URL";
        return Err(refusal(Code::Conflict, message, hint.to_owned()));
    };

    let query =
        ApplyQuery { source: Some("volume target add".to_owned()), ..ApplyQuery::default() };
    for warning in client.apply(&query, definition.to_string()).await?.warnings {
        settings.printer.note(format_args!("warning: {}", warning.message));
    }
    settings.printer.line(format_args!(
        "{0} is stored; to use it, add `x-backup: {{to: {0}}}` to a Compose file",
        args.name
    ))?;
    settings.printer.note(
        "note: nothing can be restored without the password, so keep a copy outside the cluster",
    );
    Ok(DONE)
}

/// Sets the given fields and keeps the others. Returns `None` if that would change the password.
fn updated(mut definition: Value, given: &Value) -> Option<Value> {
    let stored = &definition["spec"]["password"];
    if !stored.is_null() && *stored != given["password"] {
        return None;
    }

    for (field, value) in given.as_object()? {
        definition["spec"][field] = value.clone();
    }
    Some(definition)
}

/// Parses `KEY=VALUE` lines, also as a shell script has them. Nothing is expanded. An error is the
/// number of a line, because its text may be a secret.
fn variables(text: &str) -> Result<Vec<String>, usize> {
    let mut all = Vec::new();
    for (index, line) in text.lines().map(str::trim).enumerate() {
        if line.is_empty() || line.starts_with('#') {
            continue;
        }

        let is_name = |name: &str| {
            !name.is_empty() && name.chars().all(|it| it.is_ascii_alphanumeric() || it == '_')
        };
        let pair = line.strip_prefix("export ").unwrap_or(line).split_once('=');
        let (name, value) = pair.filter(|it| is_name(it.0)).ok_or(index + 1)?;
        let unquoted =
            ['"', '\''].into_iter().find_map(|it| value.strip_prefix(it)?.strip_suffix(it));
        all.push(format!("{name}={}", escape_template(unquoted.unwrap_or(value))));
    }
    Ok(all)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_target_keeps_its_password_and_the_fields_that_are_not_given() {
        let stored = json!({"spec": {"url": "/a", "password": "p", "allowWorkers": true}});
        assert_eq!(updated(stored.clone(), &json!({"url": "/a", "password": "q"})), None);
        assert_eq!(
            updated(stored, &json!({"url": "/b", "password": "p"})),
            Some(json!({"spec": {"url": "/b", "password": "p", "allowWorkers": true}}))
        );
    }

    #[test]
    fn variables_are_taken_literally() {
        let text = "# keys\nexport A='x $y'\r\n\nB=b=c\n";
        assert_eq!(variables(text).unwrap(), ["A=x $y", "B=b=c"]);
        assert_eq!(variables("A=1\nsecret\n"), Err(2));
    }
}
