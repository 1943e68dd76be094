//! `convert`: turns a Compose file into editable definitions.

use std::{
    collections::BTreeMap,
    fs::OpenOptions,
    io::Write as _,
    os::unix::fs::OpenOptionsExt as _,
    path::{Path, PathBuf},
};

use smr_cli_runtime::{args::ConvertArgs, error::Error, settings::Settings};
use smr_model::{OMITTED_SECRET, Spec, to_yaml};
use smr_pack::{LoadedSources, SourceText};

use super::{DONE, Outcome};
use crate::source::{self, ReadOptions};

/// Prints the definitions, or writes them to files in a directory.
pub(crate) async fn run(settings: &Settings, args: ConvertArgs) -> Outcome {
    let mut options = ReadOptions::new(settings, &args.source.variables)?;
    options.compose.comments = true;
    options.compose.is_standalone = true;
    let mut loaded = LoadedSources::default();
    for group in source::group_by_project(&args.source.sources) {
        let more = source::project(&group, &options).await?;
        loaded.sources.extend(more.sources);
        loaded.objects.extend(more.objects);
    }
    for warning in validate(&loaded.sources)? {
        settings.printer.note(format_args!("warning: {warning}"));
    }
    let reveals = args.reveal || args.output.is_some();
    if loaded.objects.iter().any(|(kind, _)| kind == "secret" || kind == "httpauth") {
        settings.printer.note(if reveals {
            "note: the definitions contain the values of secrets; do not share or commit them"
        } else {
            "note: secrets are masked, so `apply` refuses this output; `--reveal` and `-o DIR` keep them"
        });
    }

    let text = |source| {
        without_secret(source).filter(|_| !reveals).unwrap_or_else(|| with_endpoint(source))
    };
    let texts: Vec<String> = loaded.sources.iter().map(text).collect();
    let Some(dir) = args.output else {
        settings.printer.bytes(texts.join("---\n").as_bytes())?;
        return Ok(DONE);
    };
    let mut files: BTreeMap<String, String> = BTreeMap::new();
    for ((kind, name), definition) in loaded.objects.iter().zip(&texts) {
        let text = files.entry(file_name(kind, name)).or_default();
        if !text.is_empty() {
            text.push_str("---\n");
        }
        text.push_str(definition);
    }
    write(&dir, &files)?;
    for name in files.keys() {
        settings.printer.line(dir.join(name).display())?;
    }
    Ok(DONE)
}

/// Returns the text of a `secret` or an `httpauth` without its content, because many can read the log of a pipeline.
fn without_secret(source: &SourceText) -> Option<String> {
    let mut definition = source.parse().documents.pop()?.definition;
    let values: Vec<&mut String> = match &mut definition.spec {
        Spec::Secret(spec) => {
            spec.data.append(&mut spec.binary_data);
            spec.data.values_mut().collect()
        }
        Spec::Httpauth(spec) => [&mut spec.password, &mut spec.htpasswd]
            .into_iter()
            .filter(|it| !it.is_empty())
            .collect(),
        _ => return None,
    };

    for value in values {
        OMITTED_SECRET.clone_into(value);
    }
    Some(to_yaml(&definition))
}

/// Returns the text of a definition, with `endpoint: vip` added if applying the Compose file would
/// give the service a virtual address. A plain definition has none by default.
fn with_endpoint(source: &SourceText) -> String {
    let gets_address = source.parse().documents.iter().any(|document| {
        matches!(&document.definition.spec, Spec::Containers(spec, _)
            if spec.endpoint.is_none() && spec.suits_virtual_address())
    });
    // `spec` is the last field, written as a block.
    if gets_address { format!("{}  endpoint: vip\n", source.text) } else { source.text.clone() }
}

/// Validates the definitions as `apply` would, and returns the warnings.
fn validate(sources: &[SourceText]) -> Result<Vec<String>, Error> {
    let (mut issues, mut warnings) = (Vec::new(), Vec::new());
    let parsed: Vec<_> = sources.iter().map(SourceText::parse).collect();
    let (mut files, mut definitions) = (BTreeMap::new(), BTreeMap::new());
    for (source, parsed) in sources.iter().zip(&parsed) {
        for definition in parsed.documents.iter().map(|it| &it.definition) {
            let key = definition.key();
            if let Some(other) = files.insert(key.clone(), &source.file) {
                issues.push(format!(
                    "{}: `{key}` is also defined by `{other}`; give the projects different names",
                    source.file
                ));
            }
            definitions.insert(key, definition);
        }
        issues.extend(parsed.errors().map(ToString::to_string));
        warnings.extend(parsed.warnings().map(ToString::to_string));
    }
    if let Some(it) = smr_ingress::find_conflict(&files.keys().cloned().collect(), &definitions) {
        issues.push(format!("{}: `{}`: {}; {}", files[it.key], it.key, it.message, it.hint));
    }
    if issues.is_empty() { Ok(warnings) } else { Err(Error::Definitions { issues }) }
}

/// Returns the output file name: one file per service, and one per kind for other objects.
fn file_name(kind: &str, name: &str) -> String {
    match kind {
        "containers" => format!("{name}.yaml"),
        kind => format!("{kind}s.yaml"),
    }
}

/// Writes the files. Writes none if any of them already exists.
pub(crate) fn write(dir: &Path, files: &BTreeMap<String, String>) -> Result<(), Error> {
    let failed = |path: PathBuf| move |source| Error::Write { path, source };
    std::fs::create_dir_all(dir).map_err(failed(dir.to_owned()))?;
    if let Some(name) = files.keys().find(|name| dir.join(name).exists()) {
        let message = format!("`{}` exists", dir.join(name).display());
        return Err(Error::usage(message, "specify an empty directory, or remove the file"));
    }
    for (name, text) in files {
        let path = dir.join(name);
        let mut file = OpenOptions::new()
            .write(true)
            .create_new(true)
            // Any file may contain a password, for example from `.env`.
            .mode(0o600)
            .open(&path)
            .map_err(failed(path.clone()))?;
        file.write_all(text.as_bytes()).map_err(failed(path))?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt as _;

    use super::*;

    #[test]
    fn invalid_definitions_are_refused_at_their_line_of_the_compose_file() {
        let text = "name: shop\nservices:\n  web:\n    image: web\n    dns: nowhere\n";
        let piece = SourceText::new("compose.yaml".to_owned(), text.to_owned());
        let found = smr_pack::read_project_text(piece, &[], &Default::default()).unwrap();
        let Err(Error::Definitions { issues }) = validate(&found.sources) else {
            panic!("it is accepted")
        };
        assert!(issues[0].starts_with("compose.yaml:5:"), "{issues:?}");
    }

    #[test]
    fn the_password_of_a_route_is_masked_and_the_mask_is_no_password() {
        let text = "name: shop\nservices: {web: {image: web, x-routes: [\
                    {host: a.test, auth: {username: staff, password: hunter22}}]}}";
        let piece = SourceText::new("compose.yaml".to_owned(), text.to_owned());
        let sources = smr_pack::read_project_text(piece, &[], &Default::default()).unwrap().sources;

        let login = sources.iter().find(|it| it.text.contains("hunter22")).unwrap();
        let masked = without_secret(login).unwrap();
        assert!(!masked.contains("hunter22"), "{masked}");
        assert!(validate(&[SourceText::new("masked.yaml".to_owned(), masked)]).is_err());
    }

    #[test]
    fn objects_that_cannot_be_applied_together_are_refused() {
        let sources = |project: &str, service: &str| {
            let text = format!("name: {project}\nservices: {{{service}}}\n");
            let piece = SourceText::new("compose.yaml".to_owned(), text);
            smr_pack::read_project_text(piece, &[], &Default::default()).unwrap().sources
        };
        let routed = "a: {image: a, x-routes: [a.test]}";
        for (other, expected) in
            [("my-shop", "is also defined"), ("blog", "route `a.test` belongs")]
        {
            let both = [sources("my_shop", routed), sources(other, routed)].concat();
            let Err(Error::Definitions { issues }) = validate(&both) else { panic!("{other}") };
            assert!(issues[0].contains(expected), "{issues:?}");
        }
    }

    #[test]
    fn services_keep_the_virtual_address_that_an_apply_would_give_them() {
        let text = "name: shop\nservices:\n  web: {image: web}\n  probe: {image: web, network_mode: host}\n";
        let piece = SourceText::new("compose.yaml".to_owned(), text.to_owned());
        let found = smr_pack::read_project_text(piece, &[], &Default::default()).unwrap();
        let mut with_address = Vec::new();
        for piece in &found.sources {
            let parsed = SourceText::new("converted.yaml".to_owned(), with_endpoint(piece)).parse();
            let definition = &parsed.documents[0].definition;
            if matches!(&definition.spec, Spec::Containers(spec, _) if spec.endpoint.is_some()) {
                with_address.push(definition.meta.name.clone());
            }
        }
        assert_eq!(with_address, ["web"]);
    }

    #[test]
    fn a_printed_secret_lacks_its_content_and_cannot_be_applied() {
        let text = "kind: secret\nmeta: {group: a, name: b}\nspec: {data: {a: hunter2}, binaryData: {b: aHVudGVy}}";
        let source = |text: &str| SourceText::new("compose.yaml".to_owned(), text.to_owned());

        let printed = without_secret(&source(text)).unwrap();
        assert!(!printed.contains("hunter2") && !printed.contains("aHVudGVy"), "{printed}");
        assert!(source(&printed).parse().errors().any(|it| it.hint.contains("--reveal")));
        assert_eq!(without_secret(&source(&text.replace("secret", "resource"))), None);
    }

    #[test]
    fn output_files_are_private_and_existing_ones_are_kept() {
        let dir = tempfile::tempdir().unwrap();
        let files: BTreeMap<String, String> =
            [("a.yaml".to_owned(), "a".to_owned()), (file_name("secret", "x"), "s".to_owned())]
                .into();
        write(dir.path(), &files).unwrap();
        for name in files.keys() {
            let mode = dir.path().join(name).metadata().unwrap().permissions().mode();
            assert_eq!(mode & 0o777, 0o600, "{name}");
        }
        assert_eq!(std::fs::read_to_string(dir.path().join("secrets.yaml")).unwrap(), "s");
        let refused = write(dir.path(), &files).unwrap_err().to_string();
        assert!(refused.contains("a.yaml` exists"), "{refused}");
    }
}
