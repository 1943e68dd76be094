//! Names of images and of registry logins.

use smr_model::{
    SourceName, copied_digest, copy_name, full_image_name, parse, registry_login, registry_of,
    registry_of_login,
};

#[test]
fn equivalent_image_references_have_one_full_name() {
    for name in ["web", "web:latest", "docker.io/web", "index.docker.io/library/web:latest"] {
        assert_eq!(full_image_name(name), "docker.io/library/web:latest", "{name}");
    }
    assert_eq!(full_image_name("team/app:2"), "docker.io/team/app:2");
    assert_eq!(full_image_name("r.io:5000/app"), "r.io:5000/app:latest");
    assert_eq!(full_image_name("localhost/app:1@sha256:ab"), "localhost/app:1");
}

#[test]
fn credentials_of_a_registry_have_one_key() {
    let name = |host| registry_login(host).map(|key| key.name);
    assert_eq!(name("index.docker.io"), name(registry_of("web:1")));
    assert_eq!(name("r.io:5000").as_deref(), Some("r.io_5000"));
    assert_eq!(registry_of_login("r.io_5000"), "r.io:5000");
    assert_eq!(name("R.io"), name("r.io"));
    assert_eq!(name("[::1]:5000"), None);
    let scopes = |image| {
        smr_model::registry_logins(image)
            .iter()
            .map(|it| registry_of_login(&it.name))
            .collect::<Vec<_>>()
    };
    assert_eq!(scopes("r.io:5/a_b/web:1@sha256:0"), ["r.io:5/a_b/web", "r.io:5/a_b", "r.io:5"]);
    assert_eq!(scopes("team/web"), ["docker.io/team/web", "docker.io/team", "docker.io"]);
    assert_eq!(scopes("r.io..team/web"), [""; 0], "another host must not get the login of a path");
    let definition = "kind: httpauth\nmeta: {group: registries, name: r.io_5000..team}\n\
                          spec: {username: a, password: b}\n";
    let parsed = parse(definition, &SourceName::new("test"));
    assert!(parsed.issues.is_empty(), "{:?}", parsed.issues);
}

#[test]
fn a_copy_is_found_again_by_its_digest() {
    let digest = format!("sha256:{}", "ab".repeat(32));
    for image in ["r.io:5/web:dev", "r.io:5/web"] {
        let name = copy_name(&format!("{image}@{digest}")).unwrap();
        assert!(name.starts_with("r.io:5/web:sha256-ab"), "{name}");
        assert_eq!(copied_digest(&name).as_ref(), Some(&digest));
    }
    assert_eq!(copy_name("web:dev"), None);
    assert_eq!(copied_digest("web:sha256-notes"), None);
}
