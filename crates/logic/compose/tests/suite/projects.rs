//! Snapshot tests that convert the projects in `integration/compose`. Each is loaded from an
//! in-memory copy of its directory.

use std::{
    collections::BTreeMap,
    fs,
    path::{Path, PathBuf},
};

use smr_compose::{
    ConvertOptions, Entry, Files, MemoryFiles, Options, PrivatePermissions, convert, load,
    project_files,
};
use smr_model::{SourceName, parse};

const PROJECTS: &str = "../../../integration/compose";

/// Reads all files under a directory, keyed by relative path.
fn files(dir: &Path) -> MemoryFiles {
    let mut files = BTreeMap::new();
    let mut open = vec![PathBuf::new()];
    while let Some(inner) = open.pop() {
        for entry in fs::read_dir(dir.join(&inner)).unwrap().map(Result::unwrap) {
            let path = inner.join(entry.file_name());
            if entry.path().is_dir() {
                open.push(path);
            } else {
                files.insert(path, fs::read(entry.path()).unwrap());
            }
        }
    }
    MemoryFiles(files)
}

/// Returns the definitions and diagnostics of a project.
fn definitions(name: &str, target: ConvertOptions) -> (String, String) {
    let files = files(&Path::new(PROJECTS).join(name));
    let names: Vec<String> = files.0.keys().map(|path| path.display().to_string()).collect();
    let mut paths: Vec<PathBuf> = project_files(&names).into_iter().map(PathBuf::from).collect();
    if paths.is_empty() {
        paths = vec!["base.yaml".into(), "production.yaml".into()];
    }
    let options = Options { directory_name: name.to_owned(), ..Options::default() };
    let (project, mut report) = load(&paths, &options, &files);
    let made = convert(&project, target, &files, &mut report);
    let issues = report.issues.iter().map(|issue| format!("{}: {issue}\n", issue.severity));
    let output = issues.chain(report.notes.iter().map(|note| format!("note: {note}\n"))).collect();
    let text = |lines: &[smr_compose::Line]| {
        lines.iter().map(|line| format!("{}\n", line.text)).collect::<Vec<String>>().concat()
    };
    let documents: Vec<String> = made.iter().map(|it| text(&it.lines)).collect();
    (documents.join("---\n"), output)
}

#[test]
fn every_project_becomes_valid_definitions() {
    let mut names: Vec<String> = fs::read_dir(PROJECTS)
        .unwrap()
        .map(|entry| entry.unwrap().file_name().into_string().unwrap())
        .collect();
    names.sort();
    assert!(names.len() >= 40, "{} projects", names.len());
    for name in names {
        let (text, output) = definitions(
            &name,
            ConvertOptions { local: false, comments: true, is_standalone: false },
        );
        assert!(!output.contains("error: "), "{name}: {output}");
        let parsed = parse(&text, &SourceName::new(&name));
        let errors: Vec<String> = parsed.errors().map(ToString::to_string).collect();
        assert!(errors.is_empty(), "{errors:#?}\n{text}");
        let output: Vec<String> = output.lines().map(|line| format!("# {line}\n")).collect();
        let output = output.concat();
        insta::with_settings!({ prepend_module_to_snapshot => false, omit_expression => true }, {
            insta::assert_snapshot!(name, format!("{output}{text}"));
        });
    }
}

#[test]
fn directories_are_bind_mounted_when_the_node_is_local() {
    let (text, output) =
        definitions("chat", ConvertOptions { local: true, comments: false, is_standalone: false });
    assert!(text.contains("{type: bind, hostPath: data, mountPoint: /data}"), "{text}");
    assert!(!text.contains("placement:"), "{text}");
    assert!(output.contains("the node that has its directories"), "{output}");
}

#[test]
fn the_project_node_mounts_the_original_files_and_others_get_copies() {
    let (text, _) =
        definitions("site", ConvertOptions { local: true, comments: false, is_standalone: false });
    let directory = "{type: files, name: html, hostPath: html, mountPoint: /usr/share/nginx/html}";
    assert!(text.contains(directory), "{text}");
    assert!(text.contains("hostPath: site.conf"), "{text}");
    assert!(text.contains("placement: {strategy: spread}"), "it is tied to a node: {text}");
    let (elsewhere, _) =
        definitions("site", ConvertOptions { local: false, comments: false, is_standalone: false });
    assert!(!elsewhere.contains("hostPath"), "{elsewhere}");
}

/// A file set in which some files are readable only by their owner.
struct WithPrivate(MemoryFiles);

impl Files for WithPrivate {
    fn read(&self, path: &Path) -> Result<Option<Vec<u8>>, String> {
        self.0.read(path)
    }

    fn entry(&self, path: &Path) -> Entry {
        let owner = PrivatePermissions { owner: 1000, group: 100, mode: 0o600 };
        match self.0.entry(path) {
            Entry::File { size, .. } if path.to_string_lossy().contains("private") => {
                Entry::File { size, executable: false, private: Some(owner) }
            }
            entry => entry,
        }
    }
}

/// Returns the definitions and diagnostics for one service with this mount.
fn mounted(mount: &str, local: bool) -> (String, String) {
    project(&format!("services:\n  web:\n    image: web\n    volumes: ['{mount}']\n"), local)
}

/// Returns the definitions and diagnostics for a Compose file next to some fixture files.
fn project(text: &str, local: bool) -> (String, String) {
    let files = [
        ("compose.yaml", text),
        ("private.json", "the key"),
        ("certs/private.key", "the key"),
        ("certs/public.pem", "everybody's"),
        ("uploads/new/photo", "of the project"),
        ("public/index.html", "of the project"),
    ];
    let files = files.map(|(path, text)| (PathBuf::from(path), text.as_bytes().to_vec()));
    let files = WithPrivate(MemoryFiles(files.into()));
    let options = Options { directory_name: "shop".to_owned(), ..Options::default() };
    let (project, mut report) = load(&["compose.yaml".into()], &options, &files);
    let made = convert(
        &project,
        ConvertOptions { local, comments: false, is_standalone: false },
        &files,
        &mut report,
    );
    let lines = made.iter().flat_map(|it| &it.lines).map(|line| format!("{}\n", line.text));
    (lines.collect(), report.issues.iter().map(ToString::to_string).collect())
}

#[test]
fn owner_only_files_stay_private() {
    let is_in_a_secret = |text: &str| {
        let (before, after) = text.split_once("the key").unwrap();
        assert!(before.rsplit("kind: ").next().unwrap().starts_with("secret"), "{text}");
        assert!(!after.contains("the key"), "{text}");
        assert!(text.contains("{owner: 1000, group: 100, permissions: 0600}"), "{text}");
    };
    let (text, output) = mounted("./private.json:/etc/key.json", false);
    assert_eq!(output, "");
    is_in_a_secret(&text);
    let (text, output) = mounted("./certs:/certs:ro", false);
    assert_eq!(output, "");
    is_in_a_secret(&text);
    assert!(text.contains("mountPoint: /certs/private.key"), "{text}");
    let (text, _) = mounted("./certs:/certs", false);
    is_in_a_secret(&text);
    assert!(text.contains("syncSeed: true"), "{text}");
    // With a local node, the container writes to the original file.
    let (text, _) = mounted("./private.json:/acme.json", true);
    assert!(
        text.contains("{type: bind, hostPath: private.json, mountPoint: /acme.json}"),
        "{text}"
    );
    assert!(!text.contains("the key"), "{text}");
}

#[test]
fn a_directory_written_by_another_service_is_not_copied() {
    let text = "services:
  app: {image: app, volumes: ['./uploads:/srv/uploads', './private.json:/acme.json']}
  web: {image: web, volumes: ['./uploads:/www:ro', './uploads/new:/new:ro', './private.json:/key:ro']}
  other: {image: web, volumes: ['./public:/www:ro']}
";
    let (made, _) = project(text, true);
    for mount in [
        "uploads, mountPoint: /www",
        "uploads/new, mountPoint: /new",
        "private.json, mountPoint: /key",
    ] {
        assert!(
            made.contains(&format!("{{type: bind, hostPath: {mount}, readOnly: true}}")),
            "{made}"
        );
    }
    assert!(made.contains("{type: files, name: public,"), "{made}");
    assert_eq!(made.matches("placement:").count(), 1, "both stay, the other one does not: {made}");
    // If the directory is not on a node, both services share one volume.
    let text =
        text.replace(", './private.json:/acme.json'", "").replace(", './private.json:/key:ro'", "");
    let (made, output) = project(&text, false);
    assert_eq!(made.matches("name: app-uploads").count(), 3, "the volume and both mounts: {made}");
    let seeded = "mountPoint: /www\n      readOnly: true\n      seed: uploads\n";
    assert!(made.contains(seeded), "{made}");
    assert!(output.contains("`./uploads/new` is a copy"), "{output}");
    assert!(made.contains("affinity: [containers/shop/app]"), "{made}");
}

#[test]
fn a_private_secret_of_the_server_stays_private_in_its_container() {
    let permissions = |fields: &str, local| {
        let text = format!(
            "services: {{web: {{image: web, {fields}}}}}\nsecrets: {{key: {{file: private.json}}}}\n"
        );
        let (made, _) = project(&text, local);
        let (_, rest) = made.split_once("permissions: {")?;
        Some(rest.split_once('}')?.0.to_owned())
    };

    let of_file = permissions("secrets: [key]", true);
    assert_eq!(of_file.as_deref(), Some("owner: 1000, group: 100, permissions: 0600"));
    let of_user = permissions("secrets: [key], user: '472'", true);
    assert_eq!(of_user.as_deref(), Some("owner: 472, group: 100, permissions: 0600"));
    let written = permissions("secrets: [{source: key, mode: 0444}]", true);
    assert_eq!(written.as_deref(), Some("permissions: 0444"));
    assert_eq!(permissions("secrets: [key]", false), None);
}

#[test]
fn a_volume_may_have_a_name_of_one_letter() {
    let file = "services: {web: {image: web, volumes: ['a:/data:ro']}}\nvolumes: {a: {}}";
    let (text, output) = project(file, false);
    assert!(text.contains("mountPoint: /data, readOnly: true"), "{text}");
    assert_eq!(output, "");
}

#[test]
fn a_missing_directory_is_created() {
    let (text, output) = mounted("./music:/music:ro", true);
    assert!(
        text.contains("{type: bind, hostPath: music, mountPoint: /music, readOnly: true}"),
        "{text}"
    );
    assert_eq!(output, "");
    let (text, output) = mounted("./music:/music:ro", false);
    assert!(text.contains("type: volume") && text.contains("readOnly: true"), "{text}");
    assert_eq!(output, "");
}

#[test]
fn every_field_is_in_the_manual() {
    let manual = fs::read_to_string("../../../docs/reference/compose.md").unwrap();
    let rows: String = manual.lines().filter(|line| line.starts_with("| `")).collect();
    let fields = smr_compose::Service::FIELDS.iter().chain(smr_compose::deploy::Deploy::FIELDS);
    let missing: Vec<_> = fields.filter(|field| !rows.contains(&format!("`{field}`"))).collect();
    assert!(missing.is_empty(), "{missing:?}");
}
