//! Tests against real servers: HTTP with a password, SSH with a deploy key, `git daemon`, and a
//! local directory.

use std::{path::Path, process::Command, time::Duration};

use smr_git::{
    Author, Change, Credentials, Error, Limits, RepoUrl, Repository, SignatureError, Source,
};
use smr_integration::{GitRepository, GitServer, LOGIN};

fn here(program: &str) -> Command {
    Command::new(program)
}

fn source(address: &str, credentials: Credentials) -> Source {
    let address = RepoUrl::parse(address).unwrap();
    Source { address, credentials, host_key: None, limits: Limits::default() }
}

fn login() -> Credentials {
    Credentials::Password { user: LOGIN.0.to_owned(), password: LOGIN.1.to_owned().into() }
}

fn key(text: String) -> Credentials {
    Credentials::Key { private_key: text.into(), passphrase: None }
}

/// Runs `test` on a blocking thread, with servers, a repository and a directory for clones.
fn with_servers(test: impl FnOnce(&GitServer<'_>, &GitRepository, &Path) + Send + 'static) {
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let running = runtime.spawn_blocking(move || {
        let dir = tempfile::tempdir().unwrap();
        let Some(server) = GitServer::require(dir.path(), &here) else { return };
        let repository = server.repository("app").unwrap();
        test(&server, &repository, &dir.path().join("copies"));
    });
    runtime.block_on(running).unwrap();
}

/// Returns the files of a commit as `path: text`.
fn files(copy: &Repository, commit: &str, directory: &str) -> Vec<String> {
    let tree = copy.read(commit, directory, &|_| true).unwrap();
    let show =
        |file: &smr_git::File| format!("{}: {}", file.path, String::from_utf8_lossy(&file.bytes));
    tree.files.iter().map(show).collect()
}

#[test]
fn the_same_commit_comes_over_every_protocol() {
    with_servers(|server, repository, copies| {
        let first =
            repository.commit("First\n\nbody", &[("a.yaml", "1"), ("dir/b.yaml", "2")]).unwrap();
        repository.git(&["tag", "-a", "v1", "-m", "one"]).unwrap();
        repository.git(&["push", "-q", "origin", "v1"]).unwrap();
        let sources = [
            source(&server.http(repository), login()),
            source(&server.ssh(repository), key(server.key().unwrap())),
            source(&server.daemon(repository), Credentials::None),
            source(&repository.bare().to_string_lossy(), Credentials::None),
        ];
        let mut copied = Vec::new();
        for (number, source) in sources.iter().enumerate() {
            let copy = Repository::open(&copies.join(number.to_string())).unwrap();
            let fetched =
                copy.fetch(source, "").unwrap_or_else(|error| panic!("{source:?}: {error}"));
            assert_eq!(
                (fetched.commit.id.as_str(), fetched.branch.as_deref()),
                (first.as_str(), Some("main"))
            );
            assert_eq!(
                (fetched.commit.subject.as_str(), fetched.commit.author.as_str()),
                ("First", "Tester")
            );
            assert_eq!(files(&copy, &first, ""), ["a.yaml: 1", "dir/b.yaml: 2"]);
            assert_eq!(files(&copy, &first, "/dir/"), ["b.yaml: 2"]);
            assert_eq!(fetched.host_key.is_some(), source.address.is_ssh());
            copied.push(copy);
        }
        let second = repository.commit("Second", &[("a.yaml", "3")]).unwrap();
        for (copy, source) in copied.iter().zip(&sources) {
            assert_eq!(copy.fetch(source, "main").unwrap().commit.id, second, "{source:?}");
            assert_eq!(files(copy, &second, "")[0], "a.yaml: 3");
            let tagged = copy.fetch(source, "v1").unwrap();
            assert_eq!((tagged.commit.id.as_str(), tagged.branch), (first.as_str(), None));
            // An abbreviated ID of a commit that no branch or tag points to.
            assert_eq!(copy.fetch(source, &first[..10]).unwrap().commit.id, first, "{source:?}");
        }
    });
}

#[test]
fn errors_name_their_cause() {
    with_servers(|server, repository, copies| {
        let empty = server.repository("empty").unwrap();
        repository.commit("First", &[("a.yaml", "1")]).unwrap();
        let copy = Repository::open(copies).unwrap();
        let why = |source: &Source, revision: &str| copy.fetch(source, revision).unwrap_err();
        let http = server.http(repository);
        let wrong =
            Credentials::Password { user: "bot".to_owned(), password: "wrong".to_owned().into() };
        assert!(
            matches!(why(&source(&http, Credentials::None), ""), Error::Unauthorized { who, .. } if who == "anonymous users")
        );
        let refused = why(&source(&http, wrong), "");
        assert!(matches!(&refused, Error::Unauthorized { who, .. } if who == "user `bot`"));
        assert!(!refused.to_string().contains("wrong"));
        let gone = source(&http.replace("app", "gone"), login());
        assert!(matches!(why(&gone, ""), Error::NoRepository { .. }));
        assert!(matches!(why(&source(&server.http(&empty), login()), ""), Error::Empty { .. }));
        assert!(
            matches!(why(&source(&http, login()), "dev"), Error::NoRevision { known, .. } if known == "`main`")
        );
        let page = source(&http.replace("/git/app.git", "/app.git/description"), login());
        assert!(matches!(why(&page, ""), Error::NoRepository { .. } | Error::NotGit { .. }));
        let ssh = server.ssh(repository);
        let strange = source(&ssh, key(server.strange_key().unwrap()));
        assert!(matches!(why(&strange, ""), Error::Unauthorized { .. }));
        assert!(matches!(why(&source(&ssh, Credentials::None), ""), Error::Unauthorized { .. }));
        assert!(matches!(why(&source(&ssh, key("no key".to_owned())), ""), Error::Key { .. }));
        let gone = source(&ssh.replace("app.git", "gone.git"), key(server.key().unwrap()));
        assert!(
            matches!(why(&gone, ""), Error::Refused { message, .. } if message.contains("gone.git"))
        );
        let closed = source("http://127.0.0.1:1/app", Credentials::None);
        assert!(matches!(why(&closed, ""), Error::Unreachable { .. }));
        let nowhere = source("/nowhere/app.git", Credentials::None);
        assert!(matches!(why(&nowhere, ""), Error::NoRepository { .. }));
        let fetched = copy.fetch(&source(&http, login()), "").unwrap().commit.id;
        let directory = copy.read(&fetched, "missing", &|_| true).unwrap_err();
        assert!(matches!(directory, Error::NoDirectory { .. }));
    });
}

#[test]
fn an_ecdsa_key_with_a_passphrase_logs_in() {
    with_servers(|server, repository, copies| {
        repository.commit("First", &[("a.yaml", "1")]).unwrap();
        let private_key = server.new_key("open sesame").unwrap().into();
        let key = Credentials::Key { private_key, passphrase: Some("open sesame".into()) };
        Repository::open(copies).unwrap().fetch(&source(&server.ssh(repository), key), "").unwrap();
    });
}

#[test]
fn a_server_with_another_key_is_not_trusted() {
    with_servers(|server, repository, copies| {
        repository.commit("First", &[("a.yaml", "1")]).unwrap();
        let copy = Repository::open(copies).unwrap();
        let mut source = source(&server.ssh(repository), key(server.key().unwrap()));
        let shown = copy.fetch(&source, "").unwrap().host_key.unwrap();
        source.host_key = Some(shown);
        copy.fetch(&source, "").unwrap();
        source.host_key = Some(format!("127.0.0.1 {}", server.host_key().unwrap().trim()));
        copy.fetch(&source, "").unwrap();
        let other = std::fs::read_to_string(copies.join("../git/stranger.pub")).unwrap();
        source.host_key = Some(other);
        assert!(matches!(copy.fetch(&source, "").unwrap_err(), Error::HostKeyChanged { .. }));
    });
}

#[test]
fn downloads_stay_within_the_size_limit() {
    with_servers(|server, repository, copies| {
        let mut random = smr_integration::Random::new(7);
        let text: String =
            (0..400_000).map(|_| char::from(b'a' + random.below(26) as u8)).collect();
        repository.commit("Large", &[("a.yaml", &text)]).unwrap();
        let copy = Repository::open(copies).unwrap();
        for (address, credentials) in [
            (server.http(repository), login()),
            (server.ssh(repository), key(server.key().unwrap())),
            (server.daemon(repository), Credentials::None),
        ] {
            let mut source = source(&address, credentials);
            source.limits.bytes = 100_000;
            assert!(
                matches!(copy.fetch(&source, "").unwrap_err(), Error::TooLarge { .. }),
                "{address}"
            );
            source.limits = Limits { time: Duration::ZERO, ..Limits::default() };
            assert!(
                matches!(copy.fetch(&source, "").unwrap_err(), Error::TimedOut { .. }),
                "{address}"
            );
        }
    });
}

#[test]
fn symlinks_do_not_escape_the_repository() {
    with_servers(|_, repository, copies| {
        let link = |target: &str, name: &str| {
            let _ = std::fs::remove_file(repository.work().join(name));
            std::os::unix::fs::symlink(target, repository.work().join(name)).unwrap();
        };
        let source = source(&repository.bare().to_string_lossy(), Credentials::None);
        let copy = Repository::open(copies).unwrap();
        link("../shared.yaml", "app/b.yaml".trim_start_matches("app/"));
        repository.commit("Out", &[("shared.yaml", "1")]).unwrap();
        let commit = copy.fetch(&source, "").unwrap().commit.id;
        let error = copy.read(&commit, "", &|_| true).unwrap_err();
        assert!(
            matches!(&error, Error::SymlinkEscapes { path, .. } if path == "b.yaml"),
            "{error}"
        );
        link("shared.yaml", "b.yaml");
        let commit = repository.commit("In", &[]).unwrap();
        copy.fetch(&source, "").unwrap();
        assert_eq!(files(&copy, &commit, ""), ["b.yaml: 1", "shared.yaml: 1"]);
        link("/etc/passwd", "b.yaml");
        let commit = repository.commit("Away", &[]).unwrap();
        copy.fetch(&source, "").unwrap();
        assert!(matches!(copy.read(&commit, "", &|_| true), Err(Error::SymlinkEscapes { .. })));
    });
}

#[test]
fn a_change_is_pushed_unless_another_push_came_first() {
    with_servers(|server, repository, copies| {
        let files = [("a.yaml", "1"), ("dir/b.yaml", "2")];
        repository.commit("First", &files).unwrap();
        let author = Author { name: "smr".to_owned(), email: "smr@example.com".to_owned() };
        let change = |text: &str| {
            vec![Change { path: "dir/b.yaml".to_owned(), bytes: text.as_bytes().to_vec() }]
        };
        for (number, source) in [
            source(&server.http(repository), login()),
            source(&server.ssh(repository), key(server.key().unwrap())),
            source(&repository.bare().to_string_lossy(), Credentials::None),
        ]
        .iter()
        .enumerate()
        {
            let copy = Repository::open(&copies.join(number.to_string())).unwrap();
            let base = copy.fetch(source, "main").unwrap().commit.id;
            let text = format!("changed {number}");
            let pushed =
                copy.push(source, "main", &base, &change(&text), &author, "Change b").unwrap();
            assert_eq!(pushed.subject, "Change b");
            assert_eq!(repository.show("dir/b.yaml").unwrap(), text);
            assert_eq!(repository.show("a.yaml").unwrap(), "1");
            let late = copy.push(source, "main", &base, &change("late"), &author, "Late");
            assert!(matches!(late, Err(Error::BranchMoved { .. })), "{source:?}: {late:?}");
            assert_eq!(repository.show("dir/b.yaml").unwrap(), text);
        }
        let daemon = source(&server.daemon(repository), Credentials::None);
        let copy = Repository::open(&copies.join("daemon")).unwrap();
        let base = copy.fetch(&daemon, "").unwrap().commit.id;
        assert!(copy.push(&daemon, "main", &base, &change("x"), &author, "No").is_err());
    });
}

#[test]
fn signatures_are_checked() {
    with_servers(|_, repository, copies| {
        let key = |name: &str| copies.join("../git").join(name).display().to_string();
        let public = |name: &str| std::fs::read_to_string(key(&format!("{name}.pub"))).unwrap();
        let source = source(&repository.bare().to_string_lossy(), Credentials::None);
        let copy = Repository::open(copies).unwrap();
        let plain = repository.commit("Plain", &[("a.yaml", "1")]).unwrap();
        repository.git(&["config", "gpg.format", "ssh"]).unwrap();
        repository.git(&["config", "user.signingkey", &key("client")]).unwrap();
        repository.git(&["config", "commit.gpgsign", "true"]).unwrap();
        let signed = repository.commit("Signed", &[("a.yaml", "2")]).unwrap();
        copy.fetch(&source, "").unwrap();
        let trusted = [public("client")];
        assert!(copy.verify_signature(&signed, &trusted).unwrap().starts_with("SHA256:"));
        assert!(matches!(copy.verify_signature(&plain, &trusted), Err(SignatureError::Missing(_))));
        let others = [public("stranger")];
        assert!(matches!(
            copy.verify_signature(&signed, &others),
            Err(SignatureError::UntrustedKey { .. })
        ));
        let wrong = ["nothing".to_owned()];
        assert!(matches!(copy.verify_signature(&signed, &wrong), Err(SignatureError::Key(_))));
    });
}
