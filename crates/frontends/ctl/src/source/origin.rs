//! Where a Compose project comes from, in words that are the same for every clone of its repository.

use std::{
    path::Path,
    process::{Command, Stdio},
};

/// Returns the repository with the project's directory in it, or else the path of that directory. Archives
/// and URLs often carry a version in their name, so they have no origin.
pub(crate) fn origin(source: &str) -> String {
    let path = Path::new(if source == "-" { "." } else { source });
    let path = path.canonicalize().ok().filter(|_| !super::is_archive(source));
    let Some(path) = path else { return String::new() };
    let directory = if path.is_dir() { path.as_path() } else { path.parent().unwrap_or(&path) };

    in_repository(directory).unwrap_or_else(|| directory.display().to_string())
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
            std::fs::write(directory.join("compose.yaml"), "").unwrap();
            git(&top, &["init", "-q"]).expect("git is installed");
            if let Some(url) = remote {
                git(&top, &["remote", "add", "origin", url]).unwrap();
            }

            let found = origin(directory.to_str().unwrap());
            assert_eq!(found, origin(directory.join("compose.yaml").to_str().unwrap()));
            found
        };

        assert_eq!(checkout("one", Some("git@example.com:acme/blog.git")), "acme/blog/deploy");
        assert_eq!(checkout("two", Some("https://example.com/acme/blog")), "acme/blog/deploy");
        assert_eq!(checkout("three", Some("https://example.com/acme/wiki")), "acme/wiki/deploy");
        assert!(checkout("four", None).ends_with("/four/deploy"));
        assert_eq!(origin("https://example.com/compose.yaml"), "");
    }
}
