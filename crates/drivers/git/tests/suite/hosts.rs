//! Behavior of Git hosting services that the real servers in the other tests lack.

use std::{
    net::{Shutdown, TcpListener},
    path::Path,
};

use crate::support::{Mock, answer, commit, line, run, source, tree};
use smr_git::{Credentials, Error, Repository};

/// Serves one commit and returns the server and the commit ID. `refusal` returns the status for
/// requests to reject.
fn host(
    dir: &Path,
    capabilities: &'static str,
    refusal: impl Fn(&str) -> Option<&'static str> + Send + 'static,
) -> (Mock, String) {
    let origin = git2::Repository::init_bare(dir.join("origin")).unwrap();
    let id = commit(&origin, tree(&origin, &[]), "First");
    let (mut builder, mut pack) = (origin.packbuilder().unwrap(), git2::Buf::new());
    builder.insert_commit(id.parse().unwrap()).unwrap();
    builder.write_buf(&mut pack).unwrap();
    let band = format!("{:04x}\x01", pack.len() + 5);
    let pack = [band.as_bytes(), &pack, b"0000"].concat();
    let service = line("# service=git-upload-pack\n");
    let main = line(&format!("{id} refs/heads/main\0side-band-64k {capabilities}\n"));
    let server = Mock::start(move |request| {
        if let Some(status) = refusal(request) {
            return answer(status, "", b"");
        }
        let (kind, body) = if request.starts_with("get") {
            ("advertisement", format!("{service}0000{main}0000").into_bytes())
        } else {
            let shallow = if request.contains("deepen") { "0000" } else { "" };
            ("result", [shallow.as_bytes(), b"0008NAK\n", &pack].concat())
        };
        answer("200 OK", &format!("content-type: application/x-git-upload-pack-{kind}\r\n"), &body)
    });
    (server, id)
}

fn fetch(dir: &Path, url: &str) -> Result<String, Error> {
    let copy = Repository::open(&dir.join("copy"))?;
    Ok(copy.fetch(&source(url, Credentials::None), "main")?.commit.id)
}

fn has_login(request: &str) -> bool {
    request.contains("authorization: ")
}

#[test]
fn a_user_without_a_password_is_not_sent_to_a_public_repository() {
    run(|dir| {
        let (server, id) = host(dir, "shallow", |it| has_login(it).then_some("401 Unauthorized"));
        assert_eq!(fetch(dir, &server.url().replace("//", "//kim@")).unwrap(), id);
        assert!(!server.requests().iter().any(|it| has_login(it)));
    });
}

#[test]
fn a_token_in_place_of_the_user_opens_a_private_repository() {
    for status in ["401 Unauthorized", "404 Not Found", "203 Sign In", "429 Too Many Requests"] {
        run(move |dir| {
            let (server, id) = host(dir, "shallow", move |it| (!has_login(it)).then_some(status));
            assert_eq!(fetch(dir, &server.url().replace("//", "//t0ken@")).unwrap(), id);
            assert!(server.requests()[1..].iter().all(|it| has_login(it)), "{status}");
        });
    }
}

#[test]
fn a_server_without_shallow_fetches_gives_its_whole_history() {
    run(|dir| {
        let (server, id) = host(dir, "ofs-delta", |_| None);
        assert_eq!(fetch(dir, &server.url()).unwrap(), id);
    });
}

#[test]
fn a_busy_server_is_not_mistaken_for_a_wrong_address() {
    for status in ["408 Request Timeout", "429 Too Many Requests", "502 Bad Gateway"] {
        run(move |dir| {
            let (server, _) = host(dir, "shallow", move |_| Some(status));
            let error = fetch(dir, &server.url()).unwrap_err();
            assert_eq!(error.to_string(), format!("`{}` is busy (status {status})", server.url()));
        });
    }
}

#[test]
fn a_server_that_closes_the_connection_is_unreachable() {
    run(|dir| {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let url = format!("git://{}/app", listener.local_addr().unwrap());
        std::thread::spawn(move || {
            let (mut stream, _) = listener.accept().unwrap();
            stream.shutdown(Shutdown::Write).unwrap();
            std::io::copy(&mut stream, &mut std::io::sink())
        });
        let error = fetch(dir, &url).unwrap_err();
        assert!(matches!(error, Error::Unreachable { .. }), "{error:?}");
    });
}
