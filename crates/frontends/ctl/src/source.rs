//! Sources of definitions: files, directories, packs, Compose files, URLs and standard input.

mod body;
mod options;
mod origin;
mod quiet;
mod repeated;

use std::{
    fs,
    path::{Path, PathBuf},
    time::Duration,
};

pub(crate) use body::Body;
pub(crate) use options::{ReadOptions, environment};
pub(crate) use origin::git;
pub(crate) use quiet::read_quietly;
use smr_cli_runtime::{
    error::Error,
    output::{wrap_for_stderr, write_stderr},
    temp_dir::{TempDir, private_temp_dir},
};
use smr_client::Download;
use smr_pack::{ComposeOptions, LoadedSources, SourceText};
use smr_template::Delimiters;

use crate::pack;

/// Download timeout.
const DOWNLOAD_TIMEOUT: Duration = Duration::from_secs(30);

/// The result of reading a source.
#[derive(Debug)]
pub(crate) enum Source {
    /// Texts that contain definitions.
    Loaded(LoadedSources),
    /// Not an existing path, but possibly a resource.
    NotAPath,
}

/// Reads one source, or the Compose files of one project. Packs are rendered with their variables
/// and Compose files are converted to definitions. Anything else is passed through unchanged.
pub(crate) async fn read(names: &[&str], options: &ReadOptions) -> Result<Source, Error> {
    let mut source = read_by_kind(names, options).await?;
    if let Source::Loaded(loaded) = &mut source {
        for origin in loaded.sources.iter_mut().flat_map(|piece| &mut piece.origin) {
            origin.place = origin::place(names[0]);
        }
    }
    Ok(source)
}

async fn read_by_kind(names: &[&str], options: &ReadOptions) -> Result<Source, Error> {
    let (name, set, now) = (names[0], options.set.as_slice(), options.now);
    if name == "-" {
        return from_text(smr_pack::read_stdin()?, options).await;
    }
    if name.starts_with("http://") || name.starts_with("https://") {
        return from_url(name, options).await;
    }
    if name.starts_with("oci://") {
        return from_registry(name, options).await;
    }
    let path = Path::new(name);
    if is_archive(name) && path.is_file() {
        let read = |source| Error::Read { path: path.to_owned(), source };
        return from_archive(&fs::read(path).map_err(read)?, name, options).await;
    }
    let no_decrypt = |piece| Ok(piece);
    if path.is_dir() {
        let read =
            |it: &ComposeOptions| smr_pack::read_encrypted_dir(path, set, now, it, &no_decrypt);
        return Ok(into_source(options.load(&options.compose, read).await?, options));
    }
    if smr_pack::is_compose_file(path) {
        let paths: Vec<PathBuf> = names.iter().map(PathBuf::from).collect();
        let read = |it: &ComposeOptions| smr_pack::read_project(&paths, set, it, &no_decrypt);
        return Ok(into_source(options.load(&options.compose, read).await?, options));
    }
    if path.exists() {
        let piece = smr_pack::read_file(path)?;
        // A removal needs only the names.
        if !options.compose.is_removal
            && smr_pack::is_in_pack(path)
            && smr_template::is_template(&piece.text, Delimiters::Pack)
        {
            return Err(Error::usage(
                format!(
                    "`{name}` is part of a pack, so its `{{{{ }}}}` expressions are not rendered on their own"
                ),
                "specify the directory that contains `Pack.yaml`",
            ));
        }
        return Ok(Source::Loaded(LoadedSources {
            sources: vec![piece],
            ..LoadedSources::default()
        }));
    }
    Ok(Source::NotAPath)
}

/// Reads sources that must form a Compose project.
pub(crate) async fn project(names: &[&str], options: &ReadOptions) -> Result<LoadedSources, Error> {
    let path = Path::new(names[0]);
    let no_decrypt = |piece| Ok(piece);
    let loaded = if smr_pack::is_compose_file(path) {
        let paths: Vec<PathBuf> = names.iter().map(PathBuf::from).collect();
        smr_pack::read_project(&paths, &options.set, &options.compose, &no_decrypt)?
    } else if path.is_dir() && smr_pack::is_project(path) {
        let (set, now) = (&options.set, options.now);
        smr_pack::read_encrypted_dir(path, set, now, &options.compose, &no_decrypt)?
    } else if names[0] == "-" || names[0].contains("://") {
        let piece = match names[0] {
            "-" => smr_pack::read_stdin()?,
            url => SourceText::new(
                url.to_owned(),
                smr_client::fetch_text(url, DOWNLOAD_TIMEOUT).await?,
            ),
        };
        project_text(piece, options).await?
    } else {
        let message = format!("`{}` is not a Compose file", names[0]);
        return Err(Error::usage(
            message,
            "specify a file with a `services` key, or its directory",
        ));
    };
    print_notes(&loaded);
    Ok(loaded)
}

/// Groups the sources that are read together: the Compose files of one project, where later files
/// override earlier ones. Prints a note if a Compose file follows another but starts a separate
/// project.
pub(crate) fn group_by_project(names: &[String]) -> Vec<Vec<&str>> {
    let mut groups: Vec<Vec<&str>> = Vec::new();
    for name in names {
        let path = Path::new(name);
        if let Some(group) = groups.last_mut() {
            let earlier: Vec<&Path> = group.iter().copied().map(Path::new).collect();
            if smr_pack::continues_project(&earlier, path) {
                group.push(name);
                continue;
            }
            if smr_pack::is_compose_file(earlier[0]) && smr_pack::is_compose_file(path) {
                write_stderr(&format!(
                    "note: `{name}` and `{}` are treated as separate projects; to merge them, list both in \
                     `COMPOSE_FILE` and specify the directory\n",
                    group[0]
                ));
            }
        }
        groups.push(vec![name]);
    }
    groups
}

/// Reads a standalone text that has no directory.
async fn from_text(piece: SourceText, options: &ReadOptions) -> Result<Source, Error> {
    if !smr_pack::is_compose(&piece.text) {
        return Ok(Source::Loaded(LoadedSources {
            sources: vec![piece],
            ..LoadedSources::default()
        }));
    }
    Ok(into_source(project_text(piece, options).await?, options))
}

/// Reads a standalone Compose file. For standard input, the current directory provides the project
/// name.
async fn project_text(piece: SourceText, options: &ReadOptions) -> Result<LoadedSources, Error> {
    let mut compose = options.compose.clone();
    if !piece.file.contains("://") {
        let cwd = std::env::current_dir().unwrap_or_default();
        compose.directory_name = cwd.file_name().map(|name| name.to_string_lossy().into_owned());
    }
    let read = |it: &ComposeOptions| smr_pack::read_project_text(piece.clone(), &options.set, it);
    options.load(&compose, read).await
}

/// Prints the warnings and notes, and wraps the result in a `Source`.
fn into_source(mut loaded: LoadedSources, options: &ReadOptions) -> Source {
    if let Some(dir) = &options.known_warnings {
        repeated::remove_known(&mut loaded, dir);
    }
    if !options.is_quiet {
        print_notes(&loaded);
    }
    Source::Loaded(loaded)
}

fn print_notes(loaded: &LoadedSources) {
    let warnings = loaded.warnings.iter().map(|it| format!("warning: {it}"));
    for line in warnings.chain(loaded.notes.iter().map(|it| format!("note: {it}"))) {
        write_stderr(&(wrap_for_stderr(&line, 2) + "\n"));
    }
}

/// Downloads a text or an archive. Archives are detected by content, not by name.
async fn from_url(url: &str, options: &ReadOptions) -> Result<Source, Error> {
    let limit = usize::try_from(smr_registry::PACK_LIMIT).unwrap_or(usize::MAX);
    let is_archive = &smr_registry::is_archive;
    match smr_client::fetch_text_or_archive(url, DOWNLOAD_TIMEOUT, is_archive, limit).await? {
        Download::Text(page) => from_text(SourceText::new(url.to_owned(), page), options).await,
        // Strip the query and fragment from the display name: they may contain a token.
        Download::Archive(archive) => {
            let name = url.split(['?', '#']).next().unwrap_or(url);
            from_archive(&archive, name, options).await
        }
    }
}

/// Reads an archive that holds a pack, a project or definitions. Messages call it `name`.
async fn from_archive(archive: &[u8], name: &str, options: &ReadOptions) -> Result<Source, Error> {
    let dir = private_temp_dir("smr-pack-")?;
    pack::unpack(archive, dir.path())?;
    from_temp_dir(&dir, name, options).await
}

/// Reads a pack from a registry, through a temporary directory.
async fn from_registry(name: &str, options: &ReadOptions) -> Result<Source, Error> {
    let dir = private_temp_dir("smr-pack-")?;
    pack::download(&options.home, name, &options.registry, dir.path()).await?;
    from_temp_dir(&dir, name, options).await
}

/// Reads sources unpacked into a temporary directory. Messages call it `name`.
async fn from_temp_dir(dir: &TempDir, name: &str, options: &ReadOptions) -> Result<Source, Error> {
    // Most archives wrap their contents in one top-level directory.
    let mut entries = fs::read_dir(dir.path()).into_iter().flatten().flatten();
    let top = match (entries.next(), entries.next()) {
        (Some(only), None) if only.path().is_dir() => only.path(),
        _ => dir.path().to_owned(),
    };
    let mut compose = options.compose.clone();
    // The content is untrusted, so it may not read local files, and its own files are only
    // temporary.
    compose.is_untrusted = true;
    if top == dir.path() {
        let last = name.rsplit('/').next().unwrap_or(name);
        compose.directory_name = last.split(['.', ':', '@']).next().map(str::to_owned);
    }
    let no_decrypt = |piece| Ok(piece);
    let (set, now) = (options.set.as_slice(), options.now);
    // Show the archive's name in messages instead of the temporary path.
    let temp_path = dir.path().display().to_string();
    let relabel = |text: &mut String| *text = text.replace(&temp_path, name);
    let read = |it: &ComposeOptions| {
        smr_pack::read_encrypted_dir(&top, set, now, it, &no_decrypt).map_err(|error| match error {
            smr_pack::Error::Compose { mut issues } => {
                issues.iter_mut().for_each(relabel);
                smr_pack::Error::Compose { issues }
            }
            error => error,
        })
    };
    let mut loaded = options.load(&compose, read).await?;
    loaded.warnings.iter_mut().chain(&mut loaded.notes).for_each(relabel);
    for piece in &mut loaded.sources {
        relabel(&mut piece.file);
        piece.directories.iter_mut().for_each(|it| relabel(&mut it.position));
        piece.line_files.values_mut().for_each(relabel);
        let unset = piece.variables.iter_mut().flat_map(|it| &mut it.unset);
        unset.for_each(|it| relabel(&mut it.position));
    }
    Ok(into_source(loaded, options))
}

pub(crate) fn is_archive(name: &str) -> bool {
    let name = name.to_lowercase();
    [".tar", ".tar.gz", ".tgz", ".zip"].iter().any(|suffix| name.ends_with(suffix))
}

/// Reads sources, none of which may be a resource. If they are one project, it also returns its inactive services.
pub(crate) async fn read_pieces(
    names: &[String],
    options: &ReadOptions,
) -> Result<(Vec<SourceText>, Option<Vec<String>>), Error> {
    refuse_unused_set(names, &options.set)?;
    let (mut pieces, mut project) = (Vec::new(), None);
    let groups = group_by_project(names);
    for group in &groups {
        match read(group, options).await? {
            Source::Loaded(loaded) => {
                // Track a project only if it is applied alone. Otherwise the other sources would
                // later count as its orphans.
                let is_whole = groups.len() == 1 && !loaded.objects.is_empty();
                project = is_whole.then_some(loaded.inactive);
                pieces.extend(loaded.sources);
            }
            Source::NotAPath => {
                return Err(Error::NoSuchSource { source_name: group[0].to_owned() });
            }
        }
    }
    Ok((pieces, project))
}

/// Like [`read_pieces`], and combines them into one request body.
pub(crate) async fn read_all(names: &[String], options: &ReadOptions) -> Result<Body, Error> {
    let (pieces, project) = read_pieces(names, options).await?;
    let mut body = Body::new(pieces);
    body.project = project;
    if body.is_empty() {
        return Err(no_definitions(names));
    }
    Ok(body)
}

/// Creates the error for sources that contain no definitions.
pub(crate) fn no_definitions(names: &[String]) -> Error {
    let names = names.iter().map(|name| if name == "-" { "standard input" } else { name });
    Error::NoDefinitions { source_name: names.collect::<Vec<_>>().join(" ") }
}

/// Fails if variables are set but no source is a pack or a Compose file, the only sources that use
/// them.
pub(crate) fn refuse_unused_set(names: &[String], set: &[String]) -> Result<(), Error> {
    let has_variables = |name: &String| {
        name == "-"
            || name.contains("://")
            || is_archive(name)
            || smr_pack::is_pack(Path::new(name))
            || smr_pack::is_project(Path::new(name))
    };
    if !set.is_empty() && !names.iter().any(has_variables) {
        return Err(Error::usage(
            "`--set` would have no effect: variables only work in packs and Compose files",
            "specify the directory that contains `Pack.yaml`, not one of its files, or omit `--set`",
        ));
    }
    Ok(())
}
