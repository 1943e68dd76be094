//! The release directory.

use std::{
    fs,
    io::{BufRead as _, BufReader, Write as _},
    net::TcpListener,
    path::PathBuf,
    process::Command,
    thread,
};

use super::{output, xtask};

#[test]
fn a_release_is_complete_and_its_checksums_match() {
    let folder = tempfile::tempdir().unwrap();
    let out = folder.path().join("dist");
    xtask(&["dist", "--out", &out.to_string_lossy()]);
    let checked =
        output(Command::new("sha256sum").args(["--check", "SHA256SUMS"]).current_dir(&out));
    let names: Vec<&str> = checked.lines().filter_map(|line| line.strip_suffix(": OK")).collect();
    assert_eq!(names.len(), fs::read_dir(&out).unwrap().count() - 1, "all but the sums: {names:?}");
    for end in [".tar.gz", "-image.tar", ".deb", "smr.cdx.json", "LICENSE", "LICENSES.txt"] {
        assert!(names.iter().any(|name| name.ends_with(end)), "no `{end}` in {names:?}");
    }

    let archive = names.iter().find(|name| name.ends_with(".tar.gz")).unwrap();
    output(Command::new("tar").args(["-xzf", archive]).current_dir(&out));
    let unpacked = out.join(archive.strip_suffix(".tar.gz").unwrap());
    let message = output(Command::new(unpacked.join("smrctl")).arg("--version"));
    assert!(message.starts_with("smrctl "), "{message}");
    for path in ["smr.service", "man/smr.1", "completions/smrctl.bash", "LICENSE"] {
        assert!(unpacked.join(path).exists(), "no `{path}`");
    }
}

/// Builds a release in a directory and serves it. Returns its URL.
pub(crate) fn publish(directory: PathBuf, listener: TcpListener) -> String {
    let url = format!("http://{}", listener.local_addr().unwrap());
    xtask(&["dist", "--out", &directory.to_string_lossy(), "--url", &url]);

    thread::spawn(move || {
        for mut client in listener.incoming().flatten() {
            let head: Vec<_> = BufReader::new(&client)
                .lines()
                .map_while(Result::ok)
                .take_while(|it| !it.is_empty())
                .collect();
            let name = head[0].split(['/', ' ']).nth(2).unwrap();

            let body = fs::read(directory.join(name)).unwrap();
            let head = format!(
                "HTTP/1.1 200 OK\r\ncontent-length: {}\r\nconnection: close\r\n\r\n",
                body.len()
            );
            let _ = client.write_all(head.as_bytes()).and_then(|()| client.write_all(&body));
        }
    });
    url
}

#[test]
fn the_install_script_installs_only_an_intact_download() {
    let folder = tempfile::tempdir().unwrap();
    let (out, bin) = (folder.path().join("dist"), folder.path().join("bin"));
    let url = publish(out.clone(), TcpListener::bind("127.0.0.1:0").unwrap());

    let mut install = Command::new("sh");
    install.args(["-c", &format!("curl -fsS {url}/install.sh | sh")]);
    install.env("SMR_INSTALL_DIR", &bin).env("no_proxy", "*");
    output(&mut install);
    assert!(output(Command::new(bin.join("smrctl")).arg("--version")).starts_with("smrctl "));

    let mut files = fs::read_dir(&out).unwrap().map(|it| it.unwrap().path());
    let archive = files.find(|it| it.to_string_lossy().ends_with(".tar.gz")).unwrap();
    fs::OpenOptions::new().append(true).open(archive).unwrap().write_all(b"\0").unwrap();
    fs::write(bin.join("smr"), "the earlier version").unwrap();

    let refused = install.output().unwrap();
    assert!(String::from_utf8_lossy(&refused.stderr).contains("does not match its checksum"));
    assert_eq!(refused.status.code(), Some(1));
    assert_eq!(fs::read_to_string(bin.join("smr")).unwrap(), "the earlier version");
}
