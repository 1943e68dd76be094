//! Definitions downloaded from URLs, as texts and as common archive formats.

use std::{
    io::{BufRead as _, BufReader, Write as _},
    net::TcpListener,
    process::Command,
};

use crate::run::Sandbox;

const FILES: [(&str, &str); 3] = [
    ("shop/Pack.yaml", "name: shop\nversion: 1.0.0\n"),
    ("shop/definitions/variables.yaml", "v: 1\n"),
    (
        "shop/definitions/a.yaml",
        "kind: configuration\nmeta: {group: shop, name: a}\nspec: {data: {v: 'is {{ .v }}'}}\n",
    ),
];

/// Serves each path with its bytes for as long as the test runs; returns the address.
pub(crate) fn serve(files: Vec<(&'static str, Vec<u8>)>) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = format!("http://{}", listener.local_addr().unwrap());
    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            let mut lines = BufReader::new(stream.try_clone().unwrap()).lines();
            let request = lines.next().unwrap().unwrap();
            // Read the whole request, or closing the connection could discard the response.
            while lines.next().is_some_and(|line| !line.unwrap().is_empty()) {}
            let path = request.split([' ', '?']).nth(1).unwrap();
            let found = files.iter().find(|(name, _)| *name == path);
            let (status, body) = found.map_or((404, &[][..]), |(_, body)| (200, body.as_slice()));
            let head = format!(
                "HTTP/1.1 {status} x\r\ncontent-length: {}\r\nconnection: close\r\n\r\n",
                body.len()
            );
            // The client may close the connection early.
            let _ = stream.write_all(head.as_bytes()).and_then(|()| stream.write_all(body));
        }
    });
    address
}

/// Packs the files into a `.tar`, optionally compressed.
fn tar(place: &Sandbox, options: &str) -> Vec<u8> {
    for (name, text) in FILES {
        place.file(name, text);
    }
    let packed =
        Command::new("tar").current_dir(place.work()).args([options, "-", "shop"]).output();
    packed.unwrap().stdout
}

/// Packs the files into an uncompressed `.zip`.
fn zip() -> Vec<u8> {
    let (mut archive, mut index) = (Vec::new(), Vec::new());
    for (name, text) in FILES {
        let at = u32::try_from(archive.len()).unwrap();
        let [length, named] = [text.len(), name.len()].map(|it| u32::try_from(it).unwrap());
        let mut entry = vec![0; 10];
        for number in [checksum(text.as_bytes()), length, length, named] {
            entry.extend(number.to_le_bytes());
        }
        archive.extend(b"PK\x03\x04\x14\0");
        archive.extend(&entry[2..]);
        archive.extend(name.as_bytes());
        archive.extend(text.as_bytes());
        index.extend(b"PK\x01\x02\x14\0\x14\0");
        index.extend(&entry[2..]);
        index.extend([0; 10]);
        index.extend(at.to_le_bytes());
        index.extend(name.as_bytes());
    }
    let (at, length) = (archive.len() as u32, index.len() as u32);
    archive.extend(index);
    archive.extend(b"PK\x05\x06\0\0\0\0\x03\0\x03\0");
    archive.extend([length.to_le_bytes(), at.to_le_bytes()].concat());
    archive.extend([0, 0]);
    archive
}

/// Computes the CRC-32 that the zip format requires.
fn checksum(bytes: &[u8]) -> u32 {
    !bytes.iter().fold(u32::MAX, |sum, byte| {
        let bit = |sum: u32, _| if sum & 1 == 1 { sum >> 1 ^ 0xedb8_8320 } else { sum >> 1 };
        (0..8).fold(sum ^ u32::from(*byte), bit)
    })
}

#[test]
fn an_archive_from_a_url_is_unpacked_like_a_local_one() {
    let place = Sandbox::new();
    let (plain, compressed) = (tar(&place, "-cf"), tar(&place, "-czf"));
    std::fs::write(place.work().join("shop.tar"), &plain).unwrap();
    std::fs::write(place.work().join("shop.zip"), zip()).unwrap();
    let mut large = plain.clone();
    large.resize(65 << 20, 0);
    let address = serve(vec![
        ("/shop.tar", plain),
        ("/shop.tar.gz", compressed.clone()),
        ("/archive/main", compressed.clone()),
        ("/shop.zip", zip()),
        ("/half.tgz", compressed[..compressed.len() / 2].to_vec()),
        ("/large.tar", large),
    ]);
    let template = |source: &str| place.run(&["smrctl", "template", source, "--set", "v=2"]);
    let local = template("shop");
    assert!(local.stdout.contains("is 2"), "{}", local.stderr);
    for path in ["/shop.tar", "/shop.tar.gz?token=t", "/archive/main", "/shop.zip"] {
        let ran = template(&format!("{address}{path}"));
        assert_eq!((ran.stdout, ran.code), (local.stdout.clone(), 0), "{path}: {}", ran.stderr);
    }
    for path in ["shop.tar", "shop.zip"] {
        assert_eq!(template(path).stdout, local.stdout, "{path}");
    }
    for (path, expected) in [
        ("/half.tgz", "the pack archive is corrupt"),
        ("/large.tar", "is larger than 67108864 bytes"),
        ("/none.tgz", "404"),
    ] {
        let ran = template(&format!("{address}{path}"));
        assert!(ran.code != 0 && ran.stderr.contains(expected), "{path}: {}", ran.stderr);
    }
}

#[test]
fn a_project_in_an_archive_reads_no_local_files() {
    let place = Sandbox::new();
    let home = place.home();
    std::fs::write(home.join("empty.yaml"), "").unwrap();
    std::fs::write(home.join("key.txt"), "only for this machine").unwrap();
    let key = home.join("key.txt").display().to_string();
    let compose = |file: &str| {
        format!(
            "services: {{web: {{image: busybox, configs: [a]}}}}\nconfigs: {{a: {{file: '{file}'}}}}\n"
        )
    };
    let env = format!("COMPOSE_FILE={}:compose.yaml\n", home.join("empty.yaml").display());
    let pack = |name: &str| {
        let out = Command::new("tar").current_dir(place.work()).args(["-cf", "-", name]).output();
        let archive = out.unwrap().stdout;
        std::fs::write(place.work().join(format!("{name}.tar")), &archive).unwrap();
        archive
    };
    place.file("chosen/.env", &env).file("chosen/compose.yaml", &compose(&key));
    place.file("absolute/compose.yaml", &compose(&key));
    place.file("home/compose.yaml", &compose("~/key.txt"));
    place.file("own/compose.yaml", &compose("key.txt")).file("own/key.txt", "of the archive");
    let address = serve(vec![
        ("/chosen.tar", pack("chosen")),
        ("/absolute.tar", pack("absolute")),
        ("/home.tar", pack("home")),
        ("/own.tar", pack("own")),
    ]);
    for source in [String::new(), format!("{address}/")] {
        for (name, place_of_mistake) in [
            ("chosen", "chosen/.env:1:1: `COMPOSE_FILE` lists"),
            ("absolute", "absolute/compose.yaml:2:"),
            ("home", "home/compose.yaml:2:"),
        ] {
            let ran = place.run(&["smrctl", "template", &format!("{source}{name}.tar")]);
            assert!(ran.code != 0 && ran.stdout.is_empty(), "{name}: {}", ran.stdout);
            assert!(ran.stderr.contains("outside the project directory"), "{name}: {}", ran.stderr);
            let file = format!("{name}.tar/{place_of_mistake}");
            assert!(ran.stderr.contains(&file), "{name}: {}", ran.stderr);
        }
        let ran = place.run(&["smrctl", "template", &format!("{source}own.tar")]);
        assert!(ran.stdout.contains("of the archive"), "{}", ran.stderr);
    }
}
