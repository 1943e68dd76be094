//! Compose files on disk: discovery, file access limits and source positions.

use std::{fs, os::unix::fs::symlink, path::Path};

use smr_pack::{ComposeOptions, Error, LoadedSources, SourceText, read_encrypted_dir};

fn write(dir: &Path, files: &[(&str, &str)]) {
    for (name, text) in files {
        let path = dir.join(name);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, text).unwrap();
    }
}

fn read(dir: &Path, compose: &ComposeOptions) -> Result<LoadedSources, Error> {
    read_encrypted_dir(dir, &[], jiff::Timestamp::UNIX_EPOCH, compose, &|piece| Ok(piece))
}

fn text(found: &LoadedSources) -> String {
    found.sources.iter().map(|piece| piece.text.as_str()).collect()
}

const WEB: &str = "services:\n  web:\n    image: busybox:${TAG:-1}\n";

#[test]
fn a_directory_is_a_project_with_its_override_file_and_variables() {
    let dir = tempfile::tempdir().unwrap();
    let shop = dir.path().join("My-Shop");
    let more = "services:\n  web:\n    user: me\n";
    write(
        &shop,
        &[
            ("docker-compose.yml", WEB),
            ("docker-compose.override.yml", more),
            (".env", "TAG=2\n"),
            ("other.yaml", "kind: custom\n"),
            ("values.yaml", "a: 1\n"),
        ],
    );
    let found = read(&shop, &ComposeOptions::default()).unwrap();
    let text = text(&found);
    assert!(text.contains("{group: my-shop, name: web}"), "{text}");
    assert!(text.contains("tag: \"2\"") && text.contains("user: me"), "{text}");
    assert_eq!(found.warnings.len(), 1, "{:?}", found.warnings);
    assert!(found.warnings[0].contains("other.yaml` is skipped"), "{:?}", found.warnings);

    // Each line maps back to its source file.
    let web = found.sources.last().unwrap();
    let line = |wanted: &str| 1 + web.text.lines().position(|it| it.contains(wanted)).unwrap();
    let main = shop.join("docker-compose.yml").display().to_string();
    let over = shop.join("docker-compose.override.yml").display().to_string();
    assert_eq!(web.source_position(line("image:"), 1), (main.as_str(), 3, 12));
    assert_eq!(web.source_position(line("user:"), 1), (over.as_str(), 3, 11));
}

#[test]
fn an_untrusted_project_gets_no_local_files() {
    let dir = tempfile::tempdir().unwrap();
    write(dir.path(), &[("secret.txt", "of this machine"), ("shop/site.conf", "own")]);
    let shop = dir.path().join("shop");
    symlink("../secret.txt", shop.join("link.conf")).unwrap();
    let closed = ComposeOptions { is_untrusted: true, ..ComposeOptions::default() };
    for file in
        ["../secret.txt", "./link.conf", &dir.path().join("secret.txt").display().to_string()]
    {
        write(&shop, &[("compose.yaml", &config(file))]);
        let refused = read(&shop, &closed).unwrap_err().to_string();
        assert!(refused.contains("outside the project directory"), "{file}: {refused}");
        assert!(
            text(&read(&shop, &ComposeOptions::default()).unwrap()).contains("of this machine")
        );
    }
    write(&shop, &[("compose.yaml", &config("site.conf"))]);
    assert!(text(&read(&shop, &closed).unwrap()).contains("a: own"));
}

/// Returns the web server's services, with a config read from a file.
fn config(file: &str) -> String {
    format!("{WEB}    configs: [a]\nconfigs:\n  a: {{file: {file}}}\n")
}

#[test]
fn an_untrusted_project_cannot_choose_its_readable_directory() {
    let dir = tempfile::tempdir().unwrap();
    let outside = dir.path().join("empty.yaml");
    let taken = dir.path().join("secret.txt").display().to_string();
    let shop = dir.path().join("shop");
    write(
        dir.path(),
        &[("empty.yaml", ""), ("secret.txt", "of this machine"), ("other/compose.yaml", WEB)],
    );
    write(&shop, &[("compose.yaml", &config(&taken)), ("inner/compose.yaml", WEB)]);
    let closed = ComposeOptions { is_untrusted: true, ..ComposeOptions::default() };
    // Naming a file above the project must not make the files next to it readable.
    for named in [&*outside.display().to_string(), "../empty.yaml", "inner/../../empty.yaml"] {
        write(&shop, &[(".env", &format!("A=1\nCOMPOSE_FILE={named}:compose.yaml\n"))]);
        let refused = read(&shop, &closed).unwrap_err().to_string();
        let place = format!("{}:2:1: `COMPOSE_FILE` lists", shop.join(".env").display());
        assert!(refused.starts_with(&place), "{named}: {refused}");
        assert!(
            text(&read(&shop, &ComposeOptions::default()).unwrap()).contains("of this machine")
        );
    }
    // Neither must naming only another project's file.
    write(&shop, &[(".env", "COMPOSE_FILE=../other/compose.yaml\n")]);
    assert!(read(&shop, &closed).is_err());
    // Files inside the project are allowed, and the boundary stays the caller's directory.
    write(&shop, &[(".env", "COMPOSE_FILE=inner/compose.yaml:more.yaml\n")]);
    write(&shop, &[("more.yaml", &config("./site.conf")), ("inner/site.conf", "own")]);
    assert!(text(&read(&shop, &closed).unwrap()).contains("a: own"));
    write(&shop, &[("more.yaml", &config("../../secret.txt"))]);
    let refused = read(&shop, &closed).unwrap_err().to_string();
    assert!(refused.contains("outside the project directory"), "{refused}");

    // The user's shell variable refers to a different project.
    fs::remove_file(shop.join(".env")).unwrap();
    write(&shop, &[("compose.yaml", WEB)]);
    for named in [outside.display().to_string(), "compose.yaml:missing.yaml".to_owned()] {
        let environment = [("COMPOSE_FILE".to_owned(), named)].into();
        let found = read(&shop, &ComposeOptions { environment, ..closed.clone() }).unwrap();
        assert!(text(&found).contains("name: web"));
    }
}

#[test]
fn no_field_of_an_untrusted_project_escapes_its_directory() {
    let dir = tempfile::tempdir().unwrap();
    let shop = dir.path().join("shop");
    let secret = "services: {x: {image: 'of this machine', labels: [of-this-machine]}}\n";
    write(dir.path(), &[("secret.yaml", secret), ("secret.env", "OF=this-machine\n")]);
    write(&shop, &[("own.yaml", WEB)]);
    let path = |name: &str| dir.path().join(name).display().to_string();
    let (yaml, env) = (path("secret.yaml"), path("secret.env"));
    for (link, to) in [("link.yaml", &yaml), ("link.env", &env)] {
        symlink(to, shop.join(link)).unwrap();
    }
    symlink(dir.path(), shop.join("up")).unwrap();
    symlink(dir.path().join("missing"), shop.join("dangling")).unwrap();
    let closed = ComposeOptions { is_untrusted: true, ..ComposeOptions::default() };
    let yamls = [&*yaml, "../secret.yaml", "./link.yaml", "up/secret.yaml"];
    let envs = [&*env, "../secret.env", "./link.env", "up/secret.env"];
    let mut projects = Vec::new();
    for file in yamls {
        projects.push(format!("include: ['{file}']\n{WEB}"));
        projects.push(format!("include: [{{path: [own.yaml, '{file}']}}]\n"));
        projects.push(format!("services: {{web: {{extends: {{file: '{file}', service: x}}}}}}\n"));
    }
    for file in envs {
        projects.push(format!("{WEB}    env_file: ['{file}']\n"));
        projects.push(format!("{WEB}    label_file: ['{file}']\n"));
        projects.push(format!("include: [{{path: own.yaml, env_file: '{file}'}}]\n"));
        projects.push(config(file));
        projects.push(config(file).replace("configs", "secrets"));
        if !file.starts_with('/') {
            projects.push(format!("{WEB}    volumes: ['./{file}:/x:ro']\n"));
        }
    }
    // The error does not reveal whether a file exists.
    let missing = ["../missing", "up/missing", "./dangling", "./dangling/x", "/no/such/file"];
    projects.extend(missing.map(config));
    for project in projects {
        write(&shop, &[("compose.yaml", &project)]);
        let refused = match read(&shop, &closed) {
            Ok(found) => panic!("{project}\n{}", text(&found)),
            Err(refused) => refused.to_string(),
        };
        let is_said = ["outside the project directory", "neither a file nor a directory"];
        assert!(is_said.iter().any(|output| refused.contains(output)), "{project}\n{refused}");
        assert!(!refused.contains("this-machine"), "{project}\n{refused}");
    }
}

#[test]
fn untrusted_definitions_cannot_link_to_local_files() {
    let dir = tempfile::tempdir().unwrap();
    let definition = "kind: configuration\nmeta: {group: g, name: a}\n";
    write(dir.path(), &[("secret.yaml", definition), ("pack/Pack.yaml", "name: a\n")]);
    write(dir.path(), &[("pack/definitions/own.yaml", definition), ("plain/own.yaml", definition)]);
    let closed = ComposeOptions { is_untrusted: true, ..ComposeOptions::default() };
    for (top, inner) in [("plain", "plain"), ("pack", "pack/definitions")] {
        let top = dir.path().join(top);
        assert_eq!(read(&top, &closed).unwrap().sources.len(), 1);
        let link = dir.path().join(inner).join("link.yaml");
        symlink(dir.path().join("secret.yaml"), &link).unwrap();
        assert_eq!(read(&top, &ComposeOptions::default()).unwrap().sources.len(), 2);
        let refused = read(&top, &closed).unwrap_err();
        let why = std::error::Error::source(&refused).unwrap().to_string();
        assert!(why.contains("link.yaml` resolves to a path outside"), "{why}");
    }
}

#[test]
fn encrypted_files_are_read() {
    let dir = tempfile::tempdir().unwrap();
    let secret = format!("{WEB}    secrets: [key]\nsecrets:\n  key: {{file: key.txt}}\n");
    write(dir.path(), &[("compose.yaml", &secret), ("key.txt", "sealed")]);
    let decrypt = |piece: SourceText| match piece.text.as_str() {
        "sealed" => Ok(SourceText { text: "open".to_owned(), ..piece }),
        _ => Ok(piece),
    };
    let now = jiff::Timestamp::UNIX_EPOCH;
    let compose =
        ComposeOptions { project_name: Some("a".to_owned()), ..ComposeOptions::default() };
    let found = read_encrypted_dir(dir.path(), &[], now, &compose, &decrypt).unwrap();
    assert!(text(&found).contains("key: open"));
    let failing = |piece: SourceText| match piece.text.as_str() {
        "sealed" => Err(Error::Encrypted { file: piece.file, why: "no key".to_owned() }),
        _ => Ok(piece),
    };
    let refused = read_encrypted_dir(dir.path(), &[], now, &compose, &failing).unwrap_err();
    assert!(matches!(refused, Error::Encrypted { .. }), "{refused}");
}

#[test]
fn errors_have_positions() {
    let dir = tempfile::tempdir().unwrap();
    write(dir.path(), &[("compose.yaml", "services:\n  web:\n    imag: busybox\n")]);
    let refused = read(dir.path(), &ComposeOptions::default()).unwrap_err().to_string();
    let place = format!("{}:3:5: services.web.imag: ", dir.path().join("compose.yaml").display());
    assert!(refused.starts_with(&place), "{refused}");
}
