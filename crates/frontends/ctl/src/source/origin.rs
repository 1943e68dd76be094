//! Where a Compose project comes from, in words that are the same for every clone of its repository.

use std::{
    path::Path,
    process::{Command, Stdio},
};

/// Returns the [place](smr_model::ProjectOrigin::place) of a source.
pub(super) fn place(source: &str) -> String {
    let place = if source == "-" {
        std::env::current_dir().ok().and_then(|directory| of_input(&directory))
    } else if source.starts_with("http://") || source.starts_with("https://") {
        of_url(source)
    } else {
        of_path(source)
    };
    place.unwrap_or_default()
}

/// A directory holds one project, but may hold the archives of many.
fn of_path(source: &str) -> Option<String> {
    let path = Path::new(source).canonicalize().ok()?;
    let directory = if path.is_dir() { path.as_path() } else { path.parent()? };
    let place = in_repository(directory).unwrap_or_else(|| directory.display().to_string());

    let archive = path.file_name().filter(|_| path.is_file() && super::is_archive(source));
    Some(archive.map(|name| format!("{place}/{}", name.display())).unwrap_or(place))
}

/// Standard input is named after the current directory. That says nothing about it unless it is a project
/// or in a repository: over SSH, every application arrives in the same home directory.
fn of_input(directory: &Path) -> Option<String> {
    in_repository(directory)
        .or_else(|| smr_pack::is_project(directory).then(|| directory.display().to_string()))
}

/// The login may be a token, so it is left out. So may a query, but that may also select the application.
fn of_url(url: &str) -> Option<String> {
    let (scheme, rest) = url.split('#').next().filter(|it| !it.contains('?'))?.split_once("://")?;
    let (authority, path) = rest.split_once('/').unwrap_or((rest, ""));
    Some(format!("{scheme}://{}/{path}", authority.rsplit('@').next()?))
}

fn in_repository(directory: &Path) -> Option<String> {
    let remotes = git(directory, &["config", "--local", "--get-regexp", r"^remote\..*\.url$"])?;
    let remotes = remotes.lines().filter_map(|line| line.split_once(' '));
    let (_, url) = remotes.min_by_key(|(key, _)| *key != "remote.origin.url")?;

    let inner = git(directory, &["rev-parse", "--show-prefix"])?;
    Some(format!("{}/{inner}", repository(url)).trim_end_matches('/').to_owned())
}

/// Returns the path of a repository on its server. The login may be a token, and the host differs between
/// SSH, HTTPS and the aliases of `~/.ssh/config`, so both are left out.
fn repository(url: &str) -> String {
    let path = if url.starts_with(['/', '.']) {
        url.to_owned()
    } else if let Some(path) = url.strip_prefix("file://") {
        path.to_owned()
    } else {
        let (separator, rest) = url.split_once("://").map_or((':', url), |(_, rest)| ('/', rest));
        let address = rest.rsplit('@').next().unwrap_or_default();
        let path = address.split_once(separator).map_or("", |(_, path)| path);
        path.split(['?', '#']).next().unwrap_or_default().trim_start_matches('/').to_lowercase()
    };
    path.trim_end_matches('/').trim_end_matches(".git").trim_end_matches('/').to_owned()
}

/// Returns the output of `git` in a directory, if it is installed and succeeds.
pub(crate) fn git(directory: &Path, arguments: &[&str]) -> Option<String> {
    let mut git = Command::new("git");
    let output = git.arg("-C").arg(directory).args(arguments).stdin(Stdio::null()).output().ok()?;
    output.status.success().then(|| String::from_utf8_lossy(&output.stdout).trim().to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_spelling_of_a_remote_is_one_repository_without_its_login() {
        for url in [
            "git@example.com:acme/shop.git",
            "work:acme/shop",
            "ssh://git@ssh.example.com:443/acme/shop.git",
            "https://example.com/Acme/Shop/",
            "https://ci:to/k@en@example.com/acme/shop.git",
            "https://example.com/acme/shop.git?token=secret",
        ] {
            assert_eq!(repository(url), "acme/shop", "{url}");
        }
        assert_eq!(repository("file:///srv/shop/.git"), repository("/srv/shop.git"));
    }

    #[test]
    fn clones_share_an_origin_and_other_directories_do_not() {
        let root = tempfile::tempdir().unwrap();
        let checkout = |name: &str, remote: Option<&str>| {
            let (top, directory) = (root.path().join(name), root.path().join(name).join("deploy"));
            std::fs::create_dir_all(&directory).unwrap();
            std::fs::write(directory.join("compose.yaml"), "services: {}").unwrap();
            git(&top, &["init", "-q"]).expect("git is installed");
            if let Some(url) = remote {
                git(&top, &["remote", "add", "origin", url]).unwrap();
            }

            let found = place(directory.to_str().unwrap());
            assert_eq!(found, place(directory.join("compose.yaml").to_str().unwrap()));
            assert_eq!(of_input(&directory).as_ref(), Some(&found));

            let archive = directory.join("app.tgz");
            std::fs::write(&archive, "").unwrap();
            assert_eq!(place(archive.to_str().unwrap()), format!("{found}/app.tgz"));
            found
        };

        assert_eq!(checkout("one", Some("git@example.com:acme/blog.git")), "acme/blog/deploy");
        assert_eq!(checkout("two", Some("https://example.com/acme/blog")), "acme/blog/deploy");
        assert_eq!(checkout("three", Some("https://example.com/acme/wiki")), "acme/wiki/deploy");
        assert!(checkout("four", None).ends_with("/four/deploy"));
        assert_eq!(of_input(root.path()), None, "it has no project");
    }

    #[test]
    fn the_place_of_a_url_has_no_token() {
        for (source, expected) in [
            ("https://ci:t@ken@a.test/blog@2/deploy.tgz#x", "https://a.test/blog@2/deploy.tgz"),
            ("https://a.test/deploy.tgz?app=blog&token=secret", ""),
        ] {
            assert_eq!(place(source), expected);
        }
    }
}
