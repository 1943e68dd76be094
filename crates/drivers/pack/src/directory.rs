//! Reads a directory that holds a pack, a Compose project or plain definitions.

use std::path::Path;

use crate::{
    ComposeOptions, Decrypt, Error, LoadedSources, MemoryDir, SourceText, compose::read_project_in,
    disk::Disk, file, file_system::FileSystem, project_files::ProjectFiles, render::render,
};

/// Returns whether a directory has a `Pack.yaml`.
pub fn is_pack(dir: &Path) -> bool {
    file::find_yaml(&Disk::TRUSTED, dir, "Pack").is_some()
}

/// Returns whether a file is one of the definitions of a pack.
pub fn is_in_pack(path: &Path) -> bool {
    let definitions = path.parent().filter(|dir| dir.ends_with("definitions"));
    let pack = definitions.and_then(Path::parent);
    // For `definitions/web.yaml`, the pack is the current directory.
    pack.is_some_and(|dir| is_pack(or_current_dir(dir)))
}

fn or_current_dir(dir: &Path) -> &Path {
    if dir.as_os_str().is_empty() { Path::new(".") } else { dir }
}

/// Reads a directory. A pack is rendered with its variables and the assignments in `set`, a Compose
/// project is converted, and plain definitions are returned unchanged.
///
/// # Errors
/// An incomplete pack, unreadable files, or invalid variables or templates.
pub fn read_dir(dir: &Path, set: &[String], now: jiff::Timestamp) -> Result<LoadedSources, Error> {
    read_encrypted_dir(dir, set, now, &ComposeOptions::default(), &|source| Ok(source))
}

/// Works like [`read_dir`] for files that may be encrypted. `decrypt` receives the text of each
/// file first, so plaintext is never written to disk.
///
/// # Errors
/// As [`read_dir`], and any error from `decrypt`.
pub fn read_encrypted_dir(
    dir: &Path,
    set: &[String],
    now: jiff::Timestamp,
    compose: &ComposeOptions,
    decrypt: &Decrypt<'_>,
) -> Result<LoadedSources, Error> {
    let disk = Disk::new(dir, compose.is_untrusted)?;
    let checked = |source: SourceText| {
        disk.confined.as_ref().map_or(Ok(()), |confined| confined.check(&source))?;
        decrypt(source)
    };
    read(&disk, dir, set, now, compose, decrypt, &checked)
}

/// Works like [`read_encrypted_dir`] for an untrusted directory in memory. It never uses the disk.
///
/// # Errors
/// As [`read_encrypted_dir`].
pub fn read_memory_dir(
    dir: &MemoryDir<'_>,
    set: &[String],
    now: jiff::Timestamp,
    compose: &ComposeOptions,
    decrypt: &Decrypt<'_>,
) -> Result<LoadedSources, Error> {
    let compose = ComposeOptions { is_untrusted: true, ..compose.clone() };
    read(dir, dir.name, set, now, &compose, decrypt, decrypt)
}

/// Reads a directory of `fs`. `decrypt` receives the files of a Compose project, which are confined
/// before they are read, and `checked` receives definitions and variables.
fn read(
    fs: &dyn FileSystem,
    dir: &Path,
    set: &[String],
    now: jiff::Timestamp,
    compose: &ComposeOptions,
    decrypt: &Decrypt<'_>,
    checked: &Decrypt<'_>,
) -> Result<LoadedSources, Error> {
    let definitions = dir.join("definitions");
    let not_a_pack = |missing| Error::NotAPack { dir: or_current_dir(dir).to_owned(), missing };
    match (file::find_yaml(fs, dir, "Pack").is_some(), fs.is_dir(&definitions)) {
        (true, true) => render(fs, &definitions, set, now, checked),
        (true, false) => Err(not_a_pack(definitions)),
        (false, true) => Err(not_a_pack(dir.join("Pack.yaml"))),
        (false, false) => {
            let ProjectFiles { paths: project, variables: mut environment, warnings } =
                ProjectFiles::find(fs, dir, set, compose, decrypt)?;
            if !project.is_empty() {
                // These come from a `.env`, which ranks below the cluster.
                environment.retain(|name, _| !compose.stored.has(name));
                environment.extend(compose.environment.clone());
                let compose = ComposeOptions { environment, ..compose.clone() };
                let mut found = read_project_in(fs, &project, set, &compose, decrypt)?;
                found.warnings.extend(warnings);
                for path in file::Listing::read(fs, dir, false)?.definitions {
                    if !compose.reads_definitions
                        && !project.contains(&path)
                        && file::has_definitions(fs, &path)
                    {
                        let reason =
                            "the directory is a Compose project; specify this file as well";
                        found.warnings.push(file::skipped_warning(&(path, reason.to_owned())));
                    }
                }
                return Ok(found);
            }
            let listing = file::Listing::read(fs, dir, false)?;
            let sources = listing.definitions.iter().map(|path| checked(fs.read_source(path)?));
            Ok(LoadedSources {
                sources: sources.collect::<Result<_, _>>()?,
                warnings: listing.skipped.iter().map(file::skipped_warning).collect(),
                ..LoadedSources::default()
            })
        }
    }
}

#[cfg(test)]
mod tests {
    use std::{fs, os::unix::fs::PermissionsExt as _};

    use super::*;

    const WEB: &[u8] = b"services: {web: {image: web}}\n";

    fn options() -> ComposeOptions {
        let directory_name = Some("shop".to_owned());
        ComposeOptions { directory_name, is_untrusted: true, ..ComposeOptions::default() }
    }

    fn read(name: &str, files: &[(&str, &[u8])]) -> Result<LoadedSources, Error> {
        let mut dir = MemoryDir::new(name);
        for (path, bytes) in files {
            dir.add(path, bytes, path.contains(".sh")).unwrap();
        }
        read_memory_dir(&dir, &[], jiff::Timestamp::UNIX_EPOCH, &options(), &Ok)
    }

    /// Asserts that memory and disk give the same result, which contains `expected`.
    fn check(files: &[(&str, &[u8])], expected: &str) {
        let dir = tempfile::tempdir().unwrap();
        for (name, bytes) in files {
            let path = dir.path().join(name);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(&path, bytes).unwrap();
            let mode = if name.contains(".sh") { 0o700 } else { 0o600 };
            fs::set_permissions(path, fs::Permissions::from_mode(mode)).unwrap();
        }
        let describe = |result: Result<LoadedSources, Error>| match result {
            Ok(loaded) => format!("{loaded:?}"),
            Err(error) => error.to_string(),
        };
        let now = jiff::Timestamp::UNIX_EPOCH;
        let on_disk = describe(read_encrypted_dir(dir.path(), &[], now, &options(), &Ok));
        assert!(on_disk.contains(expected), "{on_disk}");
        let path = dir.path().display().to_string();
        for (name, prefix, shown) in [("apps/shop", "apps/shop/", "apps/shop"), ("", "", ".")] {
            let wanted = on_disk.replace(&format!("{path}/"), prefix).replace(&path, shown);
            assert_eq!(describe(read(name, files)), wanted);
        }
    }

    #[test]
    fn definitions_and_packs_are_read_as_from_the_disk() {
        check(&[], "sources: []");
        check(&[("b.json", b"{}"), ("B.YML", b"a: 1"), (".a.yaml", b"kind: x")], "B.YML");
        check(&[("a.yaml.txt", b"kind: x"), ("more/a.yaml", b"kind: x")], "is skipped");
        check(&[("a.yaml", b"title: Caf\xe9")], "cannot read");
        check(&[("pack.yml", b"name: a")], "is not a pack");
        check(&[("definitions/a.yaml", b"kind: x")], "is not a pack");
        let variables: (&str, &[u8]) = ("definitions/variables.yaml", b"tag: seven");
        check(&[("Pack.yaml", b""), variables, ("definitions/a.yaml", b"{{ .tag }}")], "seven");
    }

    #[test]
    fn compose_projects_are_read_as_from_the_disk() {
        check(&[("compose.yaml", WEB), ("compose.yml", WEB), ("a.yaml", b"kind: x")], "skipped");
        let mounts = b"services: {web: {image: web, volumes: ['./bin:/opt:ro', './data:/data']}}";
        check(&[("compose.yaml", mounts), ("bin/run.sh", b"true"), ("bin/a/b", b"")], "run.sh");
        let env = b"services: {web: {image: web, env_file: ../web.env}}";
        let listed: (&str, &[u8]) = (".env", b"COMPOSE_FILE=prod/a.yaml");
        check(&[listed, ("prod/a.yaml", env), ("web.env", b"LEVEL=debug")], "LEVEL");
        check(&[listed, ("prod/a.yaml", env)], "web.env");
        check(&[(".env", b"COMPOSE_FILE=no/../a.yaml"), ("a.yaml", WEB)], "does not exist");
        check(&[(".env", b"COMPOSE_FILE=../a.yaml"), ("a.yaml", WEB)], "is outside");
    }

    #[test]
    fn paths_outside_the_directory_are_rejected() {
        for name in ["", "shop"] {
            for path in ["../web.env", "../../../web.env", "../shop/web.env", "/web.env"] {
                let text = format!("services: {{web: {{image: web, env_file: {path}}}}}");
                let files = [("compose.yaml", text.as_bytes()), ("web.env", b"A=1")];
                let error = read(name, &files).unwrap_err().to_string();
                assert!(error.contains("is outside the project directory"), "{path}: {error}");
            }
        }
    }

    #[test]
    fn a_name_cannot_be_both_a_file_and_a_directory() {
        for [first, second] in [["a", "a/b"], ["a/b", "a"]] {
            let mut dir = MemoryDir::new("shop");
            dir.add(first, b"", false).unwrap();
            let error = dir.add(second, b"", false).unwrap_err().to_string();
            assert!(error.starts_with(&format!("`shop/{second}` conflicts")), "{error}");
        }
    }
}
