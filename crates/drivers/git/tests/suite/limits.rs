//! Untrusted servers and repository content cannot exceed the resource limits.

use crate::support::{COMMIT, Mock, answer, commit, hollow_blob, line, names, run, source, tree};
use smr_git::{Credentials, Error, Repository};
use tokio_util::sync::CancellationToken;

const FOLDER: i32 = 0o040_000;
const FILE: i32 = 0o100_644;
const LINK: i32 = 0o120_000;

fn login() -> Credentials {
    Credentials::Password { user: "bot".to_owned(), password: "hunter2".to_owned().into() }
}

#[test]
fn directory_nesting_is_bounded() {
    run(|dir| {
        let copy = Repository::open(dir).unwrap();
        let inner = git2::Repository::open(dir).unwrap();
        let file = inner.blob(b"text").unwrap();
        let mut top = tree(&inner, &[(b"a.yaml".to_vec(), FILE, file)]);
        for depth in 1..=2_000 {
            top = tree(&inner, &[(b"d".to_vec(), FOLDER, top)]);
            if depth == 60 {
                let read = copy.read(&commit(&inner, top, ""), "", &|_| true).unwrap();
                assert_eq!(read.files.len(), 1);
            }
        }
        let deep = commit(&inner, top, "");
        let refused = copy.read(&deep, "", &|_| true).unwrap_err();
        assert!(
            matches!(&refused, Error::TooManyFiles { limit, .. } if limit.contains("64 levels of nested directories"))
        );
        assert!(copy.read(&deep, &"d/".repeat(2_000), &|_| true).is_err());
        // The repository also controls the path in a symlink.
        let far = inner.blob("d/".repeat(2000).as_bytes()).unwrap();
        let entries = [(b"d".to_vec(), FOLDER, top), (b"a.yaml".to_vec(), LINK, far)];
        let linked = commit(&inner, tree(&inner, &entries), "");
        let refused = copy.read(&linked, "", &|path| path == "a.yaml").unwrap_err();
        assert!(matches!(refused, Error::SymlinkEscapes { .. }));
    });
}

#[test]
fn nothing_is_unpacked_before_its_size_is_known() {
    run(|dir| {
        let copy = Repository::open(dir).unwrap();
        let inner = git2::Repository::open(dir).unwrap();
        let large = hollow_blob(&inner, 1 << 40);
        for (mode, is_right) in [
            (FILE, (|it| matches!(it, Error::TooManyFiles { .. })) as fn(&Error) -> bool),
            (LINK, |it| matches!(it, Error::SymlinkEscapes { .. })),
        ] {
            let top = tree(&inner, &[(b"a.yaml".to_vec(), mode, large)]);
            let refused = copy.read(&commit(&inner, top, ""), "", &|_| true).unwrap_err();
            assert!(is_right(&refused), "{refused:?}");
        }
        let top = tree(&inner, &[]);
        let id = commit(&inner, top, &"long ".repeat(1 << 20));
        assert!(matches!(copy.commit(&id), Err(Error::LargeObject { what: "commit", .. })));
        let id = commit(&inner, top, &"long ".repeat(1 << 10));
        assert!(copy.commit(&id).unwrap().subject.len() < 400);
    });
}

#[test]
fn a_small_pack_does_not_become_a_large_one() {
    run(|dir| {
        let server = Mock::start(|request| {
            if request.starts_with("get") {
                return names("");
            }
            // A packfile whose header declares one blob of 1 GiB.
            let pack = [b"PACK\0\0\0\x02\0\0\0\x01" as &[u8], &[0xb0, 0x80, 0x80, 0x80, 0x20]];
            let body = [b"00000008NAK\n", pack.concat().as_slice(), &[0; 64]].concat();
            answer("200 OK", "content-type: application/x-git-upload-pack-result\r\n", &body)
        });
        let copy = Repository::open(dir).unwrap();
        let refused = copy.fetch(&source(&server.url(), Credentials::None), "").unwrap_err();
        assert!(matches!(refused, Error::Pack { .. }), "{refused:?}");
        assert!(refused.to_string().contains("256 MiB"), "{refused}");
    });
}

#[test]
fn name_length_is_bounded() {
    run(|dir| {
        let server = Mock::start(|_| {
            let long = "x".repeat(1000);
            let name = |number| line(&format!("{COMMIT} refs/heads/{long}{number}\n"));
            names(&(0..40_000).map(name).collect::<String>())
        });
        let copy = Repository::open(dir).unwrap();
        let refused = copy.fetch(&source(&server.url(), Credentials::None), "").unwrap_err();
        assert!(matches!(refused, Error::TooManyRefs { .. }), "{refused:?}");
    });
}

#[test]
fn a_password_does_not_follow_a_redirect_to_another_server() {
    run(|dir| {
        let other = Mock::start(|request| {
            if request.starts_with("get /public") {
                return names("");
            }
            answer("401 Unauthorized", "", b"")
        });
        let place = other.address;
        let first = Mock::start(move |request| {
            let path = request.split_whitespace().nth(1).unwrap();
            answer("302 Found", &format!("location: http://{place}{path}\r\n"), b"")
        });
        let copy = Repository::open(dir).unwrap();
        let refused = copy.fetch(&source(&first.url(), login()), "").unwrap_err();
        let expected = format!(
            "`{}` redirects to `{}`, but credentials are not forwarded to another server; set `repoURL` to \
             the correct URL",
            first.url(),
            other.url()
        );
        assert_eq!(refused.to_string(), expected);
        // A public repository on the other server is fetched entirely without credentials.
        let public = first.url().replace("app", "public");
        assert!(copy.fetch(&source(&public, login()), "").is_err());
        let asked = other.requests();
        assert!(asked.iter().any(|it| it.starts_with("post /public/git-upload-pack")), "{asked:?}");
        assert!(asked.iter().all(|it| !it.contains("authorization")), "{asked:?}");
        assert!(first.requests().iter().all(|it| it.contains("authorization: basic")));
    });
}

#[test]
fn work_stops_when_the_caller_is_gone() {
    run(|dir| {
        let inner = git2::Repository::init_bare(dir).unwrap();
        let file = inner.blob(b"text").unwrap();
        let top = tree(&inner, &[(b"a.yaml".to_vec(), FILE, file)]);
        let id = commit(&inner, top, "");
        let ending = CancellationToken::new();
        let copy = Repository::open(dir).unwrap().with_cancellation(ending.clone());
        assert_eq!(copy.read(&id, "", &|_| true).unwrap().files.len(), 1);
        // A server that accepts the request and never responds.
        let (hold, held) = std::sync::mpsc::channel::<()>();
        let asked = ending.clone();
        let server = Mock::start(move |_| {
            asked.cancel();
            let _ = held.recv();
            Vec::new()
        });
        let ended = copy.fetch(&source(&server.url(), Credentials::None), "").unwrap_err();
        assert!(matches!(ended, Error::Cancelled), "{ended:?}");
        assert!(matches!(copy.read(&id, "", &|_| true), Err(Error::Cancelled)));
        drop(hold);
    });
}
