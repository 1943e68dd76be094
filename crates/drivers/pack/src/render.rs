//! Packs: definitions rendered with `{{ }}` and variables.

use std::{
    collections::BTreeSet,
    path::{Path, PathBuf},
};

use smr_model::{Variable, Variables, parse_variables};
use smr_template::{Context, Delimiters};

use crate::{
    Decrypt, Error, LoadedSources, SourceText,
    file::{self, Listing, find_yaml, has_definitions},
    file_system::FileSystem,
};

const VARIABLES_FILE: &str = "variables";
/// Work budget for a whole pack, in bytes read and built. The per-file limit alone would not bound
/// a pack with thousands of small files.
const WORK_BUDGET: u64 = 256 << 20;

/// Renders the definitions of a pack in byte order of their names.
pub(crate) fn render(
    fs: &dyn FileSystem,
    definitions: &Path,
    set: &[String],
    now: jiff::Timestamp,
    decrypt: &Decrypt<'_>,
) -> Result<LoadedSources, Error> {
    render_within(WORK_BUDGET, fs, definitions, set, now, decrypt)
}

fn render_within(
    mut budget: u64,
    fs: &dyn FileSystem,
    definitions: &Path,
    set: &[String],
    now: jiff::Timestamp,
    decrypt: &Decrypt<'_>,
) -> Result<LoadedSources, Error> {
    let path = find_yaml(fs, definitions, VARIABLES_FILE);
    let written = match &path {
        Some(path) => read_variables(path, &decrypt(fs.read_source(path)?)?.text)?,
        None => Variables::new(),
    };
    let size = path.as_ref().and_then(|path| fs.file_size(path)).unwrap_or(0);
    let mut variables = written.clone();
    let assignments =
        set.iter().map(|text| parse_assignment(text)).collect::<Result<Vec<_>, _>>()?;
    for (key, value) in &assignments {
        assign(&mut variables, key, value);
    }
    let context = Context { variables: (&variables).into(), lookup: None, now };
    let mut used = UsedVariables(BTreeSet::new());
    let mut found = LoadedSources::default();
    for path in files(fs, definitions, path.as_deref(), &mut found.warnings)? {
        let source = decrypt(fs.read_source(&path)?)?;
        let failed = |err| Error::Template { file: source.file.clone(), source: Box::new(err) };
        used.0.extend(
            smr_template::check(&source.text, Delimiters::Pack, false).map_err(failed)?.paths,
        );
        let rendered =
            smr_template::render(&source.text, Delimiters::Pack, &context).map_err(failed)?;
        // Every definition receives all variables, so charge their size each time.
        budget = match budget.checked_sub(rendered.work + size) {
            Some(budget) => budget,
            None => return Err(Error::TooMuchWork { file: source.file }),
        };
        found.sources.push(SourceText { text: rendered.text, lines: rendered.lines, ..source });
    }
    for (key, value) in &assignments {
        used.check(key, value, &written, &mut found.warnings)?;
    }
    Ok(found)
}

/// Returns the files to render, and warns about skipped ones that may have been intended.
fn files(
    fs: &dyn FileSystem,
    definitions: &Path,
    variables: Option<&Path>,
    warnings: &mut Vec<String>,
) -> Result<Vec<PathBuf>, Error> {
    let listing = Listing::read(fs, definitions, true)?;
    let mut files = Vec::new();
    for path in listing.definitions {
        // Files with an extension other than `.yaml` may belong to other programs.
        let is_usual = path.extension().is_some_and(|extension| extension == "yaml");
        if Some(path.as_path()) != variables && (is_usual || has_definitions(fs, &path)) {
            files.push(path);
        }
    }
    warnings.extend(listing.skipped.iter().map(file::skipped_warning));
    Ok(files)
}

/// Parses variables. Errors give positions but never quote the file.
fn read_variables(path: &Path, text: &str) -> Result<Variables, Error> {
    let source = path.display().to_string().as_str().into();
    parse_variables(text, &source).map_err(|issues| Error::Variables {
        issues: issues.iter().filter(|issue| issue.is_error()).map(ToString::to_string).collect(),
    })
}

/// Parses `KEY=VALUE`, splitting the key at dots.
pub(crate) fn parse_assignment(text: &str) -> Result<(Vec<&str>, &str), Error> {
    let invalid = || Error::Assignment { text: text.to_owned() };
    let (key, value) = text.split_once('=').ok_or_else(invalid)?;
    Ok((key.trim().split('.').map(str::trim).collect(), value.trim()))
}

/// Sets a variable, matching existing names case-insensitively.
fn assign(variables: &mut Variables, key: &[&str], value: &str) {
    let Some((first, rest)) = key.split_first() else { return };
    let written = variables.keys().find(|name| eq_ignore_case(name, first)).cloned();
    let name = written.unwrap_or_else(|| (*first).to_owned());
    if rest.is_empty() {
        variables.insert(name, Variable::Text(value.to_owned()));
        return;
    }
    let entry = variables.entry(name).or_insert_with(|| Variable::Map(Variables::new()));
    if !matches!(entry, Variable::Map(_)) {
        *entry = Variable::Map(Variables::new());
    }
    if let Variable::Map(nested) = entry {
        assign(nested, rest, value);
    }
}

fn eq_ignore_case(one: &str, other: &str) -> bool {
    one.to_lowercase() == other.to_lowercase()
}

/// Paths of variables that definitions use.
struct UsedVariables(BTreeSet<Vec<String>>);

impl UsedVariables {
    /// Returns whether a definition uses the variable, one of its parents or one of its children.
    fn has(&self, key: &[&str]) -> bool {
        self.0
            .iter()
            .any(|path| path.iter().zip(key).all(|(one, other)| eq_ignore_case(one, other)))
    }

    /// Refuses a misspelt name, which would deploy the default. Warns of other assignments that may be a
    /// mistake; an unused one may be meant for another source.
    fn check(
        &self,
        key: &[&str],
        value: &str,
        written: &Variables,
        warnings: &mut Vec<String>,
    ) -> Result<(), Error> {
        let name = key.join(".");
        if !self.has(key) {
            let known = self.0.iter().map(|path| path.join("."));
            let suggestion = known
                .map(|known| {
                    (strsim::osa_distance(&known.to_lowercase(), &name.to_lowercase()), known)
                })
                .filter(|(distance, known)| *distance <= 2 && !known.is_empty())
                .min();
            let message = format!("`--set {name}` has no effect: no definition uses `{name}`");
            if let Some((_, known)) = suggestion {
                let issues = vec![format!("{message}; did you mean `{known}`?")];
                return Err(Error::Variables { issues });
            }
            warnings.push(message);
        }
        let second = value.split(',').skip(1).find_map(|part| {
            let key = part.split_once('=')?.0.trim();
            let elements: Vec<&str> = key.split('.').collect();
            let is_known = written.keys().any(|name| eq_ignore_case(name, elements[0]))
                || self
                    .0
                    .iter()
                    .any(|path| path.first().is_some_and(|name| eq_ignore_case(name, elements[0])));
            is_known.then_some(key)
        });
        if let Some(second) = second {
            warnings.push(format!(
                "`--set` sets one variable, so `{second}` is part of the value of `{name}`; write \
                 `--set` again for each variable"
            ));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn variables(text: &str, set: &[&str]) -> Variables {
        let mut variables = read_variables(Path::new("variables.yaml"), text).unwrap();
        for text in set {
            let (key, value) = parse_assignment(text).unwrap();
            assign(&mut variables, &key, value);
        }
        variables
    }

    #[test]
    fn the_total_size_of_many_small_definitions_is_bounded() {
        let dir = tempfile::tempdir().unwrap();
        let write = |name: &str, text: &str| std::fs::write(dir.path().join(name), text).unwrap();
        write("variables.yaml", &format!("long: {}\nshort: a\n", "x".repeat(10_000)));
        for number in 0..20 {
            write(&format!("{number:02}.yaml"), "kind: configuration\na: {{ .short }}\n");
        }
        let read = |work| {
            render_within(
                work,
                &crate::disk::Disk::TRUSTED,
                dir.path(),
                &[],
                jiff::Timestamp::UNIX_EPOCH,
                &|source| Ok(source),
            )
        };
        assert_eq!(read(300_000).unwrap().sources.len(), 20);
        let refused = read(100_000).unwrap_err().to_string();
        assert!(refused.contains("09.yaml: rendering the pack takes"), "{refused}");
    }

    #[test]
    fn assignments_override_and_nest() {
        let text = |text: &str| Variable::Text(text.to_owned());
        let set = variables(
            "Traefik:\n  Certificate: a\n  port: 80\nuser: x\n",
            &["traefik.certificate= b=c ", "User.Name=me"],
        );
        let Variable::Map(traefik) = &set["Traefik"] else { panic!("a mapping") };
        assert_eq!(traefik["Certificate"], text("b=c"));
        assert!(matches!(&traefik["port"], Variable::Plain { text, .. } if text == "80"));
        assert_eq!(set["user"], Variable::Map([("Name".to_owned(), text("me"))].into()));
        assert_eq!(variables("# nothing\n---\n", &["a=1"]), [("a".to_owned(), text("1"))].into());
        assert_eq!(parse_assignment("x").unwrap_err().to_string(), "`x` is not an assignment");
    }

    #[test]
    fn a_used_variable_covers_its_parents_and_children() {
        let path = |text: &str| text.split('.').map(str::to_owned).collect::<Vec<_>>();
        let used = UsedVariables([path("web.tag"), path("env")].into());
        let has = |key: &str| used.has(&key.split('.').collect::<Vec<_>>());
        assert!(has("web.tag") && has("Web.Tag") && has("env.LEVEL") && has("web"));
        assert!(!has("web.tga") && !has("tag"));
        assert!(UsedVariables([Vec::new()].into()).has(&["anything"]));
    }
}
